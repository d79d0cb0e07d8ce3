//! The gap in writes under a fault that stays on, and a check that no acknowledged write is lost.
//!
//! Each row of [`table`] gets a new [`Cluster`] of each system. The load is light, so the systems run at the same time,
//! and see the same machine. [`recovery`] evaluates the writes.

mod recovery;
mod table;

use std::cell::RefCell;
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use chaos::cluster::{Cluster, Plan};
use chaos::dice::Dice;
use chaos::faults::damage::{Damage, FileKind, TargetFile};
use chaos::sandbox::Interrupt;
use futures::future::try_join_all;
use hosts::Host;
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use self::recovery::Recovery;
use self::table::{ROWS, Row, Victim};
use crate::report::Report;
use crate::store::cluster::System;
use crate::store::encode::Encoder;
use crate::store::outage::{self, Write};
use crate::store::wire::{Connection, Rpc};
use crate::store::{Options, disk};
use crate::tasks::{block_on, spawn};

/// Writes run this long before the fault.
const WARM_UP: Duration = Duration::from_secs(2);
const SERVE_TIMEOUT: Duration = Duration::from_secs(60);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The names and descriptions of the faults.
pub(crate) fn list() -> Vec<(&'static str, &'static str)> {
    ROWS.iter().map(|row| (row.name, row.description)).collect()
}

/// Measures the selected faults. It must run in a [`chaos::sandbox`].
pub(crate) fn measure(systems: &[System], options: &Options, report: &Report) -> Result<()> {
    // The end of the outer program is noticed by a thread, which outlives this runtime.
    let interrupt = block_on(async { Interrupt::listen() })??;
    for _ in 0..options.rounds {
        disk::measure(&options.dir, report)?;
        for row in ROWS.iter().filter(|row| options.wants(row.name)) {
            let outcomes = thread::scope(|scope| {
                let interrupt = &interrupt;
                let start =
                    |system| scope.spawn(move || measure_one(system, row, options, interrupt));
                let runs = Vec::from_iter(systems.iter().map(start));
                Vec::from_iter(runs.into_iter().map(|run| run.join()))
            });
            for (system, outcome) in systems.iter().zip(outcomes) {
                let outcome = outcome.unwrap_or_else(|_| Err(anyhow!("the measurement panicked")));
                let run = outcome.with_context(|| format!("{} of {}", row.name, system.name))?;
                record(system.name, row, &run, report);
            }
        }
    }
    Ok(())
}

fn record(system: &'static str, row: &Row, run: &Run, report: &Report) {
    report.begin(system, row.name);
    let add = |metric: &str, span: Option<Duration>| {
        let millis = span.map_or(f64::INFINITY, |span| span.as_secs_f64() * 1e3);
        report.add(metric, millis, "ms");
    };
    add("write gap", run.recovery.as_ref().map(|it| it.gap));
    add("latency after", run.recovery.as_ref().map(|it| it.latency));
    if row.damaged.is_some() {
        add("repair", run.repair);
    }
    let writes = run.writes.len();
    report.note(&format!("all {writes} acknowledged writes were found"));
}

/// Moves the calling thread into a new network namespace.
fn measure_one(
    system: &System,
    row: &'static Row,
    options: &Options,
    interrupt: &Interrupt,
) -> Result<Run> {
    Host::new()?.enter()?;
    let dir = TempDir::with_prefix_in("store-bench-", &options.dir)?;
    let plan = Plan {
        networks: true,
        disks: row.disks(),
        disk_delays: true,
        is_stressed: false,
        ..Plan::new(system.program.clone(), row.members, dir.path().into())
    };
    block_on(async {
        let (mut cluster, run) = observe(Cluster::start(plan).await?, row, interrupt).await?;
        cluster.heal()?;
        for &member in &run.healthy {
            outage::verify(&connect(&cluster, member).await?, 0, &run.writes).await?;
        }
        Ok(run)
    })?
}

struct Run {
    /// The members that the fault did not single out.
    healthy: Vec<usize>,
    recovery: Option<Recovery>,
    /// From the restart of a damaged member until it served all keys, if it did.
    repair: Option<Duration>,
    /// Those that any member acknowledged.
    writes: Vec<Write>,
}

async fn observe(
    mut cluster: Cluster,
    row: &'static Row,
    interrupt: &Interrupt,
) -> Result<(Cluster, Run)> {
    let members = (0..row.members).map(|member| connect(&cluster, member));
    let writes = Rc::new(RefCell::new(Vec::new()));
    let _writer = spawn(outage::write(
        try_join_all(members).await?,
        0,
        row.load,
        writes.clone(),
    ));
    sleep(WARM_UP).await;
    ensure!(
        !writes.borrow().is_empty(),
        "no write succeeded before the fault"
    );
    let leader = cluster.leader().await.context("no member leads")?;
    let fault = Instant::now();
    // Writes go on meanwhile.
    let injection = move || inject(&mut cluster, row, leader).map(|healthy| (cluster, healthy));
    let (mut cluster, healthy) = spawn_blocking(injection).await??;
    let damaged =
        (0..row.members).find(|member| row.damaged.is_some() && !healthy.contains(member));
    let mut repair = None;
    if let Some(member) = damaged {
        cluster.start_member(member)?;
        let acknowledged = writes.borrow().clone();
        let repaired = time_repair(&cluster, member, &acknowledged);
        repair = timeout(row.timeout, repaired).await.ok();
    }
    let injected = Instant::now();
    let mut recovery = None;
    while recovery.is_none() && injected.elapsed() < row.timeout {
        sleep(POLL_INTERVAL).await;
        ensure!(interrupt.exit_code().is_none(), "interrupted");
        let writes = writes.borrow();
        let counts = |write: &&Write| healthy.contains(&(write.number as usize % row.members));
        recovery = Recovery::of(
            &Vec::from_iter(writes.iter().filter(counts)),
            fault,
            injected,
        );
    }
    let writes = writes.take();
    Ok((
        cluster,
        Run {
            healthy,
            recovery,
            repair,
            writes,
        },
    ))
}

/// Returns the members that are not singled out.
fn inject(cluster: &mut Cluster, row: &Row, leader: usize) -> Result<Vec<usize>> {
    let (mut healthy, follower) = (cluster.members(), (leader + 1) % row.members);
    if let Some(kind) = row.damaged {
        healthy.retain(|member| *member != follower);
        damage(cluster, follower, kind)?;
    }
    for (step, (victim, effect)) in row.faults.iter().enumerate() {
        let single = match victim {
            Victim::Leader => Some(leader),
            Victim::Follower => Some(follower),
            Victim::All => None,
        };
        healthy.retain(|member| Some(*member) != single);
        let victims = single.map_or(cluster.members(), |member| vec![member]);
        cluster.inject(*effect, &victims)?;
        if let Some(seconds) = row.wait_seconds.get(step) {
            thread::sleep(Duration::from_secs(*seconds));
        }
    }
    Ok(healthy)
}

fn damage(cluster: &Cluster, member: usize, kind: FileKind) -> Result<()> {
    cluster.service(member).stop(SERVE_TIMEOUT)?;
    let files = kind
        .files(cluster.system(), &cluster.data(member))?
        .into_iter();
    let largest = files.max_by_key(|path| path.metadata().map_or(0, |it| it.len()));
    let file = TargetFile::open(&largest.context("no file to damage")?)?;
    file.damage(Damage::ZeroMiddle, &mut Dice::new(0)).map(drop)
}

/// Connects once a member answers a linearizable read.
async fn connect(cluster: &Cluster, member: usize) -> Result<Connection> {
    let attempt = async || {
        let connection = Connection::open_target(&cluster.target(member)).await?;
        let read = Encoder::default().range(b"probe", b"", false);
        timeout(CALL_TIMEOUT, connection.call(Rpc::Range, read)).await??;
        anyhow::Ok(connection)
    };
    let service = cluster.service(member);
    let failure = || format!("m{member} does not serve: {}", service.last_line());
    let deadline = Instant::now() + SERVE_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            outcome => return outcome.with_context(failure),
        }
    }
}

/// The time until a member serves all these writes. The caller sets the deadline.
async fn time_repair(cluster: &Cluster, member: usize, writes: &[Write]) -> Duration {
    let start = Instant::now();
    loop {
        if let Ok(connection) = connect(cluster, member).await
            && outage::verify(&connection, 0, writes).await.is_ok()
        {
            return start.elapsed();
        }
        sleep(POLL_INTERVAL).await;
    }
}
