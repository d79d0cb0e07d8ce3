//! Recovery after masters are killed.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::StreamExt;
use futures::future::ready;
use http::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use super::Run;
use crate::scale::api::{paced, try_create, until};
use crate::scale::cluster::MASTERS;
use crate::scale::nodes::Command;
use crate::scale::objects;
use crate::scale::stats::metric;

/// Attempts overlap, since one that began before an election may hang.
const ATTEMPTS_PER_SECOND: u32 = 10;
const ATTEMPTS_IN_FLIGHT: usize = 100;
/// Nodes are marked NotReady up to 55 s after the controllers have started.
const AFTERMATH: Duration = Duration::from_secs(60);
/// Three heartbeats of each node.
const SPREAD_INTERVAL: Duration = Duration::from_secs(30);
/// Clients have moved after about 200 s, or 340 s with full slack.
const SPREAD_INTERVALS: u32 = 12;

impl Run<'_> {
    pub(super) async fn kill_leader(&self) -> Result<()> {
        self.probe("no fault", Instant::now()).await?;
        let leader = self.cluster.leader().await;
        let before = self.lease_holders().await?;
        let start = Instant::now();
        self.cluster.kill(&[leader]);
        self.probe("after the kill", start).await?;
        let after = self.lease_holders().await?;
        let moved = before.iter().zip(&after).filter(|(old, new)| old != new);
        self.report.add(
            "new leaders among controllers and scheduler",
            moved.count() as f64,
            "of 2",
        );
        self.aftermath(Instant::now()).await
    }

    async fn lease_holders(&self) -> Result<Vec<Value>> {
        let api = self.client(&MASTERS)?;
        let mut holders = Vec::new();
        for name in ["kube-controller-manager", "kube-scheduler"] {
            let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{name}");
            let mut lease: Value = serde_json::from_str(&api.text(&path).await?)?;
            holders.push(lease["spec"]["holderIdentity"].take());
        }
        Ok(holders)
    }

    pub(super) async fn kill_all(&self) -> Result<()> {
        self.cluster.kill(&MASTERS);
        let start = Instant::now();
        self.cluster.start_masters()?;
        self.probe("after the start", start).await?;
        self.aftermath(start).await
    }

    async fn aftermath(&self, restarted: Instant) -> Result<()> {
        let end = Instant::now() + AFTERMATH;
        self.cluster.recover().await?;
        self.settle_all().await?;
        self.add_time("from the restart until all is ready", restarted);
        sleep_until(end).await;
        self.settle_all().await
    }

    /// Times the create of a Deployment, and its first Ready pod.
    async fn probe(&self, title: &str, start: Instant) -> Result<()> {
        let name = self.unique_name();
        let object = &objects::deployment("default", &name, 1);
        let attempts = paced(ATTEMPTS_PER_SECOND, u32::MAX).map(|(at, _)| async move {
            let master = MASTERS[at as usize % MASTERS.len()];
            try_create(&self.user, master, object, &self.cluster.tasks)
                .await
                .ok()
                .map(|()| master)
        });
        let served = Box::pin(
            attempts
                .buffer_unordered(ATTEMPTS_IN_FLIGHT)
                .filter_map(ready),
        )
        .next()
        .await;
        self.add_time(&format!("{title}: first write"), start);
        let api = self.client(&[served.context("no master took the write")?])?;
        let path = format!("{}/{name}", object.0);
        until(async || {
            api.text(&path)
                .await
                .is_ok_and(|it| it.contains(r#""readyReplicas":1"#))
        })
        .await;
        self.add_time(&format!("{title}: first new pod"), start);
        api.insist(Method::DELETE, &path, &Value::Null).await
    }

    pub(super) async fn spread(&self) -> Result<()> {
        let follower = self.cluster.leader().await % 3 + 1;
        self.sample("before the kill").await?;
        self.cluster.kill(&[follower]);
        sleep(SPREAD_INTERVAL).await;
        self.settle_all().await?;
        self.cluster.recover().await?;
        let lists = self.generator.send(Command::Read).await?.counters.lists;
        let (start, mut heartbeats) = (Instant::now(), Vec::new());
        for _ in 0..SPREAD_INTERVALS {
            let age = (start.elapsed() + SPREAD_INTERVAL).as_secs();
            heartbeats = self
                .sample(&format!("{age} s after master {follower} returned"))
                .await?;
        }
        let share = heartbeats[usize::from(follower - 1)] / heartbeats.iter().sum::<f64>();
        self.report
            .add("its share of the heartbeats", 100.0 * share, "%");
        let lists = self.generator.send(Command::Read).await?.counters.lists - lists;
        self.report
            .add("lists by nodes since it returned", lists as f64, "");
        Ok(())
    }

    /// Prints each master's connections, and its heartbeats in one interval, which it returns.
    async fn sample(&self, title: &str) -> Result<Vec<f64>> {
        let before = self.heartbeats().await?;
        sleep(SPREAD_INTERVAL).await;
        let counts = Vec::from_iter(
            self.heartbeats()
                .await?
                .iter()
                .zip(before)
                .map(|(new, old)| new - old),
        );
        let connections = MASTERS
            .iter()
            .map(|master| self.cluster.connections(*master));
        let connections = connections.collect::<Result<Vec<_>>>()?;
        self.report.note(&format!(
            "{title}: connections with tunnels {connections:?}, heartbeats {counts:.0?}"
        ));
        Ok(counts)
    }

    /// The requests that each master's Priority and Fairness has classified as heartbeats of nodes.
    async fn heartbeats(&self) -> Result<Vec<f64>> {
        let mut counts = Vec::new();
        for api in self.clients()? {
            let (page, name) = (
                api.text("/metrics").await?,
                "apiserver_flowcontrol_dispatched_requests_total",
            );
            counts.push(
                metric(&page, name, &[r#"flow_schema="system-node-high""#]).unwrap_or_default(),
            );
        }
        Ok(counts)
    }
}
