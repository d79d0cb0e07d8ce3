//! A member whose disk is full is no worse than a dead one, and comes back by itself.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::path::Path;
use std::sync::Arc;

use futures::future::join_all;
use raft_store::engine::MemoryEngine;
use raft_store::member::Member;
use raft_store::member::config::{Config, Start};
use raft_store::pb::etcdserverpb::{DeleteRangeRequest, WatchCreateRequest};
use raft_store::{Error, Store};
use seams::{Disk, FaultDisk, Open, Seams};

use crate::support::{eventually, free_port, get, put, steady_timings};

const MIB: u64 = 1 << 20;
const FILLER: &str = "/filler";

/// A member on a small disk in memory.
struct Machine {
    member: Member,
    disk: FaultDisk,
}

impl Machine {
    async fn start(at: usize, ports: [u16; 3]) -> Machine {
        let url = |at: usize| format!("http://127.0.0.1:{}", ports[at]);
        let start = Start::New {
            members: (0..3).map(|at| (format!("m{at}"), vec![url(at)])).collect(),
            token: "test".to_owned(),
        };
        let mut config = Config::new(format!("m{at}"), "/data", start);
        config.listen_peer = vec![format!("127.0.0.1:{}", ports[at])];
        config.advertise_peer = vec![url(at)];
        config.timings = steady_timings();
        config.limits.log_segment_bytes = MIB;
        config.limits.reserve_bytes = 0;
        let disk = FaultDisk::new(at as u64);
        disk.set_capacity(Some(16 * MIB));
        let files: Arc<dyn Disk> = Arc::new(disk.clone());
        let seams = Seams {
            disk: files.clone(),
            ..Seams::real()
        };
        config.engine = Some(Arc::new(move |dir| {
            Ok(Arc::new(MemoryEngine::open(files.clone(), dir)?))
        }));
        let member = Member::start(config, seams).await.unwrap();
        member.wait_recovered().await;
        Machine { member, disk }
    }

    fn fill(&self) {
        let free = self.disk.free_bytes(Path::new("/")).unwrap();
        let filler = self.disk.open(Path::new(FILLER), Open::CREATE_NEW).unwrap();
        filler.allocate(free - MIB / 2).unwrap();
    }

    fn free(&self) {
        self.disk.remove_file(Path::new(FILLER)).unwrap();
    }

    async fn is_paused(&self, wanted: bool) {
        eventually("the member to pause or resume", || async {
            (self.member.is_paused() == wanted).then_some(())
        })
        .await;
    }

    /// Waits until a write succeeds, or until it is rejected for lack of space; returns which.
    async fn write(&self, value: &str) -> Result<(), Error> {
        eventually("a write's outcome", || async {
            let outcome = put(&self.member, "k", value).await.map(drop);
            Some(outcome).filter(|outcome| matches!(outcome, Ok(()) | Err(Error::NoSpace)))
        })
        .await
    }
}

/// Three members, the leader first.
async fn cluster() -> Vec<Machine> {
    let ports = [(); 3].map(|()| free_port());
    let mut all = join_all((0..3).map(|at| Machine::start(at, ports))).await;
    all[0].write("first").await.unwrap();
    all.sort_by_key(|machine| !machine.member.is_leader());
    all
}

async fn stop(all: Vec<Machine>) {
    join_all(all.iter().map(|machine| machine.member.shutdown())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_others_write_while_a_leader_or_a_follower_is_full() {
    for at in [0, 1] {
        let all = cluster().await;
        let (full, other) = (&all[at], &all[2]);
        let request = WatchCreateRequest {
            key: "unused".into(),
            ..WatchCreateRequest::default()
        };
        let mut watch = full.member.watch(request).await.unwrap();
        full.fill();
        full.is_paused(true).await;
        let cut = loop {
            if let Err(error) = watch.next().await {
                break error;
            }
        };
        assert_eq!(cut, Error::NoLeader);
        assert_eq!(get(&full.member, "k").await, Err(Error::Stopped));
        assert_eq!(put(&full.member, "k", "lost").await, Err(Error::Stopped));
        let errors = full.member.status().await.unwrap().errors;
        assert!(
            errors.iter().any(|error| error.contains("disk is full")),
            "{errors:?}"
        );

        // More than its disk could hold.
        eventually("replication to it to stop", || async {
            full.member.leader().is_none().then_some(())
        })
        .await;
        for _ in 0..8 {
            other.write(&"v".repeat(256 << 10)).await.unwrap();
        }
        other.write("last").await.unwrap();
        assert_eq!(full.member.failure(), None);

        full.free();
        let read = eventually("it to serve again", || async {
            get(&full.member, "k").await.ok()
        });
        assert_eq!(read.await.as_deref(), Some("last"));
        stop(all).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_member_that_the_quorum_needs_allows_reads_and_deletes() {
    let all = cluster().await;
    all[1].fill();
    all[1].is_paused(true).await;
    all[2].fill();
    all[1].is_paused(false).await;
    eventually("the alarm", || async { all[0].write("second").await.err() }).await;
    let delete = || DeleteRangeRequest {
        key: "k".into(),
        ..DeleteRangeRequest::default()
    };
    eventually("a delete", || async {
        all[1]
            .member
            .delete_range(delete(), Default::default())
            .await
            .ok()
    })
    .await;
    all[2].free();
    eventually("writes", || async { all[0].write("third").await.ok() }).await;
    all[1].is_paused(true).await;
    stop(all).await;
}
