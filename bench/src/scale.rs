//! `bench scale`: fills a cluster of three masters with simulated nodes and pods, and measures it.
//!
//! `docs/design/benchmarks.md` has the method.
//!
//! - [`cluster`]: the masters' processes; [`process`]: child processes and their network
//! - [`nodes`]: the simulated nodes; [`generator`]: the processes that run them
//! - [`api`]: requests; [`objects`]: their bodies; [`observer`]: the watches that time the results
//! - [`phases`]: the measurements; [`stats`]: their results

mod api;
mod cluster;
mod generator;
mod nodes;
mod objects;
mod observer;
mod phases;
mod process;
mod stats;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use chaos::sandbox::Interrupt;
use clap::{Parser, value_parser};

use self::cluster::{Cluster, System};
use self::nodes::Load;
use self::phases::Phase;
use crate::report::Report;

/// The built-in balancer carries 4096 connections, and a node that reconnects has three.
const BALANCED_NODES_MAX: u32 = 1300;
/// The files that a process needs besides the nodes' connections.
const OTHER_FILES: u32 = 1000;

/// Measure a filled cluster. Needs root, for a network namespace.
///
/// Examples:
///   bench scale --trireme ./trireme --nodes 5000 --pods 150000
///   bench scale --trireme ./trireme --before ./old/trireme --only idle,kill-all
///   bench scale --trireme ./trireme --stock ./kubernetes/bin --etcd ./etcd
///   bench scale --trireme ./trireme --only memory --hold
#[derive(Clone, Parser)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The trireme binary.
    #[arg(long, required_unless_present_any = ["before", "stock", "shard"])]
    trireme: Option<PathBuf>,
    /// An earlier trireme binary, whose masters are measured too.
    #[arg(long)]
    before: Option<PathBuf>,
    /// A directory with kube-apiserver, kube-controller-manager and kube-scheduler.
    #[arg(long, requires = "etcd")]
    stock: Option<PathBuf>,
    /// The etcd of --stock: 3.5.13 or later, which streaming lists need.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Simulated nodes.
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(1..=32_000))]
    nodes: u32,
    /// Pods of the fill.
    #[arg(long, default_value_t = 15_000)]
    pods: u32,
    /// Only these phases after the fill.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Phase>,
    /// Leave out parts of a real node's load.
    #[arg(long, value_enum, value_delimiter = ',')]
    without: Vec<Load>,
    /// Only this many nodes watch all Nodes, Services and EndpointSlices [default: all, as real nodes do].
    #[arg(long)]
    cluster_watchers: Option<u32>,
    /// The same for --before and --stock, whose watch traffic grows with the square of the nodes.
    #[arg(long)]
    peer_cluster_watchers: Option<u32>,
    /// Nodes connect through a round-robin TCP balancer.
    #[arg(long)]
    balancer: bool,
    /// The length of each measuring window.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// Pods that are created and deleted per second under churn.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..=1000))]
    churn: u32,
    /// Pods of the phase `schedule` [default: two per node].
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    burst: Option<u32>,
    /// API servers, and then read replicas, that the phase `servers` adds.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u8).range(1..=10))]
    added: u8,
    /// Writes per second in the phase `servers`.
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(1..=100_000))]
    writes: u32,
    /// The limit for the fill and for each phase.
    #[arg(long, default_value_t = 1800)]
    deadline_seconds: u64,
    /// A setting of Trireme's masters, as KEY=VALUE; repeatable.
    #[arg(long)]
    set: Vec<String>,
    /// Keep the last cluster until Ctrl-C, and run each phase that is named on standard input.
    #[arg(long)]
    hold: bool,
    /// Where data and logs go; not a tmpfs.
    #[arg(long, default_value = "/var/tmp")]
    dir: PathBuf,
    /// Do not delete the data and logs.
    #[arg(long)]
    keep: bool,
    /// Runs the nodes of one generator process.
    #[arg(long, hide = true)]
    shard: Option<String>,
}

impl Options {
    fn window(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    fn burst(&self) -> u32 {
        self.burst.unwrap_or(2 * self.nodes)
    }

    fn systems(&self) -> Vec<(&'static str, System)> {
        let stock = self.stock.clone().zip(self.etcd.clone());
        let all = [
            (
                "stock",
                stock.map(|(bin, etcd)| System::Stock { bin, etcd }),
            ),
            ("before", self.before.clone().map(System::Trireme)),
            ("trireme", self.trireme.clone().map(System::Trireme)),
        ];
        all.into_iter()
            .filter_map(|(name, system)| Some((name, system?)))
            .collect()
    }

    fn validate(&self, files_max: u64) -> Result<()> {
        ensure!(
            self.pods.saturating_add(self.burst()) <= 100 * self.nodes,
            "--pods and --burst exceed 100 pods per node"
        );
        ensure!(
            !self.balancer || self.nodes <= BALANCED_NODES_MAX,
            "--balancer takes at most {BALANCED_NODES_MAX} nodes"
        );
        // While a master is down, each other one has half of the connections. An earlier release has every tunnel.
        let tunnels = match self.before {
            _ if self.without.contains(&Load::Tunnels) => 0,
            Some(_) => self.nodes,
            None => self.nodes / 2,
        };
        let files = OTHER_FILES + (tunnels + self.nodes / 2).max(generator::files(self.nodes));
        ensure!(
            u64::from(files) <= files_max,
            "a process needs {files} open files, and the hard limit is {files_max}: raise it, or pass fewer --nodes or --without tunnels"
        );
        Ok(())
    }
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    if let Some(shard) = &options.shard {
        return runtime.block_on(nodes::run(serde_json::from_str(shard)?));
    }
    options.validate(process::raise_file_limit()?)?;
    process::isolate_network()?;
    runtime.block_on(async {
        let (interrupt, report) = (Interrupt::listen()?, Report::default());
        tokio::select! {
            () = measure_all(options, &report) => {}
            () = interrupt.received() => if !options.hold {
                bail!("interrupted");
            }
        }
        report.finish(None)
    })
}

/// One system after the other, since a filled cluster takes the whole machine.
async fn measure_all(options: &Options, report: &Report) {
    let mut systems = options.systems().into_iter();
    while let Some((name, system)) = systems.next() {
        let hold = options.hold && systems.as_slice().is_empty();
        let fewer = options.peer_cluster_watchers.filter(|_| name != "trireme");
        let options = &Options {
            cluster_watchers: fewer.or(options.cluster_watchers),
            ..options.clone()
        };
        let watchers = options.cluster_watchers.unwrap_or(options.nodes);
        report.begin(name, "start");
        report.note(&format!(
            "{} nodes, {watchers} of them with cluster-wide watches; {} pods; left out: {:?}",
            options.nodes, options.pods, options.without
        ));
        let measured = async {
            let cluster = Cluster::new(system, options)?;
            tokio::select! {
                result = phases::run(&cluster, options, report, hold) => result,
                result = cluster.supervise() => result,
            }
        };
        report.check(measured.await);
    }
}
