//! Keeps pods from filling the disk that they share with a master.
//!
//! Node-pressure eviction is too slow for a fast writer, and does not count PersistentVolumes or host paths. So below
//! a floor of free space, the pods that keep writing are killed at once. They are found by the I/O counters of their
//! processes, since cgroup v1 does not attribute buffered writes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{View, local_path};
use node_base::pod_table::PodEntry;
use rustix::process::Pid;
use seams::{Duty, Evidence};
use tokio::time::{Instant, sleep};

use super::cause::Cause;
use super::{Evictor, PRESSURE_INTERVAL, bounded};
use crate::resources::kernel_files::{field, read};
use crate::resources::thresholds::Signal;
use crate::stats::disk::filesystem;

const GIB: u64 = 1 << 30;
/// The loss of free space below the floor after which the writers are determined.
const STEP_BYTES: u64 = 16 << 20;
/// The age at which a baseline is replaced. A slower step is left to node-pressure eviction: over a long time, a pod that
/// only overwrites its files explains it too.
const BASELINE_MAX_AGE: Duration = Duration::from_secs(10);
/// It does not grow with the free space: one `fallocate` takes any amount at once.
const INTERVAL_ABOVE_FLOOR: Duration = Duration::from_millis(200);
const INTERVAL_NEAR_FLOOR: Duration = Duration::from_millis(50);

const MESSAGE: &str = "The node was low on resource: ephemeral-storage. The pod kept writing to a \
    nearly full disk that holds the data of a master. ";

pub(super) const DUTY: Duty =
    Duty::new("master-disk-guard", "guard the master's disk").every(PRESSURE_INTERVAL);

/// The bytes that each pod with a cgroup has written so far, by UID; `None` if that is unknown.
type Written = BTreeMap<String, Option<u64>>;

/// It is also kept above the floor: a pod can cross the floor and fill the disk between two checks.
#[derive(Debug)]
struct Baseline {
    at: Instant,
    free: u64,
    written: Written,
}

/// Several times the free space at which a store member gives up its leadership.
pub(crate) fn floor(capacity: u64) -> u64 {
    (capacity / 20).clamp(GIB, 4 * GIB).min(capacity / 2)
}

/// The fewest heavy writers that explain half of the lost space; none if something else took it.
fn writers(before: &Written, now: &Written, lost: u64) -> Vec<String> {
    let mut pods = Vec::from_iter(now.iter().filter_map(|(uid, total)| {
        let earlier = before.get(uid).copied().unwrap_or(Some(0))?;
        Some((uid, (*total)?.saturating_sub(earlier)))
    }));
    pods.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let most = pods.first().map_or(0, |(_, bytes)| *bytes);
    pods.retain(|(_, bytes)| *bytes >= most / 4);
    let (mut unexplained, mut writers) = (lost / 2, Vec::new());
    for (uid, bytes) in pods {
        if unexplained > 0 {
            writers.push(uid.clone());
            unexplained = unexplained.saturating_sub(bytes);
        }
    }
    if unexplained == 0 {
        writers
    } else {
        Vec::new()
    }
}

impl Evictor {
    pub(super) async fn guard_master_disk(self, data_dir: PathBuf, evidence: Evidence) {
        let mut before = None;
        loop {
            let checked = self.check_master_disk(&data_dir, &mut before).await;
            evidence.record(&checked);
            sleep(checked.unwrap_or(PRESSURE_INTERVAL)).await;
        }
    }

    /// Returns the time until the next check.
    async fn check_master_disk(
        &self,
        data_dir: &Path,
        before: &mut Option<Baseline>,
    ) -> io::Result<Duration> {
        if before.is_none() && !self.shares_disk(data_dir).await {
            return Ok(PRESSURE_INTERVAL);
        }
        let measure = || {
            let dir = data_dir.to_path_buf();
            self.ctx.tasks.blocking(move || filesystem(existing(&dir)))
        };
        let disk = measure().await?;
        let floor = floor(disk.capacity);
        let room = disk.available.saturating_sub(floor);
        let interval = if room < GIB {
            INTERVAL_NEAR_FLOOR
        } else {
            INTERVAL_ABOVE_FLOOR
        };
        let is_current = |one: &Baseline| {
            one.at.elapsed() < BASELINE_MAX_AGE
                && one.free.abs_diff(disk.available) < STEP_BYTES.max(room / 4)
        };
        if before.as_ref().is_some_and(is_current) {
            return Ok(interval);
        }
        // Counters are read before the free space at the start of a step and after it at the end, so they cover the
        // whole loss wherever this task is delayed.
        let written = self.written().await;
        let (at, free) = (Instant::now(), measure().await?.available);
        let Some(start) = before.replace(Baseline { at, free, written }) else {
            return Ok(interval);
        };
        let lost = start.free.min(floor).saturating_sub(free);
        if lost >= STEP_BYTES {
            let uids = writers(&start.written, &self.written().await, lost);
            for entry in self.evictable_pods() {
                if uids.iter().any(|uid| uid == entry.pod.uid()) {
                    self.ctx
                        .spawn_transient("eviction of a writer", self.clone().kill(entry));
                }
            }
        }
        Ok(interval)
    }

    async fn written(&self) -> Written {
        // After a restart, a pod has a cgroup before it is listed.
        let unknown = self
            .stats
            .pods_with_cgroup()
            .await
            .into_iter()
            .map(|uid| (uid, None));
        let mut written = Written::from_iter(unknown);
        let processes = self.stats.processes(self.evictable_pods()).await;
        let count = move || {
            for (uid, pids) in processes {
                written.insert(uid, Some(bytes_written(&pids)));
            }
            written
        };
        self.ctx.tasks.blocking(count).await
    }

    async fn shares_disk(&self, data_dir: &Path) -> bool {
        let config = &self.ctx.config;
        let mut dirs = vec![config.root_dir.clone(), local_path::ROOT.into()];
        dirs.extend(self.stats.image_dir().await);
        let data_dir = data_dir.to_path_buf();
        let is_shared = move || dirs.iter().any(|dir| is_same_disk(dir, &data_dir));
        self.ctx.tasks.blocking(is_shared).await
    }

    /// An eviction alone would let the pod write for the minimum grace period.
    async fn kill(self, entry: PodEntry) {
        let pod = entry.pod.clone();
        self.announce(&pod, Cause::Pressure(Signal::NodeFsBytes), MESSAGE);
        let evicted = self
            .reclaimer
            .evict(pod.uid(), MESSAGE.into(), Duration::ZERO);
        let killed = self.kill_processes(&entry);
        tokio::join!(bounded("eviction", evicted), killed);
    }
}

/// Whether two directories are, or will be, on one file system. Blocks.
pub(crate) fn is_same_disk(one: &Path, other: &Path) -> bool {
    let device = |dir: &Path| existing(dir).metadata().ok().map(|found| found.dev());
    device(one) == device(other)
}

/// The directory, or the ancestor in which it will be created.
fn existing(dir: &Path) -> &Path {
    dir.ancestors().find(|one| one.exists()).unwrap_or(dir)
}

/// The count of a process includes its reaped children, so one that has exited meanwhile is not lost.
fn bytes_written(pids: &[Pid]) -> u64 {
    let written = |pid: &Pid| {
        let counters = read(format!("/proc/{}/io", pid.as_raw_nonzero())).ok()?;
        field(&counters, "write_bytes:")
    };
    pids.iter().filter_map(written).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pods_that_took_the_space_are_chosen() {
        let counts = |all: &[(&str, u64)]| {
            Written::from_iter(
                all.iter()
                    .map(|(uid, bytes)| (uid.to_string(), Some(*bytes))),
            )
        };
        let mut before = counts(&[("old", 9000), ("hog", 10)]);
        before.insert("unlisted".into(), None);
        let chosen = |now: &[(&str, u64)]| writers(&before, &counts(now), 100);
        assert_eq!(chosen(&[("old", 9001), ("hog", 105)]), ["hog"]);
        assert_eq!(
            chosen(&[("old", 9020), ("hog", 45), ("new", 45)]),
            ["new", "hog"]
        );
        assert!(
            chosen(&[("old", 9010), ("hog", 20)]).is_empty(),
            "an image pull"
        );
        assert_eq!(chosen(&[("unlisted", 9000), ("hog", 105)]), ["hog"]);
        assert!(
            chosen(&[("old", 9001), ("hog", 59)]).is_empty(),
            "a light writer"
        );
    }
}
