//! Latency and failover between three regions, with delayed IP packets.
//!
//! Both systems get the delay of `trireme dev --wan`. Clients reach every member without delay, as a client in that
//! member's region would. Member 0, in region a, leads at the start of each measurement.

use std::fs::File;
use std::str::FromStr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use deploy::config::values::Span;
use local::network::Impairment;
use local::network::packet_delay::PacketDelay;
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::Signal;
use raft_store::pb::etcdserverpb::MoveLeaderRequest;
use seams::Wan;
use seams::{Tasks, Threads};
use tokio::time::timeout;

use crate::latency::percentile;
use crate::report::Report;
use crate::store::cluster::{Cluster, System};
use crate::store::encode::Encoder;
use crate::store::wire::{Connection, Rpc, call_once};
use crate::store::{Options, disk, outage};
use crate::tasks::block_on;

const LEADER: usize = 0;
/// In region b, which completes the leader's majority.
const FOLLOWER: usize = 1;
/// Each latency is the median of this many consecutive calls, after one that is not counted.
const CALLS: usize = 15;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// After a change of leader, members reconnect and catch up for this long.
const SETTLE: Duration = Duration::from_secs(1);

/// The distances between the members; `None` is one LAN.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Profile(Option<Wan>);

impl FromStr for Profile {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match (name, name.parse()) {
            ("lan", _) => Ok(Self(None)),
            (_, Ok(wan)) => Ok(Self(Some(wan))),
            (_, Err(_)) => Err("use lan, metro, continent or world"),
        }
    }
}

impl Profile {
    fn name(self) -> &'static str {
        self.0.map_or("lan", Wan::name)
    }
}

/// Measures all systems at each distance. Moves the calling thread into a network namespace for good.
pub(crate) fn measure(systems: &[System], options: &Options, report: &Report) -> Result<()> {
    let tasks = Tasks::new(Threads::Real);
    let _relay = tasks.token().drop_guard();
    let _network = enter_network(options, &tasks)?;
    disk::measure(&options.dir, report)?;
    for profile in &options.regions {
        for system in systems {
            eprintln!("{}: {}", profile.name(), system.name);
            measure_one(system, *profile, options, report)
                .with_context(|| format!("{} of {}", profile.name(), system.name))?;
        }
    }
    Ok(())
}

/// etcd's packets are delayed in this namespace; `trireme dev` makes another one like it.
fn enter_network(options: &Options, tasks: &Tasks) -> Result<PacketDelay> {
    let loss = options.loss.as_deref().map(str::parse).transpose();
    let impairment = Impairment {
        jitter: options.jitter.map_or(Duration::ZERO, |Span(jitter)| jitter),
        loss: loss
            .map_err(|hint| anyhow!("--loss: {hint}"))?
            .unwrap_or_default(),
    };
    let network = PacketDelay::start(impairment, tasks)
        .context("delaying IP packets needs root and /dev/net/tun")?;
    setns(File::open(network.namespace())?, CloneFlags::CLONE_NEWNET)?;
    crate::network::ip("link set lo up")?;
    Ok(network)
}

fn measure_one(
    system: &System,
    profile: Profile,
    options: &Options,
    report: &Report,
) -> Result<()> {
    let mut cluster = Cluster::start_apart(system, options, options.port_base, profile.0)?;
    report.begin(system.name, profile.name());
    move_leader(&cluster)?;
    let mut encoder = Encoder::default();
    let (put, get) = (
        encoder.put(b"key", &[7; 256]),
        encoder.range(b"key", b"", false),
    );
    report.add(
        "leader write",
        latency(&cluster, LEADER, Rpc::Put, &put)?,
        "ms",
    );
    report.add(
        "follower write",
        latency(&cluster, FOLLOWER, Rpc::Put, &put)?,
        "ms",
    );
    let read = latency(&cluster, FOLLOWER, Rpc::Range, &get)?;
    report.add("follower read", read, "ms");
    if let Some([round_trip, ..]) = profile.0.map(Wan::round_trips_millis) {
        report.add("the same in RTT", read / f64::from(round_trip), "RTT");
    }
    // A lost region closes no connection. On a LAN, a crash that does is as common.
    let mut faults = vec![("silence", Signal::SIGSTOP)];
    faults.extend(profile.0.is_none().then_some(("kill", Signal::SIGKILL)));
    let (mut acknowledged, mut round) = (0, 0);
    for (fault, signal) in faults.into_iter().filter(|_| options.failovers > 0) {
        let mut gaps = Vec::new();
        for _ in 0..options.failovers {
            round += 1;
            let outage = outage::measure(&mut cluster, LEADER, signal, round)?;
            gaps.push(outage.gap);
            acknowledged += outage.acknowledged;
            move_leader(&cluster)?;
        }
        gaps.sort();
        for (name, share) in [("p50", 0.5), ("max", 1.0)] {
            report.add(
                &format!("{fault} {name}"),
                millis(percentile(&gaps, share)),
                "ms",
            );
        }
    }
    eprintln!("  all {acknowledged} writes that were acknowledged around the faults were found");
    Ok(())
}

fn millis(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}

/// The median duration of a call, in milliseconds.
fn latency(cluster: &Cluster, member: usize, method: Rpc, request: &Bytes) -> Result<f64> {
    block_on(async {
        let connection = Connection::open(&cluster.endpoints[member]).await?;
        let mut times = Vec::new();
        for _ in 0..=CALLS {
            let sent = Instant::now();
            timeout(CALL_TIMEOUT, connection.call(method, request.clone())).await??;
            times.push(sent.elapsed());
        }
        times.remove(0);
        times.sort();
        Ok(millis(percentile(&times, 0.5)))
    })?
}

/// Returns once all members serve under [`LEADER`].
fn move_leader(cluster: &Cluster) -> Result<()> {
    let deadline = Instant::now() + MOVE_TIMEOUT;
    loop {
        cluster.wait_serving()?;
        let leader = cluster.leader()?;
        let moved = match leader {
            LEADER => Ok(()),
            _ => transfer(cluster, leader),
        };
        std::thread::sleep(SETTLE);
        if cluster.leader()? == LEADER {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "the leader does not move: {moved:?}"
        );
    }
}

fn transfer(cluster: &Cluster, from: usize) -> Result<()> {
    let (target_id, _) = cluster.status(LEADER)?;
    let request = Encoder::default().any(&MoveLeaderRequest { target_id });
    call_once(
        &cluster.endpoints[from],
        Rpc::MoveLeader,
        request,
        CALL_TIMEOUT,
    )
    .map(drop)
}
