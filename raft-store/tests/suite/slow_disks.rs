//! Disks that are slow cost time and nothing else; simulated, so that waiting takes none.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raft_store::Store;
use raft_store::engine::MemoryEngine;
use raft_store::member::Member;
use raft_store::member::config::{Config, Start};
use raft_store::pb::etcdserverpb::{PutRequest, RangeRequest};
use seams::Seams;
use seams::sim::SimDisk;

/// Longer than a heartbeat is waited for.
const SYNC_MS: u64 = 70;
/// Enough for some of their entries to wait for the next sync at any time.
const WRITERS: u64 = 32;
const READS: usize = 20;

/// Starts one of three members, on the hosts `m0` to `m2`, and waits until it serves.
pub(crate) async fn simulated_member(at: u64) -> turmoil::Result<(Member, Arc<SimDisk>)> {
    let url = |at: u64| format!("http://m{at}:2380");
    let start = Start::New {
        members: (0..3).map(|at| (format!("m{at}"), vec![url(at)])).collect(),
        token: "test".to_owned(),
    };
    let mut config = Config::new(format!("m{at}"), "/data", start);
    config.listen_peer = vec!["0.0.0.0:2380".to_owned()];
    config.advertise_peer = vec![url(at)];
    let disk = Arc::new(SimDisk::new(at));
    let seams = Seams {
        disk: disk.clone(),
        ..Seams::simulated(at)
    };
    let files = disk.clone();
    config.engine = Some(Arc::new(move |dir: &Path| {
        Ok(Arc::new(MemoryEngine::open(files.clone(), dir)?))
    }));
    let member = Member::start(config, seams).await?;
    member.wait_recovered().await;
    Ok((member, disk))
}

/// A member of three; the first one has clients, once it serves.
async fn live(at: u64, reads: Arc<AtomicUsize>) -> turmoil::Result {
    let (member, disk) = simulated_member(at).await?;
    disk.set_sync_latency_ms(SYNC_MS..SYNC_MS + 1);
    if at > 0 {
        return std::future::pending().await;
    }
    for writer in 0..WRITERS {
        tokio::task::spawn_local(write(member.clone(), writer));
    }
    loop {
        let request = RangeRequest {
            key: "k".into(),
            ..RangeRequest::default()
        };
        member.range(request).await?;
        reads.fetch_add(1, Ordering::Relaxed);
    }
}

async fn write(member: Member, writer: u64) {
    loop {
        let request = PutRequest {
            key: format!("k{writer}").into(),
            ..PutRequest::default()
        };
        // Where it is lost is not the question here.
        let _ = member.put(request, Bytes::new()).await;
        tokio::time::sleep(Duration::from_millis(writer * 7 % 40)).await;
    }
}

#[test]
fn simulation_reads_go_on_while_writes_keep_slow_disks_busy() {
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .simulation_duration(Duration::from_secs(600))
        .tcp_capacity(1 << 16)
        .build();
    let reads = Arc::new(AtomicUsize::new(0));
    for at in 0..3 {
        let reads = reads.clone();
        sim.host(format!("m{at}"), move || live(at, reads.clone()));
    }
    while reads.load(Ordering::Relaxed) < READS {
        // A read that waited in vain ends the simulation.
        sim.step().expect("every read is answered");
    }
    for at in 0..3 {
        sim.crash(format!("m{at}"));
    }
}
