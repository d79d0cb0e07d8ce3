//! Decides from the caches whether a simulation is worth its lists, runs it, and leaves its advice for the next pass.

use std::collections::BTreeSet;
use std::time::Duration;

use api::values::quantity::Quantity;
use client::View;
use controllers::Again;
use controllers::node::Node;
use controllers::note::Note;
use controllers::pod::{ConditionType, Phase as PodPhase, Pod};
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::api::ListParams;
use scheduler::explain::list_in_pages;
use scheduler::simulation::Simulation;
use seams::lock;
use tokio::time::Instant;

use super::blockers::belongs_to_node;
use super::fit::{self, Candidate, Input};
use super::plan::MAX_STARTING;
use super::record::{self, Group, Groups, Phase, Removal};
use super::resource::{NodePool, Spec};
use super::tracker::Advice;
use super::{Error, PAUSE_FACTOR, Pools};

const INTERVAL_TICKS: u32 = 5;
/// The interval while the last simulation had no advice and its triggers are unchanged.
const UNCHANGED_TICKS: u32 = 60;
/// For so long a new node is taken to be like the template, while its plugins start and its startup taints go.
const WARM_UP_TICKS: u32 = 60;

/// The triggers of the last simulation and its time, if it had no advice.
#[derive(Default)]
pub(super) struct State(Option<(Triggers, Instant)>);

#[derive(PartialEq)]
struct Triggers {
    /// The UIDs of unschedulable pods.
    pods: BTreeSet<String>,
    pools: Vec<Candidate>,
}

impl Pools {
    pub(super) async fn autoscale(&self) -> Result<Again, Error> {
        let (began, interval) = (Instant::now(), INTERVAL_TICKS * self.config.tick);
        let triggers = self.triggers();
        let is_repeat = lock(&self.autoscaler).0.as_ref().is_some_and(|(last, at)| {
            *last == triggers && at.elapsed() < UNCHANGED_TICKS * self.config.tick
        });
        if is_repeat
            || (triggers.pods.is_empty()
                && triggers.pools.iter().all(|pool| pool.underused.is_empty()))
        {
            return Ok(Again::After(interval));
        }
        // Records come first: a machine that joins between the reads is then still counted.
        let pools = self.candidates(&self.records.list().await?);
        let simulation =
            Simulation::load(&self.context.client, self.config.scheduler.clone()).await?;
        let quotas =
            list_in_pages::<ResourceQuota>(&self.context.client, None, ListParams::default())
                .await?;
        let with_quota = BTreeSet::from_iter(quotas.iter().map(View::namespace));
        let input = Input {
            pools,
            pending: simulation.pending().to_vec(),
            daemons: fit::daemon_pods(&self.daemon_sets.list(), &with_quota, &simulation),
            seed: self.context.seams.rng.next_u64() as usize,
        };
        let advice = self
            .context
            .tasks
            .blocking(move || fit::advise(simulation, input))
            .await;
        for (pool, count) in &advice.wanted {
            self.event(
                pool,
                Note::normal(
                    "ScalingUp",
                    format!("Growing to {count} for unschedulable pods"),
                ),
            );
        }
        lock(&self.autoscaler).0 =
            (advice == Advice::default()).then(|| (triggers, Instant::now()));
        lock(&self.tracker).advice = advice;
        Ok(Again::After(interval.max(PAUSE_FACTOR * began.elapsed())))
    }

    fn triggers(&self) -> Triggers {
        let pools = self.candidates(&record::group(&self.cached_records.list()));
        let mut pods = BTreeSet::new();
        if pools.iter().any(|pool| pool.room > 0) {
            let pending = self
                .pods
                .get("")
                .into_iter()
                .filter(|pod| is_unschedulable(pod));
            pods.extend(pending.map(|pod| pod.uid().to_string()));
        }
        Triggers { pods, pools }
    }

    fn candidates(&self, groups: &Groups) -> Vec<Candidate> {
        // The pods of a drain in progress will take room that the simulation sees as free.
        let is_shrinking = lock(&self.tracker)
            .approved
            .values()
            .any(|one| one.reason == Removal::Idle);
        let (mut candidates, empty) = (Vec::new(), Group::default());
        for pool in self.cached_pools() {
            let group = groups.get(pool.name()).unwrap_or(&empty);
            if let Some(spec) = pool
                .spec()
                .ok()
                .filter(|_| !pool.is_deleted() && group.unreadable.is_empty())
            {
                let mut candidate = self.candidate(&pool, spec, group);
                if is_shrinking || candidate.removable == 0 {
                    candidate.underused.clear();
                }
                candidates.push(candidate);
            }
        }
        candidates
    }

    fn candidate(&self, pool: &NodePool, spec: Spec, group: &Group) -> Candidate {
        let warm_up: Duration = (WARM_UP_TICKS * self.config.tick).min(spec.idle_after.to_std());
        let mut tracker = lock(&self.tracker);
        let state = tracker.pool(pool.name());
        let mut is_failing = state.is_backing_off() || state.error.is_some();
        let (mut upcoming, mut underused, mut starting, mut ready) =
            (Vec::new(), Vec::new(), 0_usize, 0_usize);
        for record in group.records.iter().filter(|one| one.is_active()) {
            let state = tracker.machine(&record.name);
            let node = self
                .nodes
                .get("", &record.name)
                .filter(|node| node.is_ready() && !node.spec.unschedulable);
            let is_starting = record.phase < Phase::Running;
            starting += usize::from(is_starting);
            ready += usize::from(!is_starting && node.is_some());
            state.underused.observe(
                spec.limit() > spec.size
                    && node.as_ref().is_some_and(|node| self.is_underused(node)),
            );
            if record.phase == Phase::Creating && state.error.is_some() {
                // Another pool may be able to help.
                is_failing = true;
                continue;
            }
            // If pods avoid a new node, as while its GPU driver installs, more such nodes would not help.
            let is_unused = state.underused.elapsed().is_some() && record.template == spec.template;
            let warm_up = if is_unused {
                spec.join_timeout.to_std()
            } else {
                warm_up
            };
            if is_starting
                || (node.is_some() && state.joined_at.is_some_and(|at| at.elapsed() < warm_up))
            {
                upcoming.push(record.name.clone());
            }
            if !is_starting && state.underused.elapsed() >= Some(spec.idle_after.to_std()) {
                underused.push(record.name.clone());
            }
        }
        let info = pool
            .status()
            .node_info
            .filter(|info| info.machine_type == spec.template.machine_type);
        let batch = match info {
            _ if is_failing || spec.limit() == spec.size => 0,
            Some(_) => MAX_STARTING.saturating_sub(starting),
            // The first machine shows what the others will be like.
            None => usize::from(upcoming.is_empty()),
        };
        Candidate {
            name: pool.name().to_string(),
            machines: group.machines(),
            room: spec.limit().saturating_sub(group.machines()).min(batch),
            removable: ready.saturating_sub(spec.size),
            template: spec.template,
            info,
            upcoming,
            underused,
        }
    }

    /// Whether the pods that would move request less than half of the node's CPU and memory.
    fn is_underused(&self, node: &Node) -> bool {
        let mut pods = self.pods.get(node.name());
        pods.retain(|pod| {
            !belongs_to_node(&**pod)
                && !matches!(pod.status.phase, PodPhase::Succeeded | PodPhase::Failed)
        });
        ["cpu", "memory"].into_iter().all(|resource| {
            let allocatable = node
                .status
                .allocatable
                .get(resource)
                .and_then(|text| Quantity::parse(&text.0).ok());
            let requested: i128 = pods.iter().map(|pod| requested_millis(pod, resource)).sum();
            allocatable.is_some_and(|allocatable| 2 * requested < i128::from(allocatable.millis()))
        })
    }
}

fn is_unschedulable(pod: &Pod) -> bool {
    let condition = pod.condition(&ConditionType::PodScheduled);
    condition.is_some_and(|one| one.reason.as_deref() == Some(fit::UNSCHEDULABLE))
}

fn requested_millis(pod: &Pod, resource: &str) -> i128 {
    let amount = |requests: &[(Box<str>, i64)]| {
        let found = requests.iter().find(|(name, _)| &**name == resource);
        found.map_or(0, |(_, millis)| i128::from(*millis))
    };
    let sidecars = pod
        .spec
        .init_containers
        .iter()
        .filter(|one| one.restart_policy.is_some());
    let containers = pod.spec.containers.iter().chain(sidecars);
    amount(&pod.spec.requests).max(containers.map(|one| amount(&one.requests)).sum())
}
