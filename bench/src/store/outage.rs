//! One loss of the leader under writes: the time until writes resume, and a check that none was lost.
//!
//! Writes go to all members at a fixed rate, whether or not earlier ones were answered, so no client timeout is part
//! of the result. Each has a key of its own.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use nix::sys::signal::Signal;
use prost::Message;
use raft_store::pb::etcdserverpb::RangeResponse;
use seams::{Rng, SeededRng};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::store::cluster::Cluster;
use crate::store::encode::{Encoder, key};
use crate::store::wire::{Connection, Rpc};
use crate::tasks::{block_on, spawn};

/// The interval between writes, to each member in turn.
const INTERVAL: Duration = Duration::from_millis(5);
/// Writes run this long before the fault.
const WARM_UP: Duration = Duration::from_millis(500);
/// Bounds the outage, and with it the writes in flight.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const KEY_SPACE: u8 = b'o';
const KEYS_PER_ROUND: u64 = 1_000_000;

pub(crate) struct Outage {
    /// From the fault until a write that was sent after it is acknowledged.
    pub(crate) gap: Duration,
    /// The writes that were acknowledged. The surviving members hold all of them.
    pub(crate) acknowledged: usize,
}

/// An acknowledged write.
#[derive(Clone)]
pub(crate) struct Write {
    pub(crate) number: u64,
    pub(crate) sent: Instant,
    pub(crate) acknowledged: Instant,
}

/// The pace and size of writes. Values are random, so they cannot be compressed.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) interval: Duration,
    pub(crate) value_bytes: usize,
}

/// Stops or kills the leader, and brings it back afterwards. Fails if an acknowledged write is lost.
pub(crate) fn measure(
    cluster: &mut Cluster,
    leader: usize,
    signal: Signal,
    round: u64,
) -> Result<Outage> {
    let outage = block_on(observe(cluster, leader, signal, round * KEYS_PER_ROUND))?;
    if signal == Signal::SIGSTOP {
        cluster.signal(leader, Signal::SIGCONT)?;
    } else if outage.is_ok() {
        cluster.reap(leader)?;
        cluster.bring_up(leader)?;
    }
    outage
}

async fn observe(cluster: &Cluster, leader: usize, signal: Signal, first: u64) -> Result<Outage> {
    let members = cluster.endpoints.iter();
    let members = try_join_all(members.map(|endpoint| Connection::open(endpoint))).await?;
    let writes = Rc::new(RefCell::new(Vec::new()));
    let load = Load {
        interval: INTERVAL,
        value_bytes: 5,
    };
    let writer = spawn(write(members.clone(), first, load, writes.clone()));
    sleep(WARM_UP).await;
    cluster.signal(leader, signal)?;
    let fault = Instant::now();
    let survives = |write: &Write| write.number as usize % members.len() != leader;
    let gap = loop {
        sleep(INTERVAL * 4).await;
        let writes = writes.borrow();
        if let Some(write) = writes
            .iter()
            .find(|write| write.sent > fault && survives(write))
        {
            break write.acknowledged - fault;
        }
        ensure!(fault.elapsed() < RESUME_TIMEOUT, "writes do not resume");
    };
    drop(writer);
    let writes = writes.take();
    let survivor = &members[(leader + 1) % members.len()];
    verify(survivor, first, &writes).await?;
    Ok(Outage {
        gap,
        acknowledged: writes.len(),
    })
}

/// Fails unless a member has all the writes of the round that began with number `first`.
pub(crate) async fn verify(member: &Connection, first: u64, writes: &[Write]) -> Result<()> {
    let stored = timeout(READ_TIMEOUT, stored_keys(member, first)).await;
    ensure_stored(writes, &stored.context("read after the failover")??)
}

fn ensure_stored(writes: &[Write], stored: &BTreeSet<Bytes>) -> Result<()> {
    let is_lost = |write: &&Write| !stored.contains(&key(KEY_SPACE, write.number)[..]);
    let (lost, acknowledged) = (writes.iter().filter(is_lost).count(), writes.len());
    ensure!(
        lost == 0,
        "{lost} of {acknowledged} acknowledged writes are lost"
    );
    Ok(())
}

/// Runs until it is dropped. Write N goes to member N modulo their count.
pub(crate) async fn write(
    members: Vec<Connection>,
    first: u64,
    load: Load,
    writes: Rc<RefCell<Vec<Write>>>,
) {
    let (mut encoder, mut in_flight) = (Encoder::default(), FuturesUnordered::new());
    let (rng, mut value) = (SeededRng::new(first), vec![0; load.value_bytes]);
    let mut ticks = interval(load.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut number = first;
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                rng.fill(&mut value);
                let put = encoder.put(&key(KEY_SPACE, number), &value);
                in_flight.push(send(&members[number as usize % members.len()], number, put));
                number += 1;
            }
            Some(write) = in_flight.next() => writes.borrow_mut().extend(write),
        }
    }
}

async fn send(member: &Connection, number: u64, put: Bytes) -> Option<Write> {
    let sent = Instant::now();
    member.call(Rpc::Put, put).await.ok()?;
    Some(Write {
        number,
        sent,
        acknowledged: Instant::now(),
    })
}

/// The keys of one round, by a linearizable read.
async fn stored_keys(member: &Connection, first: u64) -> Result<BTreeSet<Bytes>> {
    let (from, to) = (
        key(KEY_SPACE, first),
        key(KEY_SPACE, first + KEYS_PER_ROUND),
    );
    let request = Encoder::default().range(&from, &to, false);
    let response = RangeResponse::decode(member.fetch(Rpc::Range, request).await?)?;
    Ok(response.kvs.into_iter().map(|kv| kv.key).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_acknowledged_write_fails_the_run() {
        let now = Instant::now();
        let writes = [1, 2].map(|number| Write {
            number,
            sent: now,
            acknowledged: now,
        });
        let stored = [1, 3]
            .map(|number| Bytes::copy_from_slice(&key(KEY_SPACE, number)))
            .into();
        ensure_stored(&writes[..1], &stored).unwrap();
        let error = ensure_stored(&writes, &stored).unwrap_err();
        assert_eq!(error.to_string(), "1 of 2 acknowledged writes are lost");
    }
}
