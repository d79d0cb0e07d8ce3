//! One inotify instance for all followed logs: the kernel allows a user only 128 by default.

use std::collections::HashMap;
use std::io;
use std::mem::MaybeUninit;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use seams::{Duty, Tasks, lock};
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause between batches of events, in which the kernel merges those of a fast writer.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// Reports changes in directories. Without inotify it reports none, and followers only poll.
#[derive(Clone)]
pub(crate) struct Watcher(Option<Arc<Inotify>>);

struct Inotify {
    /// Tokio's safe way to poll a readable descriptor.
    fd: pipe::Receiver,
    /// By watch descriptor.
    directories: Mutex<HashMap<i32, watch::Sender<()>>>,
}

/// The changes in one directory. The last subscription to be dropped removes the watch.
pub(super) struct Subscription(Option<Watch>);

struct Watch {
    inotify: Arc<Inotify>,
    descriptor: i32,
    changes: watch::Receiver<()>,
}

impl Watcher {
    pub(crate) fn start(tasks: &Tasks) -> Self {
        let inotify = match Inotify::new() {
            Ok(inotify) => Arc::new(inotify),
            Err(error) => {
                tracing::warn!(%error, "cannot use inotify; followed logs are polled");
                return Self(None);
            }
        };
        let (duty, own) = (
            Duty::new("log-watcher", "watch followed logs"),
            inotify.clone(),
        );
        tasks.keep(duty.optional(), move |_, evidence| {
            evidence.each_poll(own.clone().dispatch())
        });
        Self(Some(inotify))
    }

    pub(super) fn subscribe(&self, directory: &Path) -> Subscription {
        let watch = self.0.as_ref().map(|inotify| inotify.watch(directory));
        Subscription(watch.transpose().unwrap_or_else(|error| {
            tracing::warn!(%error, ?directory, "cannot watch a log directory; it is polled");
            None
        }))
    }
}

impl Inotify {
    fn new() -> io::Result<Self> {
        let fd = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        Ok(Self {
            fd: pipe::Receiver::from_owned_fd_unchecked(fd)?,
            directories: Mutex::default(),
        })
    }

    fn watch(self: &Arc<Self>, directory: &Path) -> io::Result<Watch> {
        let mut directories = lock(&self.directories);
        let descriptor = inotify::add_watch(&self.fd, directory, WatchFlags::MODIFY)?;
        Ok(Watch {
            inotify: self.clone(),
            descriptor,
            changes: directories.entry(descriptor).or_default().subscribe(),
        })
    }

    /// Events lost to a queue overflow are covered by the followers' polling.
    async fn dispatch(self: Arc<Self>) {
        loop {
            let ready = self.fd.readable().await;
            if let Err(error) = ready.and_then(|()| self.fd.try_io(|| self.read_batch()))
                && error.kind() != io::ErrorKind::WouldBlock
            {
                tracing::warn!(%error, "cannot read inotify events; followed logs are polled");
                return;
            }
            sleep(BATCH_INTERVAL).await;
        }
    }

    fn read_batch(&self) -> io::Result<()> {
        let mut buffer = [MaybeUninit::uninit(); 16 << 10];
        let mut events = inotify::Reader::new(&self.fd, &mut buffer);
        let directories = lock(&self.directories);
        loop {
            if let Some(sender) = directories.get(&events.next()?.wd()) {
                sender.send_replace(());
            }
            if events.is_buffer_empty() {
                return Ok(());
            }
        }
    }
}

impl Subscription {
    /// Resolves once a file was written since the last call.
    pub(super) async fn changed(&mut self) {
        if let Some(watch) = &mut self.0
            && watch.changes.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut directories = lock(&self.inotify.directories);
        // The receiver is released under the lock, so that exactly one watch sees itself as the last.
        self.changes = watch::channel(()).1;
        let sender = directories.get(&self.descriptor);
        if sender.is_some_and(watch::Sender::is_closed) {
            directories.remove(&self.descriptor);
            // Fails if the directory is gone, which has removed the watch already.
            let _ = inotify::remove_watch(&self.inotify.fd, self.descriptor);
        }
    }
}

#[cfg(test)]
mod tests {
    use apiserver::testing::PATIENCE;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn subscriptions_share_a_watch_until_the_last_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let watcher = Watcher::start(&seams::Seams::real().tasks());
        let watches = || lock(&watcher.0.as_ref().unwrap().directories).len();
        let first = watcher.subscribe(dir.path());
        let mut second = watcher.subscribe(dir.path());
        assert_eq!(watches(), 1);
        drop(first);
        std::fs::write(dir.path().join("0.log"), "x").unwrap();
        timeout(PATIENCE, second.changed()).await.unwrap();
        drop(second);
        assert_eq!(watches(), 0);
    }
}
