//! The response to one shortage: garbage collection, the eviction of one pod, and the wait for what it frees.

use std::time::Duration;

use client::{EventType, View};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use node_base::context::node_reference;
use node_base::pod_table::PodEntry;
use node_base::spec::{PodExt, is_static};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::cause::Cause;
use super::pressure::Shortage;
use super::victim::{self, Candidate, Resource};
use super::{Evictor, GRACE, STEP_TIMEOUT, bounded};
use crate::resources::amounts::is_critical;
use crate::resources::thresholds::Signal;
use crate::stats::disk::Walker;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after the grace period at which the runtime is bypassed.
const FORCE_DELAY: Duration = Duration::from_secs(4);
/// The runtime deletes the layer of a removed container in the background, and a journal delays freed blocks.
const REMOVAL_WAIT: Duration = Duration::from_secs(10);
/// The logs of a finished pod are worth more than so little space.
const KEPT_LOG_BYTES: u64 = 1 << 20;
/// How long a pod must stay too large to measure before it is evicted for that. The disk may fill up meanwhile.
const REMEASURE_TIMEOUT: Duration = Duration::from_secs(60);
const REMEASURE_INTERVAL: Duration = Duration::from_secs(5);

impl Evictor {
    /// Returns whether a pod was evicted. It may be cancelled; an eviction then goes on.
    pub(super) async fn reclaim(&self, shortage: Shortage) -> bool {
        let resource = Resource::of(shortage.signal);
        let message = format!("Attempting to reclaim {}", resource.name());
        let (node, recorder) = (node_reference(&self.ctx.config.name), &self.ctx.recorder);
        recorder.event(&node, EventType::Warning, "EvictionThresholdMet", message);
        let Some((victim, shortage)) = self.find_victim(shortage).await else {
            return false;
        };
        let (entry, message) = (&victim.entry, victim.message(shortage));
        if !victim.is_leaving() {
            self.announce(&entry.pod, Cause::Pressure(shortage.signal), &message);
        }
        let grace = match shortage.is_hard {
            true => GRACE,
            false => soft_grace(&entry.pod, self.ctx.config.eviction_max_pod_grace_seconds),
        };
        self.evict(entry, message, grace, resource).await;
        // Some file systems report freed blocks only after their next commit.
        let expects_relief = resource.is_disk() && victim.used() >= shortage.deficit();
        let wait = if expects_relief {
            STEP_TIMEOUT
        } else {
            POLL_INTERVAL
        };
        self.await_relief(shortage, wait).await;
        true
    }

    /// The pod to evict, and the shortage as it is after garbage collection.
    async fn find_victim(&self, shortage: Shortage) -> Option<(Candidate, Shortage)> {
        self.await_adoption().await;
        if !Resource::of(shortage.signal).is_disk() {
            return self.rank(shortage).await;
        }
        self.collect_garbage(shortage).await?;
        let (victim, shortage) = self.rank(shortage).await?;
        if victim.is_leaving() || victim.is_too_large || shortage.is_significant(victim.used()) {
            return Some((victim, shortage));
        }
        // This pod is not the cause, which may have just been removed or restarted.
        self.await_relief(shortage, REMOVAL_WAIT).await?;
        self.rank(shortage).await
    }

    /// Measures the pods. Returns the first in rank if the shortage lasts.
    async fn rank(&self, shortage: Shortage) -> Option<(Candidate, Shortage)> {
        let signal = shortage.signal;
        let (mut candidates, is_complete): (Vec<_>, _) = if Resource::of(signal).is_disk() {
            let mut pods = self.pods.list();
            pods.retain(|entry| !is_critical(&entry.pod));
            let (storage, is_complete) = self.stats.measure_for_ranking(pods.clone()).await;
            let candidate = |entry| Candidate::on_disk(entry, &storage, signal);
            (pods.into_iter().map(candidate).collect(), is_complete)
        } else {
            let (pods, sample) = (
                self.evictable_pods(),
                self.stats.sample(Duration::ZERO).await,
            );
            let candidate = |entry| Candidate::in_cgroup(entry, &sample, signal);
            (pods.into_iter().map(candidate).collect(), true)
        };
        let first = victim::choose(candidates.clone(), shortage, is_complete);
        if first.is_some_and(|one| one.is_too_large && !one.is_leaving()) {
            let remeasured = candidates
                .into_iter()
                .map(|one| self.remeasure(one, signal));
            candidates = join_all(remeasured).await;
        }
        let shortage = self.recheck(shortage).await?;
        let victim = victim::choose(candidates, shortage, is_complete);
        if victim.is_none() {
            tracing::warn!(?signal, "no pod can be evicted to relieve pressure");
        }
        Some((victim?, shortage))
    }

    /// One walk can run out of time on a busy machine, or meet a tree that is about to be removed.
    async fn remeasure(&self, mut candidate: Candidate, signal: Signal) -> Candidate {
        let walker = Walker {
            timeout: REMEASURE_TIMEOUT,
            stop: self.ctx.tasks.token().child_token(),
        };
        let _stop = walker.stop.clone().drop_guard();
        let repeat = async {
            while candidate.is_too_large {
                sleep(REMEASURE_INTERVAL).await;
                let entry = candidate.entry.clone();
                let storage = self.stats.measure_with(vec![entry.clone()], walker.clone());
                candidate = Candidate::on_disk(entry, &storage.await, signal);
            }
        };
        let _ = timeout(REMEASURE_TIMEOUT, repeat).await;
        candidate
    }

    /// Just after a restart, the pod that causes the shortage may not be listed yet.
    async fn await_adoption(&self) {
        let adopted = async {
            loop {
                let (uids, pods) = (self.stats.pods_with_cgroup().await, self.pods.list());
                if uids
                    .iter()
                    .all(|uid| pods.iter().any(|one| one.pod.uid() == uid))
                {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        // Orphans are never listed.
        let _ = timeout_at(self.started_at + STEP_TIMEOUT, adopted).await;
    }

    /// Returns the shortage if it lasts.
    async fn collect_garbage(&self, shortage: Shortage) -> Option<Shortage> {
        let mut finished = self.pods.list();
        // A static pod can start again under the same UID during the measurement.
        finished.retain(|entry| !entry.is_active && !is_static(&entry.pod));
        for (uid, used) in self.stats.measure_storage(finished).await.pods {
            let used = used.logs_and_volumes();
            let short = match Resource::of(shortage.signal) {
                Resource::Inodes => used.inodes,
                _ => used.bytes,
            };
            if used.bytes > KEPT_LOG_BYTES || shortage.is_significant(short) {
                self.remove_files(&uid, Vec::new()).await;
            }
        }
        let wait = match bounded("garbage collection", self.reclaimer.reclaim_disk()).await {
            Some(true) => REMOVAL_WAIT,
            _ => POLL_INTERVAL,
        };
        self.await_relief(shortage, wait).await
    }

    /// Returns once the pod has lost its cgroup, which is removed after its non-CSI volumes, or at a deadline.
    async fn evict(&self, entry: &PodEntry, message: String, grace: Duration, resource: Resource) {
        let uid = entry.pod.uid();
        // They can be found only while the containers run.
        let layers = match resource.is_disk() {
            true => Some(self.stats.layer_dirs(&entry.pod).await),
            false => None,
        };
        let released = async {
            self.reclaimer.evict(uid, message, grace).await;
            while self
                .stats
                .pods_with_cgroup()
                .await
                .iter()
                .any(|one| one == uid)
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::pin!(released);
        if timeout(grace.saturating_add(FORCE_DELAY), &mut released)
            .await
            .is_ok()
        {
            return;
        }
        tracing::warn!(uid, "an evicted pod is overdue; bypassing the runtime");
        let forced = async {
            while !self.kill_processes(entry).await {
                sleep(POLL_INTERVAL).await;
            }
            if let Some(layers) = layers {
                self.remove_files(uid, layers).await;
                self.adjust_reserve().await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            _ = bounded("eviction", released) => {}
            () = forced => {}
        }
    }

    /// Waits for freed resources to show, lest another pod is evicted in vain. Returns the shortage if it has not
    /// improved for `wait`, or is getting worse.
    async fn await_relief(&self, mut best: Shortage, wait: Duration) -> Option<Shortage> {
        sleep(POLL_INTERVAL).await;
        let mut deadline = Instant::now() + wait.saturating_sub(POLL_INTERVAL);
        let mut peak = 0;
        loop {
            let current = self.recheck(best).await?;
            peak = current.available.max(peak);
            // Each extension takes a hundredth of the target, which bounds their number.
            if current.available > best.available.saturating_add(best.target / 100) {
                (best, deadline) = (current, Instant::now() + wait);
            } else if Instant::now() >= deadline || current.is_significant(peak - current.available)
            {
                return Some(current);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// `None` if the shortage has ended, or its signal is unreadable.
    async fn recheck(&self, shortage: Shortage) -> Option<Shortage> {
        let (observations, _) = self.stats.observe(vec![shortage.signal]).await;
        let available = observations.get(&shortage.signal)?.available;
        (available < shortage.target).then_some(Shortage {
            available,
            ..shortage
        })
    }
}

/// The pod's own grace period, capped unless `max_seconds` is negative.
fn soft_grace(pod: &Pod, max_seconds: i32) -> Duration {
    let own = pod.pod_spec().termination_grace_period_seconds;
    let limits = own.into_iter().chain([i64::from(max_seconds)]);
    let seconds = limits.filter_map(|one| u64::try_from(one).ok()).min();
    Duration::from_secs(seconds.unwrap_or(0)).max(GRACE)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::amounts::tests::pod;

    #[test]
    fn the_setting_caps_the_grace_period_unless_it_is_negative() {
        let pod = pod("p", json!({ "terminationGracePeriodSeconds": 60 }));
        let seconds = [0, 20, 90, -1].map(|max| soft_grace(&pod, max).as_secs());
        assert_eq!(seconds, [1, 20, 60, 60]);
    }
}
