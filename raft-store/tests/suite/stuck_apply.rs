//! A leader whose engine blocks. The simulation has one thread, and cannot model that.
#![allow(clippy::unwrap_used, reason = "helpers of a test")]

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use raft_store::Store;
use raft_store::engine::{Batch, Cursor, Engine, EngineError, RocksConfig, RocksEngine, Space};
use raft_store::member::Member;
use raft_store::pb::etcdserverpb::RangeRequest;
use raft_store::watch::History;
use seams::Seams;
use tokio::sync::Mutex;

use crate::probes::ask;
use crate::support::{Cluster, eventually, get, put};

/// Writes and uncached reads wait while the gate is locked, as on a hung disk.
struct Gated {
    engine: RocksEngine,
    gate: Arc<Mutex<()>>,
}

impl Gated {
    /// Panics if it has to wait on an async worker.
    fn pass(&self) {
        if self.gate.try_lock().is_err() {
            drop(self.gate.blocking_lock());
        }
    }
}

impl Engine for Gated {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.pass();
        self.engine.get(space, key)
    }

    fn get_cached(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get_cached(space, key)
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        self.pass();
        self.engine.write(batch)
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.engine.cursor(space)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.engine.flush()
    }

    fn checkpoint(
        &self,
        dir: &Path,
        keys: &[(Space, &[u8])],
    ) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.engine.checkpoint(dir, keys)
    }

    fn is_congested(&self) -> bool {
        true
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }
}

/// Restarts the first member behind a gate, and makes it the leader.
async fn gated_leader(cluster: &mut Cluster, gate: Arc<Mutex<()>>) -> Member {
    let mut config = cluster.member(0).config().clone();
    cluster.stop(0).await;
    config.engine = Some(Arc::new(move |dir| {
        let engine = RocksEngine::open(dir, &RocksConfig::default())?;
        Ok(Arc::new(Gated {
            engine,
            gate: gate.clone(),
        }))
    }));
    let member = Member::start(config, Seams::real()).await.unwrap();
    cluster.members[0] = Some(member.clone());
    eventually("the transfer", || async {
        let leader = cluster.member(cluster.leader().await);
        leader.move_leader(member.id()).await.ok()
    })
    .await;
    put(&member, "key", "old").await.unwrap();
    member.recovered().await.unwrap();
    member
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_cannot_apply_resigns_and_reports_it_until_it_recovers() {
    let (mut cluster, gate) = (Cluster::start(3).await, Arc::<Mutex<()>>::default());
    let stuck = gated_leader(&mut cluster, gate.clone()).await;
    let stall = gate.lock().await;
    eventually("a write at another member", || async {
        put(cluster.member(1), "key", "new").await.ok()
    })
    .await;

    let (address, report) = (
        stuck.client_addresses()[0],
        "it is stuck or slow at applying",
    );
    // On a stalled machine, an election can depose it before its self-test ends.
    eventually("its report", || async {
        let (code, body) = ask(address, "GET /readyz?exclude=linearizable_read").await;
        (code == 503 && body.contains(report)).then_some(())
    })
    .await;
    let errors = stuck.status().await.unwrap().errors;
    assert!(errors.concat().contains(report), "{errors:?}");
    let (_, metrics) = ask(address, "GET /metrics").await;
    assert!(metrics.contains(r#"trireme_store_impaired{reason="apply"} 1"#));
    eventually("its peers to know", || async {
        cluster.member(1).impaired_peers().take("m0")
    })
    .await;

    drop(stall);
    eventually("its recovery", || async {
        (ask(address, "GET /readyz").await.0 == 200).then_some(())
    })
    .await;
    assert_eq!(get(&stuck, "key").await.unwrap().as_deref(), Some("new"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reads_that_wait_for_the_disk_do_not_delay_cached_ones() {
    let (mut cluster, gate) = (Cluster::start(1).await, Arc::<Mutex<()>>::default());
    let member = gated_leader(&mut cluster, gate.clone()).await;
    let revision = member.mvcc().revision();
    member.mvcc().flush().unwrap();
    put(&member, "cached", "value").await.unwrap();

    let stall = gate.lock().await;
    let mut range = pin!(member.range(RangeRequest {
        key: "key".into(),
        serializable: true,
        ..RangeRequest::default()
    }));
    assert!(range.as_mut().now_or_never().is_none());
    // A watch reads `prev_kv` this way.
    let mvcc = member.mvcc().clone();
    let previous = async move { mvcc.version_at(b"key", revision) };
    let previous = member.tasks().spawn("prev_kv", previous);
    assert_eq!(get(&member, "cached").await.unwrap().unwrap(), "value");
    assert!(!previous.is_finished());

    drop(stall);
    assert_eq!(range.await.unwrap().kvs[0].value, "old");
    assert_eq!(previous.await.unwrap().unwrap().unwrap().value, "old");
}
