//! Owns the assignments under the static policy. One loop stores them and applies them to the
//! running containers.
//!
//! The checkpoint only keeps pods on the same CPUs across restarts: exclusivity follows from the
//! state in memory. A full disk therefore delays neither the start nor the removal of a pod.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::checkpoint::Checkpoint;
use node_base::config::CpuSet;
use node_base::pod_table::PodTable;
use seams::{Backoff, Duty, Evidence};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use super::metrics;
use super::pinning::{PinError, Pinning};
use super::state::State;
use crate::resources::cpus::{Policy, peak_count};

/// The longest time between two passes over the containers.
pub(crate) const RECONCILE_PERIOD: Duration = Duration::from_secs(10);
/// Passes are frequent after a change, to catch containers that were starting during it.
const PASS_DELAYS: Backoff = Backoff::new(Duration::from_millis(100), RECONCILE_PERIOD);
pub(super) const DUTY: Duty =
    Duty::new("cpu-pinning", "apply the CPU assignments").every(RECONCILE_PERIOD);

pub(super) struct Manager {
    pub(super) policy: Arc<Policy>,
    pub(super) state: watch::Sender<State>,
    last_pass: watch::Sender<Pass>,
}

#[derive(Default)]
struct Pass {
    /// The pods whose CPUs it took from the shared pool.
    uids: BTreeSet<String>,
    error: Option<PinError>,
}

impl Manager {
    pub(super) fn new(policy: Arc<Policy>, stored: State) -> Self {
        metrics::register();
        Self {
            state: watch::Sender::new(stored.under(&policy)),
            last_pass: watch::Sender::default(),
            policy,
        }
    }

    /// Gives a pod its CPUs, unless it has them. Returns whether it has them now.
    pub(super) fn assign(&self, pod: &Pod) -> bool {
        self.state.send_if_modified(|state| self.add(state, pod));
        self.state.borrow().pods.contains_key(pod.uid())
    }

    /// Waits for a pass that knows the pod's CPUs, and returns its error.
    pub(super) async fn vacated(&self, uid: &str) -> Option<PinError> {
        let mut passes = self.last_pass.subscribe();
        let pass = passes.wait_for(|pass| pass.uids.contains(uid)).await;
        pass.ok()?.error.clone()
    }

    pub(super) async fn run(
        self: Arc<Self>,
        table: PodTable,
        checkpoint: Checkpoint<State>,
        mut pinning: Pinning,
        evidence: Evidence,
        saves: Evidence,
    ) {
        let (mut changes, mut delays) = (self.state.subscribe(), PASS_DELAYS);
        let mut previous = State::default();
        loop {
            self.state
                .send_if_modified(|state| self.follow(state, &table));
            let state = changes.borrow_and_update().clone();
            saves.record(&checkpoint.replace(state.clone()).await);
            let assigned = state.assigned();
            metrics::set_pools(&self.policy, &assigned);
            let shared = self.policy.shared_pool(&assigned);
            evidence.begin();
            let error = pinning.apply(&state, &shared).await.err();
            match &error {
                Some(error @ PinError::List(_)) => evidence.failed(error),
                // One container's failure is not the node's.
                Some(error) => {
                    warn!(%error, "cannot apply the CPU assignments");
                    evidence.succeeded();
                }
                None => evidence.succeeded(),
            }
            let uids = state.pods.keys().cloned().collect();
            self.last_pass.send_replace(Pass { uids, error });
            if state != previous {
                delays.reset();
                previous = state;
            }
            _ = timeout(delays.next_exact(), changes.changed()).await;
        }
    }

    /// Frees the CPUs of stopped pods, and serves running ones that have none after a change of
    /// settings. A pod that is not in the table may still be adopted, so it keeps its CPUs.
    fn follow(&self, state: &mut State, table: &PodTable) -> bool {
        let mut is_changed = false;
        for entry in table.list() {
            is_changed |= match entry.is_active {
                true => self.add(state, &entry.pod),
                false => state.pods.remove(entry.pod.uid()).is_some(),
            };
        }
        is_changed
    }

    fn add(&self, state: &mut State, pod: &Pod) -> bool {
        if state.pods.contains_key(pod.uid()) || peak_count(pod) == 0 {
            return false;
        }
        let Some(cpus) = self.policy.assign(pod, &state.assigned()) else {
            return false;
        };
        metrics::count_assignment(&self.policy, &cpus);
        state.pods.insert(pod.uid().into(), cpus);
        true
    }
}

/// After a change to the policy `none`, gives all CPUs back to the running containers.
pub(super) async fn unpin_all(
    online: CpuSet,
    checkpoint: Checkpoint<State>,
    mut pinning: Pinning,
    evidence: Evidence,
) {
    let mut delays = PASS_DELAYS;
    let none = State::default();
    while evidence
        .attempt(pinning.apply(&none, &online))
        .await
        .is_err()
    {
        tokio::time::sleep(delays.next_exact()).await;
    }
    if let Err(error) = checkpoint.replace(none).await {
        warn!(%error, "cannot clear the CPU assignments; the next start tries again");
    }
}
