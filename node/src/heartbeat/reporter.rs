//! Registers the Node and writes its status.
//!
//! The informer only signals that a write may be needed. Each write starts from a fresh read, so a
//! stale cache can neither undo another writer's change nor bring back a deleted Node's state.

use std::sync::Arc;
use std::time::Duration;

use api::minor::Minor;
use client::{EventType, Informer, Subscription, View};
use k8s_openapi::api::core::v1::{ContainerImage, Node};
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use node_base::context::Context;
use node_base::volumes_in_use::Report;
use seams::{Duty, Evidence};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::plan::{Facts, transitions};
use super::shared_fields::network_condition;
use super::{Inputs, Registration, backoff, bounded, changed, own_node, publish};
use crate::machine::Machine;

/// The wait for the served minor, so that a new Node has the right version from the start.
const MINOR_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const DUTY: Duty = Duty::new("node-status", "update the Node").quiet();

pub(super) struct Reporter {
    ctx: Context,
    nodes: Api<Node>,
    informer: Informer<Node>,
    machine: Arc<Machine>,
    inputs: Inputs,
    images: watch::Receiver<Option<Arc<Vec<ContainerImage>>>>,
    findings: watch::Receiver<String>,
    registration: watch::Sender<Option<Registration>>,
    /// The facts and the Node's resourceVersion at the last successful update.
    synced: Option<(Facts, u64)>,
    next_report: Instant,
}

impl Reporter {
    pub(super) fn new(
        ctx: &Context,
        inputs: Inputs,
        images: watch::Receiver<Option<Arc<Vec<ContainerImage>>>>,
        findings: watch::Receiver<String>,
        registration: watch::Sender<Option<Registration>>,
    ) -> Self {
        Self {
            ctx: ctx.clone(),
            nodes: Api::all(ctx.client.clone()),
            informer: own_node(ctx),
            machine: Arc::new(inputs.machine.clone()),
            inputs,
            images,
            findings,
            registration,
            synced: None,
            next_report: Instant::now(),
        }
    }

    /// A notification of `verify` makes it read the Node, whatever the informer holds.
    pub(super) async fn run(mut self, verify: Arc<Notify>, evidence: Evidence) {
        let node_changed = Arc::new(Notify::new());
        let _subscription = self.subscribe(node_changed.clone());
        let minor = self.ctx.informers.minor();
        let minor_changed = node_changed.clone();
        minor.on_change(move || minor_changed.notify_one(), &self.ctx.tasks);
        _ = timeout(MINOR_TIMEOUT, minor.wait_for(Minor::OLDEST)).await;
        let mut volumes = self.ctx.volumes_in_use.wanted.subscribe();
        let mut shutdown = self.ctx.is_shutting_down.subscribe();
        let mut addresses = self.ctx.addresses.subscribe();
        let (mut backoff, mut must_read) = (backoff(), true);
        loop {
            let Some(facts) = self.facts() else {
                changed(&mut self.inputs.health).await;
                continue;
            };
            let network = facts.network.clone();
            if must_read || self.is_outdated(&facts) {
                if evidence.attempt(bounded(self.update(facts))).await.is_err() {
                    if self.registration.borrow().is_none() {
                        self.ctx.network_health.extend_start();
                    }
                    must_read = true;
                    sleep(backoff.next(&*self.ctx.seams.rng)).await;
                    continue;
                }
                backoff.reset();
            }
            must_read = tokio::select! {
                () = sleep_until(self.next_report) => true,
                () = verify.notified() => true,
                () = node_changed.notified() => false,
                () = changed(&mut self.inputs.health) => false,
                () = changed(&mut self.inputs.devices) => false,
                () = changed(&mut self.inputs.pressure) => false,
                () = changed(&mut self.inputs.capabilities) => false,
                () = changed(&mut self.inputs.annotations) => false,
                () = changed(&mut self.images) => false,
                () = changed(&mut self.findings) => false,
                () = changed(&mut addresses) => false,
                () = changed(&mut volumes) => false,
                () = changed(&mut shutdown) => false,
                () = self.ctx.network_health.changed_from(&network) => false,
            };
        }
    }

    fn subscribe(&self, node_changed: Arc<Notify>) -> Subscription {
        let (ctx, registration) = (self.ctx.clone(), self.registration.clone());
        let is_cordoned = |node: &Node| node.spec.as_ref().and_then(|one| one.unschedulable);
        self.informer.on_change(move |old, new| {
            publish(&registration, new.map(|node| registration_of(node)));
            node_changed.notify_one();
            let Some((old, new)) = old.zip(new) else {
                return;
            };
            match [old, new].map(|node| is_cordoned(node) == Some(true)) {
                [false, true] => record_status(&ctx, "NodeNotSchedulable"),
                [true, false] => record_status(&ctx, "NodeSchedulable"),
                _ => {}
            }
        })
    }

    fn facts(&mut self) -> Option<Facts> {
        Some(Facts {
            health: self.inputs.health.borrow_and_update().clone()?,
            config: self.ctx.config.clone(),
            volumes_in_use: self.ctx.volumes_in_use.wanted.borrow().clone(),
            minor: self.ctx.informers.minor().try_get(),
            node_ips: self.ctx.node_ips(),
            network: self.ctx.network_health.state(),
            devices: self.inputs.devices.borrow_and_update().clone(),
            machine: self.machine.clone(),
            is_shutting_down: *self.ctx.is_shutting_down.borrow(),
            pressure: *self.inputs.pressure.borrow_and_update(),
            capabilities: self.inputs.capabilities.borrow_and_update().clone(),
            images: self.images.borrow_and_update().clone(),
            findings: self.findings.borrow_and_update().clone(),
            annotations: self.inputs.annotations.borrow_and_update().clone(),
        })
    }

    /// Whether the facts have changed, or someone else has changed or deleted the Node.
    fn is_outdated(&self, facts: &Facts) -> bool {
        let Some((_, version)) = self.synced.as_ref().filter(|(synced, _)| synced == facts) else {
            return true;
        };
        let Some(node) = self.informer.get("", &self.ctx.config.name) else {
            return self.informer.is_synced();
        };
        node.version() != *version
            && (facts.status_patch(&node, false, self.ctx.now()).is_some()
                || facts.metadata_patch(&node, false).is_some())
    }

    async fn update(&mut self, facts: Facts) -> kube::Result<()> {
        let name = &facts.config.name;
        let mut node = match self.nodes.get_opt(name).await? {
            Some(node) => {
                publish(&self.registration, Some(registration_of(&node)));
                self.update_status(&facts, node).await?
            }
            None => self.register(&facts).await?,
        };
        if let Some(usage) = &facts.volumes_in_use {
            self.ctx.volumes_in_use.reported.send_replace(Some(Report {
                generation: usage.generation,
                node: Arc::new(node.clone()),
            }));
        }
        // After the status, which a label that the server rejects must not hold up.
        if let Some(patch) = facts.metadata_patch(&node, self.synced.is_none()) {
            let (options, patch) = (PatchParams::default(), Patch::Merge(patch));
            node = self.nodes.patch(name, &options, &patch).await?;
        }
        self.synced = Some((facts, node.version()));
        Ok(())
    }

    async fn register(&mut self, facts: &Facts) -> kube::Result<Node> {
        let node = facts.new_node(self.ctx.now());
        let node = node.map_err(kube::Error::SerdeError)?;
        let node = self.nodes.create(&PostParams::default(), &node).await?;
        tracing::info!(node = node.name(), "registered the Node");
        publish(&self.registration, Some(registration_of(&node)));
        self.reported(None, &node);
        Ok(node)
    }

    async fn update_status(&mut self, facts: &Facts, old: Node) -> kube::Result<Node> {
        let is_due = Instant::now() >= self.next_report;
        let Some(patch) = facts.status_patch(&old, is_due, self.ctx.now()) else {
            return Ok(old);
        };
        let (options, patch) = (PatchParams::default(), Patch::Merge(patch));
        let new = self
            .nodes
            .patch_status(old.name(), &options, &patch)
            .await?;
        self.reported(Some(&old), &new);
        Ok(new)
    }

    /// Records the events of a written status and schedules the next report.
    fn reported(&mut self, old: Option<&Node>, new: &Node) {
        let interval = self.ctx.config.report_interval;
        self.next_report = Instant::now() + self.ctx.seams.rng.jitter(interval * 4 / 5);
        for reason in transitions(old, new) {
            record_status(&self.ctx, &reason);
        }
        record_network_change(&self.ctx, old, new);
        let boot_id = &self.machine.boot_id;
        let before = old.and_then(|node| node.status.as_ref()?.node_info.as_ref());
        if before.is_some_and(|info| !info.boot_id.is_empty() && info.boot_id != *boot_id) {
            let message = format!("Node {} has been rebooted, boot id: {boot_id}", new.name());
            self.ctx.node_event(EventType::Warning, "Rebooted", message);
        }
    }
}

fn registration_of(node: &Node) -> Registration {
    let cidrs = node.spec.as_ref().and_then(|spec| spec.pod_cidrs.as_ref());
    Registration {
        uid: node.uid().into(),
        pod_cidrs: cidrs.map(|all| all.join(",")).unwrap_or_default(),
    }
}

fn record_network_change(ctx: &Context, old: Option<&Node>, new: &Node) {
    let old_reason = old.and_then(network_condition).map(|old| &old.reason);
    let Some(new) = network_condition(new).filter(|new| old_reason != Some(&new.reason)) else {
        return;
    };
    let kind = if new.status == "True" {
        EventType::Warning
    } else {
        EventType::Normal
    };
    let reason = new.reason.as_deref().unwrap_or_default();
    ctx.node_event(kind, reason, new.message.clone().unwrap_or_default());
}

fn record_status(ctx: &Context, reason: &str) {
    let message = format!("Node {} status is now: {reason}", ctx.config.name);
    ctx.node_event(EventType::Normal, reason, message);
}
