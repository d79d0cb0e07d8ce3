//! The costs of nodes, pods and further servers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt};
use http::{Method, StatusCode};
use seams::{RealRng, Rng};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::Run;
use crate::scale::api::paced;
use crate::scale::cluster::{MASTERS, Role};
use crate::scale::generator::SHARD_NODES;
use crate::scale::nodes::{Command, Load, Shard};
use crate::scale::objects;
use crate::scale::stats::{CpuMeter, MIB, resident_mib};

/// For queues to drain and freed memory to return to the system.
const QUIET: Duration = Duration::from_secs(10);
/// Services that are created together reach each node in one delivery.
const CREATES_MAX: usize = 50;
/// The collections that grow with the cluster, besides pods.
const COLLECTIONS: [&str; 8] = [
    "/api/v1/nodes",
    "/api/v1/events",
    "/api/v1/services",
    "/api/v1/endpoints",
    "/apis/apps/v1/deployments",
    "/apis/apps/v1/replicasets",
    "/apis/coordination.k8s.io/v1/leases",
    "/apis/discovery.k8s.io/v1/endpointslices",
];
/// The ConfigMaps that the phase `servers` writes in turn, and the most writes in flight.
const WRITTEN: u32 = 64;

impl Run<'_> {
    pub(super) async fn empty(&self) {
        self.empty_cores.set(self.idle_cores(QUIET).await);
        self.report
            .add("CPU of the empty masters", self.empty_cores.get(), "cores");
        self.report.add(
            "memory of the largest empty master",
            self.largest_mib(),
            "MiB",
        );
    }

    pub(super) async fn fill(&self) -> Result<()> {
        let Self {
            options, report, ..
        } = self;
        let mut without = options.without.clone();
        if self.cluster.is_stock() {
            without.push(Load::Pings);
        }
        // An earlier release must not pay for retries at endpoints that it lacks.
        let api = self.client(&MASTERS)?;
        for (load, path) in [
            (Load::Tunnels, tunnel::upgrade::NODE_PATH),
            (Load::Policies, network_policy::PATH),
        ] {
            if api.send(Method::GET, path, &Value::Null).await?.status() == StatusCode::NOT_FOUND {
                without.push(load);
            }
        }
        let start = Instant::now();
        for started in (0..options.nodes).step_by(SHARD_NODES as usize) {
            let shard = Shard {
                first: started + 1,
                count: SHARD_NODES.min(options.nodes - started),
                pki: self.cluster.pki(),
                servers: if options.balancer {
                    vec![0]
                } else {
                    MASTERS.into()
                },
                without: without.clone(),
                cluster_watchers: options.cluster_watchers.unwrap_or(options.nodes),
            };
            self.generator.add(&shard).await?;
            self.settle(started + shard.count, 0).await?;
        }
        self.add_time("all nodes Ready", start);
        report.add(
            "memory of the largest master without pods",
            self.largest_mib(),
            "MiB",
        );
        let start = Instant::now();
        let create = async {
            for kind in objects::fill(options.pods) {
                futures::stream::iter(kind)
                    .map(Ok)
                    .try_for_each_concurrent(CREATES_MAX, |object| api.create(object))
                    .await?;
            }
            anyhow::Ok(())
        };
        tokio::try_join!(create, self.settle_all())?;
        self.add_time("all pods Ready", start);
        let stats = self.generator.send(Command::Read).await?;
        // Each also watches its own Node and pods.
        report.add(
            "watches of nodes",
            stats.synced as f64 + f64::from(2 * options.nodes),
            "",
        );
        report.add("tunnels", stats.tunnels as f64, "");
        report.add("NetworkPolicy streams", stats.policy_streams as f64, "");
        report.add(
            "memory of the generator",
            resident_mib(&self.generator.pids()),
            "MiB",
        );
        Ok(())
    }

    pub(super) async fn idle(&self) -> Result<()> {
        let cores = self.idle_cores(self.options.window()).await - self.empty_cores.get();
        self.report.add(
            "CPU of the masters per node",
            cores * 1e6 / f64::from(self.options.nodes),
            "us/s",
        );
        let stats = self.generator.send(Command::Read).await?;
        let seconds = (QUIET + self.options.window()).as_secs_f64();
        let rate = stats.counters.watch_bytes as f64 / 1024.0 / seconds;
        self.report.add("watch traffic to nodes", rate, "KiB/s");
        self.add_slo("heartbeats", &stats.counters.writes, 1.0);
        Ok(())
    }

    async fn idle_cores(&self, window: Duration) -> f64 {
        sleep(QUIET).await;
        let meter = CpuMeter::start(&self.cluster.pids(&MASTERS));
        sleep(window).await;
        meter.cores(&self.cluster.pids(&MASTERS))
    }

    fn masters_mib(&self) -> [f64; 3] {
        MASTERS.map(|master| resident_mib(&self.cluster.pids(&[master])))
    }

    fn largest_mib(&self) -> f64 {
        self.masters_mib().into_iter().fold(0.0, f64::max)
    }

    pub(super) async fn memory(&self) -> Result<()> {
        sleep(QUIET).await;
        let mut sizes = self.masters_mib();
        sizes.sort_by(f64::total_cmp);
        for (name, size) in ["smallest", "middle", "largest"].into_iter().zip(sizes) {
            self.report.add(&format!("{name} master"), size, "MiB");
        }
        let api = self.client(&[1])?;
        let mut bytes = api.size("/api/v1/pods").await?;
        self.report
            .add("JSON of the pods", bytes as f64 / MIB, "MiB");
        for path in COLLECTIONS {
            bytes += api.size(path).await?;
        }
        self.report
            .add("JSON of all objects", bytes as f64 / MIB, "MiB");
        self.report.add(
            "largest master to JSON of all objects",
            sizes[2] * MIB / bytes as f64,
            "x",
        );
        Ok(())
    }

    /// Read replicas stay, since a dead member would cost the leader its retries.
    pub(super) async fn servers(&self) -> Result<()> {
        let leader = self.cluster.leader().await;
        let (cores, traffic) = self.leader_load(leader).await?;
        self.report.add("leader's CPU", cores, "cores");
        self.report.add("leader's store traffic", traffic, "KiB/s");
        let replica = (!self.cluster.is_stock()).then_some(("read replica", Role::ReadReplica));
        for (name, role) in [("API server", Role::ApiServer(leader))]
            .into_iter()
            .chain(replica)
        {
            let (mut added, mut before) = (Vec::new(), (cores, traffic));
            for at in 1..=self.options.added {
                let start = Instant::now();
                added.push(self.cluster.add(role).await?);
                self.add_time(&format!("{name} {at}: ready"), start);
                let now = self.leader_load(leader).await?;
                self.report.add(
                    &format!("{name} {at}: leader's added CPU"),
                    now.0 - before.0,
                    "cores",
                );
                self.report.add(
                    &format!("{name} {at}: leader's added traffic"),
                    now.1 - before.1,
                    "KiB/s",
                );
                before = now;
            }
            if role != Role::ReadReplica {
                self.cluster.kill(&added);
            }
        }
        Ok(())
    }

    /// The cores of the process that leads the store, and the KiB/s that its member sends, at a fixed rate of writes.
    async fn leader_load(&self, leader: u8) -> Result<(f64, f64)> {
        let (api, path) = (
            &self.client(&[leader])?,
            "/api/v1/namespaces/default/configmaps",
        );
        let map = |at: u32| {
            let value = String::from_iter((0..128).map(|_| format!("{:016x}", RealRng.next_u64())));
            json!({"metadata": {"name": format!("map-{}", at % WRITTEN)}, "data": {"value": value}})
        };
        for at in 0..WRITTEN {
            api.create((path.into(), map(at))).await?;
        }
        sleep(QUIET).await;
        let sent = async || {
            let to_peers = self
                .cluster
                .store_metric(leader, "etcd_network_peer_sent_bytes_total")
                .await?;
            Some(
                to_peers
                    + self
                        .cluster
                        .store_metric(leader, "etcd_network_client_grpc_sent_bytes_total")
                        .await?,
            )
        };
        let pid = Vec::from_iter(self.cluster.pids(&[leader]).into_iter().take(1));
        let (before, meter, start) = (sent().await, CpuMeter::start(&pid), Instant::now());
        let writes = paced(
            self.options.writes,
            self.options.writes.saturating_mul(self.options.seconds),
        );
        let write = |(at, _): (u32, Instant)| async move {
            api.insist(
                Method::PUT,
                &format!("{path}/map-{}", at % WRITTEN),
                &map(at),
            )
            .await
        };
        writes
            .map(Ok)
            .try_for_each_concurrent(WRITTEN as usize, write)
            .await?;
        let (cores, elapsed) = (meter.cores(&pid), start.elapsed());
        let (before, after) = before
            .zip(sent().await)
            .context("cannot read the leader's metrics")?;
        ensure!(
            self.cluster.leader().await == leader,
            "the leader has changed"
        );
        ensure!(
            elapsed < self.options.window().mul_f64(1.1),
            "the cluster does not sustain --writes"
        );
        Ok((cores, (after - before) / 1024.0 / elapsed.as_secs_f64()))
    }
}
