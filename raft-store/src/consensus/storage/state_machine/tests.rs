//! Snapshots that are of no use do no harm.

use seams::{FaultDisk, Threads};

use super::*;
use crate::engine::{Batch, MemoryEngine, Space};
use crate::mvcc::MvccConfig;
use crate::mvcc::testing::apply;
use crate::pb::etcdserverpb::PutRequest;
use crate::pb::log::command::Op;

/// A member's state in `dir`, and its databases.
fn machine(disk: &Arc<FaultDisk>, dir: &str) -> (StateMachine, Databases) {
    let simulated: Arc<dyn Disk> = disk.clone();
    let engines = simulated.clone();
    let open: OpenEngine =
        Arc::new(move |dir| Ok(Arc::new(MemoryEngine::open(engines.clone(), dir)?)));
    let databases = Databases::new(Path::new(dir), simulated.clone());
    databases.sweep().unwrap();
    let engine = open(&databases.live().unwrap()).unwrap();
    let machine = StateMachine::new(
        Mvcc::open(engine, MvccConfig::default()).unwrap(),
        open,
        simulated,
        Tasks::new(Threads::Simulated),
        databases.clone(),
        Path::new(dir).join("snapshots"),
        Metrics::new(),
    );
    (machine, databases)
}

fn put(key: &'static str) -> Op {
    Op::Put(PutRequest {
        key: key.into(),
        ..PutRequest::default()
    })
}

#[tokio::test]
async fn a_damaged_database_takes_the_place_of_nothing() {
    let disk = Arc::new(FaultDisk::new(1));
    let (sender, _) = machine(&disk, "/sender");
    apply(&sender.mvcc, [put("a"), put("b")]);
    let Snapshot { meta, snapshot } = sender.checkpoint().unwrap();
    // It can be opened, and says what it should.
    let engine = MemoryEngine::open(disk.clone(), snapshot.path()).unwrap();
    let mut batch = Batch::default();
    // A number that does not end.
    batch.put(Space::Index, b"c", b"\xff");
    engine.write(&batch).unwrap();
    engine.flush().unwrap();

    let (mut receiver, databases) = machine(&disk, "/receiver");
    apply(&receiver.mvcc, [put("a")]);
    let live = databases.live().unwrap();
    let installed = receiver.install_snapshot(&meta, snapshot).await;
    assert!(installed.is_err());
    assert_eq!(databases.live().unwrap(), live);
    let names = disk.read_dir(Path::new("/receiver/db")).unwrap();
    assert_eq!(names, ["0"], "nothing is left of it");
    assert_eq!(receiver.mvcc.revision(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_of_a_repaired_state_waits_until_raft_has_caught_up() {
    let disk = Arc::new(FaultDisk::new(1));
    let (donor, _) = machine(&disk, "/donor");
    apply(&donor.mvcc, [put("a"), put("b")]);
    let (mut repaired, _) = machine(&disk, "/repaired");
    let copy = (donor.checkpoint().unwrap().snapshot, donor.mvcc.applied());
    repaired.resync(async |_| Ok(copy)).await.unwrap();

    let mut builder = repaired.clone();
    let mut build = Box::pin(builder.build_snapshot());
    assert!(
        tokio::time::timeout(Duration::from_secs(60), &mut build)
            .await
            .is_err()
    );
    let Snapshot { meta, snapshot } = donor.checkpoint().unwrap();
    repaired.install_snapshot(&meta, snapshot).await.unwrap();
    assert_eq!(build.await.unwrap().meta, meta);
}
