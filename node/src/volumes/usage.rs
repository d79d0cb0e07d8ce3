//! The usage of claims, NFS and CSI volumes, for the summary and the metrics.
//!
//! Their storage or driver can hang. So each volume has at most one measurement in flight, readers
//! wait for it only briefly, and get the previous value meanwhile. Eviction does not come here.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::View;
use futures::future::join_all;
use jiff::Timestamp;
use node_base::spec::PodExt;
use seams::{Tasks, lock};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Volumes;
use super::plan::Plan;
use super::state::{PodState, ReadyVolume};
use crate::stats::storage::{ExternalVolume, Filesystem, is_external};
use crate::stats::{disk, readable};

/// Counted from the start of a measurement, so one that hangs delays only the first reader.
const WAIT: Duration = Duration::from_secs(3);
/// Some drivers walk the volume to answer.
const CSI_INTERVAL: Duration = Duration::from_secs(60);
/// Storage that stays silent must not look healthy forever.
const MAX_AGE: Duration = Duration::from_secs(300);

type Reading = (Timestamp, Filesystem);

impl Volumes {
    /// The usage of all external volumes that can be measured. It walks no directory.
    pub(crate) async fn usage(&self) -> Vec<ExternalVolume> {
        let states: Vec<_> = lock(&self.pods).values().cloned().collect();
        let mut readings = Vec::new();
        for state in &states {
            for (name, ready) in state.volumes() {
                readings.push(self.usage_of(state, name, ready));
            }
        }
        join_all(readings).await.into_iter().flatten().collect()
    }

    async fn usage_of(
        &self,
        state: &PodState,
        name: String,
        ready: ReadyVolume,
    ) -> Option<ExternalVolume> {
        let pod = state.pod();
        let volumes = pod.pod_spec().volumes.as_deref()?;
        let volume = volumes
            .iter()
            .find(|one| one.name == name && is_external(one))?;
        let claim = match Plan::of(&pod, volume) {
            Ok(Plan::Claim(claim)) => Some(claim.name),
            _ => None,
        };
        let interval = match ready.csi_driver {
            Some(_) => CSI_INTERVAL,
            None => Duration::ZERO,
        };
        let gauge = lock(&state.gauges).entry(name.clone()).or_default().clone();
        let measure = Box::pin(self.clone().measure(pod.uid().into(), ready));
        let measure = state.closed.clone().run_until_cancelled_owned(measure);
        let (time, filesystem) = gauge
            .read(&self.ctx.tasks, interval, async { measure.await? })
            .await?;
        // During a tear-down, the path can be a bare mount point on another file system.
        (!state.closed.is_cancelled()).then_some(ExternalVolume {
            pod,
            name,
            claim,
            time,
            filesystem,
        })
    }

    async fn measure(self, uid: String, volume: ReadyVolume) -> Option<Reading> {
        let filesystem = if volume.csi_driver.is_some() {
            self.csi.usage(&uid, &volume.path).await?
        } else {
            // Not on the blocking pool: dead storage would fill it, and delay the agent's exit.
            let (done, result) = oneshot::channel();
            let thread = std::thread::Builder::new().name("volume usage".into());
            readable(thread.spawn(move || _ = done.send(from_kernel(&volume))))?;
            readable(result.await.ok()?)?
        };
        Some((self.ctx.now(), filesystem))
    }
}

/// Blocks. Of a raw device only the size is known.
fn from_kernel(volume: &ReadyVolume) -> io::Result<Filesystem> {
    // A bare mount point would report the node's disk.
    if !volume.exists()? {
        return Err(io::ErrorKind::NotFound.into());
    }
    if !volume.is_block {
        return disk::filesystem(&volume.path);
    }
    Ok(Filesystem {
        capacity: File::open(&volume.path)?.seek(SeekFrom::End(0))?,
        ..Filesystem::default()
    })
}

/// The measurements of one volume.
#[derive(Default)]
pub(super) struct Gauge {
    /// Held by the task that measures, and released also if it panics.
    in_flight: Arc<tokio::sync::Mutex<()>>,
    started: Mutex<Option<Instant>>,
    last: Mutex<Option<(Instant, Reading)>>,
}

impl Gauge {
    /// Runs `measure` unless a measurement is in flight or younger than `interval`.
    async fn read(
        self: Arc<Self>,
        tasks: &Tasks,
        interval: Duration,
        measure: impl Future<Output = Option<Reading>> + Send + 'static,
    ) -> Option<Reading> {
        if let Some(reading) = self.younger_than(interval) {
            return Some(reading);
        }
        let started = {
            let mut started = lock(&self.started);
            if let Ok(guard) = self.in_flight.clone().try_lock_owned() {
                *started = Some(Instant::now());
                let this = self.clone();
                tasks.spawn("volume usage", async move {
                    let _guard = guard;
                    let reading = measure.await;
                    *lock(&this.last) = reading.map(|reading| (Instant::now(), reading));
                });
            }
            *started
        };
        drop(timeout_at(started? + WAIT, self.in_flight.lock()).await);
        self.younger_than(MAX_AGE)
    }

    fn younger_than(&self, age: Duration) -> Option<Reading> {
        let (time, reading) = (*lock(&self.last))?;
        (time.elapsed() < age).then_some(reading)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::advance;

    use super::*;

    fn reading(second: i64) -> Option<Reading> {
        Some((Timestamp::from_second(second).ok()?, Filesystem::default()))
    }

    #[test]
    fn a_vanished_mount_has_no_usage() {
        let directory = tempfile::tempdir().unwrap();
        for is_mount in [false, true] {
            let volume = ReadyVolume {
                path: directory.path().into(),
                is_mount,
                ..Default::default()
            };
            assert_eq!(from_kernel(&volume).is_err(), is_mount);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_measurement_delays_one_reader_and_its_last_value_expires() {
        let (tasks, gauge) = (seams::Seams::real().tasks(), Arc::<Gauge>::default());
        let read = |value| gauge.clone().read(&tasks, Duration::ZERO, ready(value));
        assert_eq!(read(reading(1)).await, reading(1));
        let started = Instant::now();
        let hung = gauge.clone().read(&tasks, Duration::ZERO, pending());
        assert_eq!(hung.await, reading(1));
        assert_eq!(read(reading(2)).await, reading(1));
        assert!(started.elapsed() < 2 * WAIT);
        advance(MAX_AGE).await;
        assert_eq!(read(reading(3)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_value_is_reused_for_its_interval_and_dropped_by_a_failure() {
        let (tasks, gauge) = (seams::Seams::real().tasks(), Arc::<Gauge>::default());
        let read = |value| gauge.clone().read(&tasks, CSI_INTERVAL, ready(value));
        assert_eq!(read(reading(1)).await, reading(1));
        assert_eq!(read(reading(2)).await, reading(1));
        advance(CSI_INTERVAL).await;
        assert_eq!(read(None).await, None);
        assert_eq!(read(reading(3)).await, reading(3));
    }
}
