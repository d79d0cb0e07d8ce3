//! The loop that evicts pods over their own storage limits.
//!
//! An incomplete measurement is no proof of compliance. Such a pod is measured again with much more time, in a task of
//! its own so that it delays no other pod, and is evicted only if its files stay too large to measure.

use std::time::Duration;

use client::{EventType, View};
use k8s_openapi::api::core::v1::Pod;
use node_base::spec::PodExt;
use seams::{Duty, Evidence, Permit, Permits};
use tokio::time::sleep;

use super::cause::Cause;
use super::{Evictor, GRACE, bounded, limits};
use crate::stats::disk::{MAX_DEPTH, Walker};
use crate::stats::storage::{Coverage, Storage};

const INTERVAL: Duration = Duration::from_secs(20);
/// Enough for millions of files.
const LONG_WALK_TIMEOUT: Duration = Duration::from_secs(300);
const LONG_WALKS: usize = 3;
/// Pods with many files prolong a pass, and get events if they cannot be measured.
pub(super) const DUTY: Duty = Duty::new("storage-limits", "enforce the storage limits of pods")
    .every(INTERVAL)
    .timeout(Duration::from_mins(15));

impl Evictor {
    pub(super) async fn enforce_storage_limits(self, evidence: Evidence) {
        let in_progress = Permits::default();
        loop {
            self.check_storage_limits(&in_progress).await;
            evidence.succeeded();
            sleep(self.ctx.seams.clock.until_tick(INTERVAL)).await;
        }
    }

    /// `in_progress` has the UIDs of the pods that are being measured.
    async fn check_storage_limits(&self, in_progress: &Permits<String>) {
        let mut pods = Vec::new();
        let mut permits = Vec::new();
        for entry in self.evictable_pods() {
            let is_idle = |[checks]: [usize; 1]| if checks == 0 { Ok(()) } else { Err(()) };
            if limits::has_limits(&entry.pod)
                && let Ok(permit) = in_progress.try_acquire([entry.pod.uid().to_string()], is_idle)
            {
                pods.push(entry);
                permits.push(permit);
            }
        }
        if pods.is_empty() {
            return;
        }
        let storage = &self.stats.measure_storage(pods.clone()).await;
        let checks = pods.iter().zip(permits).map(|(entry, permit)| async move {
            if self.enforce(&entry.pod, storage).await.is_some() {
                let task = Box::pin(
                    self.clone()
                        .measure_at_length(entry.pod.uid().into(), permit),
                );
                let tasks = &self.ctx.tasks;
                tasks.spawn(
                    "storage measurement",
                    tasks.token().run_until_cancelled_owned(task),
                );
            }
        });
        futures::future::join_all(checks).await;
    }

    /// Evicts a pod that is over a limit. Otherwise returns the limit that could not be verified, if there is one.
    async fn enforce(&self, pod: &Pod, storage: &Storage) -> Option<(Cause, Coverage)> {
        let used = storage.pods.get(pod.uid())?;
        let Some((cause, message)) = limits::violation(pod, used, storage.has_separate_layers)
        else {
            return limits::unverified(pod, used);
        };
        self.evict_over_limit(pod, cause, message).await;
        None
    }

    async fn measure_at_length(self, uid: String, _permit: Permit<String>) {
        let walker = Walker {
            timeout: LONG_WALK_TIMEOUT,
            stop: self.ctx.tasks.token(),
        };
        for walks in 1..=LONG_WALKS {
            let mut pods = self.evictable_pods();
            pods.retain(|entry| entry.pod.uid() == uid);
            let Some(pod) = pods.first().map(|entry| entry.pod.clone()) else {
                return;
            };
            let storage = self.stats.measure_with(pods, walker.clone()).await;
            let Some((cause, coverage)) = self.enforce(&pod, &storage).await else {
                return;
            };
            if coverage == Coverage::Unreadable {
                let message = "The pod's local storage limit is not enforced, because the node cannot read all of its files. ";
                return self.warn_unmeasured(&pod, message.into());
            }
            let message = format!(
                "The pod's local storage cannot be checked against its limit: it has too many files, or directories nested more than {MAX_DEPTH} deep. "
            );
            if walks == LONG_WALKS {
                return self.evict_over_limit(&pod, cause, message).await;
            }
            self.warn_unmeasured(&pod, message);
            sleep(INTERVAL).await;
        }
    }

    fn warn_unmeasured(&self, pod: &Pod, message: String) {
        let recorder = &self.ctx.recorder;
        recorder.event(
            &pod.reference(),
            EventType::Warning,
            "StorageNotMeasured",
            message,
        );
    }

    async fn evict_over_limit(&self, pod: &Pod, cause: Cause, message: String) {
        self.announce(pod, cause, &message);
        let evicted = self.reclaimer.evict_over_limit(pod.uid(), message, GRACE);
        bounded("eviction", evicted).await;
    }
}
