//! The holder: PID 1 of a real node in a local cluster. It creates the node's namespaces and mounts
//! and reaps orphans. When it exits, the kernel kills every process of the node and removes both.
//!
//! Its stdin and stdout are a socket to the supervisor. It writes [`READY`] once the node can be
//! entered, and exits at end of file, so that no node outlives a killed supervisor.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::thread;

use deploy::files;
use hosts::{Containerd, Mounts};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::stat::{Mode, umask};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use serde::{Deserialize, Serialize};

use super::LocalError;

/// The line that the holder writes once the node can be entered.
pub(super) const READY: &str = "ready\n";

/// Directories that each node keeps below its own directory.
const PERSISTENT: [&str; 2] = ["var/lib", "var/log"];

/// `holder.yaml`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Spec {
    pub(super) hostname: String,
    pub(super) nameserver: Ipv4Addr,
    pub(super) cluster_dir: PathBuf,
    pub(super) node_dir: PathBuf,
    /// Whether containerd's root is a tmpfs.
    pub(super) images_in_memory: bool,
}

/// Runs the holder that a `holder.yaml` describes, until stdin is closed.
///
/// # Errors
/// If the process is not PID 1, or a namespace or mount cannot be created.
pub fn run(config: &Path) -> Result<(), LocalError> {
    if std::process::id() != 1 {
        let message = "the holder is internal to local clusters: run `trireme dev --nodes N`";
        return Err(LocalError::Options(message.into()));
    }
    let spec: Spec = fs::read(config)
        .and_then(|text| deploy::yaml::decode(&text).map_err(io::Error::other))
        .map_err(LocalError::io("read", config))?;
    umask(Mode::from_bits_truncate(0o022));
    let failed = |action| LocalError::io(action, Path::new(&spec.hostname));
    unshare(CloneFlags::CLONE_NEWNET)
        .map_err(io::Error::from)
        .map_err(failed("create the namespaces of"))?;
    mounts(&spec)?.apply(&spec.hostname)?;
    write_etc(&spec)?;
    hold().map_err(failed("hold the namespaces of"))
}

fn hold() -> io::Result<()> {
    let children = SigSet::from(Signal::SIGCHLD);
    children.thread_block()?;
    thread::Builder::new()
        .name("reaper".into())
        .spawn(move || {
            while children.wait().is_ok() {
                let reap = || waitpid(None, Some(WaitPidFlag::WNOHANG));
                while reap().is_ok_and(|status| status != WaitStatus::StillAlive) {}
            }
        })?;
    io::stdout().write_all(READY.as_bytes())?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}

/// Gives the node its own `/proc`, `/sys`, `/run`, `/etc`, `/var/lib` and `/var/log`. The rest of
/// the file system is the host's.
fn mounts(spec: &Spec) -> Result<Mounts, LocalError> {
    let mut mounts = Mounts::default();
    mounts.proc().sysfs().keep("/sys/kernel/security");
    mounts.overlay("/etc").tmpfs("/etc/cni", 0o755);
    for dir in PERSISTENT {
        let source = spec.node_dir.join(dir);
        fs::create_dir_all(&source).map_err(LocalError::io("create", &source))?;
        mounts.bind(source, Path::new("/").join(dir));
    }
    let program = std::env::current_exe().unwrap_or_default();
    let needed = [Some(spec.cluster_dir.as_path()), program.parent()];
    for path in needed.into_iter().flatten().filter(|path| is_covered(path)) {
        mounts.keep(path);
    }
    // Address reservations must not outlive the sandboxes.
    mounts.tmpfs("/var/lib/cni", 0o755);
    // The overlay snapshotter cannot work on top of another overlay, as in a container.
    let on_overlay = statfs(&spec.node_dir.join("var/lib"))
        .is_ok_and(|fs| fs.filesystem_type() == OVERLAYFS_SUPER_MAGIC);
    if spec.images_in_memory || on_overlay {
        mounts.tmpfs(Containerd::ROOT, 0o711);
    }
    Ok(mounts)
}

/// Whether a mount of the node hides a path of the host.
fn is_covered(path: &Path) -> bool {
    let mut own = PERSISTENT.into_iter().chain(["run", "etc"]);
    own.any(|dir| path.starts_with(Path::new("/").join(dir)))
}

/// Writes the node's resolver and host name to its `/etc`.
fn write_etc(spec: &Spec) -> Result<(), LocalError> {
    let hostname = &spec.hostname;
    for (path, text) in [
        (
            "/etc/resolv.conf",
            format!("nameserver {}\n", spec.nameserver),
        ),
        ("/etc/hostname", format!("{hostname}\n")),
    ] {
        let path = Path::new(path);
        // The file may be a symbolic link into the host's file system.
        files::gone(fs::remove_file(path))
            .and_then(|()| fs::write(path, text))
            .and_then(|()| fs::set_permissions(path, Permissions::from_mode(files::PUBLIC)))
            .map_err(LocalError::io("write", path))?;
    }
    Ok(())
}
