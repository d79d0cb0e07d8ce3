//! Bounds the files that the agent writes into one pod's volumes. No cgroup of the pod is charged for them.
//!
//! Usage is measured, so it includes what an earlier agent wrote, and on a tmpfs also replaced files that a container
//! keeps open. Every method of [`Ledger`] blocks, and needs the pod's disk lock.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use node_base::files::if_exists;

use super::{handles, plan};
use crate::allowance;
use crate::stats::disk;
use crate::stats::storage::{Coverage, Usage};

/// They also count against `ephemeral-storage`, but only after they have been written.
const MAX_DISK_BYTES: u64 = 256 << 20;
const DISK_BLOCK_BYTES: u64 = 4096;
/// The kernel's memory for an inode and its directory entry.
pub(super) const INODE_BYTES: u64 = 1024;
const PLUGINS: [&str; 4] = ["configmap", "downward-api", "projected", "secret"];

/// The volumes of a pod that share a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pool {
    Memory,
    Disk,
}

/// Files that do not fit in the pod's limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OverLimit {
    #[error(
        "the pod's secret, downwardAPI and projected volumes would take more than {0} bytes of memory; mount fewer files, or raise the pod's memory limit if it is below 128Mi"
    )]
    Memory(u64),
    #[error(
        "the pod's configMap volumes would take more than {MAX_DISK_BYTES} bytes; mount fewer files"
    )]
    Disk,
    #[error(
        "the directories created for the pod's subPaths would take more than {0} bytes of memory; remove some, or recreate the pod"
    )]
    SubPaths(u64),
}

/// The space that a volume's next files may take.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    pub(super) bytes: u64,
    /// The unit in which files take space.
    pub(super) block_bytes: u64,
    pub(super) error: OverLimit,
}

/// The last measurement of each volume.
#[derive(Default)]
pub(super) struct Ledger {
    held: BTreeMap<(Pool, PathBuf), u64>,
    /// The pools whose volumes are all in `held`.
    loaded: BTreeSet<Pool>,
    /// By tmpfs, the most directories that it can still have of those that this process has created for `subPath`s.
    subpath_directories: BTreeMap<PathBuf, u64>,
}

impl Pool {
    /// Only ConfigMaps may reach a disk.
    pub(super) fn of(plugin: &str) -> Self {
        match plugin {
            "configmap" => Self::Disk,
            _ => Self::Memory,
        }
    }
}

impl Room {
    /// What remains after the missing `mount_points` have been created in `volume`, each with all of its parents.
    pub(super) fn after_creating(self, volume: &Path, mount_points: &BTreeSet<PathBuf>) -> Self {
        let missing = mount_points.iter().filter(|one| !volume.join(one).exists());
        let directories: u64 = missing.map(|one| one.iter().count() as u64).sum();
        let needed = cost(Usage::new(directories * self.block_bytes, directories));
        Self {
            bytes: self.bytes.saturating_sub(needed),
            ..self
        }
    }
}

impl Ledger {
    pub(super) fn room(
        &mut self,
        pod: &Pod,
        pod_dir: &Path,
        pool: Pool,
        volume: &Path,
    ) -> io::Result<Room> {
        self.load(pod_dir, pool)?;
        let own = self.measure(pool, volume)?;
        let in_pool = self.held.iter().filter(|((other, _), _)| *other == pool);
        let total = in_pool.map(|(_, bytes)| bytes).sum();
        let current = match pool {
            Pool::Memory => cost(disk::usage(volume)?),
            Pool::Disk => own,
        };
        let allowance = allowance::bytes(pod) as u64;
        let (limit, block_bytes, error) = match pool {
            Pool::Memory => (
                allowance,
                rustix::param::page_size() as u64,
                OverLimit::Memory(allowance),
            ),
            Pool::Disk => (MAX_DISK_BYTES, DISK_BLOCK_BYTES, OverLimit::Disk),
        };
        Ok(Room {
            bytes: free_bytes(limit, total, own, current),
            block_bytes,
            error,
        })
    }

    /// Records what a volume holds now.
    pub(super) fn measure(&mut self, pool: Pool, volume: &Path) -> io::Result<u64> {
        let usage = match pool == Pool::Memory && handles::is_mount_point(volume)? {
            true => disk::filesystem(volume)?.used,
            false => disk::usage(volume)?,
        };
        if usage.coverage != Coverage::Complete {
            // The next write measures all volumes again.
            self.loaded.remove(&pool);
            let message = format!("cannot measure all files in {}", volume.display());
            return Err(io::Error::other(message));
        }
        self.held.insert((pool, volume.into()), cost(usage));
        Ok(cost(usage))
    }

    /// Counts the directories of a missing `subpath`. A container that renames them gets new ones at each restart.
    /// On a disk they cost no more than those that the pod creates itself.
    pub(super) fn charge_subpath(
        &mut self,
        pod: &Pod,
        volume: &Path,
        subpath: &Path,
    ) -> io::Result<()> {
        if statfs(volume)?.filesystem_type() != TMPFS_MAGIC {
            return Ok(());
        }
        let all = &mut self.subpath_directories;
        let earlier = all.get(volume).copied().unwrap_or(0);
        let remaining = earlier.min(disk::filesystem(volume)?.used.inodes);
        let own = remaining + subpath.iter().count() as u64;
        let allowance = allowance::bytes(pod) as u64;
        if (all.values().sum::<u64>() - earlier + own) * INODE_BYTES > allowance {
            return Err(io::Error::other(OverLimit::SubPaths(allowance)));
        }
        all.insert(volume.into(), own);
        Ok(())
    }

    fn load(&mut self, pod_dir: &Path, pool: Pool) -> io::Result<()> {
        if self.loaded.contains(&pool) {
            return Ok(());
        }
        for plugin in PLUGINS
            .into_iter()
            .filter(|plugin| Pool::of(plugin) == pool)
        {
            let volumes = if_exists(plan::plugin_dir(pod_dir, plugin).read_dir())?;
            for volume in volumes.into_iter().flatten() {
                self.measure(pool, &volume?.path())?;
            }
        }
        self.loaded.insert(pool);
        Ok(())
    }
}

pub(super) fn cost(usage: Usage) -> u64 {
    usage.bytes + usage.inodes * INODE_BYTES
}

/// Of the pool's `total`, a volume holds `own`; its `current` files are the part of that which an update frees.
///
/// Even a pod that is over its limit gets updates that do not grow, such as new tokens, unless old files pile up.
fn free_bytes(limit: u64, total: u64, own: u64, current: u64) -> u64 {
    let free = limit.saturating_sub(total.saturating_sub(current));
    match own <= 2 * current {
        true => free.max(current),
        false => free,
    }
}
