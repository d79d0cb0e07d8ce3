//! `local` PersistentVolumes: a directory, a file system on a block device, or a raw device.

mod device;

use std::io;
use std::os::unix::fs::{FileTypeExt, symlink};
use std::path::{Path, PathBuf};

use client::View;
use k8s_openapi::api::core::v1::{LocalVolumeSource, Pod};
use node_base::files::{self, POD_DIR_MODE};
use node_base::spec::PodExt;
use rustix::fs::statvfs;
use rustix::mount::{MountFlags, mount_bind, mount_remount};
use seams::lock;

use super::ownership::FsGroup;
use super::plan::{self, Claim};
use super::state::PodState;
use super::{Cause, Volumes, cleanup, handles};
use crate::local_path;

const PLUGIN: &str = "local-volume";
const DEFAULT_FS_TYPE: &str = "ext4";
/// The `mountOptions` that apply to a bind mount. The others belong to a file system.
const BIND_OPTIONS: [(&str, MountFlags); 4] = [
    ("ro", MountFlags::RDONLY),
    ("nosuid", MountFlags::NOSUID),
    ("nodev", MountFlags::NODEV),
    ("noexec", MountFlags::NOEXEC),
];

/// A `local` PersistentVolume.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Local {
    name: String,
    path: PathBuf,
    fs_type: String,
    options: Vec<String>,
}

impl Local {
    pub(super) fn new(name: &str, source: &LocalVolumeSource, options: &[String]) -> Self {
        let fs_type = source.fs_type.as_deref().filter(|name| !name.is_empty());
        Self {
            name: name.into(),
            // Absolute, so that no program takes it for an option.
            path: Path::new("/").join(&source.path),
            fs_type: fs_type.unwrap_or(DEFAULT_FS_TYPE).into(),
            options: options.into(),
        }
    }

    fn bind_flags(&self) -> MountFlags {
        let options: Vec<_> = self
            .options
            .iter()
            .flat_map(|list| list.split(','))
            .collect();
        let flags = BIND_OPTIONS.iter().filter(|one| options.contains(&one.0));
        flags.map(|(_, flag)| *flag).collect()
    }

    /// Blocks.
    fn is_device(&self) -> Result<bool, Cause> {
        let found = self.path.metadata().map_err(|error| self.invalid(error))?;
        let is_device = found.file_type().is_block_device();
        if !is_device && !found.is_dir() {
            return Err(self.invalid("not a directory or a block device"));
        }
        Ok(is_device)
    }

    fn invalid(&self, problem: impl std::fmt::Display) -> Cause {
        Cause::Invalid(format!("local volume {}: {problem}", self.path.display()))
    }
}

impl Volumes {
    /// Mounts the directory, or the device's file system, in the pod's directory.
    pub(super) async fn mount_local(
        &self,
        state: &PodState,
        pod: &Pod,
        local: Local,
        claim: &Claim,
    ) -> Result<PathBuf, Cause> {
        let target = self.volume_path(pod, PLUGIN, &local.name)?;
        let checked = local.clone();
        let is_device = state.on_disk(move || checked.is_device()).await?;
        if is_device {
            self.mount_device(state, &local, &target, claim.is_read_only)
                .await?;
        }
        // Changing the ownership under another pod could lock that pod out.
        let may_change = !claim.is_read_only && !self.is_in_use(&local.name);
        let fs_group = plan::fs_group(pod).filter(|_| may_change);
        let context = pod.pod_spec().security_context.as_ref();
        let policy = context.and_then(|one| one.fs_group_change_policy.as_deref());
        let trusts_root = policy == Some("OnRootMismatch");
        let finish = move || {
            local_path::mark_in_use(&local.path)?;
            let root = if is_device { &target } else { &local.path };
            if let Some(group) = fs_group.map(FsGroup::read_write)
                && (is_device || !handles::is_mount_point(&target)?)
                && !(trusts_root && group.owns_root(root)?)
            {
                group.apply(root)?;
            }
            if !is_device {
                bind(&local.path, &target, local.bind_flags())?;
            }
            io::Result::Ok(target)
        };
        state.on_disk(finish).await
    }

    /// Links to a raw device from the pod's directory.
    pub(super) async fn link_local(
        &self,
        state: &PodState,
        pod: &Pod,
        local: Local,
    ) -> Result<PathBuf, Cause> {
        let directory = plan::device_dir(&self.ctx.config.pod_dir(pod.uid()), PLUGIN);
        let link = directory.join(plan::file_name(&local.name)?);
        let create = move || {
            if !local.is_device()? {
                return Err(local.invalid("not a block device"));
            }
            files::create_dirs(&directory, POD_DIR_MODE)?;
            cleanup::remove(&link)?;
            symlink(&local.path, &link)?;
            Ok(link)
        };
        state.on_disk(create).await
    }

    fn is_in_use(&self, persistent_volume: &str) -> bool {
        let pods: Vec<_> = lock(&self.pods).values().cloned().collect();
        let mut ready = pods.iter().flat_map(|pod| pod.volumes().into_values());
        ready.any(|volume| volume.persistent_volume.as_deref() == Some(persistent_volume))
    }
}

fn bind(source: &Path, target: &Path, flags: MountFlags) -> io::Result<()> {
    if !handles::is_mount_point(target)? {
        files::create_dirs(target, POD_DIR_MODE)?;
        mount_bind(source, target)?;
    }
    if !flags.is_empty() {
        // A remount replaces the inherited flags. `statvfs` reports these four with the same bits.
        let current = statvfs(target)?.f_flag.bits();
        let known = BIND_OPTIONS.iter().map(|(_, flag)| *flag);
        let inherited = known.filter(|flag| current & u64::from(flag.bits()) != 0);
        mount_remount(target, MountFlags::BIND | flags | inherited.collect(), "")?;
    }
    Ok(())
}
