//! A pool's status, and its warning in `trireme status`.

use std::sync::Arc;

use client::{View, errors};
use controllers::node::Node;
use controllers::note::Note;
use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::{Patch, PatchParams};
use seams::lock;
use serde_json::json;

use super::Pools;
use super::blockers::CONFIRM_RESTORE;
use super::reconcile::Pass;
use super::record::{Phase, Record};
use super::resource::{NodeInfo, NodePool, Status};
use super::template::TYPE_LABEL;

/// A reason and a message.
type Problem = (&'static str, String);

/// Joins the first few items, and counts the rest.
pub(super) fn summarize(mut items: Vec<String>, separator: &str) -> Option<String> {
    const SHOWN: usize = 5;
    if items.len() > SHOWN {
        let rest = items.split_off(SHOWN).len();
        items.push(format!("and {rest} more"));
    }
    (!items.is_empty()).then(|| items.join(separator))
}

impl Pools {
    pub(super) fn report(&self, pool: &str, problem: Option<String>) {
        self.machines.report(&format!("node pool {pool}"), problem);
    }

    pub(super) async fn publish_status(&self, pass: &Pass) {
        let (reasons, messages): (Vec<_>, Vec<_>) = self.problems(pass).into_iter().unzip();
        let message = summarize(messages, "; ");
        self.report(&pass.name, message.clone());
        let Some(pool) = &pass.pool else { return };
        let problem = reasons.first().copied().zip(message);
        let (old, new) = (pool.status(), self.status(pass, pool, problem.as_ref()));
        if old == new {
            return;
        }
        let patch = json!({
            "apiVersion": NodePool::API_VERSION,
            "kind": NodePool::KIND,
            "metadata": {"name": pool.name(), "resourceVersion": pool.metadata.resource_version},
            "status": new,
        });
        let params = PatchParams::apply("trireme").force();
        let written = self
            .api::<NodePool>()
            .patch_status(pool.name(), &params, &Patch::Apply(patch))
            .await;
        match (errors::if_unchanged(written), problem) {
            (Err(error), _) => self.report(
                &pass.name,
                Some(format!(
                    "cannot write its status: {}",
                    errors::message(&error)
                )),
            ),
            (Ok(Some(_)), Some((reason, message)))
                if old.conditions.iter().all(|one| one.reason != reason) =>
            {
                self.event(&pass.name, Note::warning(reason, message));
            }
            _ => {}
        }
    }

    fn problems(&self, pass: &Pass) -> Vec<Problem> {
        let (name, records) = (&pass.name, &pass.group.records);
        let mut problems = Vec::from_iter(
            pass.group
                .unreadable
                .iter()
                .map(|error| ("UnreadableRecord", error.to_string())),
        );
        match (pass.pool.as_ref().map(|pool| pool.spec()), pass.group.machines()) {
            (Some(Err(error)), _) => problems.push(("InvalidSpec", format!("invalid spec: {error}"))),
            (None, count @ 1..) => problems.push(("Missing", format!("it is gone, and its machines ({count}) are kept; a new pool of this name adopts them"))),
            _ => {}
        }
        if pass.pool.is_some()
            && records.iter().any(|one| {
                one.phase != Phase::Deleted && self.is_unconfirmed(one, pass.pool.as_deref())
            })
        {
            let command = format!(
                "kubectl annotate --overwrite nodepool {name} {CONFIRM_RESTORE}={}",
                self.store_id()
            );
            problems.push((
                "Restored",
                format!("machines from before the restore are kept until you confirm it, or run `{command}`"),
            ));
        }
        let mut tracker = lock(&self.tracker);
        let mut has_unready = false;
        for record in records {
            let state = tracker.machine(&record.name);
            has_unready |= record.phase == Phase::Running && state.unready.elapsed().is_some();
            if let Some(error) = &state.error {
                problems.push(("Retrying", format!("machine {}: {error}", record.name)));
            }
            if let Some((blocker, _)) = state
                .blocker
                .as_ref()
                .filter(|_| pass.plan.blocked.contains(&record.name))
            {
                problems.push((
                    "RemovalBlocked",
                    format!("machine {} is kept: {blocker}", record.name),
                ));
            }
        }
        if pass.is_outage && has_unready {
            problems.push((
                "ReplacementPaused",
                "too many nodes are not ready, so none is replaced".into(),
            ));
        }
        let state = tracker.pool(name);
        if state.is_backing_off() {
            problems.push((
                "JoinBackOff",
                "a machine did not join, so the next one is delayed".into(),
            ));
        }
        problems.extend(
            state
                .error
                .iter()
                .map(|(error, _)| ("Retrying", error.clone())),
        );
        problems
    }

    fn status(&self, pass: &Pass, pool: &NodePool, problem: Option<&Problem>) -> Status {
        let old = pool.status();
        let running = pass
            .group
            .records
            .iter()
            .filter(|one| one.is_active() && one.phase == Phase::Running);
        let mut ready = Vec::from_iter(
            running
                .clone()
                .filter_map(|one| Some((one, self.nodes.get("", &one.name)?))),
        );
        ready.retain(|(_, node)| node.is_ready());
        let machines = pass.group.machines();
        let is_sized = pass
            .spec
            .as_ref()
            .is_some_and(|spec| (spec.size..=spec.limit()).contains(&machines));
        let is_ready = is_sized && ready.len() == machines && !pool.is_deleted();
        let reason = match problem {
            Some((reason, _)) => *reason,
            None if is_ready => "Ready",
            None if pool.is_deleted() => "Deleting",
            None if ready.len() < running.count() => "NodesNotReady",
            None => "Scaling",
        };
        let condition = |type_: &str, holds: bool, (reason, message): Problem| {
            let status = if holds { "True" } else { "False" };
            let same = old
                .conditions
                .iter()
                .find(|one| one.type_ == type_ && one.status == status);
            Condition {
                type_: type_.into(),
                status: status.into(),
                reason: reason.into(),
                message,
                observed_generation: pool.metadata.generation,
                last_transition_time: same.map_or_else(
                    || Time(self.context.now()),
                    |one| one.last_transition_time.clone(),
                ),
            }
        };
        Status {
            observed_generation: pool.metadata.generation.unwrap_or(0),
            machines,
            ready: ready.len(),
            node_info: node_info(pass, &ready).or(old.node_info.clone()),
            conditions: vec![
                condition(
                    "Ready",
                    is_ready,
                    (
                        reason,
                        format!("{} of {machines} machines are ready", ready.len()),
                    ),
                ),
                condition(
                    "Degraded",
                    problem.is_some(),
                    problem.cloned().unwrap_or(("AsExpected", String::new())),
                ),
            ],
        }
    }
}

/// From the oldest node, whose plugins have had the most time to register. A label that somebody put on that one node
/// must not be expected of new ones, or the pool would grow in vain.
fn node_info(pass: &Pass, ready: &[(&Record, Arc<Node>)]) -> Option<NodeInfo> {
    let template = &pass.spec.as_ref()?.template;
    let alike = ready
        .iter()
        .filter(|(record, _)| record.template.updated(template) == *template);
    let (_, node) = alike.min_by_key(|(_, node)| node.metadata.creation_timestamp.clone())?;
    let mut labels = node.metadata.labels.clone().unwrap_or_default();
    labels.retain(|key, _| {
        let is_topology =
            key.starts_with("topology.") && (key.ends_with("zone") || key.ends_with("region"));
        is_topology
            || ["kubernetes.io/os", "kubernetes.io/arch", TYPE_LABEL].contains(&key.as_str())
    });
    Some(NodeInfo {
        machine_type: template.machine_type.clone(),
        allocatable: node.status.allocatable.clone(),
        labels,
    })
}
