//! The state that the tasks of one timeline share.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use deploy::backup::Secret;
use deploy::config::sibling;
use jiff::Timestamp;
use raft_store::backup::live::Directories;
use raft_store::engine::rocks::{RocksConfig, RocksEngine};
use raft_store::member::Member;
use raft_store::member::disk::format::MemberFiles;
use raft_store::mvcc::Mvcc;
use seams::{Backoff, Tasks, lock};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::cipher::Cipher;
use super::clock::{TimelineClock, date};
use super::hashes::Hashes;
use super::journal::Journal;
use super::keys::KeyFiles;
use super::local_copy::files_beside;
use super::policy::Policy;
use super::report::Status;
use super::space::{self, Usage};
use super::timeline::{Backups, Names, Timeline};
use super::{ArchiveError, Result, Target, disk};

/// A random value that tells this cluster from an earlier one with the same members, and so the same cluster ID.
const ARCHIVE_ID_KEY: &str = "/trireme/archive-id";
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const START_RETRY_DELAY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// The engine's memory during a test restore.
const ENGINE_BYTES: usize = 32 << 20;
/// How often a master looks for a new backup secret or an ended rotation. Both are local reads.
pub(super) const KEYS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the revision at which the last rotation of the keys in a backup ended. A new backup is due after it.
pub(super) type LastRotation = fn(&Mvcc) -> raft_store::Result<Option<i64>>;

/// The inputs of the service.
#[derive(Clone)]
pub(super) struct Setup {
    pub(super) member: Member,
    pub(super) target: Target,
    /// The secret at the start.
    pub(super) secret: Secret,
    /// The directory that `init` or `join` wrote. Without one, backups hold no keys.
    pub(super) master_dir: Option<PathBuf>,
    pub(super) policy: Policy,
    pub(super) last_rotation: LastRotation,
    pub(super) status: Arc<Status>,
    /// Whether the target is the copy that runs beside the master's `backup-target`.
    pub(super) is_local_copy: bool,
}

/// The state that the archiver and the scheduler share.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) member: Member,
    pub(super) hashes: Arc<Hashes>,
    pub(super) name: String,
    pub(super) generation: u32,
    /// Cancelled by a task that finds that this member does not continue the timeline.
    pub(super) diverged: CancellationToken,
    pub(super) archive_id: Bytes,
    pub(super) target: Target,
    pub(super) timeline: Timeline,
    pub(super) clock: Arc<Mutex<TimelineClock>>,
    /// Held during a check of the disk, which may write a file.
    disk_check: Arc<tokio::sync::Mutex<()>>,
    pub(super) secret: Secret,
    pub(super) cipher: Cipher,
    pub(super) master_dir: Option<PathBuf>,
    pub(super) scratch_dir: PathBuf,
    pub(super) directories: Directories,
    pub(super) policy: Policy,
    pub(super) last_rotation: LastRotation,
    pub(super) status: Arc<Status>,
    pub(super) tasks: Tasks,
    is_local_copy: bool,
}

impl Context {
    pub(super) async fn open_with_retries(
        setup: &Setup,
        secret: &Secret,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let mut backoff = START_RETRY_DELAY;
        loop {
            match Self::open(setup, secret, tasks).await {
                Ok(context) => return Arc::new(context),
                // A member without a leader says so itself.
                Err(_) if setup.member.leader().is_none() => {}
                Err(error) => setup.status.scheduled(Some(&error)),
            }
            sleep(backoff.next_exact()).await;
        }
    }

    /// The context of the first generation. It does not access the target.
    pub(super) async fn open(setup: &Setup, secret: &Secret, tasks: &Tasks) -> Result<Self> {
        const ACTION: &str = "read the archive's ID from the store";
        let member = &setup.member;
        let mut candidate = [0; 16];
        member.seams().rng.fill(&mut candidate);
        let id = member.get_or_create(ARCHIVE_ID_KEY, hex::encode(candidate).into());
        let id = timeout(STORE_TIMEOUT, id).await;
        let id = id.map_err(ArchiveError::failed(ACTION))?;
        let id = id.map_err(ArchiveError::failed(ACTION))?;
        let cipher = Cipher::new(secret);
        let name = Names::new(member.cluster_id(), &id, &cipher.secret_id).name(0);
        let rocks = RocksConfig {
            memory_bytes: ENGINE_BYTES,
            ..RocksConfig::default()
        };
        let open_engine =
            member.config().engine.clone().unwrap_or_else(|| {
                Arc::new(move |dir| Ok(Arc::new(RocksEngine::open(dir, &rocks)?)))
            });
        Ok(Self {
            member: member.clone(),
            timeline: Timeline::new(setup.target.child(&name)),
            name,
            generation: 0,
            diverged: CancellationToken::new(),
            hashes: Arc::new(Hashes::new(member.mvcc())),
            archive_id: id,
            target: setup.target.clone(),
            clock: Arc::new(Mutex::new(TimelineClock::new(setup.policy.interval))),
            disk_check: Arc::default(),
            secret: secret.clone(),
            cipher,
            master_dir: setup.master_dir.clone(),
            scratch_dir: sibling(&files_beside(member, setup.is_local_copy), "-test-restore"),
            directories: Directories {
                seams: member.seams().clone(),
                open_engine,
                format: Arc::new(MemberFiles),
            },
            policy: setup.policy,
            last_rotation: setup.last_rotation,
            status: setup.status.clone(),
            tasks: tasks.clone(),
            is_local_copy: setup.is_local_copy,
        })
    }

    /// The date on this master.
    pub(super) fn now(&self) -> Timestamp {
        date(&self.member)
    }

    /// The context of another generation.
    pub(super) fn in_generation(&self, generation: u32) -> Self {
        let name = self.names(&self.secret).name(generation);
        Self {
            timeline: Timeline::new(self.target.child(&name)),
            name,
            generation,
            diverged: CancellationToken::new(),
            clock: Arc::new(Mutex::new(TimelineClock::new(self.policy.interval))),
            ..self.clone()
        }
    }

    /// The names of this cluster's timelines under a secret.
    pub(super) fn names(&self, secret: &Secret) -> Names {
        Names::new(self.member.cluster_id(), &self.archive_id, &secret.id())
    }

    /// The generations that the target holds under a secret, ascending.
    pub(super) async fn generations(&self, secret: &Secret) -> Result<Vec<u32>> {
        let (names, folders) = (self.names(secret), self.target.folders().await?);
        let mut found = Vec::from_iter(folders.iter().filter_map(|name| names.generation(name)));
        found.sort_unstable();
        Ok(found)
    }

    /// A journal that starts at the current revision.
    pub(super) fn journal(&self) -> Arc<Journal> {
        let keys = |dir: &PathBuf| KeyFiles::new(dir, &self.secret);
        self.journal_with(self.master_dir.as_ref().map(keys))
    }

    pub(super) fn journal_with(&self, keys: Option<KeyFiles>) -> Arc<Journal> {
        let journal = Journal::new(&self.member, self.hashes.clone(), keys);
        journal.mark();
        Arc::new(journal)
    }

    /// Keeps a journal up to date until the tasks are cancelled.
    pub(super) fn spawn_journal(&self, journal: Arc<Journal>) {
        let following = async move { journal.follow().await };
        let following = self.tasks.token().run_until_cancelled_owned(following);
        self.tasks.spawn("journal", following);
    }

    /// Lists and authenticates the backups, and sets the timeline's clock by the newest.
    pub(super) async fn read_backups(&self) -> Result<Backups> {
        let mut backups = self.timeline.read_backups().await?;
        backups.authenticate(&self.timeline.backups, &self.name, &self.secret);
        lock(&self.clock).observe(backups.good.last(), Instant::now(), self.now());
        Ok(backups)
    }

    /// Fails if the target's disk is not mounted, and records whether backups on it will last.
    pub(super) async fn check_disk(&self) -> Result<()> {
        let Some(dir) = self.target.directory() else {
            return Ok(());
        };
        let _only = self.disk_check.lock().await;
        let data_dir = files_beside(&self.member, self.is_local_copy);
        let checked = self
            .tasks
            .blocking(move || disk::check_target(&dir, &data_dir))
            .await;
        let hazard = match checked {
            Ok(hazard) => hazard,
            Err(error @ ArchiveError::NotMounted { .. }) => {
                self.status.found(None, &[]);
                return Err(error);
            }
            // A backup on a disk that could not be checked is better than none.
            Err(error) => Some(error.to_string()),
        };
        self.status.set_hazard(hazard.as_deref());
        Ok(())
    }

    /// Fails if a write of `bytes` would leave too little space in a directory.
    pub(super) async fn check_space(&self, bytes: u64, usage: Usage) -> Result<()> {
        let Some(dir) = self.timeline.root.directory() else {
            return Ok(());
        };
        // All of the copy stops as early as segments do, which leaves room for the target's test restore.
        let usage = if self.is_local_copy {
            let store_bytes = self.member.mvcc().sizes().live_bytes;
            Usage::Segment { store_bytes }
        } else {
            usage
        };
        let master_dir = self.master_dir.clone();
        let check = move || space::prepare(&dir, bytes, usage, master_dir.as_deref());
        self.tasks.blocking(check).await
    }

    /// Waits until this member has every committed write.
    pub(super) async fn read_barrier(&self) -> Result<()> {
        const ACTION: &str = "catch up with the store's leader";
        let passed = timeout(STORE_TIMEOUT, self.member.read_barrier()).await;
        let passed = passed.map_err(ArchiveError::failed(ACTION))?;
        passed.map_err(ArchiveError::failed(ACTION))
    }

    /// Fails if this member's data is known to be corrupt.
    pub(super) fn check_member(&self) -> Result<()> {
        match self.member.is_quarantined() {
            true => Err(ArchiveError::failed("read the store")(
                raft_store::Error::Quarantined,
            )),
            false => Ok(()),
        }
    }
}
