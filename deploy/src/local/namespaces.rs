//! Runs programs in other namespaces. Namespaces belong to threads, so each use takes a new thread
//! and the rest of the process stays where it is.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{Mode, umask};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use crate::preflight;

/// The kinds of namespace that a node has, apart from its PID namespace.
pub(super) const NODE_NAMESPACES: CloneFlags = CloneFlags::CLONE_NEWNET
    .union(CloneFlags::CLONE_NEWNS)
    .union(CloneFlags::CLONE_NEWUTS)
    .union(CloneFlags::CLONE_NEWIPC);

/// A set of namespaces that threads can enter.
#[derive(Clone)]
pub(super) struct Namespaces {
    /// A namespace file or a pidfd.
    handle: Arc<OwnedFd>,
    kinds: CloneFlags,
}

impl Namespaces {
    /// Creates a network namespace, which lives until the last clone is dropped.
    pub(super) fn new_network() -> io::Result<Self> {
        on_new_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            Self::open_network(Path::new("/proc/thread-self/ns/net"))
        })
    }

    /// Opens the file of a network namespace.
    pub(super) fn open_network(path: &Path) -> io::Result<Self> {
        Ok(Self {
            handle: Arc::new(File::open(path)?.into()),
            kinds: CloneFlags::CLONE_NEWNET,
        })
    }

    /// The namespaces of a node's holder process.
    pub(super) fn of_holder(pid: u32) -> io::Result<Self> {
        let pid = Pid::from_raw(pid.cast_signed()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self {
            handle: Arc::new(pidfd_open(pid, PidfdFlags::empty())?),
            kinds: NODE_NAMESPACES | CloneFlags::CLONE_NEWPID,
        })
    }

    /// The path by which `ip` finds a namespace from [`Self::new_network`].
    pub(super) fn path(&self) -> String {
        let (pid, fd) = (std::process::id(), self.handle.as_raw_fd());
        format!("/proc/{pid}/fd/{fd}")
    }

    /// Moves the calling thread and its future children into the namespaces.
    pub(super) fn enter(&self) -> io::Result<()> {
        // Root directory and umask are shared by all threads until this call.
        unshare(CloneFlags::CLONE_FS)?;
        umask(Mode::from_bits_truncate(0o022));
        Ok(setns(&self.handle, self.kinds)?)
    }

    /// Runs a closure in the namespaces.
    pub(super) fn within<T: Send>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        on_new_thread(|| self.enter().and_then(|()| work()))
    }
}

fn on_new_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let joined = thread::scope(|scope| scope.spawn(work).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs a system tool with `input` on stdin and returns its stdout. The error holds its stderr.
pub(super) fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let failed = |reason: &str| {
        let arguments = arguments.join(" ");
        io::Error::other(format!("`{program} {arguments}` failed: {reason}"))
    };
    let mut child = Command::new(program)
        .args(arguments)
        .env("PATH", preflight::search_path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| failed(&error.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A tool that exits early explains itself on stderr.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).trim())),
    }
}
