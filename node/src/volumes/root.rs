//! Preparation of the agent's directories at start-up, and the release of `run_dir` at a reset.

use std::io;
use std::path::Path;

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use node_base::config::Config;
use node_base::files::{self, POD_DIR_MODE};
use node_base::run_state;
use rustix::mount::{MountPropagationFlags, mount_bind_recursive, mount_change};

use super::mount_table::Mount;
use super::unmount::Unmount;
use super::{cleanup, directory, handles};
use crate::selinux::Label;

/// Creates the directories, makes `root_dir` a shared mount, as mount propagation requires, and
/// puts `run_dir` on a tmpfs. Blocks. Idempotent.
pub(crate) fn prepare_root(config: &Config) -> io::Result<()> {
    let located = |path: &Path| {
        let path = path.display().to_string();
        move |error: io::Error| io::Error::new(error.kind(), format!("prepare {path}: {error}"))
    };
    files::create_dirs(&config.pods_dir(), POD_DIR_MODE)
        .and_then(|()| make_shared(&config.root_dir))
        .map_err(located(&config.root_dir))?;
    make_volatile(&config.run_dir).map_err(located(&config.run_dir))?;
    for directory in [&config.root_dir, &config.pods_dir(), &config.run_dir] {
        Label::Runtime.apply(directory);
    }
    Ok(())
}

/// Removes the agent's state from `run_dir`, then its tmpfs and the directory if they are empty. The tmpfs may be
/// shared, or cover the operator's files. Blocks. Idempotent.
pub(crate) fn release_run_dir(path: &Path) -> io::Result<()> {
    let Some(path) = files::if_exists(path.canonicalize())? else {
        return Ok(());
    };
    let is_empty = || io::Result::Ok(path.read_dir()?.next().is_none());
    if statfs(&path)?.filesystem_type() == TMPFS_MAGIC {
        for entry in path.read_dir()? {
            let entry = entry?.path();
            if run_state::is_own(&entry) {
                cleanup::remove(&entry)?;
            }
        }
        if is_empty()? && handles::is_mount_point(&path)? {
            Unmount::Lazy.path(&path)?;
        }
    }
    if is_empty()? && !handles::is_mount_point(&path)? {
        rustix::fs::rmdir(&path)?;
    }
    Ok(())
}

fn make_shared(path: &Path) -> io::Result<()> {
    if Mount::of(path)?.is_shared() {
        return Ok(());
    }
    if !handles::is_mount_point(path)? {
        mount_bind_recursive(path, path)?;
    }
    let shared = MountPropagationFlags::SHARED | MountPropagationFlags::REC;
    Ok(mount_change(path, shared)?)
}

fn make_volatile(path: &Path) -> io::Result<()> {
    files::create_dirs(path, 0o755)?;
    // The machine's /run can be swapped out. A mount would hide the state of an earlier run in it.
    let is_unused = path.read_dir()?.next().is_none() && !handles::is_mount_point(path)?;
    if statfs(path)?.filesystem_type() != TMPFS_MAGIC || (is_unused && directory::has_noswap()) {
        directory::mount_tmpfs(path, "mode=700")?;
    }
    files::set_mode(path, 0o700)
}
