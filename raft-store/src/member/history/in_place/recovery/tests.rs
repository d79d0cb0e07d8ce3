//! Recoveries in place of real members. The tests restart them, as their processes would.

use std::sync::Arc;

use seams::{RealDisk, Seams};

use super::*;
use crate::backup::live::LiveSource;
use crate::consensus::control::ConfChange;
use crate::member::Member;
use crate::member::config::Config;
use crate::member::disk::format::MemberFiles;
use crate::member::history::in_place::pending;
use crate::member::history::takeover::SPLIT_FILE;
use crate::member::membership::identity::Retired;
use crate::member::tests::support::{Cluster, PATIENCE, eventually, get, put};
use crate::pb::etcdserverpb::LeaseGrantRequest;
use crate::release::NEWEST;
use crate::store::Store;

fn open(cluster: &Cluster, at: usize) -> InPlace {
    let member = cluster.member(at);
    let peer_urls = Vec::from_iter((0..cluster.ports.len()).map(|at| cluster.peer_url(at)));
    let record = serde_json::json!({
        "format": 1, "cluster_id": member.cluster_id(), "member_id": member.id(), "peer_urls": peer_urls,
    });
    let path = cluster.dir.path().join("record");
    RealDisk
        .write_atomic(&path, record.to_string().as_bytes())
        .unwrap();
    let mut config = member.config().clone();
    config.record.files = vec![path];
    InPlace::open(&config, member.seams()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_is_in_no_state_for_a_restore_is_refused() {
    let mut cluster = Cluster::start(1).await;
    let (config, seams) = (cluster.member(0).config().clone(), Seams::real());
    let refusal = |config: &Config| InPlace::open(config, &seams).err().unwrap().to_string();
    let mut empty = config.clone();
    empty.data_dir = cluster.dir.path().join("unmounted");
    assert!(refusal(&empty).contains("holds no member"));
    assert!(refusal(&config).contains("the member record"));

    let restore = open(&cluster, 0);
    assert!(refusal(&config).contains("another restore is running"));
    let member = cluster.member(0);
    let files = Directories {
        seams: Seams::real(),
        open_engine: config.open_engine(),
        format: Arc::new(MemberFiles),
    };
    let stage = || {
        let mut source = LiveSource::open(member.mvcc(), member.backup_header()).unwrap();
        restore
            .stage(&mut source, [1; 32], 0, &files, &mut |_| {})
            .unwrap()
    };
    stage().discard().unwrap();
    assert!(!config.data_dir.join(STAGING_DIR).exists());
    assert_eq!(pending(&RealDisk, &config.data_dir).unwrap(), None);

    stage().commit().unwrap();
    drop(restore);
    assert!(refusal(&config).contains("busy with an earlier restore"));

    cluster.stop(0).await;
    drop(InPlace::open(&config, &seams).unwrap());
    let mut identity = Identity::load(&RealDisk, &config.data_dir)
        .unwrap()
        .unwrap();
    identity.retired = Some(Retired::Removed);
    identity.save(&RealDisk, &config.data_dir).unwrap();
    assert!(refusal(&config).contains("has left the cluster"));
}

async fn stop_for_recovery(cluster: &mut Cluster, at: usize) -> (Recovery, Directories) {
    let config = cluster.member(at).config().clone();
    let restore = open(cluster, at);
    let process = async {
        eventually("the request", || async {
            pending(&RealDisk, &config.data_dir).unwrap()
        })
        .await;
        cluster.stop(at).await;
    };
    let (recovery, ()) = tokio::join!(restore.stop_member(PATIENCE), process);
    let files = Directories {
        seams: Seams::real(),
        open_engine: config.open_engine(),
        format: Arc::new(MemberFiles),
    };
    (recovery.unwrap(), files)
}

fn commit(recovery: Recovery, files: &Directories) -> (Restored, PathBuf) {
    let mut source = recovery.read(files).unwrap();
    recovery.commit(&mut *source, files, &mut |_| {}).unwrap()
}

async fn wait_for_voters(member: &Member, count: usize) {
    eventually("all members to vote", || async {
        (member.consensus().membership().voter_ids().count() == count).then_some(())
    })
    .await;
}

async fn append_uncommitted(leader: &Member, key: &str) {
    let appended = eventually("the entry in the log", || async {
        let wal = &leader.0.wal;
        let records = wal.read(leader.applied_index(), wal.last()?.index + 1, 1 << 20);
        let has_key = |payload: &[u8]| String::from_utf8_lossy(payload).contains(key);
        records.ok()?.into_iter().find(|one| has_key(&one.payload))
    });
    tokio::select! {
        Ok(_) = put(leader, key, "v") => panic!("committed without a quorum"),
        _ = appended => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minority_keeps_its_whole_log_and_the_old_quorum_follows() {
    let mut cluster = Cluster::start(3).await;
    let lease = LeaseGrantRequest { id: 7, ttl: 600 };
    cluster.member(0).lease_grant(lease).await.unwrap();
    put(cluster.member(0), "committed", "v").await.unwrap();
    cluster.converge().await;
    let kept = cluster.leader().await;
    let old_id = cluster.member(kept).cluster_id();
    let others = [(kept + 1) % 3, (kept + 2) % 3];
    for at in others {
        cluster.stop(at).await;
    }
    append_uncommitted(cluster.member(kept), "tail").await;
    let (recovery, files) = stop_for_recovery(&mut cluster, kept).await;
    assert!(recovery.was_running);
    let (restored, _) = commit(recovery, &files);

    for at in others {
        cluster.restart(at).await;
    }
    let leader = cluster.leader().await;
    let issued = put(cluster.member(leader), "lost", "v").await.unwrap();
    assert!(restored.revision > issued);

    cluster.restart(kept).await;
    for at in others {
        eventually("the old member to stop", || async {
            cluster.member(at).failure().map(|_| ())
        })
        .await;
        cluster.stop(at).await;
        cluster.restart(at).await;
    }
    for (_, member) in cluster.running() {
        wait_for_voters(member, 3).await;
        assert_ne!(member.cluster_id(), old_id);
        assert!(get(member, "committed").await.unwrap().is_some());
        assert!(get(member, "tail").await.unwrap().is_some());
        assert_eq!(get(member, "lost").await.unwrap(), None);
        assert_eq!(member.mvcc().leases(), [7]);
        assert_eq!(member.own_release().directory_level, NEWEST);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_awaits_promotion_returns_as_a_voter() {
    let mut cluster = Cluster::start(1).await;
    let at = cluster.join(true).await;
    let id = cluster.member(at).id();
    let node_at = |member: &Member| member.consensus().membership().get_node(&id).cloned();
    {
        let leader = cluster.member(0).clone();
        let mut node = eventually("the learner's name", || async {
            node_at(&leader).filter(|node| !node.name.is_empty())
        })
        .await;
        node.promote = true;
        let _no_promotion = leader.0.membership_gate.lock().await;
        let raft = leader.consensus();
        let changed = raft.change(ConfChange::Update(id, node), raft.deadline());
        assert!(changed.await.is_ok());
        put(&leader, "k", "v").await.unwrap();
        cluster.converge().await;
        cluster.stop(at).await;
    }
    let (recovery, files) = stop_for_recovery(&mut cluster, 0).await;
    commit(recovery, &files);
    cluster.restart(0).await;
    // On a busy machine, it finds the new cluster only after its start.
    if cluster.try_restart(at).await.is_ok() {
        eventually("the old member to stop", || async {
            cluster.member(at).failure().map(|_| ())
        })
        .await;
        cluster.stop(at).await;
    }
    cluster.restart(at).await;
    wait_for_voters(cluster.member(at), 2).await;
    assert_eq!(
        cluster.member(at).cluster_id(),
        cluster.member(0).cluster_id()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_waits_for_the_recovery_and_sets_the_split_marker_aside() {
    let mut cluster = Cluster::start(1).await;
    let dir = cluster.member(0).config().data_dir.clone();
    let marker = format!(
        r#"{{"format":1,"cluster":{}}}"#,
        cluster.member(0).cluster_id()
    );
    let (recovery, files) = stop_for_recovery(&mut cluster, 0).await;
    RealDisk
        .write_atomic(&dir.join(SPLIT_FILE), marker.as_bytes())
        .unwrap();
    let ((), (restored, aside)) =
        tokio::join!(cluster.restart(0), async { commit(recovery, &files) });
    assert_eq!(cluster.member(0).cluster_id(), restored.identity.cluster_id);
    assert!(RealDisk.exists(&aside.join(SPLIT_FILE)).unwrap());
    for name in [SPLIT_FILE, SCRATCH, STAGING_DIR, REQUEST_FILE] {
        assert!(!RealDisk.exists(&dir.join(name)).unwrap(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_recovery_leaves_the_old_data_in_use() {
    let mut cluster = Cluster::start(1).await;
    put(cluster.member(0), "k", "v").await.unwrap();
    let old_id = cluster.member(0).cluster_id();
    let dir = cluster.member(0).config().data_dir.clone();
    let ignored = open(&cluster, 0).stop_member(Duration::ZERO).await;
    assert!(matches!(ignored, Err(InPlaceError::Refused(..))));
    {
        let (recovery, files) = stop_for_recovery(&mut cluster, 0).await;
        let mut source = recovery.read(&files).unwrap();
        let restore = &recovery.restore;
        restore
            .stage(&mut *source, [0; 32], 0, &files, &mut |_| {})
            .unwrap();
    }
    cluster.restart(0).await;
    cluster.leader().await;
    assert_eq!(cluster.member(0).cluster_id(), old_id);
    assert!(get(cluster.member(0), "k").await.unwrap().is_some());
    for name in [SCRATCH, STAGING_DIR, REQUEST_FILE] {
        assert!(!RealDisk.exists(&dir.join(name)).unwrap(), "{name}");
    }
}
