//! Mounts with mount(8), which interprets `mountOptions` and calls the file system's helper.

use std::io;
use std::path::Path;

use node_base::command;
use node_base::files::{self, POD_DIR_MODE};
use seams::Tasks;

use super::handles;

pub(super) struct Mount<'a> {
    pub(super) fs_type: &'a str,
    pub(super) source: &'a str,
    pub(super) options: &'a [String],
}

impl Mount<'_> {
    /// Mounts at `target`, unless something is mounted there. The caller holds the pod's `DiskGuard`.
    pub(super) async fn at(&self, tasks: &Tasks, target: &Path) -> io::Result<()> {
        if prepare(tasks, target).await? {
            return Ok(());
        }
        let (options, directory) = (self.options.join(","), target.to_string_lossy());
        // `-n`: the agent unmounts by system call, which would leave the entry in `utab` behind.
        let mut arguments = vec!["-n", "-t", self.fs_type];
        if !options.is_empty() {
            arguments.extend(["-o", &*options]);
        }
        arguments.extend(["--", self.source, &*directory]);
        command::run("mount", &arguments).await?;
        // The pod must not write to the bare mount point.
        if !prepare(tasks, target).await? {
            return Err(io::Error::other(
                "mount succeeded but mounted nothing: remove `nofail` from the mount options",
            ));
        }
        Ok(())
    }
}

/// Whether something is mounted at `target`. If not, it creates the directory.
async fn prepare(tasks: &Tasks, target: &Path) -> io::Result<bool> {
    let target = target.to_owned();
    let prepare = move || {
        let is_mounted = handles::is_mount_point(&target)?;
        if !is_mounted {
            files::create_dirs(&target, POD_DIR_MODE)?;
        }
        Ok(is_mounted)
    };
    tasks.blocking(prepare).await
}
