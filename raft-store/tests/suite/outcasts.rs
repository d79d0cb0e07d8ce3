//! Members that must not go on under their identity: removed ones, ones whose log was lost, ones
//! whose cluster went on without them.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests look at real files"
)]

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raft_store::Store;
use raft_store::member::config::Start;
use raft_store::member::{FailureKind, Member, StartError};
use raft_store::pb::etcdserverpb::CompactionRequest;
use seams::Seams;

use crate::support::{Cluster, eventually, free_port, get, put, stopped};

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_stops_and_its_disk_stays_out() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let removed = (leader + 1) % 3;
    let id = cluster.member(removed).id();
    eventually("the removal", || async {
        cluster.member(leader).member_remove(id).await.ok()
    })
    .await;
    let why = stopped(cluster.member(removed)).await;
    assert!(
        ["was removed from its cluster", "trireme reset", "--join"]
            .iter()
            .all(|part| why.contains(part)),
        "{why}"
    );
    assert_eq!(cluster.member(removed).failure_kind(), FailureKind::Removed);
    cluster.stop(removed).await;

    let again = cluster.try_restart(removed).await.unwrap_err();
    assert!(matches!(again, StartError::Removed(_)), "{again}");
    // The others never noticed.
    put(cluster.member(leader), "a", "1").await.unwrap();
    assert_eq!(cluster.member(leader).failure(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_away_when_it_was_removed_learns_of_it() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    let id = cluster.member(away).id();
    cluster.stop(away).await;
    cluster.member(leader).member_remove(id).await.unwrap();
    cluster.restart(away).await;
    let why = stopped(cluster.member(away)).await;
    assert!(why.contains("was removed from its cluster"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_on_an_old_copy_of_its_disk_stops_and_harms_nobody() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let damaged = (leader + 1) % 3;
    let dir = cluster.dir.path().join(format!("m{damaged}"));
    put(cluster.member(leader), "a", "1").await.unwrap();
    cluster.stop(damaged).await;
    copy(&dir, &cluster.dir.path().join("old"));

    cluster.restart(damaged).await;
    for at in 0..20 {
        put(cluster.member(leader), &format!("k{at}"), "v")
            .await
            .unwrap();
    }
    // Equal states do not show that the leader has an acknowledgement. A write without the third member does.
    let third = (leader + 2) % 3;
    cluster.stop(third).await;
    put(cluster.member(leader), "acknowledged", "v")
        .await
        .unwrap();
    cluster.restart(third).await;
    cluster.converge().await;
    assert_eq!(cluster.leader().await, leader);
    cluster.stop(damaged).await;
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(cluster.dir.path().join("old"), &dir).unwrap();

    cluster.restart(damaged).await;
    let why = stopped(cluster.member(damaged)).await;
    assert!(
        why.contains("lost its log") && why.contains("member remove"),
        "{why}"
    );
    assert_eq!(
        cluster.member(damaged).failure_kind(),
        FailureKind::Directory
    );
    cluster.stop(damaged).await;
    let again = cluster.try_restart(damaged).await.unwrap_err();
    assert!(matches!(again, StartError::Directory(_)), "{again}");

    // The leader is the same one, and it writes with the third.
    put(cluster.member(leader), "b", "2").await.unwrap();
    assert_eq!(cluster.leader().await, leader);
    for (_, member) in cluster.running() {
        assert_eq!(member.failure(), None);
    }

    // And the machine comes back as a new member.
    let id = cluster
        .member(leader)
        .members(true)
        .await
        .unwrap()
        .into_iter()
        .find(|member| member.name == format!("m{damaged}"))
        .unwrap()
        .id;
    eventually("the removal", || async {
        cluster.member(leader).member_remove(id).await.ok()
    })
    .await;
    fs::remove_dir_all(&dir).unwrap();
    cluster.rejoin(damaged).await;
    cluster.converge().await;
    let read = get(cluster.member(damaged), "b").await.unwrap();
    assert_eq!(read.as_deref(), Some("2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_at_another_address_stops_and_leaves_the_members_address() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let (original, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut config = cluster.member(original).config().clone();
    let id = cluster.member(original).id();
    // A copy finds its original in the membership that it has applied.
    put(cluster.member(original), "applied", "v").await.unwrap();
    cluster.converge().await;
    cluster.stop(original).await;
    let copies = ["beside", "instead"].map(|name| cluster.dir.path().join(name));
    copies.iter().for_each(|to| copy(&config.data_dir, to));
    cluster.restart(original).await;
    // The leader has the original's acknowledgement of this write.
    cluster.stop(third).await;
    put(cluster.member(leader), "acknowledged", "v")
        .await
        .unwrap();
    cluster.restart(third).await;

    for (dir, reason) in copies
        .into_iter()
        .zip(["is a copy of its data", "lost its log"])
    {
        let address = format!("127.0.0.1:{}", free_port());
        config.advertise_peer = vec![format!("http://{address}")];
        config.listen_peer = vec![address];
        config.data_dir = dir;
        let why = match Member::start(config.clone(), Seams::real()).await {
            Err(refusal) => refusal.to_string(),
            Ok(twin) => {
                assert_eq!(
                    reason, "lost its log",
                    "a copy beside its original starts no Raft"
                );
                let why = stopped(&twin).await;
                twin.shutdown().await;
                why
            }
        };
        assert!(why.contains(reason), "{why}");
        // It cannot know whether the original is only stopped.
        assert!(!why.contains("member remove") || why.contains("and do not remove it"));
        let members = cluster.member(leader).members(true).await.unwrap();
        let known = members.iter().find(|member| member.id == id).unwrap();
        assert_eq!(known.peer_ur_ls, [cluster.peer_url(original)]);
        if cluster.running().any(|(at, _)| at == original) {
            put(cluster.member(original), "serves", "v").await.unwrap();
            cluster.stop(original).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_moves_while_the_leader_is_at_an_address_that_it_does_not_know() {
    let mut cluster = Cluster::start(5).await;
    let configs = [0, 1].map(|at| cluster.member(at).config().clone());
    cluster.stop(0).await;
    cluster.stop(1).await;
    let mut moved: Vec<Member> = Vec::new();
    for mut config in configs {
        let address = format!("127.0.0.1:{}", free_port());
        config.advertise_peer = vec![format!("http://{address}")];
        config.listen_peer = vec![address];
        moved.push(Member::start(config, Seams::real()).await.unwrap());
        let (first, latest) = (&moved[0], &moved[moved.len() - 1]);
        eventually("it serves, and the first to move leads", || async {
            put(latest, "moved", "v").await.ok()?;
            let known = cluster.member(2).members_now();
            let own = known.iter().find(|one| one.id == latest.id())?;
            if let Some((_, leader)) = cluster.running().find(|(_, one)| one.is_leader()) {
                let _ = leader.move_leader(first.id()).await;
            }
            (own.peer_ur_ls == latest.config().advertise_peer && first.is_leader()).then_some(())
        })
        .await;
    }
    for member in moved {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_corrects_an_address_that_was_recorded_while_it_was_down() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let (down, next) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = cluster.member(down).id();
    cluster.stop(down).await;
    let urls = vec!["http://127.0.0.1:1".to_owned()];
    cluster
        .member(leader)
        .member_update(id, urls)
        .await
        .unwrap();
    eventually("another leads", || async {
        let target = cluster.member(next).id();
        cluster.member(leader).move_leader(target).await.ok()
    })
    .await;
    cluster.try_restart(down).await.unwrap();
    eventually("it serves", || async {
        put(cluster.member(down), "back", "v").await.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_moved_stops_at_its_former_address() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let former = (leader + 1) % 3;
    let mut config = cluster.member(former).config().clone();
    cluster.stop(former).await;
    let moved = cluster.dir.path().join("moved");
    copy(&config.data_dir, &moved);
    let address = format!("127.0.0.1:{}", free_port());
    config.advertise_peer = vec![format!("http://{address}")];
    config.listen_peer = vec![address];
    config.listen_client = vec!["127.0.0.1:0".to_owned()];
    config.data_dir = moved;
    let moved = Member::start(config, Seams::real()).await.unwrap();
    eventually("it serves", || async {
        put(&moved, "moved", "v").await.ok()
    })
    .await;
    // Its own data names no other address.
    cluster.try_restart(former).await.unwrap();
    let why = stopped(cluster.member(former)).await;
    assert!(why.contains("has moved to"), "{why}");
    eventually("it still serves", || async {
        put(&moved, "moved", "v").await.ok()
    })
    .await;
    moved.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_log_was_deleted_stops_and_harms_nobody() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let damaged = (leader + 1) % 3;
    put(cluster.member(leader), "a", "1").await.unwrap();
    cluster.converge().await;
    cluster.stop(damaged).await;
    for at in 0..20 {
        put(cluster.member(leader), &format!("k{at}"), "v")
            .await
            .unwrap();
    }
    cluster.restart(damaged).await;
    cluster.converge().await;
    cluster.stop(damaged).await;
    let wal = cluster.dir.path().join(format!("m{damaged}/wal"));
    for entry in fs::read_dir(&wal).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
    // What was applied is in the database; the votes are gone.
    let started = cluster.try_restart(damaged).await;
    let why = started.expect_err("it must not vote").to_string();
    assert!(why.contains("log") && why.contains("--join"), "{why}");
    assert!(why.contains("trireme reset --force"), "{why}");
    put(cluster.member(leader), "b", "2").await.unwrap();
    assert_eq!(cluster.leader().await, leader);
}

/// Copies the directory of the first member, and restarts it.
async fn take_image(cluster: &mut Cluster) {
    cluster.stop(0).await;
    copy(
        &cluster.dir.path().join("m0"),
        &cluster.dir.path().join("image"),
    );
    cluster.restart(0).await;
}

/// Starts the first member on that copy.
async fn start_from_image(cluster: &mut Cluster) {
    let dir = cluster.dir.path().join("m0");
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(cluster.dir.path().join("image"), dir).unwrap();
    cluster.restart(0).await;
}

async fn write_many(member: &Member) {
    for _ in 0..20 {
        eventually("a write", || async { put(member, "k", "v").await.ok() }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_never_led_detects_a_disk_that_was_rolled_back() {
    let mut cluster = Cluster::start(2).await;
    take_image(&mut cluster).await;
    write_many(cluster.member(0)).await;
    let learner = cluster.join(true).await;
    eventually("the learner's probe", || async {
        let mut peers = cluster.member(learner).topology().members.into_iter();
        peers.find(|peer| peer.name == "m0" && peer.connected)
    })
    .await;
    cluster.stop(1).await;
    cluster.stop(0).await;
    start_from_image(&mut cluster).await;
    let why = stopped(cluster.member(0)).await;
    assert!(why.contains("lost its log"), "{why}");
}

/// Leaves the second member stopped, with writes that the others have lost. Returns its revision.
async fn vote_writes_away(cluster: &mut Cluster) -> i64 {
    take_image(cluster).await;
    cluster.leader().await;
    cluster.stop(2).await;
    write_many(cluster.member(1)).await;
    let (term, revision) = (
        cluster.member(1).term(),
        cluster.member(1).mvcc().revision(),
    );
    cluster.stop(0).await;
    cluster.stop(1).await;

    start_from_image(cluster).await;
    cluster.restart(2).await;
    // Entries differ visibly only in a later term.
    eventually("a later term", || async {
        let leader = cluster.member(cluster.leader().await);
        leader.hand_over().await;
        (leader.term() > term + 1).then_some(())
    })
    .await;
    revision
}

async fn assert_writes_are_kept(cluster: &mut Cluster, revision: i64) {
    cluster.restart(1).await;
    let why = stopped(cluster.member(1)).await;
    assert!(why.contains("has lost acknowledged writes"), "{why}");
    assert_eq!(cluster.member(1).mvcc().revision(), revision);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_keeps_the_writes_that_a_rollback_has_voted_away() {
    let mut cluster = Cluster::start(3).await;
    let revision = vote_writes_away(&mut cluster).await;
    assert_writes_are_kept(&mut cluster, revision).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_does_not_replace_the_writes_that_a_rollback_has_voted_away() {
    let mut cluster = Cluster::start_tuned(3, |config| {
        config.limits.checkpoint_log_bytes = 1;
        config.limits.log_entries_kept = 1;
    })
    .await;
    let revision = vote_writes_away(&mut cluster).await;
    let leader = cluster.member(cluster.leader().await).clone();
    for _ in 0..3 {
        write_many(&leader).await;
    }
    // No hash at the lost revision is left to compare.
    let compaction = CompactionRequest {
        revision: leader.mvcc().revision(),
        physical: true,
    };
    leader.compact(compaction).await.unwrap();
    let compacted = leader.applied_index();
    eventually("a purge", || async {
        put(&leader, "k", "v").await.ok()?;
        (leader.log_start() > compacted + 1).then_some(())
    })
    .await;
    assert_writes_are_kept(&mut cluster, revision).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_stops_once_a_majority_of_its_addresses_has_other_clusters() {
    let is_reused = Arc::new(AtomicBool::new(false));
    let founds_alone = is_reused.clone();
    let mut cluster = Cluster::start_tuned(3, move |config| {
        if founds_alone.load(Ordering::Relaxed) {
            config.data_dir.set_extension("other");
            config.start = Start::New {
                members: vec![(config.name.clone(), config.advertise_peer.clone())],
                token: "other".to_owned(),
            };
        }
    })
    .await;
    is_reused.store(true, Ordering::Relaxed);
    cluster.stop(1).await;
    cluster.restart(1).await;
    put(cluster.member(1), "theirs", "1").await.unwrap();
    eventually("a write without it", || async {
        put(cluster.member(0), "ours", "1").await.ok()
    })
    .await;

    cluster.stop(2).await;
    cluster.restart(2).await;
    let why = stopped(cluster.member(0)).await;
    assert!(why.contains("than those at its peers' addresses"), "{why}");
    assert_eq!(cluster.member(0).failure_kind(), FailureKind::Directory);
    assert_eq!(get(cluster.member(1), "ours").await.unwrap(), None);
}
