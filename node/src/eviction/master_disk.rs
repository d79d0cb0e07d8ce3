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

use client::View;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::{Evictor, PRESSURE_INTERVAL, bounded};
use crate::local_path;
use crate::pod_table::PodEntry;
use crate::resources::kernel_files::{field, read};
use crate::stats::disk::filesystem;

const GIB: u64 = 1 << 30;
/// The loss of free space below the floor after which the writers are determined.
const STEP_BYTES: u64 = 16 << 20;
/// A slower step is left to node-pressure eviction: over a long time, a pod that only overwrites its files explains it too.
const MAX_STEP_TIME: Duration = Duration::from_secs(10);
/// It does not grow with the free space: one `fallocate` takes any amount at once.
const INTERVAL_ABOVE_FLOOR: Duration = Duration::from_millis(200);
const INTERVAL_NEAR_FLOOR: Duration = Duration::from_millis(50);

const MESSAGE: &str = "The node was low on resource: ephemeral-storage. The pod kept writing to a \
    nearly full disk that holds the data of a master. ";

/// The free bytes, and the bytes that each pod has written so far, by UID.
#[derive(Debug)]
struct Sample {
    at: Instant,
    free: u64,
    written: BTreeMap<String, u64>,
}

/// Several times the free space at which a store member gives up its leadership.
fn floor(capacity: u64) -> u64 {
    (capacity / 20).clamp(GIB, 4 * GIB).min(capacity / 2)
}

/// The fewest heavy writers that explain half of the lost space; none if something else took it.
fn writers(before: &Sample, now: &Sample) -> Vec<String> {
    if now.at.duration_since(before.at) > MAX_STEP_TIME {
        return Vec::new();
    }
    // A pod without an earlier count may be an old one that was unreadable, or not yet listed after a restart.
    let totals = now.written.iter();
    let mut pods =
        Vec::from_iter(totals.filter_map(|(uid, total)| {
            Some((uid, total.saturating_sub(*before.written.get(uid)?)))
        }));
    pods.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let most = pods.first().map_or(0, |(_, bytes)| *bytes);
    pods.retain(|(_, bytes)| *bytes >= most / 4);
    let (mut unexplained, mut writers) = (before.free.saturating_sub(now.free) / 2, Vec::new());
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
    pub(super) async fn guard_master_disk(self, data_dir: PathBuf) {
        let mut before = None;
        loop {
            let checked = self.check_master_disk(&data_dir, &mut before).await;
            let interval = checked.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot check the free space of the master's disk");
                PRESSURE_INTERVAL
            });
            sleep(interval).await;
        }
    }

    /// Returns the time until the next check.
    async fn check_master_disk(
        &self,
        data_dir: &Path,
        before: &mut Option<Sample>,
    ) -> io::Result<Duration> {
        let (tasks, dir) = (&self.ctx.tasks, data_dir.to_path_buf());
        let disk = tasks.blocking(move || filesystem(existing(&dir))).await?;
        let free = disk.available;
        if let Some(room) = free.checked_sub(floor(disk.capacity)) {
            *before = None;
            return Ok(if room < GIB {
                INTERVAL_NEAR_FLOOR
            } else {
                INTERVAL_ABOVE_FLOOR
            });
        }
        match before {
            Some(sample) if sample.free.abs_diff(free) < STEP_BYTES => {
                return Ok(INTERVAL_NEAR_FLOOR);
            }
            None if !self.shares_disk(data_dir).await => return Ok(PRESSURE_INTERVAL),
            _ => {}
        }
        let pods = self.evictable_pods();
        let processes = self.stats.processes(pods.clone()).await;
        let count = |(uid, pids): (String, Vec<Pid>)| (uid, bytes_written(&pids));
        let written = tasks.blocking(move || BTreeMap::from_iter(processes.into_iter().map(count)));
        let now = Sample {
            at: Instant::now(),
            free,
            written: written.await,
        };
        let uids = before
            .as_ref()
            .map(|before| writers(before, &now))
            .unwrap_or_default();
        *before = Some(now);
        for entry in pods {
            if uids.iter().any(|uid| uid == entry.pod.uid()) {
                self.ctx
                    .spawn("eviction of a writer", self.clone().kill(entry));
            }
        }
        Ok(INTERVAL_NEAR_FLOOR)
    }

    async fn shares_disk(&self, data_dir: &Path) -> bool {
        let config = &self.ctx.config;
        let mut dirs = vec![config.root_dir.clone(), local_path::ROOT.into()];
        dirs.extend(self.stats.image_dir().await);
        let data_dir = data_dir.to_path_buf();
        let device = |dir: &Path| existing(dir).metadata().ok().map(|found| found.dev());
        let is_shared = move || dirs.iter().any(|dir| device(dir) == device(&data_dir));
        self.ctx.tasks.blocking(is_shared).await
    }

    /// An eviction alone would let the pod write for the minimum grace period.
    async fn kill(self, entry: PodEntry) {
        let pod = entry.pod.clone();
        self.announce(&pod, MESSAGE);
        let evicted = self
            .reclaimer
            .evict(pod.uid(), MESSAGE.into(), Duration::ZERO);
        let killed = async {
            let processes = self.stats.processes(vec![entry]).await;
            for pid in processes.into_values().flatten() {
                // It may have exited, and the eviction ends it in any case.
                let _ = kill_process(pid, Signal::KILL);
            }
        };
        tokio::join!(bounded("eviction", evicted), killed);
    }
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
        let at = Instant::now();
        let sample = |free, written: &[(&str, u64)]| Sample {
            at,
            free,
            written: written
                .iter()
                .map(|(uid, bytes)| (uid.to_string(), *bytes))
                .collect(),
        };
        let before = sample(1000, &[("old", 9000), ("hog", 10), ("new", 0)]);
        let chosen = |free, written: &[(&str, u64)]| writers(&before, &sample(free, written));
        assert_eq!(chosen(900, &[("old", 9001), ("hog", 105)]), ["hog"]);
        assert_eq!(
            chosen(900, &[("old", 9020), ("hog", 45), ("new", 45)]),
            ["new", "hog"]
        );
        assert!(
            chosen(900, &[("old", 9010), ("hog", 20)]).is_empty(),
            "an image pull"
        );
        assert!(chosen(1100, &[("hog", 500)]).is_empty(), "space was freed");
        assert_eq!(chosen(900, &[("unlisted", 9000), ("hog", 105)]), ["hog"]);
        assert!(
            chosen(900, &[("old", 9001), ("hog", 59)]).is_empty(),
            "a light writer"
        );
        let late = Sample {
            at: at + 2 * MAX_STEP_TIME,
            ..sample(900, &[("old", 9900)])
        };
        assert!(writers(&before, &late).is_empty(), "a slow loss");
    }
}
