//! One loss of the leader under writes: the time until writes resume, and a check that none was lost.
//!
//! Writes go to all members at a fixed rate, whether or not earlier ones were answered, so no client timeout is part
//! of the result. Each has a key of its own.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::gaps::spawn;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use nix::sys::signal::Signal;
use prost::Message;
use raft_store::pb::etcdserverpb::RangeResponse;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::cluster::Cluster;
use crate::encode::{Encoder, key};
use crate::load::block_on;
use crate::wire::{Connection, Rpc};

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
struct Write {
    number: u64,
    sent: Instant,
    acknowledged: Instant,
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
    let writer = spawn(write(members.clone(), first, writes.clone()));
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
    let stored = timeout(READ_TIMEOUT, stored_keys(survivor, first)).await;
    let stored = stored.context("read after the failover")??;
    let is_lost = |write: &&Write| !stored.contains(&key(KEY_SPACE, write.number)[..]);
    let (lost, acknowledged) = (writes.iter().filter(is_lost).count(), writes.len());
    ensure!(
        lost == 0,
        "{lost} of {acknowledged} acknowledged writes are lost"
    );
    Ok(Outage { gap, acknowledged })
}

/// Runs until it is dropped. Write N goes to member N modulo their count.
async fn write(members: Vec<Connection>, first: u64, writes: Rc<RefCell<Vec<Write>>>) {
    let (mut encoder, mut in_flight) = (Encoder::default(), FuturesUnordered::new());
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut number = first;
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let put = encoder.put(&key(KEY_SPACE, number), b"value");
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
