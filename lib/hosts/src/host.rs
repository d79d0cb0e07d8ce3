//! A host, and how to run code on it. Namespaces belong to threads, so each use takes a new thread
//! and the rest of the process stays where it is.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;

use ipnet::IpNet;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{Mode, umask};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use crate::process::Process;
use crate::{Error, Mounts, programs};

/// The kinds of namespace that [`Mounts::apply`] creates.
pub(crate) const SYSTEM_NAMESPACES: CloneFlags = CloneFlags::CLONE_NEWNS
    .union(CloneFlags::CLONE_NEWUTS)
    .union(CloneFlags::CLONE_NEWIPC);

/// A network namespace, perhaps with mounts and a host name of its own. It ends when the last clone is dropped and
/// its processes have exited.
#[derive(Debug, Clone)]
pub struct Host {
    /// A namespace file, or the holder's pidfd.
    handle: Arc<OwnedFd>,
    kinds: CloneFlags,
    /// The process that holds the namespaces, if there is more than a network.
    holder: Option<u32>,
    /// The holder of [`Host::boot`] exits when this closes, also when this process is killed.
    _lifeline: Option<Arc<io::PipeWriter>>,
}

impl Host {
    /// Creates a host that has its own network and shares all else with the machine.
    pub fn new() -> io::Result<Self> {
        on_new_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            Self::current()
        })
    }

    /// The network of the calling thread.
    pub fn current() -> io::Result<Self> {
        Self::open_network(Path::new("/proc/thread-self/ns/net"))
    }

    /// Opens the file of a network namespace.
    pub fn open_network(path: &Path) -> io::Result<Self> {
        Ok(Self {
            handle: Arc::new(File::open(path)?.into()),
            kinds: CloneFlags::CLONE_NEWNET,
            holder: None,
            _lifeline: None,
        })
    }

    /// The host of a process that has called [`Mounts::apply`], with its network and PID namespaces.
    pub fn of_holder(holder: u32) -> io::Result<Self> {
        let pid = Pid::from_raw(holder.cast_signed()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self {
            handle: Arc::new(pidfd_open(pid, PidfdFlags::empty())?),
            kinds: SYSTEM_NAMESPACES | CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWPID,
            holder: Some(holder),
            _lifeline: None,
        })
    }

    /// Creates a host with the network of this one, a host name and mounts.
    pub fn boot(&self, hostname: &str, mounts: &Mounts) -> Result<Self, Error> {
        let hold = || {
            let (input, lifeline) = io::pipe()?;
            let mut command = Command::new("cat");
            command.stdin(input).current_dir("/");
            command.stdout(Stdio::null()).stderr(Stdio::null());
            let holder = Process::spawn_contained(command, || Ok(()))?;
            Ok(Self {
                _lifeline: Some(Arc::new(lifeline)),
                ..Self::of_holder(holder.pid())?
            })
        };
        let failed = || Error::io("boot", Path::new(hostname));
        on_new_thread(|| {
            self.enter().map_err(failed())?;
            mounts.apply(hostname)?;
            hold().map_err(failed())
        })
    }

    /// The file by which other processes find the network namespace, while this value lives.
    pub fn network_path(&self) -> String {
        let (pid, fd) = (std::process::id(), self.handle.as_raw_fd());
        match self.holder {
            Some(holder) => format!("/proc/{holder}/ns/net"),
            None => format!("/proc/{pid}/fd/{fd}"),
        }
    }

    /// The path under which the machine sees an absolute path of the host.
    pub fn path(&self, path: &str) -> PathBuf {
        match self.holder {
            Some(holder) => format!("/proc/{holder}/root{path}").into(),
            None => path.into(),
        }
    }

    /// A command on the host, to be started while this value lives. The child is the program itself, so it stays in
    /// the caller's PID namespace.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.network_path()));
        if let Some(holder) = self.holder {
            command.args(["--target", &holder.to_string(), "--mount", "--uts", "--ipc"]);
        }
        command.arg("--").arg(program);
        command
    }

    /// Starts a process in all namespaces of the host.
    pub fn spawn(&self, mut command: Command) -> io::Result<Process> {
        command.env("PATH", programs::search_path());
        let host = self.clone();
        Process::spawn_contained(command, move || host.enter())
    }

    /// Runs a system tool on the host and returns its stdout. The error holds its stderr.
    pub fn run(&self, program: &str, arguments: &[&str]) -> io::Result<String> {
        self.within(|| programs::run(program, arguments, ""))
    }

    /// Runs `ip` on the host.
    pub fn ip(&self, arguments: &[&str]) -> io::Result<()> {
        self.run("ip", arguments).map(drop)
    }

    /// Adds an address to an interface. It is usable at once, without duplicate address detection.
    pub fn add_address(&self, interface: &str, address: IpNet) -> io::Result<()> {
        let address = address.to_string();
        self.ip(&["address", "add", &address, "dev", interface, "nodad"])
    }

    /// Moves the calling thread and its future children into the namespaces.
    pub fn enter(&self) -> io::Result<()> {
        // Root directory and umask are shared by all threads until this call.
        unshare(CloneFlags::CLONE_FS)?;
        umask(Mode::from_bits_truncate(0o022));
        Ok(setns(&self.handle, self.kinds)?)
    }

    /// Runs a closure in the namespaces.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        on_new_thread(|| self.enter().and_then(|()| work()))
    }
}

fn on_new_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let joined = thread::scope(|scope| scope.spawn(work).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
