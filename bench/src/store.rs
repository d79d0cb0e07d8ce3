//! `bench store`: the same work against Trireme and etcd, with ratios.
//!
//! Three members of each on loopback with fsync on. All clusters run side by side and are measured
//! in turn, because a shared machine changes its speed twofold within a minute. On a small one members
//! and generator share the processor, so rates alone mislead: beside every rate stands the processor time
//! the members spent per operation, and only ratios within one run are to be compared. The
//! generator is kept cheap for the same reason: one thread, HTTP/2 frames without a client
//! library above them, requests encoded by hand, answers counted rather than decoded.
//!
//! - [`wire`] and [`encode`]: calls; [`library`]: the same through a client library; [`load`]: closed loops of clients.
//! - [`cluster`]: starting, killing and measuring members.
//! - [`throughput`], [`fanout`], [`failover`], [`auth`], [`big`]: the measurements.
//! - [`regions`] and [`outage`]: the measurements between regions; [`faults`]: under lasting faults.

mod auth;
mod big;
mod cluster;
mod disk;
mod encode;
mod failover;
mod fanout;
mod faults;
mod library;
mod load;
mod outage;
mod regions;
mod throughput;
mod wire;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chaos::sandbox::{self, Interrupt};
use clap::Parser;

use self::cluster::{Cluster, System};
use crate::only;
use crate::report::Report;

/// Compare Trireme's store with etcd on this machine.
///
/// Examples:
///   bench store --trireme target/release/trireme
///   bench store --only put-1,put-100,range-100 --seconds 3 --rounds 1
///   bench store --etcd none --before /tmp/old/trireme --trireme target/release/trireme --seconds 1 --turns 9
///   bench store --only kill-leader,stop-leader --failovers 100
///   bench store --trireme target/release/trireme --regions continent --jitter 3ms --loss 1%
///   bench store --trireme target/release/trireme --faults --only kill,hung-disk --rounds 5
#[derive(Parser, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The trireme binary; without it only etcd is measured.
    #[arg(long)]
    pub(crate) trireme: Option<PathBuf>,
    /// Another trireme binary to compare with: what a change came to.
    #[arg(long)]
    pub(crate) before: Option<PathBuf>,
    /// The etcd binary; `none` to leave etcd out.
    #[arg(long, default_value = "/usr/bin/etcd")]
    pub(crate) etcd: PathBuf,
    /// Only these measurements (see --list).
    #[arg(long, value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Name the measurements and stop.
    #[arg(long)]
    pub(crate) list: bool,
    /// Seconds of each throughput measurement, after a fifth of it for warming up.
    #[arg(long, default_value_t = 2.0)]
    pub(crate) seconds: f64,
    /// How often the systems take turns in each throughput measurement.
    #[arg(long, default_value_t = 3)]
    pub(crate) turns: usize,
    /// How often everything is measured, each time on fresh data; once with --faults.
    #[arg(long, default_value_t = 3, default_value_if("faults", "true", "1"))]
    pub(crate) rounds: usize,
    /// Kills and shutdowns of the leader per round of kill-leader and stop-leader, and per profile of --regions.
    #[arg(long, default_value_t = 5)]
    pub(crate) failovers: usize,
    /// Measure only latency and failover, once at each of these distances: lan, metro, continent, world. Needs root.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["only", "rounds"])]
    pub(crate) regions: Vec<regions::Profile>,
    /// Measure only the gap in writes under faults that stay on; --list and --only then refer to faults. Needs root.
    #[arg(long, conflicts_with = "regions")]
    pub(crate) faults: bool,
    /// Delay each packet between regions by a further random time up to this.
    #[arg(long, requires = "regions")]
    pub(crate) jitter: Option<deploy::config::values::Span>,
    /// Drop this share of the packets between regions, such as 1%.
    #[arg(long, requires = "regions")]
    pub(crate) loss: Option<String>,
    /// Connections; default a tenth of the clients, at least 1 and at most 100.
    #[arg(long)]
    pub(crate) conns: Option<usize>,
    /// Whom clients talk to.
    #[arg(long, value_enum, default_value_t = Target::All)]
    pub(crate) target: Target,
    /// Threads of the generator.
    #[arg(long, default_value_t = 1)]
    pub(crate) threads: usize,
    /// Streams that the 1000 watchers are spread over.
    #[arg(long, default_value_t = 100)]
    pub(crate) watch_streams: usize,
    /// Watchers of the fan-out.
    #[arg(long, default_value_t = 1000)]
    pub(crate) watchers: usize,
    /// Puts per second while the latency of the fan-out is measured.
    #[arg(long, default_value_t = 30)]
    pub(crate) watch_rate: u32,
    /// Keys of the big database (`big`).
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) big_keys: u64,
    /// Bytes of a value of the big database; 1 M times 1 KiB is 1 GiB.
    #[arg(long, default_value_t = 1024)]
    pub(crate) big_value: usize,
    /// First port; members use it and those after it.
    #[arg(long, default_value_t = 23700)]
    pub(crate) port_base: u16,
    /// Where data goes while it runs; on the disk to be measured, not on a tmpfs.
    #[arg(long, default_value = "/var/tmp")]
    pub(crate) dir: PathBuf,
    /// Write everything measured to this file.
    #[arg(long)]
    pub(crate) json: Option<PathBuf>,
}

/// Whom clients talk to.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// All members in turn.
    All,
    /// Only the leader.
    Leader,
}

impl Options {
    pub(crate) fn window(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    fn wants(&self, name: &str) -> bool {
        only::wants(&self.only, name)
    }
}

/// Measurements in the order they run, with what they are.
const MEASUREMENTS: &[(&str, &str)] = &[
    ("put-1", "puts of 256 B, 1 client at the leader"),
    ("put-100", "puts of 256 B, 100 clients"),
    ("put-1000", "puts of 256 B, 1000 clients"),
    (
        "range-1",
        "linearizable reads of one key, 1 client at the leader",
    ),
    ("range-100", "linearizable reads of one key, 100 clients"),
    ("range-1000", "linearizable reads of one key, 1000 clients"),
    ("lib-put-1", "put-1 through a client library"),
    ("lib-put-1-follower", "lib-put-1 at each follower in turn"),
    ("lib-put-100", "put-100 through a client library"),
    ("lib-range-1", "range-1 through a client library"),
    (
        "lib-range-1-follower",
        "lib-range-1 at each follower in turn",
    ),
    ("lib-range-100", "range-100 through a client library"),
    ("serial-100", "serializable reads of one key, 100 clients"),
    ("serial-1000", "serializable reads of one key, 1000 clients"),
    (
        "txn-mix",
        "half guarded writes, half read-only transactions, 100 clients",
    ),
    ("list-10k", "LIST of 10 000 keys of 1 KiB, 2 clients"),
    (
        "watch",
        "fan-out to 1000 watchers, as fast as it goes and at a fixed rate",
    ),
    ("memory", "memory per member after the measurements before"),
    (
        "kill-leader",
        "longest time without a write after kill -9 of the leader",
    ),
    (
        "stop-leader",
        "longest time without a write after SIGTERM to the leader",
    ),
    (
        "auth",
        "put-100 with and without authentication; a cluster of its own, once",
    ),
    (
        "big",
        "memory with 1 M keys, restart with 1 GiB; a cluster of its own, once",
    ),
];

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let measurements = match options.faults {
        true => faults::list(),
        false => MEASUREMENTS.to_vec(),
    };
    if options.list {
        print!("{}", only::list(&measurements));
        return Ok(ExitCode::SUCCESS);
    }
    only::validate(&options.only, &measurements)?;
    if options.faults && !sandbox::is_inside() {
        ensure!(
            sandbox::is_possible(),
            "--faults needs root, to create namespaces"
        );
        return crate::tasks::block_on(async {
            sandbox::enter_until(&Interrupt::listen()?).await
        })?;
    }
    cluster::kill_members_on_signals()?;
    let etcd = Some(&options.etcd).filter(|etcd| etcd.as_os_str() != "none");
    let mut systems = Vec::new();
    for (name, control, binary) in [
        ("etcd", Some("etcd"), etcd),
        ("before", None, options.before.as_ref()),
        ("trireme", None, options.trireme.as_ref()),
    ] {
        if let Some(binary) = binary {
            let program = chaos::cluster::System::new(control, Some(binary), None)?;
            systems.push(System { name, program });
        }
    }
    if systems.is_empty() {
        bail!("nothing to measure: neither --etcd nor --trireme");
    }
    let report = Report::default();
    for system in &systems {
        report.fact(format!("{}: {}", system.name, system.program.version()));
    }
    report.fact(
        format!(
            "clients to {:?}, {} s each turn",
            options.target, options.seconds
        )
        .to_lowercase(),
    );
    match options.regions.is_empty() {
        true if options.faults => faults::measure(&systems, options, &report)?,
        true => on_loopback(&systems, options, &report)?,
        false => regions::measure(&systems, options, &report)?,
    }
    report.finish(options.json.as_deref())?;
    Ok(ExitCode::SUCCESS)
}

fn on_loopback(systems: &[System], options: &Options, report: &Report) -> Result<()> {
    for round in 0..options.rounds {
        eprintln!("round {} of {}", round + 1, options.rounds);
        disk::measure(&options.dir, report)?;
        small(systems, options, report)?;
    }
    if options.wants("auth") {
        // An earlier release may have no users.
        for system in systems.iter().filter(|system| system.name != "before") {
            auth::measure(system, options, report)?;
        }
    }
    if options.wants("big") {
        for system in systems {
            eprintln!("big database: {}", system.name);
            disk::measure(&options.dir, report)?;
            let mut cluster = Cluster::start(system, options, options.port_base)?;
            big::measure(&mut cluster, options, report)?;
        }
    }
    Ok(())
}

/// One round of everything but the big database on fresh clusters.
fn small(systems: &[System], options: &Options, report: &Report) -> Result<()> {
    let wanted: Vec<&str> = MEASUREMENTS
        .iter()
        .map(|(name, _)| *name)
        .filter(|name| !["auth", "big"].contains(name) && options.wants(name))
        .collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let mut clusters = Cluster::start_all(systems, options)?;
    for name in wanted {
        match name {
            "watch" | "memory" | "kill-leader" | "stop-leader" => {
                for cluster in &mut clusters {
                    one_by_one(cluster, options, name, report)
                        .with_context(|| format!("{name} of {}", cluster.system.name))?;
                }
            }
            _ => throughput::measure(&clusters, options, name, report)?,
        }
    }
    Ok(())
}

/// A measurement that no turns are taken in.
fn one_by_one(cluster: &mut Cluster, options: &Options, name: &str, report: &Report) -> Result<()> {
    match name {
        "watch" => fanout::measure(cluster, options, report),
        "memory" => cluster.report_memory(name, report),
        _ => failover::measure(cluster, options, name, report),
    }
}
