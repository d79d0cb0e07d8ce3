//! A master whose history can be copied. Equal writes give equal hashes, so a second member that repeats a prefix of
//! them is a peer, a rolled-back disk or the other side of a split.

use std::path::Path;

use seams::Tasks;
use tokio::time::{sleep, timeout};

use super::super::continuity::Choice;
use super::*;

pub(super) const ARCHIVE_ID: &str = "/trireme/archive-id";

/// Keeps nothing but the newest backup.
pub(super) const SHORT: Policy = Policy {
    interval: Duration::ZERO,
    retention: 1,
    history: Duration::from_millis(1),
};

pub(super) struct Node {
    _dir: tempfile::TempDir,
    pub(super) setup: Setup,
    pub(super) context: Arc<Context>,
    journal: Arc<Journal>,
    pub(super) archiver: Archiver,
    /// The keys that were written, in order.
    pub(super) writes: Vec<String>,
    /// Why it began each of its archives.
    pub(super) began: Vec<String>,
}

/// A target in a new directory.
pub(super) fn directory() -> (tempfile::TempDir, Target) {
    let dir = tempfile::tempdir().unwrap();
    let location = BackupLocation::Directory(dir.path().into());
    (dir, Target::open(&location, &S3Options::default()).unwrap())
}

/// The files below a directory, sorted.
pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let nested = paths.flat_map(|path| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    });
    let mut found = Vec::from_iter(nested);
    found.sort();
    found
}

/// Turns a record into one of release 0.3.0.
pub(super) fn strip_tag(record: &Path) {
    let mut json: serde_json::Value =
        serde_json::from_slice(&fs::read(record).unwrap()).unwrap_or_default();
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|name, _| !["tag", "historyHash", "supersedes"].contains(&name.as_str()));
    }
    fs::write(record, json.to_string()).unwrap();
}

impl Node {
    /// A new cluster with its first segment and backup.
    pub(super) async fn found(target: &Target) -> Self {
        let policy = Policy::new(&BackupConfig::default());
        let mut node = Self::start(target, "test", policy, &[ARCHIVE_ID.into()]).await;
        node.archive().await;
        node
    }

    /// A member that has not accessed the target yet.
    pub(super) async fn start(
        target: &Target,
        token: &str,
        policy: Policy,
        writes: &[String],
    ) -> Self {
        Self::start_with(target, token, policy, writes, None).await
    }

    /// The same for a cluster with the lineage of a restore.
    pub(super) async fn start_with(
        target: &Target,
        token: &str,
        policy: Policy,
        writes: &[String],
        lineage: Option<serde_json::Value>,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("store");
        let mut member = start_member(&store, token).await;
        if let Some(lineage) = lineage {
            let stored =
                serde_json::json!({"format": 1, "member_id": member.id(), "lineage": lineage});
            member.shutdown().await;
            drop(member);
            std::fs::write(store.join("lineage.json"), stored.to_string()).unwrap();
            member = start_member(&store, token).await;
        }
        for key in writes {
            put(&member, key).await;
        }
        let setup = Setup {
            member: member.clone(),
            target: target.clone(),
            secret: secret("1"),
            master_dir: None,
            policy,
            last_rotation: |_| Ok(None),
            is_local_copy: false,
            status: Arc::new(Status::new("master", target.to_string(), policy)),
        };
        let context = Context::open(&setup, &setup.secret, &member.seams().tasks()).await;
        let context = Arc::new(context.unwrap());
        let journal = context.journal();
        Self {
            _dir: dir,
            setup,
            archiver: Archiver::new(context.clone(), journal.clone()),
            context,
            journal,
            writes: writes.to_vec(),
            began: Vec::new(),
        }
    }

    /// A member of the same cluster with the first `count` writes.
    pub(super) async fn fork(&self, count: usize) -> Self {
        Self::start(
            &self.setup.target,
            "test",
            self.setup.policy,
            &self.writes[..count],
        )
        .await
    }

    pub(super) async fn put(&mut self, key: &str) -> i64 {
        self.writes.push(key.into());
        put(&self.setup.member, key).await
    }

    /// Writes one key into a segment of its own.
    pub(super) async fn put_segment(&mut self, key: &str) -> i64 {
        let revision = self.put(key).await;
        self.archive().await;
        revision
    }

    pub(super) fn keys(&self) -> Vec<KeyValue> {
        let mut export = self.setup.member.mvcc().export(0, 1 << 20).unwrap();
        std::iter::from_fn(|| export.next().unwrap())
            .flatten()
            .collect()
    }

    /// Lets the journal see the current revision, as it does in a running master.
    pub(super) fn mark(&self) {
        self.journal.mark();
    }

    /// Compacts the store. The watch ring keeps its revisions.
    pub(super) async fn compact(&self) {
        let member = &self.setup.member;
        let (revision, physical) = (member.mvcc().revision(), true);
        if revision > member.mvcc().compact_revision() {
            member
                .compact(CompactionRequest { revision, physical })
                .await
                .unwrap();
        }
    }

    /// Runs the service, whose archiver and scheduler need no steps.
    pub(super) fn run(&self) -> Tasks {
        let tasks = self.context.tasks.child();
        tasks.spawn(
            "backups",
            succession::run(Arc::new(self.setup.clone()), tasks.child()),
        );
        tasks
    }

    pub(super) async fn wait_for(&self, is_done: impl Fn(Report) -> bool) {
        let waiting = async {
            while !is_done(self.setup.status.report()) {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(Duration::from_secs(60), waiting).await.unwrap();
    }

    /// Selects a timeline, as a master does at its start.
    pub(super) async fn choose(&mut self) {
        self.context = Arc::new(match continuity::choose(&self.context).await.unwrap() {
            Choice::Continue(context) => context,
            Choice::Begin(context, reason) => {
                self.began.push(reason);
                context
            }
        });
        self.archiver = Archiver::new(self.context.clone(), self.journal.clone());
    }

    /// Archives all writes, and takes a backup if the timeline has none.
    pub(super) async fn archive(&mut self) {
        // An archiver that finds itself replaced gives way once.
        for _ in 0..2 {
            if let Err(error) = self.archiver.append(Duration::ZERO).await {
                assert!(matches!(error, ArchiveError::Diverged(_)), "{error}");
                self.choose().await;
            }
        }
        self.archiver.append(Duration::ZERO).await.unwrap();
        if self.context.read_backups().await.unwrap().good.is_empty() {
            self.back_up().await;
        }
    }

    pub(super) async fn back_up(&mut self) -> Record {
        match snapshot::take(&self.context).await {
            Err(ArchiveError::Diverged(_)) => {
                self.choose().await;
                self.archiver.append(Duration::ZERO).await.unwrap();
                snapshot::take(&self.context).await.unwrap()
            }
            taken => taken.unwrap(),
        }
    }

    /// The path of a backup's record.
    pub(super) fn record(&self, record: &Record) -> PathBuf {
        let name = timeline::record_name(&record.file);
        self.context.timeline.backups.path(&name).into()
    }

    pub(super) async fn latest(&self) -> Result<Vec<KeyValue>> {
        Ok(restore(&self.setup.target, Point::Latest, &secret("1"))
            .await?
            .keys)
    }

    pub(super) async fn latest_error(&self) -> String {
        self.latest().await.unwrap_err().to_string()
    }

    pub(super) async fn assert_is_latest(&self) {
        assert_eq!(self.latest().await.unwrap(), self.keys());
        let all = list(&self.setup.target).await.unwrap();
        let latest = all.iter().filter(|listing| listing.is_latest);
        assert_eq!(
            Vec::from_iter(latest.map(Listing::folder)),
            [&self.context.name]
        );
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.setup.member.tasks().cancel();
    }
}

async fn put(member: &Member, key: &str) -> i64 {
    let request = PutRequest {
        key: key.to_string().into(),
        value: "value".into(),
        ..PutRequest::default()
    };
    let response = member.put(request, Bytes::new()).await.unwrap();
    response.header.unwrap().revision
}
