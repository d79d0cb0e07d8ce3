//! Eviction of pods: under memory, disk and PID pressure on the node, and for exceeding their own
//! local storage limits.
//!
//! [`pressure`] turns observations into node conditions, [`victim`] ranks pods and [`limits`] checks
//! storage limits; all three are pure. The two loops here act on them. They are separate, so that a
//! long directory walk never delays the response to memory pressure. [`master_disk`] is a third loop on
//! the machine of a master.

mod limits;
mod master_disk;
mod pressure;
#[cfg(test)]
mod tests;
mod victim;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use client::{EventType, View};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use pressure::{Shortage, Tracker, shortages};
use victim::{Candidate, Resource};

use crate::context::Context;
use crate::machine::Machine;
pub(crate) use crate::node_objects::Pressure;
use crate::node_objects::node_reference;
use crate::pod_table::{PodEntry, PodTable};
use crate::resources::amounts::is_critical;
use crate::resources::thresholds::Thresholds;
use crate::spec::PodExt;
use crate::stats::Stats;

const PRESSURE_INTERVAL: Duration = Duration::from_secs(10);
const STORAGE_LIMIT_INTERVAL: Duration = Duration::from_secs(20);
/// The grace period of an evicted pod.
const GRACE: Duration = Duration::from_secs(1);
/// The deadline of stopping a pod, of its clean-up, and of garbage collection.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const CLEANUP_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Frees resources on behalf of eviction. Calls may be cancelled.
#[async_trait]
pub(crate) trait Reclaimer: Send + Sync {
    /// Fails a pod with the reason `Evicted` and the condition `DisruptionTarget`. Returns once it
    /// has stopped.
    async fn evict(&self, uid: &str, message: String, grace: Duration);

    /// Like `evict`, for a pod that exceeded its own limit, which is no disruption.
    async fn evict_over_limit(&self, uid: &str, message: String, grace: Duration) {
        self.evict(uid, message, grace).await;
    }

    /// Removes dead containers and unused images.
    async fn reclaim_disk(&self);
}

#[derive(Clone)]
struct Evictor {
    ctx: Context,
    thresholds: Thresholds,
    stats: Stats,
    pods: PodTable,
    reclaimer: Arc<dyn Reclaimer>,
}

/// Starts eviction and returns the node's pressure conditions.
pub(crate) fn start(
    ctx: &Context,
    machine: &Machine,
    stats: Stats,
    pods: PodTable,
    reclaimer: Arc<dyn Reclaimer>,
) -> watch::Receiver<Pressure> {
    let (sender, receiver) = watch::channel(Pressure::default());
    let evictor = Evictor {
        ctx: ctx.clone(),
        thresholds: machine.thresholds.clone(),
        stats,
        pods,
        reclaimer,
    };
    if let Some(dir) = ctx.config.master_data_dir.clone() {
        ctx.spawn("master's disk", evictor.clone().guard_master_disk(dir));
    }
    ctx.spawn("storage limits", evictor.clone().enforce_storage_limits());
    ctx.spawn("pressure eviction", evictor.relieve_pressure(sender));
    receiver
}

impl Evictor {
    async fn relieve_pressure(self, conditions: watch::Sender<Pressure>) {
        let mut tracker = Tracker::default();
        loop {
            let observations = self.stats.observe().await;
            let pressure = tracker.update(&self.thresholds, &observations, Instant::now());
            conditions.send_if_modified(|old| std::mem::replace(old, pressure) != pressure);
            let has_evicted = match shortages(&self.thresholds, &observations).first() {
                Some(shortage) => self.reclaim(*shortage).await,
                None => false,
            };
            if !has_evicted {
                sleep(self.ctx.seams.clock.until_tick(PRESSURE_INTERVAL)).await;
            }
        }
    }

    /// Collects garbage and then, if the shortage lasts, evicts one pod. Returns whether it did.
    async fn reclaim(&self, mut shortage: Shortage) -> bool {
        let resource = Resource::of(shortage.signal);
        let message = format!("Attempting to reclaim {}", resource.name());
        let (node, reason) = (
            node_reference(&self.ctx.config.name),
            "EvictionThresholdMet",
        );
        self.ctx
            .recorder
            .event(&node, EventType::Warning, reason, message);
        if resource.is_disk() {
            bounded("garbage collection", self.reclaimer.reclaim_disk()).await;
            let mut lasting = shortages(&self.thresholds, &self.stats.observe().await).into_iter();
            match lasting.find(|one| one.signal == shortage.signal) {
                Some(current) => shortage = current,
                None => return false,
            }
        }
        let Some(victim) = victim::choose(self.candidates(shortage).await, resource) else {
            tracing::warn!(signal = ?shortage.signal, "no pod can be evicted to relieve pressure");
            return false;
        };
        let (uid, message) = (victim.pod.uid(), victim.message(shortage));
        self.announce(&victim.pod, &message);
        bounded("eviction", self.reclaimer.evict(uid, message, GRACE)).await;
        // The next observation must show what this pod has freed, or another is evicted in vain.
        let cleaned_up = async {
            sleep(CLEANUP_POLL_INTERVAL).await;
            while self.stats.holds_resources(uid).await {
                sleep(CLEANUP_POLL_INTERVAL).await;
            }
        };
        bounded("clean-up of an evicted pod", cleaned_up).await;
        true
    }

    async fn candidates(&self, shortage: Shortage) -> Vec<Candidate> {
        let (pods, signal) = (self.evictable_pods(), shortage.signal);
        if Resource::of(signal).is_disk() {
            let storage = self.stats.measure_storage(pods.clone()).await;
            let candidate = |entry: PodEntry| Candidate::on_disk(entry.pod, &storage, signal);
            return pods.into_iter().map(candidate).collect();
        }
        let sample = self.stats.sample(Duration::ZERO).await;
        let candidate = |entry: PodEntry| Candidate::in_cgroup(entry.pod, &sample, signal);
        pods.into_iter().map(candidate).collect()
    }

    async fn enforce_storage_limits(self) {
        loop {
            self.evict_pods_over_limits().await;
            sleep(self.ctx.seams.clock.until_tick(STORAGE_LIMIT_INTERVAL)).await;
        }
    }

    async fn evict_pods_over_limits(&self) {
        let mut pods = self.evictable_pods();
        pods.retain(|entry| limits::has_limits(&entry.pod));
        if pods.is_empty() {
            return;
        }
        let storage = self.stats.measure_storage(pods.clone()).await;
        let evictions = pods.iter().filter_map(|PodEntry { pod, .. }| {
            let used = storage.pods.get(pod.uid())?;
            let message = limits::violation(pod, used, storage.has_separate_layers)?;
            self.announce(pod, &message);
            let evicted = self.reclaimer.evict_over_limit(pod.uid(), message, GRACE);
            Some(bounded("eviction", evicted))
        });
        futures::future::join_all(evictions).await;
    }

    fn evictable_pods(&self) -> Vec<PodEntry> {
        let mut pods = self.pods.list();
        pods.retain(|entry| entry.is_active && !is_critical(&entry.pod));
        pods
    }

    fn announce(&self, pod: &Pod, message: &str) {
        let (namespace, name) = (pod.namespace(), pod.name());
        tracing::info!(namespace, pod = name, reason = message, "evicting a pod");
        let recorder = &self.ctx.recorder;
        recorder.event(&pod.reference(), EventType::Warning, "Evicted", message);
    }
}

async fn bounded(step: &str, work: impl Future<Output = ()>) {
    if timeout(STEP_TIMEOUT, work).await.is_err() {
        tracing::warn!(step, "timed out while reclaiming resources");
    }
}
