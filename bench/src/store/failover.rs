//! The longest time without a successful write when the leader goes away.
//!
//! Writes are sent at a steady beat to every member that is connected, whether or not earlier
//! ones were answered, so that the gap between two successes is the store's and not that of a
//! client waiting for its time-out.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use bytes::Bytes;
use nix::sys::signal::Signal;

use crate::gaps::{Recorder, longest};
use crate::report::{Aim, Report};
use crate::store::Options;
use crate::store::cluster::Cluster;
use crate::store::encode::{Encoder, key};
use crate::store::wire::{Connection, Rpc};
use crate::tasks::block_on;

/// Between two writes.
const BEAT: Duration = Duration::from_millis(2);
/// Writes run this long before the leader goes, and after the first success without it.
const CALM: Duration = Duration::from_secs(1);
/// Without a success for this long the round has failed.
const GAP_MAX: Duration = Duration::from_secs(30);
const WRITES_IN_FLIGHT_MAX: usize = 4000;

/// Runs the rounds of `kill-leader` or `stop-leader`.
pub(crate) fn measure(
    cluster: &mut Cluster,
    options: &Options,
    name: &str,
    report: &Report,
) -> Result<()> {
    let signal = if name == "kill-leader" {
        Signal::SIGKILL
    } else {
        Signal::SIGTERM
    };
    report.begin(cluster.system.name, name);
    let mut gaps = Vec::new();
    for round in 0..options.failovers {
        let leader = cluster.leader()?;
        let gap = one(cluster, leader, signal)?;
        report.note(&format!("round {}: {gap:.0?}", round + 1));
        gaps.push(gap);
        cluster.bring_up(leader)?;
        cluster.wait_serving()?;
        // Followers settle: a new leader must have heard of the member that came back.
        std::thread::sleep(CALM);
    }
    if !gaps.is_empty() {
        report.add_times("gap", gaps, Aim::None);
    }
    Ok(())
}

fn one(cluster: &mut Cluster, leader: usize, signal: Signal) -> Result<Duration> {
    block_on(async {
        let mut recorder = Recorder::new(WRITES_IN_FLIGHT_MAX);
        for endpoint in cluster.endpoints.clone() {
            recorder.connect(async move || Connection::open(&endpoint).await);
        }
        let mut encoder = Encoder::default();
        let successes = recorder.record(BEAT, move |connection, number| {
            write(connection, encoder.put(&key(b'f', number % 1000), b"beat"))
        });
        tokio::time::sleep(CALM).await;
        let struck = Instant::now();
        cluster.signal(leader, signal)?;
        let gap = loop {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let successes = successes.borrow();
            let after = successes
                .iter()
                .filter(|success| **success > struck)
                .count();
            let last = successes.last().copied();
            let calm = last.is_some_and(|last| last.elapsed() < CALM / 2);
            if struck.elapsed() > CALM * 3 && after > 0 && calm && !in_gap(&successes, struck) {
                break longest(&successes, struck);
            }
            if struck.elapsed() > GAP_MAX {
                return Err(anyhow!("no success for {GAP_MAX:?} after the leader went"));
            }
        };
        Ok(gap)
    })?
    .and_then(|gap| cluster.reap(leader).map(|()| gap))
}

/// Whether writes have not yet succeeded steadily for a while.
fn in_gap(successes: &[Instant], struck: Instant) -> bool {
    let Some(last) = successes.last() else {
        return true;
    };
    let from = successes.partition_point(|success| *success < struck.max(*last - CALM));
    successes[from..]
        .windows(2)
        .any(|pair| pair[1] - pair[0] > CALM / 2)
}

async fn write(connection: Connection, put: Bytes) -> Result<bool> {
    match connection.call(Rpc::Put, put).await {
        // A broken connection is replaced; a refusal by a live member is not its end.
        Err(error) if error.is::<h2::Error>() => Err(error),
        result => Ok(result.is_ok()),
    }
}
