//! `bench control-plane`: whole masters on this machine, with controllers, scheduler and hollow nodes.
//!
//! Masters and generator share the processor, so rates alone mislead: beside rates stands the processor
//! time of all masters per pod, and beside every figure the load of the machine. The generator is kept
//! cheap for the same reason: one thread, bodies made as text, events looked at without parsing them.
//!
//! - [`drive`]: masters under load; [`objects`]: what is written.
//! - [`scheduling`], [`workloads`], [`idle`], [`failover`]: the measurements.

mod drive;
mod failover;
mod idle;
mod objects;
mod scheduling;
mod workloads;

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use clap::Parser;
use nix::sys::signal::Signal;

use self::objects::Kind;
use crate::only;
use crate::report::{Report, TRIREME};
use crate::tasks::block_on;

/// Measure whole masters on this machine.
///
/// Examples:
///   bench control-plane --trireme target/release/trireme
///   bench control-plane --trireme target/release/trireme --only basic,pre-created --nodes 500 --pods 1000
///   bench control-plane --trireme target/release/trireme --only kill-leader --rounds 50
#[derive(Parser, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The trireme binary.
    #[arg(long)]
    pub(crate) trireme: PathBuf,
    /// Only these measurements; a name that is none lists them.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// How many masters.
    #[arg(long, default_value_t = 3)]
    pub(crate) masters: u16,
    /// Nodes that pods are scheduled onto.
    #[arg(long, default_value_t = 5000)]
    pub(crate) nodes: usize,
    /// Pods that are scheduled, and replicas of Deployments together.
    #[arg(long, default_value_t = 10_000)]
    pub(crate) pods: usize,
    /// Hollow nodes, at least, where pods are to start.
    #[arg(long, default_value_t = 100)]
    pub(crate) hollow: usize,
    /// Requests of the generator under way at a time.
    #[arg(long, default_value_t = 64)]
    pub(crate) in_flight: usize,
    /// Pods per second of start-latency.
    #[arg(long, default_value_t = 100.0)]
    pub(crate) rate: f64,
    /// Seconds of start-latency and idle.
    #[arg(long, default_value_t = 30.0)]
    pub(crate) seconds: f64,
    /// Rounds of kill-leader and stop-leader.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=50))]
    pub(crate) rounds: u16,
    /// Write everything measured to this file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Fail if a figure is not as wanted.
    #[arg(long)]
    strict: bool,
}

/// Measurements in the order they run, each on masters of its own, with what they are.
const MEASUREMENTS: &[(&str, &str)] = &[
    ("idle", "memory and processor time of masters without work"),
    (
        "basic",
        "pods that ask for resources alone; the masters' memory with them",
    ),
    (
        "preferred-affinity",
        "pods that would be beside others of their colour",
    ),
    (
        "required-affinity",
        "pods that must be in the zone of others",
    ),
    (
        "required-anti-affinity",
        "pods that must have a node without others",
    ),
    ("zone-spread", "pods that must be spread over three zones"),
    ("pre-created", "pods that are there before the scheduler"),
    ("hollow", "basic, onto as many hollow nodes of one process"),
    ("large-deployment", "one Deployment, up and down"),
    (
        "small-deployments",
        "Deployments of 10 replicas, made and deleted",
    ),
    ("start-latency", "from creation of a pod until it is ready"),
    (
        "kill-leader",
        "what is missed after kill -9 of the leading master",
    ),
    (
        "stop-leader",
        "what is missed after SIGTERM to the leading master",
    ),
];

/// Succeeds if everything could be measured, and is as wanted if that is asked.
pub(crate) fn run(options: &Options) -> Result<()> {
    only::validate(&options.only, MEASUREMENTS)?;
    let report = Report::default();
    let Options {
        masters,
        nodes,
        pods,
        ..
    } = options;
    report.fact(format!("{masters} masters, {nodes} nodes, {pods} pods"));
    for (name, what) in MEASUREMENTS {
        if only::wants(&options.only, name) {
            report.begin(TRIREME, name);
            report.note(what);
            report.check(block_on(measure(options, name, &report))?);
        }
    }
    report.finish(options.json.as_deref())?;
    ensure!(!options.strict || report.meets_aims(), "an aim was missed");
    Ok(())
}

async fn measure(options: &Options, name: &str, report: &Report) -> Result<()> {
    let bare = |kind| scheduling::bare(options, kind, report);
    match name {
        "idle" => idle::measure(options, report).await,
        "basic" => bare(Kind::Basic).await,
        "preferred-affinity" => bare(Kind::PreferredAffinity).await,
        "required-affinity" => bare(Kind::RequiredAffinity).await,
        "required-anti-affinity" => bare(Kind::RequiredAntiAffinity).await,
        "zone-spread" => bare(Kind::ZoneSpread).await,
        "pre-created" => scheduling::created_before(options, report).await,
        "hollow" => scheduling::hollow(options, report).await,
        "large-deployment" => workloads::one_large(options, report).await,
        "small-deployments" => workloads::many_small(options, report).await,
        "start-latency" => workloads::start_latency(options, report).await,
        "kill-leader" => failover::measure(options, Signal::SIGKILL, report).await,
        "stop-leader" => failover::measure(options, Signal::SIGTERM, report).await,
        _ => bail!("nothing measures {name}"),
    }
}
