//! The holder: PID 1 of a real node in a local cluster. It creates the node's namespaces and mounts
//! and reaps orphans. When it exits, the kernel kills every process of the node and removes both.
//!
//! Its stdin and stdout are a socket to the supervisor. It writes [`READY`] once the node can be
//! entered, and exits at end of file, so that no node outlives a killed supervisor.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::thread;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::unshare;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::stat::{Mode, umask};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::sethostname;
use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};
use serde::{Deserialize, Serialize};

use super::LocalError;
use super::namespaces::NODE_NAMESPACES;
use crate::files;

/// The line that the holder writes once the node can be entered.
pub(super) const READY: &str = "ready\n";

/// Directories that each node keeps below its own directory.
const PERSISTENT: [&str; 2] = ["var/lib", "var/log"];

const CONTAINERD_ROOT: &str = "/var/lib/containerd";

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
        .and_then(|text| crate::yaml::decode(&text).map_err(io::Error::other))
        .map_err(LocalError::io("read", config))?;
    umask(Mode::from_bits_truncate(0o022));
    let failed = |action| LocalError::io(action, Path::new(&spec.hostname));
    unshare(NODE_NAMESPACES)
        .and_then(|()| sethostname(&spec.hostname))
        .map_err(io::Error::from)
        .map_err(failed("create the namespaces of"))?;
    mount_all(&spec)?;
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
fn mount_all(spec: &Spec) -> Result<(), LocalError> {
    set_propagation(MsFlags::MS_PRIVATE)?;
    // Sources are cloned first, since the mounts below may cover them.
    let mut trees = Vec::new();
    for dir in PERSISTENT {
        let source = spec.node_dir.join(dir);
        fs::create_dir_all(&source).map_err(LocalError::io("create", &source))?;
        trees.push((clone_tree(&source)?, Path::new("/").join(dir)));
    }
    let program = std::env::current_exe().unwrap_or_default();
    let needed = [Some(spec.cluster_dir.as_path()), program.parent()];
    let covered = needed.into_iter().flatten().filter(|path| is_covered(path));
    let kernel = ["/sys/fs/cgroup", "/sys/kernel/security"].map(Path::new);
    for path in covered.chain(kernel.into_iter().filter(|path| path.exists())) {
        trees.push((clone_tree(path)?, path.into()));
    }

    mount_new("proc", "/proc", "")?;
    // A new sysfs shows the node's network interfaces. Where the old one is locked, it is covered.
    let _ = umount2("/sys", MntFlags::MNT_DETACH);
    mount_new("sysfs", "/sys", "")?;
    mount_new("tmpfs", "/run", "mode=755")?;
    mount_etc(spec)?;
    for (tree, target) in trees {
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
        fs::create_dir_all(&target)
            .and_then(|()| Ok(move_mount(&tree, "", CWD, &target, flags)?))
            .map_err(LocalError::io("mount", &target))?;
    }
    // Address reservations must not outlive the sandboxes.
    mount_new("tmpfs", "/var/lib/cni", "mode=755")?;
    // The overlay snapshotter cannot work on top of another overlay, as in a container.
    let on_overlay =
        statfs("/var/lib").is_ok_and(|fs| fs.filesystem_type() == OVERLAYFS_SUPER_MAGIC);
    if spec.images_in_memory || on_overlay {
        mount_new("tmpfs", CONTAINERD_ROOT, "mode=711")?;
    }
    set_propagation(MsFlags::MS_SHARED)
}

/// Whether a mount of the node hides a path of the host.
fn is_covered(path: &Path) -> bool {
    let mut own = PERSISTENT.into_iter().chain(["run", "etc"]);
    own.any(|dir| path.starts_with(Path::new("/").join(dir)))
}

/// Makes `/etc` a copy-on-write view of the host's, with the node's resolver and no CNI configuration.
fn mount_etc(spec: &Spec) -> Result<(), LocalError> {
    for dir in ["/run/etc/upper", "/run/etc/work"].map(Path::new) {
        fs::create_dir_all(dir).map_err(LocalError::io("create", dir))?;
    }
    let layers = "lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work";
    mount_new("overlay", "/etc", layers)?;
    mount_new("tmpfs", "/etc/cni", "mode=755")?;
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

fn clone_tree(path: &Path) -> Result<OwnedFd, LocalError> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE;
    open_tree(CWD, path, flags).map_err(|errno| LocalError::io("bind", path)(errno.into()))
}

fn mount_new(kind: &str, target: &str, options: &str) -> Result<(), LocalError> {
    let mounted = || {
        mount(
            Some(kind),
            target,
            Some(kind),
            MsFlags::empty(),
            Some(options),
        )
    };
    fs::create_dir_all(target)
        .and_then(|()| Ok(mounted()?))
        .map_err(LocalError::io("mount", Path::new(target)))
}

fn set_propagation(kind: MsFlags) -> Result<(), LocalError> {
    let none = None::<&str>;
    let failed = LocalError::io("change the mount propagation of", Path::new("/"));
    mount(none, "/", none, kind | MsFlags::MS_REC, none).map_err(|errno| failed(errno.into()))
}
