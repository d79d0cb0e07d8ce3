//! Applies the next step of one node's fence.

use std::time::Duration;

use client::{View, conditions, errors};
use controllers::node::Node;
use controllers::node_lifecycle::plan::health;
use controllers::note::{self, Note};
use controllers::pod::Pod;
use controllers::{Error, taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams};
use seams::Backoff;
use serde_json::json;
use tokio::time::Instant;

use super::Fencing;
use super::evidence::{Suspicion, Verdict};
use super::plan::{self, Blocked, Step};
use super::record::{Fence, Record};
use crate::provider::{Operation, Power};

const POLL: Duration = Duration::from_secs(1);
/// Between reads of the power state, when a machine has long failed to turn off.
const POLL_MAX: Duration = Duration::from_secs(15);
const POWER_OFF_RETRY: Backoff = Backoff::new(Duration::from_secs(4), Duration::from_secs(60));
/// The node controller writes a Node that has just become not ready.
const CONFLICT_RETRIES: usize = 5;

/// The leader's in-memory state for a tracked node.
#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    suspicion: Option<Suspicion>,
    blocked: Option<Blocked>,
    /// The power-off calls so far, and the earliest time for the next.
    calls: u32,
    next_call: Option<Instant>,
    first_power_read: Option<Instant>,
    cancelling_since: Option<Instant>,
}

impl Fencing {
    pub(super) fn node_api(&self) -> Api<Node> {
        Api::all(self.context.client.clone())
    }

    /// Returns the time until the node's next sync.
    pub(super) async fn advance(
        &self,
        name: &str,
        record: &Record,
        progress: &mut Progress,
    ) -> Result<Duration, Error> {
        let fence = record.fences.get(name);
        let next = |node: Option<&Node>| {
            plan::step(&self.policy, node, fence, self.heartbeats.is_overdue(name))
        };
        let mut node = self.nodes.get("", name);
        let mut step = next(node.as_deref());
        if !matches!(step, Step::Idle | Step::AwaitReturn) {
            node = self.node_api().get_opt(name).await?.map(Into::into);
            step = next(node.as_deref());
        }
        if step != Step::Cancel {
            progress.cancelling_since = None;
        }
        match (step, node.as_deref(), fence) {
            (Step::PowerOff, Some(node), _) => return self.power_off(node, record, progress).await,
            (Step::Cancel, Some(node), Some(fence)) => self.cancel(node, fence, progress).await?,
            (Step::Release, Some(node), _) => self.release(node).await?,
            (Step::AwaitReturn, Some(node), _) => {
                if fence.is_some_and(|fence| !fence.confirmed) {
                    self.record_confirmation(node).await?;
                }
                self.report(
                    name,
                    Some("powered off; power it on, or delete the Node".into()),
                );
            }
            (Step::End, _, Some(fence)) => _ = self.end(name, fence).await?,
            _ => self.report(name, None),
        }
        Ok(POLL)
    }

    async fn power_off(
        &self,
        node: &Node,
        record: &Record,
        progress: &mut Progress,
    ) -> Result<Duration, Error> {
        let name = node.name();
        let (mut is_open, mut wait) = (record.fences.contains_key(name), POLL);
        if progress.next_call.is_none_or(|at| at <= Instant::now()) {
            match self.decide(node, record, &mut progress.suspicion).await? {
                Verdict::Wait(time) => wait = wait.min(time),
                Verdict::Outdated => {}
                Verdict::Blocked(blocked) => {
                    self.report(
                        name,
                        Some(format!("silent, but not powered off: {blocked}")),
                    );
                    if progress.blocked.replace(blocked) != Some(blocked) {
                        let message =
                            format!("The node is silent, but is not powered off: {blocked}");
                        self.event(node, Note::warning("FencingBlocked", message));
                    }
                }
                Verdict::PowerOff => {
                    is_open = true;
                    self.call_provider(node, progress).await;
                }
            }
        }
        if is_open && !self.confirm(node).await? {
            let since = progress.first_power_read.get_or_insert_with(Instant::now);
            wait = (since.elapsed() / 8).clamp(POLL / 2, POLL_MAX);
        }
        Ok(wait)
    }

    async fn call_provider(&self, node: &Node, progress: &mut Progress) {
        if progress.calls == 0 {
            self.event(
                node,
                Note::warning("Fencing", "The node is silent; powering it off"),
            );
        }
        let problem = "the power-off is not confirmed, so its StatefulSet pods and volumes stay";
        self.report(node.name(), Some(problem.into()));
        // Some providers fail for a machine that is already off, so the power state is read in any case.
        if let Err(error) = self.machines.power_off(node.name()).await {
            // The provider's output may name credentials, and Events have many readers.
            tracing::warn!(node = node.name(), %error, "cannot power off the machine");
            let failed = Note::warning(
                "PowerOffFailed",
                "The machine provider reported an error; see `trireme status`",
            );
            note::tell(&self.recorder, node, [failed]);
        }
        progress.next_call = Some(Instant::now() + POWER_OFF_RETRY.nth(progress.calls));
        progress.calls = progress.calls.saturating_add(1);
    }

    /// Marks the node as not ready and out of service if its machine is off. Returns whether it did.
    async fn confirm(&self, suspect: &Node) -> Result<bool, Error> {
        if self.machines.power_state(suspect.name()).await? != Power::Off {
            return Ok(false);
        }
        for _ in 0..CONFLICT_RETRIES {
            match self.taint_if_silent(suspect).await {
                Err(Error::Api(error)) if errors::is_conflict(&error) => {}
                done => return done,
            }
        }
        self.taint_if_silent(suspect).await
    }

    /// Fails with a conflict if the Node changes after the checks, since it may have booted or been replaced.
    async fn taint_if_silent(&self, suspect: &Node) -> Result<bool, Error> {
        let (api, name) = (self.node_api(), suspect.name());
        let mut node = api.get(name).await?;
        // A heartbeat outweighs the provider, which may have the wrong machine.
        if node.uid() != suspect.uid() || self.read_overdue(name).await?.is_none() {
            return Ok(false);
        }
        let now = self.context.now();
        if let Some(unknown) = health::check(&node, true, now).write {
            let unknown = unknown.iter().map(|one| json!(one)).collect();
            let patch = Patch::Strategic(json!({
                "metadata": {"resourceVersion": node.metadata.resource_version},
                "status": conditions::patch(node.condition_types(), unknown),
            }));
            node = api
                .patch_status(name, &PatchParams::default(), &patch)
                .await?;
        }
        let mut added = plan::fence_taint();
        added.time_added = Some(Time(now));
        if let Some(taints) = taint::changed(&node.spec.taints, &[added], &[]) {
            let patch = Patch::Merge(json!({
                "metadata": {"resourceVersion": node.metadata.resource_version},
                "spec": {"taints": taints},
            }));
            api.patch(name, &PatchParams::default(), &patch).await?;
        }
        self.event(
            &node,
            Note::warning(
                "Fenced",
                "The machine is off; its pods and volumes are released",
            ),
        );
        self.record_confirmation(&node).await?;
        Ok(true)
    }

    async fn record_confirmation(&self, node: &Node) -> Result<(), Error> {
        let confirm = |record: &mut Record| {
            if let Some(fence) = record.fences.get_mut(node.name()) {
                fence.confirmed |= fence.uid == node.uid();
            }
        };
        Ok(self.records.update(confirm).await?)
    }

    /// Keeps the fence open until an earlier call, perhaps another leader's, would have silenced the node.
    async fn cancel(
        &self,
        node: &Node,
        fence: &Fence,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let since = *progress.cancelling_since.get_or_insert_with(Instant::now);
        self.report(
            node.name(),
            Some("being cancelled; an earlier power-off may still take effect".into()),
        );
        let settled = self.machines.config().timeouts.call + self.policy.delay;
        if since.elapsed() >= settled && self.end(node.name(), fence).await? {
            self.event(
                node,
                Note::normal(
                    "FencingCancelled",
                    "The node is no longer to be powered off",
                ),
            );
        }
        Ok(())
    }

    async fn release(&self, node: &Node) -> Result<(), Error> {
        let params = ListParams::default().fields(&format!("spec.nodeName={}", node.name()));
        let pods = client::live::list::<Pod>(&self.context.client, None, &params).await?;
        if let Some(pod) = pods.iter().find(|pod| plan::blocks_release(node, pod)) {
            let problem = format!(
                "back, but out of service until pod {}/{} is gone",
                pod.namespace(),
                pod.name()
            );
            self.report(node.name(), Some(problem));
            return Ok(());
        }
        taint::change(&self.node_api(), node, &[], &[plan::fence_taint()]).await?;
        self.event(
            node,
            Note::normal("Unfenced", "The node is back, and its former pods are gone"),
        );
        Ok(())
    }

    async fn end(&self, name: &str, fence: &Fence) -> Result<bool, Error> {
        self.machines
            .forget(&[Operation::PowerOff, Operation::PowerState], name);
        // An operator who removes the taint early is probably booting the machine.
        if self.heartbeats.is_overdue(name) {
            self.heartbeats.reset(name);
        }
        Ok(self
            .records
            .update(|record| record.end(name, fence))
            .await?)
    }

    fn event(&self, node: &Node, note: Note) {
        tracing::info!(node = node.name(), reason = %note.reason, "{}", note.message);
        note::tell(&self.recorder, node, [note]);
    }
}
