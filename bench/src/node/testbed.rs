//! The cluster under test, in a network namespace with no route to the outside. `node-1` runs
//! Trireme's agent; `node-2` exists only for the stock pair.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use hosts::programs::output;

use crate::http::{Connection, Request, insist};
use crate::masters::{self, Cluster};
use crate::network::ip;
use crate::node::Options;
use crate::node::machine::Machine;
use crate::node::stock::Stock;

pub(crate) const SERVICE_RANGE: &str = "10.96.0.0/16";
/// The address of `kube-dns` in that range.
pub(crate) const CLUSTER_DNS: &str = "10.96.0.10";

/// The lines of each log that are shown after a failure.
const LOG_LINES: usize = 10;

/// A running cluster. Dropping it removes its processes, cgroups and files.
pub(crate) struct Testbed {
    /// Dropped before the cluster: a node cannot end until its processes have been reaped.
    pub(crate) stock: Option<Stock>,
    pub(crate) ours: Machine,
    /// A connection to each master.
    pub(crate) connections: Vec<Connection>,
    deadline: Duration,
    pub(crate) cluster: Cluster,
}

impl Testbed {
    pub(crate) async fn start(options: &Options) -> Result<Self> {
        let programs = options.kubelet.as_ref().zip(options.kube_proxy.as_ref());
        let cluster = Cluster::start(&masters::Options {
            masters: options.masters,
            nodes: if programs.is_some() { 2 } else { 1 },
            settings: &[&format!("service-cluster-ip-range={SERVICE_RANGE}")],
            ..masters::Options::new(&options.trireme)
        })?;
        eprintln!("cluster: {}", cluster.dir().display());
        // This route leads to node-1, whose rules would hide those missing on node-2.
        ip(&format!("route delete {SERVICE_RANGE}"))?;
        let connections = Connection::open_all(&cluster.targets()?).await?;
        let ours = Machine::open(&cluster, "node-1")?;
        ours.move_to_agent_cgroup(ours.pid("pid")?)?;
        let mut stock = None;
        if let Some((kubelet, kube_proxy)) = programs {
            let machine = Machine::open(&cluster, "node-2")?;
            remove_agent(&cluster, &machine, &connections[0]).await?;
            stock = Some(Stock::start(&cluster, machine, kubelet, kube_proxy)?);
        }
        Ok(Self {
            stock,
            ours,
            connections,
            deadline: Duration::from_secs(options.deadline_seconds),
            cluster,
        })
    }

    /// The measured nodes, Trireme's first.
    pub(crate) fn machines(&self) -> Vec<&Machine> {
        let stock = self.stock.iter().map(|stock| &stock.machine);
        [&self.ours].into_iter().chain(stock).collect()
    }

    /// The connection for requests and watches that are timed.
    pub(crate) fn api(&self) -> &Connection {
        &self.connections[0]
    }

    /// Runs one step of a measurement within the deadline.
    pub(crate) async fn step<T>(
        &self,
        action: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let timed = tokio::time::timeout(self.deadline, work).await;
        let result = timed.with_context(|| format!("not done within {:?}", self.deadline));
        result.flatten().with_context(|| action.to_owned())
    }

    /// Prints the ends of the nodes' logs, which are removed with the cluster.
    pub(crate) fn print_logs(&self) {
        let stock = self.stock.iter().flat_map(Stock::logs);
        for path in [self.ours.dir.join("log")].into_iter().chain(stock) {
            let text = fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<_> = text.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_LINES)..];
            eprintln!("{}:\n  {}", path.display(), tail.join("\n  "));
        }
    }
}

/// Stops a node's agent and removes its rules. The CNI configuration and the routes stay.
pub(crate) async fn remove_agent(
    cluster: &Cluster,
    machine: &Machine,
    api: &Connection,
) -> Result<()> {
    output(&mut cluster.dev.command(&["dev", "stop", machine.name]))?;
    output(machine.command("nft").args(["flush", "ruleset"]))?;
    // A stock kubelet signs its own serving certificate, and opens no tunnel.
    let patch = r#"{"metadata":{"annotations":{"trireme.io/verified-serving-certificate":null,"trireme.io/tunnel":null}}}"#;
    let path = format!("/api/v1/nodes/{}", machine.name);
    insist(api, &Request::patch(&path, patch.into())).await
}
