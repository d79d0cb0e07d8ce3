//! Scans `plugins_registry/` and runs one registration task for each socket.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use node_base::context::Context;
use node_base::files::if_exists;
use seams::{Duty, Evidence};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Handlers, registration};

const SCAN_PERIOD: Duration = Duration::from_secs(1);
/// Plugins use one level of directories at most.
const MAX_DEPTH: usize = 4;
pub(super) const DUTY: Duty = Duty::new("plugin-registry", "look for plugin sockets")
    .every(SCAN_PERIOD)
    .remedy("check the directory plugins_registry in root-dir");

/// Tells a socket from its successor at the same path, which often gets the same inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SocketId {
    inode: u64,
    modified: SystemTime,
}

/// The registration task of a socket.
struct Task {
    socket: SocketId,
    gone: CancellationToken,
    finished: CancellationToken,
}

pub(super) async fn run(ctx: Context, handlers: Arc<Handlers>, evidence: Evidence) {
    let mut tasks = BTreeMap::<PathBuf, Task>::new();
    let mut logged = BTreeMap::new();
    loop {
        let root = ctx.config.plugins_registry_dir();
        let mut scan = ctx.tasks.blocking(move || Scan::of(&root)).await;
        tasks.retain(|path, task| {
            if scan.is_gone(path, task.socket) {
                task.gone.cancel();
            }
            !task.finished.is_cancelled()
        });
        for (path, socket) in scan.sockets {
            let previous = tasks.get(&path);
            if previous.is_none_or(|task| task.gone.is_cancelled()) {
                let task = Task::start(&ctx, handlers.clone(), path.clone(), socket, previous);
                tasks.insert(path, task);
            }
        }
        // An entry below the directory is one plugin's.
        match scan.unreadable.remove(&ctx.config.plugins_registry_dir()) {
            Some(error) => evidence.failed(error),
            None => evidence.succeeded(),
        }
        for (path, error) in &scan.unreadable {
            if !logged.contains_key(path) {
                tracing::warn!(?path, %error, "cannot look for plugin sockets");
            }
        }
        logged = scan.unreadable;
        sleep(ctx.seams.clock.until_tick(SCAN_PERIOD)).await;
    }
}

impl Task {
    /// The task begins once the `previous` one of its path has deregistered its plugin.
    fn start(
        ctx: &Context,
        handlers: Arc<Handlers>,
        path: PathBuf,
        socket: SocketId,
        previous: Option<&Task>,
    ) -> Self {
        let task = Self {
            socket,
            gone: CancellationToken::new(),
            finished: CancellationToken::new(),
        };
        let previous = previous.map(|task| task.finished.clone());
        let (context, gone, finished) = (ctx.clone(), task.gone.clone(), task.finished.clone());
        ctx.spawn_transient("plugin registration", async move {
            if let Some(previous) = previous {
                previous.cancelled().await;
            }
            registration::run(&context, &handlers, &path, &gone).await;
            finished.cancel();
        });
        task
    }
}

#[derive(Default)]
struct Scan {
    sockets: BTreeMap<PathBuf, SocketId>,
    unreadable: BTreeMap<PathBuf, io::Error>,
}

impl Scan {
    /// Blocks.
    fn of(root: &Path) -> Self {
        let mut scan = Self::default();
        if let Err(error) = if_exists(scan.add_directory(root, 0)) {
            scan.unreadable.insert(root.into(), error);
        }
        scan
    }

    fn add_directory(&mut self, directory: &Path, depth: usize) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if let Err(error) = if_exists(self.add_entry(&entry, depth)) {
                self.unreadable.insert(entry.path(), error);
            }
        }
        Ok(())
    }

    /// Follows links to sockets, but not to directories.
    fn add_entry(&mut self, entry: &DirEntry, depth: usize) -> io::Result<()> {
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            return Ok(());
        }
        let path = entry.path();
        if entry.file_type()?.is_dir() && depth < MAX_DEPTH {
            return self.add_directory(&path, depth + 1);
        }
        let metadata = fs::metadata(&path)?;
        if metadata.file_type().is_socket() {
            let (inode, modified) = (metadata.ino(), metadata.modified()?);
            self.sockets.insert(path, SocketId { inode, modified });
        }
        Ok(())
    }

    fn is_gone(&self, path: &Path, socket: SocketId) -> bool {
        match self.sockets.get(path) {
            Some(found) => *found != socket,
            None => !self.unreadable.keys().any(|above| path.starts_with(above)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_scan_finds_visible_sockets_and_keeps_unreadable_ones() {
        let root = tempfile::tempdir().unwrap();
        let path = |name| root.path().join(name);
        fs::create_dir(path("sub")).unwrap();
        fs::write(path("file.sock"), "").unwrap();
        for name in ["a", ".hidden", "sub/b"] {
            UnixListener::bind(path(name)).unwrap();
        }
        let before = Scan::of(root.path()).sockets;
        let (a, b) = (path("a"), path("sub/b"));
        assert_eq!(Vec::from_iter(before.keys()), [&a, &b]);

        fs::remove_file(&a).unwrap();
        fs::remove_dir_all(path("sub")).unwrap();
        symlink("sub", path("sub")).unwrap();
        let after = Scan::of(root.path());
        assert!(after.is_gone(&a, before[&a]));
        assert!(!after.is_gone(&b, before[&b]));
    }
}
