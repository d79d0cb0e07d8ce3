//! A log as a stream of chunks. Nothing is read ahead, so a slow client holds one chunk and no
//! thread.

use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt, try_unfold};
use seams::{Tasks, lock};
use tokio::time::{Instant, sleep, timeout_at};

use super::reader::Reader;
use super::watcher::{Subscription, Watcher};

/// The interval at which an idle follower checks the container, and the file if inotify is
/// unavailable.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The runtime flushes the old file asynchronously after a rotation or an exit.
const FLUSH_GRACE: Duration = Duration::from_millis(200);

/// The inputs for following a log until its container has exited.
pub(crate) struct Follow {
    pub(crate) watcher: Watcher,
    pub(crate) is_running: Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>,
}

/// The rest of a log; with `follow`, across rotations until the container has exited and the last
/// file is drained.
pub(crate) fn stream(
    tasks: &Tasks,
    reader: Reader,
    follow: Option<Follow>,
) -> BoxStream<'static, io::Result<Bytes>> {
    let directory = seams::disk::parent(reader.path());
    let source = Source {
        tasks: tasks.clone(),
        reader: Arc::new(Mutex::new(reader)),
    };
    let Some(follow) = follow else {
        let next = |source: Source| async move {
            let chunk = source.next_chunk(Reader::read).await?;
            Ok(chunk.map(|chunk| (chunk, source)))
        };
        return try_unfold(source, next).boxed();
    };
    let follower = Follower {
        source,
        changes: follow.watcher.subscribe(&directory),
        follow,
        successor: None,
        next_check: Instant::now(),
        has_exited: false,
    };
    let next = |mut follower: Follower| async move {
        let chunk = follower.next_chunk().await?;
        Ok(chunk.map(|chunk| (chunk, follower)))
    };
    try_unfold(follower, next).boxed()
}

/// A reader that runs on the blocking threads.
struct Source {
    tasks: Tasks,
    reader: Arc<Mutex<Reader>>,
}

impl Source {
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Reader) -> T + Send + 'static,
    ) -> T {
        let reader = self.reader.clone();
        self.tasks.blocking(move || work(&mut lock(&reader))).await
    }

    async fn next_chunk(
        &self,
        read: fn(&mut Reader) -> io::Result<Option<Vec<u8>>>,
    ) -> io::Result<Option<Bytes>> {
        loop {
            match self.run(read).await? {
                Some(chunk) if chunk.is_empty() => {}
                chunk => return Ok(chunk.map(Bytes::from)),
            }
        }
    }
}

struct Follower {
    source: Source,
    follow: Follow,
    changes: Subscription,
    /// The file to switch to once the open one is drained a last time.
    successor: Option<File>,
    next_check: Instant,
    has_exited: bool,
}

impl Follower {
    async fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            let chunk = self.source.next_chunk(Reader::read_latest).await?;
            if chunk.is_some() || lock(&self.source.reader).is_finished() {
                return Ok(chunk);
            }
            if let Some(file) = self.successor.take() {
                self.source
                    .run(move |reader| reader.switch_to(file))
                    .await?;
                continue;
            }
            self.successor = self.source.run(|reader| reader.successor()).await?;
            if self.successor.is_some() {
                sleep(FLUSH_GRACE).await;
            } else if self.has_exited {
                return Ok(None);
            } else {
                self.wait().await;
            }
        }
    }

    /// Returns when the file may have changed or the container has exited.
    async fn wait(&mut self) {
        if Instant::now() >= self.next_check {
            self.has_exited = !(self.follow.is_running)().await;
            self.next_check = Instant::now() + POLL_INTERVAL;
        }
        if self.has_exited {
            sleep(FLUSH_GRACE).await;
        } else {
            let _ = timeout_at(self.next_check, self.changes.changed()).await;
        }
    }
}
