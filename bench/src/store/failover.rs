//! The longest time without a successful write when the leader goes away.
//!
//! Writes are sent at a steady beat to every member that is connected, whether or not earlier
//! ones were answered, so that the gap between two successes is the store's and not that of a
//! client waiting for its time-out.

use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use nix::sys::signal::Signal;

use crate::gaps::{CALM, Recorder, longest, wait_steady};
use crate::report::{Aim, Report};
use crate::store::Options;
use crate::store::cluster::Cluster;
use crate::store::encode::{Encoder, key};
use crate::store::wire::{Connection, Rpc};
use crate::tasks::block_on;

/// Between two writes.
const BEAT: Duration = Duration::from_millis(2);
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
        tokio::time::sleep(3 * CALM).await;
        wait_steady(std::slice::from_ref(&successes), struck).await?;
        anyhow::Ok(longest(&successes.take(), struck))
    })?
    .and_then(|gap| cluster.reap(leader).map(|()| gap))
}

async fn write(connection: Connection, put: Bytes) -> Result<bool> {
    match connection.call(Rpc::Put, put).await {
        // A broken connection is replaced; a refusal by a live member is not its end.
        Err(error) if error.is::<h2::Error>() => Err(error),
        result => Ok(result.is_ok()),
    }
}
