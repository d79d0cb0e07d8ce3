//! The files that a host does not share with the machine.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::unshare;
use nix::sys::stat::{Mode, umask};
use nix::unistd::sethostname;
use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::Error;
use crate::host::SYSTEM_NAMESPACES;

/// The mounts of a host, applied in order after an empty `/run`. Missing mount points are created. The rest of the
/// file system is the machine's.
#[derive(Debug, Default)]
pub struct Mounts(Vec<(PathBuf, Mount)>);

#[derive(Debug)]
enum Mount {
    Proc,
    Sysfs,
    Tmpfs(u32),
    Overlay,
    Bind(PathBuf),
}

impl Mounts {
    fn add(&mut self, target: impl Into<PathBuf>, mount: Mount) -> &mut Self {
        self.0.push((target.into(), mount));
        self
    }

    /// A `/proc` for the PID namespace of the process that applies the mounts.
    pub fn proc(&mut self) -> &mut Self {
        self.add("/proc", Mount::Proc)
    }

    /// A `/sys` with the host's network interfaces and the machine's cgroups.
    pub fn sysfs(&mut self) -> &mut Self {
        self.add("/sys", Mount::Sysfs).keep("/sys/fs/cgroup")
    }

    /// An empty directory in memory.
    pub fn tmpfs(&mut self, dir: &'static str, mode: u32) -> &mut Self {
        self.add(dir, Mount::Tmpfs(mode))
    }

    /// A copy-on-write view of the machine's directory. Changes are kept in memory.
    pub fn overlay(&mut self, dir: &'static str) -> &mut Self {
        self.add(dir, Mount::Overlay)
    }

    /// A directory or file of the machine under another path, even if an earlier mount covers the source.
    pub fn bind(&mut self, source: impl Into<PathBuf>, target: impl Into<PathBuf>) -> &mut Self {
        self.add(target, Mount::Bind(source.into()))
    }

    /// Keeps a path of the machine visible, if it exists.
    pub fn keep(&mut self, path: impl AsRef<Path>) -> &mut Self {
        match path.as_ref() {
            path if path.exists() => self.bind(path, path),
            _ => self,
        }
    }

    /// Moves the calling thread into new mount, UTS and IPC namespaces with these mounts and a host name.
    pub fn apply(&self, hostname: &str) -> Result<(), Error> {
        unshare(SYSTEM_NAMESPACES)
            .and_then(|()| sethostname(hostname))
            .map_err(io::Error::from)
            .map_err(Error::io("create the namespaces of", Path::new(hostname)))?;
        umask(Mode::from_bits_truncate(0o022));
        set_propagation(MsFlags::MS_PRIVATE)?;
        let run = ("/run".into(), Mount::Tmpfs(0o755));
        let mut prepared = Vec::new();
        for (target, mount) in [&run].into_iter().chain(&self.0) {
            prepared.push((target, mount.prepare()?));
        }
        for (target, attach) in prepared {
            let created = match target.exists() {
                true => Ok(()),
                false => fs::create_dir_all(target),
            };
            let mounted = created.and_then(|()| attach(target));
            mounted.map_err(Error::io("mount", target))?;
        }
        // Volumes propagate into containers, but nothing back to the machine.
        set_propagation(MsFlags::MS_SHARED)
    }
}

/// Attaches a mount at a path.
type Attach = Box<dyn FnOnce(&Path) -> io::Result<()>>;

impl Mount {
    /// Resolves the source, while no other mount covers it.
    fn prepare(&self) -> Result<Attach, Error> {
        Ok(match *self {
            Mount::Proc => Box::new(|dir| mount_new("proc", dir, "")),
            Mount::Sysfs => Box::new(|dir| {
                // Where the old one is locked, it is covered.
                let _ = umount2(dir, MntFlags::MNT_DETACH);
                mount_new("sysfs", dir, "")
            }),
            Mount::Tmpfs(mode) => {
                Box::new(move |dir| mount_new("tmpfs", dir, &format!("mode={mode:o}")))
            }
            Mount::Overlay => Box::new(mount_overlay),
            Mount::Bind(ref source) => {
                let tree = clone_tree(source)?;
                let flags =
                    MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
                Box::new(move |target| Ok(move_mount(&tree, "", CWD, target, flags)?))
            }
        })
    }
}

fn mount_overlay(dir: &Path) -> io::Result<()> {
    let lower = dir.display();
    let [upper, work] = ["upper", "work"].map(|layer| format!("/run/overlay{lower}/{layer}"));
    [&upper, &work]
        .into_iter()
        .try_for_each(fs::create_dir_all)?;
    let layers = format!("lowerdir={lower},upperdir={upper},workdir={work}");
    mount_new("overlay", dir, &layers)
}

fn clone_tree(path: &Path) -> Result<OwnedFd, Error> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE;
    open_tree(CWD, path, flags).map_err(|errno| Error::io("bind", path)(errno.into()))
}

fn mount_new(kind: &str, target: &Path, options: &str) -> io::Result<()> {
    let kind = Some(kind);
    Ok(mount(kind, target, kind, MsFlags::empty(), Some(options))?)
}

fn set_propagation(kind: MsFlags) -> Result<(), Error> {
    let none = None::<&str>;
    let failed = Error::io("change the mount propagation of", Path::new("/"));
    mount(none, "/", none, kind | MsFlags::MS_REC, none).map_err(|errno| failed(errno.into()))
}
