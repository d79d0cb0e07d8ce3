//! The faults and waits that the scenarios share.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::events::Event;
use super::provider::Held;
use super::setup::Bed;
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{NODES, Resource};
use crate::kubernetes::workload::RETRY_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Bed {
    pub(super) fn record(&self, event: &Event) {
        event.record(&self.recorder);
    }

    pub(super) fn record_fault(&self, fault: &str, hosts: &[String]) {
        self.recorder.nemesis(fault, json!({"hosts": hosts}));
    }

    pub(super) fn record_heal(&self, fault: &str) {
        self.recorder.nemesis("heal", json!({"fault": fault}));
    }

    /// Sends an idempotent request to any master.
    pub(super) async fn api(&self, request: Request) -> Result<Value> {
        let reply = self.endpoints.servers.retry(&request, RETRY_TIMEOUT);
        reply.await.into_result()
    }

    /// Reads an object that may not exist.
    pub(super) async fn find(
        &self,
        resource: Resource,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>> {
        self.if_found(&Request::get(resource, namespace, name))
            .await
    }

    /// Deletes an object and its dependents, and waits until it is gone or replaced.
    pub(super) async fn delete(
        &self,
        resource: Resource,
        namespace: &str,
        name: &str,
    ) -> Result<()> {
        let uid = async || {
            anyhow::Ok(
                self.find(resource, namespace, name)
                    .await?
                    .map(|one| one["metadata"]["uid"].clone()),
            )
        };
        let Some(old) = self.until("the API responds", uid).await? else {
            return Ok(());
        };
        let request = Request::delete(resource, namespace, name).query("gracePeriodSeconds", 1);
        self.if_found(&request.query("propagationPolicy", "Background"))
            .await?;
        let is_gone = async || {
            ensure!(uid().await?.as_ref() != Some(&old), "it still exists");
            Ok(())
        };
        self.until(&format!("{name} is deleted"), is_gone).await
    }

    pub(super) async fn if_found(&self, request: &Request) -> Result<Option<Value>> {
        let reply = self.endpoints.servers.retry(request, RETRY_TIMEOUT).await;
        (!reply.is(404)).then(|| reply.into_result()).transpose()
    }

    /// Polls for a state that the cluster must reach. A timeout is recorded as a violation.
    pub(super) async fn until<T>(
        &self,
        goal: &str,
        check: impl AsyncFn() -> Result<T>,
    ) -> Result<T> {
        let deadline = Instant::now() + self.site.plan.step_timeout;
        loop {
            match check().await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                result => return result.map_err(|error| self.stuck(goal, &error)),
            }
        }
    }

    /// Waits for the call that a trap of the provider holds.
    pub(super) async fn until_called(&self, trap: oneshot::Receiver<Held>) -> Result<Held> {
        let held = timeout(self.site.plan.step_timeout, trap).await;
        Ok(held.map_err(|error| self.stuck("a master calls the provider", &error.into()))??)
    }

    /// The master that leads the controllers, once it is not the `deposed` one.
    pub(super) async fn until_leader(&self, deposed: Option<&str>) -> Result<String> {
        let holder = async || {
            let holders = self.endpoints.lease_holders().await;
            let name = holders["controllers"]
                .as_str()
                .filter(|name| Some(*name) != deposed);
            name.map(str::to_owned)
                .context("no running master holds their Lease")
        };
        self.until("a master leads the controllers", holder).await
    }

    pub(super) fn stuck(&self, goal: &str, error: &anyhow::Error) -> anyhow::Error {
        self.record(&Event::Stuck {
            goal: goal.to_owned(),
            reason: format!("{error:#}"),
        });
        anyhow!("the scenario stopped while waiting until {goal}")
    }

    /// Kills masters with SIGKILL, and keeps systemd from restarting them.
    pub(super) async fn kill_masters(&self, masters: &[String]) -> Result<()> {
        self.record_fault("kill", masters);
        let line = "systemctl kill --kill-who=main --signal=KILL trireme-server; systemctl stop trireme-server";
        try_join_all(masters.iter().map(|master| self.site.sh(master, line)))
            .await
            .map(drop)
    }

    /// Stops a master with SIGSTOP. The provider's programs continue.
    pub(super) async fn pause_master(&self, master: &str) -> Result<()> {
        self.record_fault("pause", &[master.to_owned()]);
        let line = "systemctl kill --kill-who=main --signal=STOP trireme-server";
        self.site.sh(master, line).await.map(drop)
    }

    /// Starts the killed masters and resumes the paused ones.
    pub(super) async fn start_masters(&self) -> Result<()> {
        let line = "systemctl start trireme-server; systemctl kill --kill-who=main --signal=CONT trireme-server";
        let masters = self.site.plan.master_names();
        try_join_all(masters.iter().map(|master| self.site.sh(master, line)))
            .await
            .map(drop)
    }

    /// Ends the fault `kill` or `pause`, and waits until all masters are ready.
    pub(super) async fn heal_masters(&self, fault: &str) -> Result<()> {
        self.start_masters().await?;
        self.record_heal(fault);
        let (servers, ready) = (&self.endpoints.servers, Request::raw("/readyz"));
        for server in 0..servers.count() {
            let check = async || servers.send(server, &ready).await.into_result();
            self.until("all masters are ready", check).await?;
        }
        Ok(())
    }

    /// Cuts the cables of nodes, as the named fault.
    pub(super) async fn disconnect(&self, fault: &str, nodes: &[String]) -> Result<()> {
        self.record_fault(fault, nodes);
        for node in nodes {
            self.record(&Event::Lost(node.clone()));
        }
        try_join_all(nodes.iter().map(|node| self.site.disconnect(node)))
            .await
            .map(drop)
    }

    /// Cuts the power of nodes. Their cables go first, which is quicker, so the loss has an exact time.
    pub(super) async fn cut_power(&self, nodes: &[String]) -> Result<()> {
        self.disconnect("power-cut", nodes).await?;
        try_join_all(nodes.iter().map(|node| self.provider.power_off(node)))
            .await
            .map(drop)
    }

    /// Ends a fault by booting its nodes, and waits until they are ready and have no taint.
    pub(super) async fn boot(&self, fault: &str, nodes: &[String]) -> Result<()> {
        try_join_all(nodes.iter().map(|node| self.site.power_on(node))).await?;
        self.record_heal(fault);
        for name in nodes {
            self.until(&format!("{name} is back"), async || {
                self.check_node(name).await
            })
            .await?;
            self.record(&Event::Returned(name.clone()));
        }
        Ok(())
    }

    /// Fails unless a node is ready and has no taint.
    pub(super) async fn check_node(&self, name: &str) -> Result<()> {
        let node = self.api(Request::get(NODES, "", name)).await?;
        ensure!(fields::has_condition(&node, "Ready"), "it is not ready");
        let taints = fields::array(&node, "/spec/taints");
        ensure!(taints.is_empty(), "it has the taints {}", json!(taints));
        let boot_id = self
            .site
            .sh(name, "cat /proc/sys/kernel/random/boot_id")
            .await?;
        ensure!(
            node["status"]["nodeInfo"]["bootID"] == boot_id,
            "it has not reported since it booted"
        );
        Ok(())
    }
}
