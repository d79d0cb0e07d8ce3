//! Damage to real files, where too few sound copies are left for the seeded searches to go.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests change real files"
)]

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use futures::future::select_all;
use raft_store::Store;
use raft_store::backup::Source;
use raft_store::backup::archive::Reader;
use raft_store::member::FailureKind;

use crate::support::{Cluster, eventually, get, put, stopped};

/// Members that purge their logs at once, with a key that only their databases hold.
async fn with_cold_key(size: usize) -> Cluster {
    let cluster = Cluster::start_tuned(size, |config| {
        config.limits.checkpoint_log_bytes = 1;
        config.limits.log_entries_kept = 0;
        config.hash_check_interval = Duration::from_millis(200);
    })
    .await;
    put(cluster.member(0), "cold", "value").await.unwrap();
    let index = cluster.member(0).applied_index();
    eventually("the purges", || async {
        put(cluster.member(0), "hot", "value").await.unwrap();
        cluster
            .running()
            .all(|(_, member)| member.log_start() > index)
            .then_some(())
    })
    .await;
    cluster
}

/// Overwrites the first bytes of the database's files whose names contain `part`.
fn rot(cluster: &Cluster, at: usize, part: &str) {
    for entry in fs::read_dir(cluster.dir.path().join(format!("m{at}/db/0"))).unwrap() {
        let path = entry.unwrap().path();
        // A compaction may just have removed it.
        if path.to_string_lossy().contains(part)
            && let Ok(mut file) = fs::File::options().write(true).open(path)
        {
            std::io::Write::write_all(&mut file, b"rot!").unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_sound_member_repairs_a_damaged_majority() {
    let cluster = with_cold_key(3).await;
    rot(&cluster, 0, ".sst");
    rot(&cluster, 1, ".sst");
    for at in [0, 1] {
        let kept = cluster
            .dir
            .path()
            .join(format!("m{at}/damaged/000001-database"));
        eventually("a repair", || async { kept.exists().then_some(()) }).await;
        let read = eventually("a read", || async {
            get(cluster.member(at), "cold").await.ok()
        });
        assert_eq!(read.await.as_deref(), Some("value"));
    }
    cluster.converge().await;
    assert!(!cluster.dir.path().join("m2/damaged").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_sound_copy_stops_and_says_what_is_left() {
    let cluster = with_cold_key(1).await;
    rot(&cluster, 0, ".sst");
    let why = stopped(cluster.member(0)).await;
    assert!(
        why.contains("/db/0/") && why.contains(".sst") && why.contains("What is left"),
        "{why}"
    );
    assert_eq!(cluster.member(0).failure_kind(), FailureKind::Directory);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_without_its_current_file_keeps_its_tables() {
    let mut cluster = with_cold_key(1).await;
    cluster.stop(0).await;
    let current = cluster.dir.path().join("m0/db/0/CURRENT");
    let contents = fs::read(&current).unwrap();
    fs::remove_file(&current).unwrap();
    for _ in 0..2 {
        assert_eq!(
            cluster.try_restart(0).await.unwrap_err().kind(),
            FailureKind::Directory
        );
    }
    fs::write(&current, contents).unwrap();
    cluster.restart(0).await;
    assert!(get(cluster.member(0), "cold").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_readable_copy_is_saved_before_its_member_stops() {
    let cluster = with_cold_key(1).await;
    rot(&cluster, 0, "MANIFEST");
    let why = stopped(cluster.member(0)).await;
    let name = format!("m0/rescued-{}.backup", cluster.member(0).mvcc().revision());
    assert!(why.contains(&name), "{why}");
    let mut saved = Reader::open(&seams::RealDisk, &cluster.dir.path().join(name)).unwrap();
    assert_eq!(saved.next_lease().unwrap(), None);
    assert_eq!(saved.next_key().unwrap().unwrap().key, "cold");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_write_of_the_pointer_prevents_no_start() {
    let mut cluster = with_cold_key(1).await;
    cluster.stop(0).await;
    fs::write(cluster.dir.path().join("m0/db/CURRENT.tmp"), "1-").unwrap();
    cluster.restart(0).await;
    assert!(get(cluster.member(0), "cold").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotten_pointer_to_the_only_database_is_written_anew() {
    let mut cluster = with_cold_key(1).await;
    cluster.stop(0).await;
    fs::write(cluster.dir.path().join("m0/db/CURRENT"), [0xff]).unwrap();
    cluster.restart(0).await;
    assert!(get(cluster.member(0), "cold").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_member_says_so_and_waits_for_peers_that_are_down() {
    let mut cluster = with_cold_key(3).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    rot(&cluster, 0, ".sst");
    eventually("the report", || async {
        let errors = cluster.member(0).status().await.ok()?.errors;
        errors.concat().contains("needs a sound copy").then_some(())
    })
    .await;

    cluster.restart(1).await;
    cluster.restart(2).await;
    let read = eventually("a read", || async {
        get(cluster.member(0), "cold").await.ok()
    });
    assert_eq!(read.await.as_deref(), Some("value"));
    assert_eq!(cluster.member(0).failure(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_member_rebuilds_its_database_from_a_whole_log() {
    for is_running in [false, true] {
        let mut cluster = Cluster::start_tuned(1, |config| {
            config.hash_check_interval = Duration::from_millis(200);
        })
        .await;
        put(cluster.member(0), "key", "value").await.unwrap();
        cluster.stop(0).await;
        if is_running {
            cluster.restart(0).await;
            rot(&cluster, 0, ".sst");
        } else {
            rot(&cluster, 0, ".sst");
            cluster.restart(0).await;
        }
        let kept = cluster.dir.path().join("m0/damaged");
        eventually("a repair", || async { kept.exists().then_some(()) }).await;
        let read = eventually("a read", || async {
            get(cluster.member(0), "key").await.ok()
        });
        assert_eq!(read.await.as_deref(), Some("value"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_stop_if_no_log_has_an_acknowledged_entry() {
    const VALUE: &str = "only in the logs";
    let mut cluster = Cluster::start(3).await;
    put(cluster.member(0), "lost", VALUE).await.unwrap();
    put(cluster.member(0), "later", "value").await.unwrap();
    cluster.converge().await;
    for at in 0..3 {
        cluster.stop(at).await;
    }
    for at in 0..3 {
        let dir = cluster.dir.path().join(format!("m{at}"));
        // As after a crash before the first flush.
        fs::remove_dir_all(dir.join("db")).unwrap();
        for entry in fs::read_dir(dir.join("wal")).unwrap() {
            let path = entry.unwrap().path();
            let bytes = fs::read(&path).unwrap();
            let found = bytes
                .windows(VALUE.len())
                .position(|it| it == VALUE.as_bytes());
            if let Some(offset) = found {
                let file = fs::File::options().write(true).open(path).unwrap();
                file.write_all_at(b"rot!", offset as u64).unwrap();
            }
        }
        cluster.restart(at).await;
    }
    // The first to stop no longer responds, and the others then wait for it.
    let tasks = Vec::from_iter((0..3).map(|at| cluster.member(at).tasks()));
    let stops = tasks.iter().map(|tasks| Box::pin(tasks.cancelled()));
    let first = tokio::time::timeout(Duration::from_secs(90), select_all(stops));
    let member = cluster.member(first.await.unwrap().1);
    let why = member.failure().unwrap();
    assert!(why.contains("the Raft log was damaged"), "{why}");
    assert_eq!(member.failure_kind(), FailureKind::Directory);
}
