//! The gap in writes under a fault that stays on, and a check that no acknowledged write is lost.
//!
//! Each row of [`table`] gets a new [`testbed`] of each system. The load is light, so the systems run at the same time,
//! and see the same machine. [`recovery`] evaluates the writes.

mod recovery;
mod table;
mod testbed;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use chaos::sandbox::Interrupt;
use futures::future::try_join_all;
use hosts::Host;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use self::recovery::Recovery;
use self::table::{ROWS, Row};
use self::testbed::{MEMBERS, Testbed};
use crate::store::cluster::System;
use crate::store::outage::{self, Write};
use crate::store::report::Results;
use crate::store::{Options, disk};
use crate::tasks::{block_on, spawn};

/// Writes run this long before the fault.
const WARM_UP: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The names and descriptions of the faults.
pub(crate) fn list() -> Vec<(&'static str, &'static str)> {
    ROWS.iter().map(|row| (row.name, row.description)).collect()
}

/// Measures the selected faults. It must run in a [`chaos::sandbox`].
pub(crate) fn measure(systems: &[System], options: &Options, results: &mut Results) -> Result<()> {
    // The end of the outer program is noticed by a thread, which outlives this runtime.
    let interrupt = block_on(async { Interrupt::listen() })??;
    for _ in 0..options.rounds {
        results.fsync(disk::fsync_p50(&options.dir)?);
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
                let (recovery, writes) =
                    outcome.with_context(|| format!("{} of {}", row.name, system.name))?;
                let [gap, latency] = recovery.map_or([f64::INFINITY; 2], |recovery| {
                    [recovery.gap, recovery.latency].map(|span| span.as_secs_f64() * 1e3)
                });
                let shown = match gap.is_finite() {
                    true => format!("{gap:.0} ms"),
                    false => "no recovery".to_string(),
                };
                eprintln!(
                    "  {} {}: {shown}; all {writes} acknowledged writes were found",
                    system.name, row.name
                );
                results.add(system.name, row.name, "write gap", "ms", gap);
                results.add(system.name, row.name, "latency after", "ms", latency);
            }
        }
    }
    Ok(())
}

/// Returns the recovery, if there was one, and the number of acknowledged writes. Moves the calling thread into a new
/// network namespace.
fn measure_one(
    system: &System,
    row: &'static Row,
    options: &Options,
    interrupt: &Interrupt,
) -> Result<(Option<Recovery>, usize)> {
    Host::new()?.enter()?;
    let testbed = Arc::new(Testbed::start(system, &options.dir)?);
    block_on(async {
        let run = observe(&testbed, row, interrupt).await?;
        testbed.heal()?;
        for member in run.healthy {
            outage::verify(&testbed.connect(member).await?, 0, &run.writes).await?;
        }
        Ok((run.recovery, run.writes.len()))
    })?
}

struct Run {
    /// The members that the fault did not single out.
    healthy: Vec<usize>,
    recovery: Option<Recovery>,
    /// Those that any member acknowledged.
    writes: Vec<Write>,
}

async fn observe(testbed: &Arc<Testbed>, row: &'static Row, interrupt: &Interrupt) -> Result<Run> {
    let members = (0..MEMBERS).map(|member| testbed.connect(member));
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
    let leader = testbed.leader().await?;
    let (testbed, fault) = (testbed.clone(), Instant::now());
    // Writes go on meanwhile.
    let healthy = spawn_blocking(move || testbed.inject(row, leader)).await??;
    let mut recovery = None;
    while recovery.is_none() && fault.elapsed() < row.timeout {
        sleep(POLL_INTERVAL).await;
        ensure!(interrupt.exit_code().is_none(), "interrupted");
        let writes = writes.borrow();
        let counts = |write: &&Write| healthy.contains(&(write.number as usize % MEMBERS));
        recovery = Recovery::of(&Vec::from_iter(writes.iter().filter(counts)), fault);
    }
    Ok(Run {
        healthy,
        recovery,
        writes: writes.take(),
    })
}
