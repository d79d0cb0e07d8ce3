//! `bench node`: the node agent beside a stock kubelet and kube-proxy, on identical nodes of one
//! local cluster. `docs/design/benchmarks.md` describes the method.
//!
//! - [`testbed`]: the cluster; [`machine`]: one of its nodes; [`stock`]: kubelet and kube-proxy.
//! - [`idle`], [`pod_start`], [`volume_start`], [`tunnel`], [`services`], [`policies`], [`node_loss`]: the measurements; [`pods`]: their workload.

mod idle;
mod machine;
mod node_loss;
mod pod_start;
mod pods;
mod policies;
mod services;
mod stock;
mod testbed;
mod tunnel;
mod volume_start;

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::{Parser, value_parser};
use tokio::signal::unix::{SignalKind, signal};

use self::testbed::Testbed;
use crate::only;
use crate::report::Report;
use crate::tasks::block_on;

/// Measure the node agent on this machine. Needs root.
///
/// Examples:
///   bench node --trireme target/release/trireme
///   bench node --trireme target/release/trireme --kubelet ./kubelet --kube-proxy ./kube-proxy
///   bench node --trireme target/release/trireme --only services --services 10,1000
#[derive(Parser, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The trireme binary.
    #[arg(long)]
    pub(crate) trireme: PathBuf,
    /// A stock kubelet to compare with.
    #[arg(long, requires = "kube_proxy")]
    pub(crate) kubelet: Option<PathBuf>,
    /// A stock kube-proxy to compare with.
    #[arg(long, requires = "kubelet")]
    pub(crate) kube_proxy: Option<PathBuf>,
    /// A stock kube-controller-manager, for the peer of node-loss.
    #[arg(long, requires = "kubelet")]
    pub(crate) kube_controller_manager: Option<PathBuf>,
    /// Only these measurements: idle, pod-start, volume-start, tunnel, services, policies, node-loss.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// The number of masters.
    #[arg(long, default_value_t = 3)]
    pub(crate) masters: u16,
    /// Pods per node while idle, and in a burst.
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u16).range(1..=110))]
    pub(crate) pods: u16,
    /// Seconds between the start of the pods and the idle window.
    #[arg(long, default_value_t = 15)]
    pub(crate) settle_seconds: u64,
    /// Seconds of the idle window.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..))]
    pub(crate) seconds: u64,
    /// Bursts per node, and losses of a node.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    /// Timed pods with a CSI volume, per node.
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u32).range(1..=110))]
    pub(crate) volume_pods: u32,
    /// Webhook calls through the tunnel, and as many direct ones.
    #[arg(long, default_value_t = 2000, value_parser = value_parser!(u32).range(1..))]
    pub(crate) calls: u32,
    /// The numbers of Services at which changes are timed.
    #[arg(long, value_delimiter = ',', default_value = "10,10000", value_parser = value_parser!(u32).range(1..=60_000))]
    pub(crate) services: Vec<u32>,
    /// Endpoints of each Service that does not change.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) endpoints: u32,
    /// The number of NetworkPolicies that is compared with ten.
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(10..=1000))]
    pub(crate) policies: u32,
    /// The pod addresses that those policies select together.
    #[arg(long, default_value_t = 50_000, value_parser = value_parser!(u32).range(10..=150_000))]
    pub(crate) policy_addresses: u32,
    /// Timed changes per node and number of Services or policies.
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u16).range(1..))]
    pub(crate) changes: u16,
    /// The largest number of Services at which kube-proxy is measured.
    #[arg(long, default_value_t = 1000)]
    pub(crate) stock_max_services: u32,
    /// Seconds that any one step may take: a burst, a proxy's full load, a change.
    #[arg(long, default_value_t = 120)]
    pub(crate) deadline_seconds: u64,
}

/// The measurements in the order in which they run.
const MEASUREMENTS: &[(&str, &str)] = &[
    ("idle", "memory and CPU with running pods"),
    ("pod-start", "creation to Ready in a burst of pods"),
    ("volume-start", "creation to Ready with a CSI volume"),
    ("tunnel", "a webhook call; the peer is a direct connection"),
    ("services", "an EndpointSlice change until it is in effect"),
    ("policies", "a NetworkPolicy change; throughput"),
    (NODE_LOSS, "failing requests after the loss of a node"),
];
/// It starts its own clusters.
const NODE_LOSS: &str = "node-loss";

pub(crate) fn run(options: &Options) -> Result<()> {
    only::validate(&options.only, MEASUREMENTS)?;
    let programs = [
        &options.kubelet,
        &options.kube_proxy,
        &options.kube_controller_manager,
    ];
    for program in programs.into_iter().flatten() {
        ensure!(program.is_file(), "{} is not a file", program.display());
    }
    crate::network::isolate()?;
    let report = Report::default();
    let result = block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        // A signal drops the testbed, which removes the cluster.
        tokio::select! {
            result = measure(options, &report) => result,
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })?;
    report.finish(None)?;
    result
}

async fn measure(options: &Options, report: &Report) -> Result<()> {
    if options.only != [NODE_LOSS] {
        let mut testbed = Testbed::start(options).await?;
        let result = measure_on(&mut testbed, options, report).await;
        if result.is_err() {
            testbed.print_logs();
        }
        result?;
    }
    if only::wants(&options.only, NODE_LOSS) {
        report.begin_test(NODE_LOSS);
        eprintln!("{NODE_LOSS}");
        node_loss::measure(options, report)
            .await
            .context(NODE_LOSS)?;
    }
    Ok(())
}

async fn measure_on(testbed: &mut Testbed, options: &Options, report: &Report) -> Result<()> {
    pods::warm_up(testbed).await.context("warm-up")?;
    for (name, what) in MEASUREMENTS {
        if *name == NODE_LOSS || !only::wants(&options.only, name) {
            continue;
        }
        report.begin_test(name);
        eprintln!("{name}: {what}");
        let measured = match *name {
            "idle" => idle::measure(testbed, options, report).await,
            "pod-start" => pod_start::measure(testbed, options, report).await,
            "volume-start" => volume_start::measure(testbed, options, report).await,
            "tunnel" => tunnel::measure(testbed, options, report).await,
            "services" => services::measure(testbed, options, report).await,
            "policies" => policies::measure(testbed, options, report).await,
            _ => bail!("nothing measures {name}"),
        };
        measured.context(name)?;
    }
    Ok(())
}
