//! The objects of hollow nodes themselves: Nodes and Leases.

use std::sync::Arc;
use std::time::Duration;

use client::{Partial, errors};
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use super::super::Failure;
use super::super::node::{self, Identity, Node};
use super::super::voice::{JSON, MERGE, STRATEGIC, Write};
use super::{Shared, State, Writes};
use crate::node_objects::lease;
use api::values::ip::Cidr;

/// Where Leases of nodes are.
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

impl Shared {
    /// Takes over what others decided for a node.
    pub(super) fn node_changed(&self, seen: &Arc<Node>) {
        let name = seen.metadata.name.as_deref().unwrap_or_default();
        let Some(&node) = self.by_name.get(name) else {
            return;
        };
        let failure = seen.failure().unwrap_or(self.config.failure);
        let has_changed = {
            let mut state = self.nodes[node].state();
            state.is_registered = true;
            let blocks = seen.spec.pod_cidrs.iter();
            if let Some(block) = blocks.filter_map(|text| Cidr::parse(text)).next() {
                state.pool.move_to(block);
            }
            let has_changed = state.failure != failure;
            state.failure = failure;
            has_changed
        };
        if has_changed {
            tracing::info!(node = name, ?failure, "the simulated failure changed");
            self.wake_pods(node);
            self.leases.add(node);
        }
        self.reports.add(node);
    }

    pub(super) async fn sync_node(&self, node: usize) {
        let outcome = self.report(node).await;
        let interval = self.config.report_interval;
        let delay = self.delay(node, outcome, interval, |state| &mut state.reports);
        self.reports.add_after(node, delay);
        self.reports.done(&node);
    }

    pub(super) async fn sync_lease(&self, node: usize) {
        let outcome = self.renew(node).await;
        let interval = self.lease_interval();
        let delay = self.delay(node, outcome, interval, |state| &mut state.renewals);
        self.leases.add_after(node, delay);
        self.leases.done(&node);
    }

    /// The time until the next write. The queue's own retries would not do: all nodes share their rate limit.
    fn delay(
        &self,
        node: usize,
        outcome: Result<(), kube::Error>,
        interval: Duration,
        writes_of: fn(&mut State) -> &mut Writes,
    ) -> Duration {
        let mut state = self.nodes[node].state();
        let Writes { failures, evidence } = writes_of(&mut state);
        evidence.record(&outcome);
        if outcome.is_ok() {
            *failures = 0;
            // Jitter adds up to a half: the interval is the middle of what is drawn.
            return self.seams.rng.jitter(interval * 4 / 5);
        }
        *failures = failures.saturating_add(1);
        self.pause(*failures)
    }

    async fn report(&self, node: usize) -> Result<(), kube::Error> {
        let Some((watches, minor)) = self.watches(node).zip(self.minor.as_ref()) else {
            return Ok(());
        };
        let own = &Identity {
            minor: minor.get(),
            ..self.nodes[node].identity.clone()
        };
        let seen = watches.nodes.get("", &own.name);
        let now = self.now();
        let (failure, is_due, images) = {
            let state = self.nodes[node].state();
            if state.failure == Failure::Crash || (seen.is_none() && state.is_registered) {
                return Ok(());
            }
            let is_due = self.is_due(state.reported);
            let images = state.images.iter().filter(|_| is_due).cloned();
            (state.failure, is_due, images.collect::<Vec<_>>())
        };
        let plan = node::plan(own, seen.as_deref(), failure, is_due, &images, now);
        let path = format!("/api/v1/nodes/{}", own.name);
        if let Some(object) = &plan.create {
            let create = Write::new(Method::POST, "/api/v1/nodes", JSON, object);
            match self.write(node, create).await {
                // It was there before this process was; the watch brings it.
                Err(error) if errors::is_already_exists(&error) => {}
                done => drop(done?),
            }
        }
        if let Some(labels) = &plan.relabel {
            self.write(node, Write::new(Method::PATCH, &path, MERGE, labels))
                .await?;
        }
        if let Some(status) = &plan.report {
            let path = format!("{path}/status");
            self.write(node, Write::new(Method::PATCH, &path, STRATEGIC, status))
                .await?;
        }
        if plan.create.is_some() || plan.report.is_some() {
            let mut state = self.nodes[node].state();
            state.is_registered = true;
            state.reported = Some(self.seams.clock.now());
        }
        Ok(())
    }

    /// Whether a sign of life is due; a node that was there before the process gives one at once.
    fn is_due(&self, reported: Option<Instant>) -> bool {
        let interval = self.config.report_interval * 4 / 5;
        reported.is_none_or(|reported| self.seams.clock.now() - reported >= interval)
    }

    /// Renews a node's Lease, which exists as long as the Node does.
    async fn renew(&self, node: usize) -> Result<(), kube::Error> {
        let name = &self.nodes[node].identity.name;
        let seen = self
            .watches(node)
            .and_then(|watches| watches.nodes.get("", name));
        let held = {
            let state = self.nodes[node].state();
            if state.failure == Failure::Crash {
                return Ok(());
            }
            state.lease.clone()
        };
        let Some(seen) = seen else {
            return Ok(());
        };
        let path = format!("{LEASES}/{name}");
        let held = match held {
            Some(held) => Some(held),
            None => match self.write(node, Write::get(&path)).await {
                Ok(found) => found.metadata.resource_version,
                Err(error) if errors::is_not_found(&error) => None,
                Err(error) => return Err(error),
            },
        };
        let (duration, now) = (self.config.lease_duration, self.now());
        let lease = json!(lease(name, seen.uid(), duration, held.clone(), now));
        let write = match held {
            Some(_) => Write::new(Method::PUT, &path, JSON, &lease),
            None => Write::new(Method::POST, LEASES, JSON, &lease),
        };
        let written = self.write(node, write).await;
        // After an error it is read again before it is written again.
        self.nodes[node].state().lease = match &written {
            Ok(written) => written.metadata.resource_version.clone(),
            Err(_) => None,
        };
        written.map(drop)
    }

    async fn write(&self, node: usize, what: Write<'_>) -> Result<Partial, kube::Error> {
        let name = &self.nodes[node].identity.name;
        self.bounded(self.voices.send(node, name, what)).await
    }
}
