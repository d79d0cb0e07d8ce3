//! The archive of a real store member in a real directory. Archivers are stepped by hand.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use deploy::backup::Secret;
use deploy::config::{BackupConfig, BackupLocation};
use deploy::master::{Master, Ports, Shared};
use jiff::Timestamp;
use raft_store::Store;
use raft_store::backup::Lease;
use raft_store::member::Member;
use raft_store::member::config::{Config, Start};
use raft_store::pb::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest,
};
use raft_store::pb::mvccpb::KeyValue;
use seams::Seams;

use super::archiver::Archiver;
use super::context::{Context, Setup};
use super::journal::Journal;
use super::policy::Policy;
use super::report::Status;
use super::timeline::segment_name;
use super::*;

mod authentication;
mod changes;
mod formats;
mod histories;
mod latest;
mod node;
mod unreadable;
mod upkeep;

struct Cluster {
    dir: tempfile::TempDir,
    member: Member,
    target: Target,
    context: Arc<Context>,
    journal: Arc<Journal>,
    archiver: Archiver,
}

#[derive(Debug)]
struct State {
    reached: Position,
    warnings: Vec<String>,
    keys: Vec<KeyValue>,
    leases: Vec<Lease>,
    shared: Option<deploy::backup::SealedKeys>,
}

fn secret(digit: &str) -> Secret {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, digit.repeat(64)).unwrap();
    Secret::read(file.path()).unwrap()
}

/// The only member of a cluster whose ID follows from `token`.
async fn start_member(data_dir: &std::path::Path, token: &str) -> Member {
    let peers = vec!["http://a.test:1".to_string()];
    let start = Start::New {
        members: vec![("a".into(), peers.clone())],
        token: token.into(),
    };
    let mut config = Config::new("a", data_dir, start);
    config.listen_peer = vec!["127.0.0.1:0".into()];
    config.advertise_peer = peers;
    config.limits.log_segment_bytes = 1 << 20;
    config.limits.reserve_bytes = 0;
    let member = Member::start(config, Seams::real()).await.unwrap();
    member
        .leader_watch()
        .wait_for(Option::is_some)
        .await
        .unwrap();
    member
}

impl Cluster {
    /// One member with a first segment and a first backup.
    async fn start() -> Self {
        Self::start_in(None).await
    }

    async fn start_in(target: Option<Target>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let master = Master {
            dir: dir.path().join("master"),
            data_dir: dir.path().join("store"),
            name: "a".into(),
            address: "127.0.0.1".into(),
            names: Vec::new(),
            ports: Ports::default(),
            control_plane: None,
            settings: Vec::new(),
        };
        master
            .create(&Shared::default(), deploy::master::Start::Found)
            .unwrap();
        let member = start_member(&master.data_dir, "test").await;
        let location = BackupLocation::Directory(dir.path().join("target"));
        let own = || Target::open(&location, &S3Options::default()).unwrap();
        let target = target.unwrap_or_else(own);
        let policy = Policy::new(&BackupConfig::default());
        let setup = Setup {
            member: member.clone(),
            target: target.clone(),
            secret: secret("1"),
            master_dir: Some(master.dir),
            policy,
            last_rotation: |_| Ok(None),
            status: Arc::new(Status::new("master", target.to_string(), policy)),
            is_local_copy: false,
        };
        let tasks = member.seams().tasks();
        let context = Arc::new(Context::open(&setup, &setup.secret, &tasks).await.unwrap());
        let journal = context.journal();
        let archiver = Archiver::new(context.clone(), journal.clone());
        let mut cluster = Self {
            dir,
            member,
            target,
            context,
            journal,
            archiver,
        };
        cluster.archive().await;
        cluster.back_up().await;
        cluster
    }

    async fn archive(&mut self) {
        self.archiver.append(Duration::ZERO).await.unwrap();
    }

    async fn back_up(&self) -> Record {
        snapshot::take(&self.context).await.unwrap()
    }

    async fn put_leased(&self, key: &str, value: &str, lease: i64) -> i64 {
        let request = PutRequest {
            key: key.to_string().into(),
            value: value.to_string().into(),
            lease,
            ..PutRequest::default()
        };
        let response = self.member.put(request, Bytes::new()).await.unwrap();
        response.header.unwrap().revision
    }

    async fn put(&self, key: &str, value: &str) -> i64 {
        self.put_leased(key, value, 0).await
    }

    /// Writes one key into a segment of its own.
    async fn put_segment(&mut self, key: &str) -> i64 {
        let revision = self.put(key, "value").await;
        self.archive().await;
        revision
    }

    async fn delete(&self, from: &str, to: &str) {
        let request = DeleteRangeRequest {
            key: from.to_string().into(),
            range_end: to.to_string().into(),
            ..DeleteRangeRequest::default()
        };
        self.member
            .delete_range(request, Bytes::new())
            .await
            .unwrap();
    }

    fn keys_at(&self, revision: i64) -> Vec<KeyValue> {
        let mut export = self.member.mvcc().export(revision, 1 << 20).unwrap();
        std::iter::from_fn(|| export.next().unwrap())
            .flatten()
            .collect()
    }

    fn segment(&self, number: u64) -> PathBuf {
        self.context
            .timeline
            .segments
            .path(&segment_name(number))
            .into()
    }

    async fn restore(&self, point: Point) -> Result<State> {
        restore(&self.target, point, &secret("1")).await
    }

    async fn error_at(&self, point: Point) -> String {
        self.restore(point).await.unwrap_err().to_string()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.member.tasks().cancel();
    }
}

async fn restore(target: &Target, point: impl Into<Request>, secret: &Secret) -> Result<State> {
    let scratch = tempfile::tempdir().unwrap();
    let mut replayed = replay(target, point, secret, scratch.path(), &|_| {}).await?;
    let source = &mut replayed.source;
    assert_eq!(source.header().revision, replayed.reached.revision);
    Ok(State {
        reached: replayed.reached,
        leases: std::iter::from_fn(|| source.next_lease().unwrap()).collect(),
        keys: std::iter::from_fn(|| source.next_key().unwrap()).collect(),
        shared: replayed.keys,
        warnings: replayed.warnings,
    })
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

#[tokio::test]
async fn every_revision_is_restored_while_two_archivers_compete() {
    let mut cluster = Cluster::start().await;
    let first = cluster.member.mvcc().revision();
    let mut rival = Archiver::new(cluster.context.clone(), cluster.context.journal());
    for step in 0..90_u32 {
        let key = |offset| format!("/k/{}", (step * step + offset) % 7);
        match step % 9 {
            4 => cluster.delete(&key(0), "").await,
            8 => cluster.delete(&key(1), "/k/5").await,
            _ => drop(cluster.put(&key(step / 9), &step.to_string()).await),
        }
        match step % 20 {
            3 => cluster.archive().await,
            7 => rival.append(Duration::ZERO).await.unwrap(),
            12 | 17 => drop(tokio::join!(cluster.archive(), async {
                rival.append(Duration::ZERO).await.unwrap();
            })),
            14 => drop(cluster.back_up().await),
            _ => {}
        }
    }
    // An archiver that finds itself replaced gives way once.
    cluster.archive().await;
    let last = cluster.put_segment("/last").await;
    for revision in first..=last {
        let state = cluster.restore(Point::Revision(revision)).await.unwrap();
        assert_eq!(state.keys, cluster.keys_at(revision), "at {revision}");
    }
    let timeline = &cluster.context.timeline;
    let mut next = first + 1;
    for number in timeline.segment_numbers().await.unwrap() {
        let header = timeline.read_header(number).await.unwrap();
        assert_eq!((header.first, header.run_number), (next, 0));
        next = header.last + 1;
    }
    assert_eq!(next, last + 1);
    let error = cluster.error_at(Point::Revision(last + 1)).await;
    assert_has(&error, "the archive ends before this point");
    assert_has(
        &cluster.error_at(Point::Revision(first - 1)).await,
        "the oldest backup",
    );
}

#[tokio::test]
async fn a_time_selects_the_last_revision_before_it() {
    let mut cluster = Cluster::start().await;
    let mut marks = Vec::new();
    for key in ["/a", "/b", "/c"] {
        cluster.put(key, "").await;
        let mark = cluster.journal.mark();
        marks.push(Position::new(mark.revision, mark.time_micros));
    }
    cluster.archive().await;
    let reached = async |time| cluster.restore(Point::Time(time)).await.unwrap().reached;
    assert_eq!(reached(marks[1].time).await, marks[1]);
    assert_eq!(
        reached(marks[1].time - Duration::from_micros(1)).await,
        marks[0]
    );
    let error = cluster.error_at(Point::Time(Timestamp::MAX)).await;
    assert_has(&error, &format!("--at {}", marks[2].revision));
    assert_eq!(
        "2027-01-31 15:05:00+01:00".parse(),
        "2027-01-31T14:05:00Z".parse::<Point>()
    );
    for wrong in ["2027-01-31T14:05:00", "0", "-1", ""] {
        assert!(wrong.parse::<Point>().is_err(), "{wrong}");
    }
}

#[tokio::test]
async fn a_lease_keeps_its_ttl_even_if_it_was_revoked_before_it_was_archived() {
    let mut cluster = Cluster::start().await;
    for (id, ttl) in [(-5, 700), (7, 900)] {
        let request = LeaseGrantRequest { id, ttl };
        cluster.member.lease_grant(request).await.unwrap();
        cluster.put_leased(&format!("/{id}"), "", id).await;
    }
    let revision = cluster.member.mvcc().revision();
    cluster.member.lease_revoke(7).await.unwrap();
    cluster.archive().await;
    let state = cluster.restore(Point::Revision(revision)).await.unwrap();
    let leases = state.leases.iter().map(|lease| (lease.id, lease.ttl));
    assert_eq!(Vec::from_iter(leases), [(7, 900), (-5, 700)]);
    assert_eq!(state.keys, cluster.keys_at(revision));
}

#[tokio::test]
async fn a_damaged_or_missing_segment_is_named() {
    let mut cluster = Cluster::start().await;
    let before = cluster.put_segment("/a").await;
    cluster.put_segment("/b").await;
    cluster.put_segment("/c").await;
    let path = cluster.segment(2);
    let good = fs::read(&path).unwrap();
    let flipped = |at: usize| {
        let mut bytes = good.clone();
        bytes[at] ^= 1;
        bytes
    };
    let cut = |length: usize| good[..length].to_vec();
    let other = fs::read(cluster.segment(3)).unwrap();
    for bytes in [
        cut(0),
        cut(30),
        cut(75),
        cut(good.len() - 1),
        flipped(9),
        flipped(30),
        flipped(90),
        other,
    ] {
        fs::write(&path, bytes).unwrap();
        let error = cluster.error_at(Point::Latest).await;
        assert_has(&error, &format!("{} is damaged", path.display()));
        assert_has(&error, &format!("--at {before}"));
    }
    fs::remove_file(&path).unwrap();
    let missing = format!("{} is missing", path.display());
    assert_has(&cluster.error_at(Point::Latest).await, &missing);
    assert_eq!(list(&cluster.target).await.unwrap()[0].problems, [missing]);
    let state = cluster.restore(Point::Revision(before)).await.unwrap();
    assert_eq!(state.keys, cluster.keys_at(before));
    let wrong = restore(&cluster.target, Point::Latest, &secret("2")).await;
    assert!(matches!(wrong, Err(ArchiveError::WrongSecret { .. })));
}

#[tokio::test]
async fn an_archiver_does_not_write_below_deleted_segments() {
    let mut cluster = Cluster::start().await;
    let mut stale = Archiver::new(cluster.context.clone(), cluster.context.journal());
    stale.append(Duration::ZERO).await.unwrap();
    cluster.put_segment("/a").await;
    cluster.put_segment("/b").await;
    (0..2).for_each(|number| fs::remove_file(cluster.segment(number)).unwrap());
    cluster.put("/c", "").await;
    stale.append(Duration::ZERO).await.unwrap();
    let timeline = &cluster.context.timeline;
    assert_eq!(timeline.segment_numbers().await.unwrap(), [2, 3]);
}

#[tokio::test]
async fn clusters_with_the_same_id_and_secret_keep_separate_timelines() {
    let mut old = Cluster::start().await;
    let revision = old.put_segment("/old").await;
    let mut new = Cluster::start_in(Some(old.target.clone())).await;
    new.put_segment("/new").await;
    assert_eq!(old.member.cluster_id(), new.member.cluster_id());
    assert_eq!(
        new.restore(Point::Latest).await.unwrap().keys,
        new.keys_at(0)
    );
    let state = new.restore(Point::Revision(revision)).await.unwrap();
    assert_eq!(state.keys, new.keys_at(revision));
    old.put_segment("/still-running").await;
    assert_has(&new.error_at(Point::Latest).await, "several clusters");
    let state = restore(&old.context.timeline.root, Point::Latest, &secret("1")).await;
    assert_eq!(state.unwrap().keys, old.keys_at(0));
}

#[tokio::test]
async fn secrets_are_unreadable_and_a_damaged_backup_is_named() {
    let mut cluster = Cluster::start().await;
    let plain = "hunter2".repeat(10);
    let revision = cluster.put("/registry/secrets/default/a", &plain).await;
    cluster.archive().await;
    let record = cluster.back_up().await;
    let timeline = &cluster.context.timeline;
    for folder in [&timeline.backups, &timeline.segments] {
        for file in fs::read_dir(folder.to_string()).unwrap() {
            let bytes = fs::read(file.unwrap().path()).unwrap();
            let text = String::from_utf8_lossy(&bytes);
            assert!(!text.contains("hunter2") && !text.contains("PRIVATE KEY"));
        }
    }
    assert_eq!(
        cluster.restore(Point::Latest).await.unwrap().keys,
        cluster.keys_at(revision)
    );
    let path = PathBuf::from(timeline.backups.path(&record.file));
    let copy = cluster.dir.path().join("copy");
    assert!(is_sealed(&path));
    unseal(&path, &secret("1"), &copy).unwrap();
    assert!(
        deploy::backup::SealedKeys::of_file(&copy)
            .unwrap()
            .is_some()
    );
    let mut bytes = fs::read(&path).unwrap();
    bytes[5000] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let damaged = format!("{} is damaged", path.display());
    // The earlier backup leads to the same state.
    let state = cluster.restore(Point::Latest).await.unwrap();
    assert_eq!(state.keys, cluster.keys_at(revision));
    assert_has(&state.warnings[0], &damaged);
    // A backup of the wrong size is known to be bad without the secret.
    fs::write(&path, &bytes[..100]).unwrap();
    assert_has(
        &list(&cluster.target).await.unwrap()[0].problems[0],
        &damaged,
    );
    assert_eq!(
        cluster.restore(Point::Latest).await.unwrap().keys,
        cluster.keys_at(revision)
    );
}

#[tokio::test]
async fn a_backup_that_does_not_restore_to_the_stores_content_is_not_kept() {
    let cluster = Cluster::start().await;
    let old = cluster
        .context
        .timeline
        .read_backups()
        .await
        .unwrap()
        .good
        .remove(0);
    cluster.put("/a", "").await;
    let export = cluster.member.mvcc().export(0, 1 << 20).unwrap();
    let content = snapshot::summarize(export, &cluster.context.tasks).unwrap();
    let tested = snapshot::test_restore(&cluster.context, &old, content).await;
    assert_has(
        &tested.unwrap_err().to_string(),
        "its test restore has 1 keys",
    );
    assert!(!cluster.context.scratch_dir.exists());
    fs::write(&cluster.context.scratch_dir, "not a directory").unwrap();
    assert!(snapshot::take(&cluster.context).await.is_err());
    let backups = cluster.context.timeline.read_backups().await.unwrap();
    assert_eq!((backups.good, backups.unrecorded.len()), (vec![old], 0));
}

#[tokio::test]
async fn a_restore_has_the_newest_authorities_and_the_encryption_keys_of_its_point() {
    let mut cluster = Cluster::start().await;
    let pki = cluster.dir.path().join("master/pki");
    let mut revisions = Vec::new();
    for generation in ["1", "2"] {
        for name in ["ca.key", "encryption.yaml"] {
            fs::write(pki.join(name), generation).unwrap();
        }
        // The clock of a file system is coarse.
        let time = std::time::UNIX_EPOCH + Duration::from_secs(generation.parse().unwrap());
        fs::File::open(&pki).unwrap().set_modified(time).unwrap();
        revisions.push(cluster.put_segment("/a").await);
    }
    for (revision, encryption) in revisions.into_iter().zip([b"1", b"2"]) {
        let state = cluster.restore(Point::Revision(revision)).await.unwrap();
        let files = state.shared.unwrap().open(&secret("1")).unwrap().files;
        assert_eq!(files["pki/ca.key"], b"2");
        assert_eq!(files["pki/encryption.yaml"], encryption);
    }
}

#[tokio::test]
async fn a_point_before_a_restore_in_place_has_the_authorities_of_the_restored_cluster() {
    let mut old = Cluster::start().await;
    let revision = old.put_segment("/a").await;
    let id = old.member.cluster_id();
    let lineage =
        serde_json::json!({"ancestors": [id], "superseded": [{"cluster_id": id, "peer_urls": []}]});
    let writes = ["/1", "/2", "/3", "/4"].map(String::from);
    let policy = old.context.policy;
    let new = node::Node::start_with(&old.target, "new", policy, &writes, Some(lineage)).await;
    let master_dir = old.context.master_dir.clone();
    fs::write(master_dir.as_ref().unwrap().join("pki/ca.key"), "rotated").unwrap();
    let mut context = Context::clone(&new.context);
    context.master_dir = master_dir;
    snapshot::take(&context).await.unwrap();
    let state = old.restore(Point::Revision(revision)).await.unwrap();
    let files = state.shared.unwrap().open(&secret("1")).unwrap().files;
    assert_eq!(files["pki/ca.key"], b"rotated");
}
