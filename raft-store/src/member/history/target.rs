//! Compares this member's epoch with the log in a shared backup target, and records it there.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use seams::{Backoff, error_chain, lock};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use super::takeover::Mode;
use crate::consensus::history::takeovers;
use crate::consensus::types::applied_membership;
use crate::epoch::{Entry, Epoch, LATE_AFTER, Log};
use crate::member::Member;
use crate::member::membership::advice;
use crate::pb::etcdserverpb::RangeRequest;
use crate::release::CONFINED;

/// A random value that names the cluster's log. Backups carry it to the clusters that are restored from them.
///
/// It is created at `finalize`, so a copy that rehearses the upgrade gets a log of its own.
pub const LOG_NAME_KEY: &str = "/trireme/epochs";
/// The deadline of one call to the target.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a starting member waits for the target.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// The pauses between rounds. They are short after a change of the leader, which may have begun an epoch.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
/// A member that has read the log within this time needs no other member to tell it of the entries.
const READ_AGE_MAX: Duration = Duration::from_secs(60);

/// Why a [`SharedTarget`] gave no answer.
pub type AccessError = Box<dyn std::error::Error + Send + Sync>;

/// Logs of epochs, by name, that the masters of all sites reach. Calls may be cancelled at any point.
#[async_trait]
pub trait SharedTarget: Send + Sync {
    /// The whole log. It has every entry that was created before the call.
    async fn read(&self, name: &[u8]) -> Result<Log, AccessError>;
    /// Creates an entry, unless one has that number. Only a later read tells which it was.
    async fn append(&self, name: &[u8], number: u64, entry: &Entry) -> Result<(), AccessError>;
    /// Tests that the target lets only one writer create an object.
    async fn probe(&self) -> Result<(), AccessError>;
    /// Deletes the member's registration with the arbiter of release 0.3.0, which then grants nothing.
    async fn unregister(&self, cluster: u64, member: u64) -> Result<(), AccessError>;
}

/// Why a member could not use its log.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum TargetError {
    #[error("this member has no shared backup target")]
    Missing,
    #[error("the backup target records no epoch before `trireme upgrade finalize`")]
    NotFinalized,
    #[error("the cluster has not recorded its epoch yet")]
    Unnamed,
    #[error("the store failed: {0}")]
    Store(String),
    #[error("the backup target failed: {0}")]
    Failed(String),
    #[error("the backup target did not respond")]
    Timeout,
    #[error(
        "the backup target has a later epoch than this cluster. If a copy of the cluster or of a master's disk made that, \
         stop the copy and delete the target's folders arbiter/epochs-*"
    )]
    Overtaken,
}

#[derive(Default)]
pub(in crate::member) struct State {
    /// When the member last read the log.
    read_at: Mutex<Option<Instant>>,
    /// The clusters that had entries then.
    recorded: Mutex<BTreeSet<u64>>,
    /// Why the latest round failed.
    problem: Mutex<Option<String>>,
}

/// The log of a member's cluster.
pub(super) struct OpenLog<'a> {
    member: &'a Member,
    target: &'a dyn SharedTarget,
    name: String,
}

impl OpenLog<'_> {
    /// Reads the log, and learns from it.
    pub(super) async fn read(&self) -> Result<Log, TargetError> {
        let began = self.member.wall_micros();
        let log = self.call(self.target.read(self.name.as_bytes())).await?;
        self.member.learn_from_log(&log, began);
        Ok(log)
    }

    /// Tries to create the entry that follows `log`.
    pub(super) async fn append(&self, log: &Log, epoch: Epoch) -> Result<(), TargetError> {
        let entry = Entry {
            nonce: self.member.seams().rng.next_u64().max(1),
            written_at: log.stamp(self.member.wall_micros()),
            epoch,
            is_retired: false,
        };
        self.call(self.target.append(self.name.as_bytes(), log.next, &entry))
            .await
    }

    /// Reports a failure. Only a whole round clears that.
    async fn call<T>(
        &self,
        request: impl Future<Output = Result<T, AccessError>>,
    ) -> Result<T, TargetError> {
        call(request)
            .await
            .inspect_err(|error| self.member.report_target(Some(error)))
    }

    pub(super) async fn probe(&self) -> Result<(), TargetError> {
        call(self.target.probe()).await
    }
}

async fn call<T>(call: impl Future<Output = Result<T, AccessError>>) -> Result<T, TargetError> {
    let result = timeout(CALL_TIMEOUT, call).await;
    let result = result.map_err(|_| TargetError::Timeout)?;
    result.map_err(|error| TargetError::Failed(error_chain(&*error)))
}

/// Runs until it is dropped.
pub(in crate::member) async fn watch(member: Member) {
    let config = member.config();
    if config.shared_target.is_none() && !config.names_epoch_log {
        return;
    }
    let mut leader = member.leader_watch();
    let mut pauses = PAUSES;
    let mut may_be_registered = config.takeover == Mode::Arbiter;
    loop {
        leader.mark_unchanged();
        let mut outcome = member.synchronize().await;
        // A master of 0.3.0 would take over without a look at the log, in which this one records nothing yet.
        if may_be_registered
            && outcome == Err(TargetError::NotFinalized)
            && let Some(target) = &config.shared_target
        {
            match call(target.unregister(member.cluster_id(), member.id())).await {
                Ok(()) => may_be_registered = false,
                Err(error) => outcome = Err(error),
            }
        }
        member.report_target(outcome.as_ref().err());
        if member.leader().is_some() {
            member.prepare_takeover(outcome).await;
        }
        tokio::select! {
            () = sleep(pauses.next_exact()) => {}
            Ok(()) = leader.changed() => pauses.reset(),
        }
    }
}

impl Member {
    fn log_name(&self) -> Result<String, TargetError> {
        if self.directory_level() < CONFINED {
            return Err(TargetError::NotFinalized);
        }
        let request = RangeRequest {
            key: LOG_NAME_KEY.into(),
            ..RangeRequest::default()
        };
        let mut found = self.mvcc().range(&request).map_err(store_failed)?;
        let found = found.kvs.pop().ok_or(TargetError::Unnamed)?;
        Ok(String::from_utf8_lossy(&found.value).into_owned())
    }

    pub(super) fn remember_log_name(&self) {
        if let Ok(name) = self.log_name() {
            self.lineage().log_name = Some(name);
        }
    }

    /// Needs no quorum.
    pub(super) fn open_log(&self) -> Result<OpenLog<'_>, TargetError> {
        let name = self.log_name()?;
        let target = self.config().shared_target.as_deref();
        Ok(OpenLog {
            member: self,
            target: target.ok_or(TargetError::Missing)?,
            name,
        })
    }

    /// The log and the time of the read, if the target responds in time. A start goes on without it.
    pub(super) async fn fetch_log_at_start(&self) -> Option<(Log, i64)> {
        let (open, began) = (self.open_log().ok()?, self.wall_micros());
        let read = open.call(open.target.read(open.name.as_bytes()));
        let outcome = timeout(START_TIMEOUT, read).await;
        let outcome = outcome.inspect_err(|_| self.report_target(Some(&TargetError::Timeout)));
        Some((outcome.ok()?.ok()?, began))
    }

    /// Takes in a log whose read began at `read_at`.
    pub(super) fn learn_from_log(&self, log: &Log, read_at: i64) {
        let (checked_at, quorum) = (self.checked_at(), self.quorum());
        self.update_view(|view, committed| view.learn_log(log, checked_at, quorum, committed));
        *lock(&self.0.target.recorded) = log.epochs().map(|epoch| epoch.cluster).collect();
        *lock(&self.0.target.read_at) = Some(Instant::now());
        self.note_checked(read_at);
    }

    /// The other clusters that stop for this one: those that it has outlived and, while it has no rival, all that read its log.
    pub fn defeated_clusters(&self) -> BTreeSet<u64> {
        let view = self.view();
        let mut clusters = view.own.outlived;
        if view.rivals.is_empty() && self.has_read_target_lately() {
            clusters.extend(&*lock(&self.0.target.recorded));
        }
        clusters.remove(&view.own.cluster);
        clusters
    }

    pub(super) fn checked_at(&self) -> i64 {
        self.lineage().checked_at
    }

    /// Moves the saved time in steps, since each costs a write. It also follows a clock that was set back.
    fn note_checked(&self, now: i64) {
        let mut known = self.lineage();
        if !(0..LATE_AFTER).contains(&now.saturating_sub(known.checked_at)) {
            known.checked_at = now;
        }
    }

    pub(super) fn has_read_target_lately(&self) -> bool {
        lock(&self.0.target.read_at).is_some_and(|at| at.elapsed() < READ_AGE_MAX)
    }

    /// Obeys the log, and records this member's epoch if it has a quorum.
    async fn synchronize(&self) -> Result<Log, TargetError> {
        if self.log_name() == Err(TargetError::Unnamed) && self.leader().is_some() {
            self.name_log().await.map_err(store_failed)?;
        }
        self.remember_log_name();
        let open = self.open_log().inspect_err(|error| {
            // If a target is configured later, its existing entries count as late.
            if *error == TargetError::Missing && self.leader().is_some() {
                self.note_checked(self.wall_micros());
            }
        })?;
        let log = self.record(&open, open.read().await?).await?;
        if log.has_unheeded(&self.view()) {
            return Err(TargetError::Overtaken);
        }
        Ok(log)
    }

    /// Returns the log as it is afterwards.
    async fn record(&self, open: &OpenLog<'_>, log: Log) -> Result<Log, TargetError> {
        self.obey().await;
        let own = self.epoch();
        let needs_quorum = log.lacks(&own) || log.takeover_after(&own).is_some();
        // Without a quorum its epoch may have ended, and an emptied target must not show that one as the latest.
        if !needs_quorum || self.leader().is_none() || self.read_barrier().await.is_err() {
            return Ok(log);
        }
        let own = self.applied_epoch().map_err(store_failed)?;
        if let Some(later) = log.takeover_after(&own) {
            return Err(self.found_copied_disk(later));
        }
        if log.lacks(&own) {
            open.append(&log, own).await?;
        }
        open.read().await
    }

    /// After a read barrier, Raft's metrics may still lag behind this.
    fn applied_epoch(&self) -> crate::Result<Epoch> {
        let membership = applied_membership(self.mvcc())
            .map_err(|error| crate::Error::Internal(error.to_string()))?
            .ok_or(crate::Error::NoLeader)?;
        Ok(Epoch {
            takeovers: takeovers(&membership).to_vec(),
            ..self.epoch()
        })
    }

    /// Stops this member, unless the `later` takeover is that of a copy, which began while this cluster served.
    fn found_copied_disk(&self, later: &Entry) -> TargetError {
        if self
            .present_quorum_since()
            .is_some_and(|since| since > later.written_at)
        {
            let dir = &self.config().data_dir;
            self.stop_for_directory(format!(
                "{}. Otherwise the disk under {} was rolled back. To rejoin, {}",
                TargetError::Overtaken,
                dir.display(),
                advice::replace(self.id(), dir)
            ));
        }
        TargetError::Overtaken
    }

    async fn name_log(&self) -> crate::Result<()> {
        let rng = &self.seams().rng;
        let name = format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64());
        self.get_or_create(LOG_NAME_KEY, name.into())
            .await
            .map(drop)
    }

    /// Why this member has not compared its epoch with the target's lately.
    pub(super) fn target_problem(&self) -> Option<String> {
        lock(&self.0.target.problem).clone()
    }

    pub(super) fn report_target(&self, error: Option<&TargetError>) {
        let is_fault = |error: &&TargetError| {
            matches!(
                error,
                TargetError::Failed(_) | TargetError::Timeout | TargetError::Overtaken
            )
        };
        let problem = error.filter(is_fault).map(ToString::to_string);
        let before = std::mem::replace(&mut *lock(&self.0.target.problem), problem.clone());
        if let (None, Some(problem)) = (before, problem) {
            tracing::warn!(
                problem,
                "cannot check that this cluster was not replaced; going on, and checking again later"
            );
        }
    }
}

fn store_failed(error: crate::Error) -> TargetError {
    TargetError::Store(error.to_string())
}
