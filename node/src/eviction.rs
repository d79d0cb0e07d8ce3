//! Eviction of pods: under memory, disk and PID pressure on the node, and for exceeding their own
//! local storage limits.
//!
//! [`pressure`] turns observations into node conditions, [`victim`] ranks pods and [`limits`] checks
//! storage limits; all three are pure. [`reclaim`] responds to a shortage, with [`force`] and [`reserve`] for
//! a machine on which the runtime no longer works. Disks, the other signals and [`storage_limits`] each have a
//! loop, so that a long directory walk never delays the response to memory pressure. [`master_disk`] is a
//! fourth loop on the machine of a master.

mod cause;
mod force;
mod limits;
mod master_disk;
mod pressure;
mod reclaim;
mod reserve;
mod storage_limits;
#[cfg(test)]
mod tests;
mod victim;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::{EventType, View};
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::pod_table::{PodEntry, PodTable};
use node_base::spec::PodExt;
use seams::{Duty, Evidence, lock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::machine::Machine;
pub(crate) use crate::node_objects::Pressure;
use crate::resources::amounts::is_critical;
use crate::stats::Stats;
use cause::Cause;
pub(crate) use master_disk::{floor as master_disk_floor, is_same_disk};
use pressure::{Shortage, Tracker};
use reserve::Reserve;
use victim::Resource;

const PRESSURE_INTERVAL: Duration = Duration::from_secs(10);
/// The grace period of an evicted pod, unless the threshold is soft.
const GRACE: Duration = Duration::from_secs(1);
/// The deadline of stopping a pod, of its clean-up, and of garbage collection.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// A check may take several steps.
const DUTY: Duty = Duty::new("node-eviction", "check the node for pressure")
    .every(PRESSURE_INTERVAL)
    .timeout(STEP_TIMEOUT.saturating_mul(4));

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

    /// Gives up data that is kept only while there is room, before the disks are measured.
    async fn make_room(&self) {}

    /// Removes dead containers and unused images. Returns whether it removed a container.
    async fn reclaim_disk(&self) -> bool;
}

#[derive(Clone)]
struct Evictor {
    ctx: Context,
    started_at: Instant,
    reserve: Arc<Mutex<Reserve>>,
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
        started_at: Instant::now(),
        reserve: Arc::default(),
        stats,
        pods,
        reclaimer,
    };
    if let Some(dir) = ctx.config.master_data_dir.clone() {
        ctx.keep(master_disk::DUTY, |evidence| {
            evictor.clone().guard_master_disk(dir, evidence)
        });
    }
    Cause::declare_all();
    ctx.keep(storage_limits::DUTY, |evidence| {
        evictor.clone().enforce_storage_limits(evidence)
    });
    for is_disk in [false, true] {
        let mut rules = pressure::rules(machine);
        rules.retain(|rule| Resource::of(rule.signal).is_disk() == is_disk);
        ctx.keep(DUTY, |evidence| {
            evictor.clone().relieve_pressure(Monitor {
                is_disk,
                tracker: Tracker::new(rules, ctx.config.eviction_transition_period),
                conditions: sender.clone(),
                evidence,
            })
        });
    }
    receiver
}

/// The state of the loop for disks, or of that for the other signals.
struct Monitor {
    is_disk: bool,
    tracker: Tracker,
    conditions: watch::Sender<Pressure>,
    evidence: Evidence,
}

impl Evictor {
    async fn relieve_pressure(self, mut monitor: Monitor) {
        loop {
            let is_due_again = match self.check(&mut monitor).await {
                Some(shortage) => tokio::select! {
                    has_evicted = self.reclaim(shortage) => has_evicted,
                    () = self.check_until_worse(&mut monitor, shortage) => true,
                },
                None => false,
            };
            if !is_due_again {
                sleep(self.ctx.seams.clock.until_tick(PRESSURE_INTERVAL)).await;
            }
        }
    }

    /// Updates the conditions, and returns the most urgent shortage.
    async fn check(&self, monitor: &mut Monitor) -> Option<Shortage> {
        if monitor.is_disk {
            bounded("erasure of kept volumes", self.reclaimer.make_room()).await;
            self.adjust_reserve().await;
        }
        let (observations, result) = self.stats.observe(monitor.tracker.signals()).await;
        monitor.evidence.record(&result);
        let (own, shortage) = monitor.tracker.update(&observations, Instant::now());
        monitor.conditions.send_if_modified(|all| {
            let new = match monitor.is_disk {
                true => Pressure {
                    disk: own.disk,
                    ..*all
                },
                false => Pressure {
                    disk: all.disk,
                    ..own
                },
            };
            std::mem::replace(all, new) != new
        });
        shortage
    }

    /// Keeps checking during an eviction. Returns if a hard threshold is crossed during a soft one.
    async fn check_until_worse(&self, monitor: &mut Monitor, current: Shortage) {
        loop {
            sleep(PRESSURE_INTERVAL).await;
            if self
                .check(monitor)
                .await
                .is_some_and(|new| new.is_hard && !current.is_hard)
            {
                return;
            }
        }
    }

    async fn adjust_reserve(&self) {
        let mut dirs = Vec::from_iter(self.stats.image_dir().await);
        dirs.push(self.ctx.config.root_dir.clone());
        let reserve = self.reserve.clone();
        self.ctx
            .tasks
            .blocking(move || lock(&reserve).adjust(&dirs))
            .await;
    }

    fn evictable_pods(&self) -> Vec<PodEntry> {
        let mut pods = self.pods.list();
        pods.retain(|entry| entry.is_active && !is_critical(&entry.pod));
        pods
    }

    fn announce(&self, pod: &Pod, cause: Cause, message: &str) {
        cause.counter().inc();
        let (namespace, name) = (pod.namespace(), pod.name());
        tracing::info!(namespace, pod = name, reason = message, "evicting a pod");
        let recorder = &self.ctx.recorder;
        recorder.event(&pod.reference(), EventType::Warning, "Evicted", message);
    }
}

async fn bounded<T>(step: &str, work: impl Future<Output = T>) -> Option<T> {
    let result = timeout(STEP_TIMEOUT, work).await.ok();
    if result.is_none() {
        tracing::warn!(step, "timed out while reclaiming resources");
    }
    result
}
