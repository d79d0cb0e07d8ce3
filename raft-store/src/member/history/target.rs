//! Compares this member's epoch with the log in a shared backup target, and records it there.

use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use seams::{Backoff, error_chain, lock};
use thiserror::Error;
use tokio::time::{sleep, timeout};

use crate::consensus::history::takeovers;
use crate::consensus::types::decode_membership;
use crate::epoch::{Entry, Epoch, Log};
use crate::member::Member;
use crate::member::membership::advice;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op,
};
use crate::release::CONFINED;
use crate::store::Store;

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
        "the backup target has a later takeover than this cluster. If a copy of a master's disk made that, stop the copy \
         and delete the target's folders arbiter/epochs-*"
    )]
    Overtaken,
}

#[derive(Default)]
pub(in crate::member) struct State {
    /// When the latest successful read began.
    read_at: Mutex<Option<i64>>,
    /// Why the latest round failed.
    problem: Mutex<Option<String>>,
}

/// The log of a member's cluster.
pub(super) struct OpenLog<'a> {
    member: &'a Member,
    target: &'a dyn SharedTarget,
    name: Bytes,
}

impl OpenLog<'_> {
    /// Reads the log, and learns from it.
    pub(super) async fn read(&self) -> Result<Log, TargetError> {
        let member = self.member;
        let began = member.wall_micros();
        let log = call(self.target.read(&self.name)).await?;
        let previous = lock(&member.0.target.read_at).replace(began);
        let previous = previous.filter(|_| member.present_quorum_since().is_some());
        member.update_view(|view, committed| {
            if let Some(read_at) = previous {
                view.outlive_withheld(&log, read_at);
            }
            view.learn(log.epochs(), committed);
        });
        Ok(log)
    }

    /// Tries to create the entry that follows `log`.
    pub(super) async fn append(&self, log: &Log, epoch: Epoch) -> Result<(), TargetError> {
        let entry = Entry {
            nonce: self.member.seams().rng.next_u64().max(1),
            written_at: self.member.wall_micros(),
            epoch,
        };
        call(self.target.append(&self.name, log.next, &entry)).await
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
    if member.config().shared_target.is_none() {
        return;
    }
    let mut leader = member.leader_watch();
    let mut pauses = PAUSES;
    loop {
        leader.mark_unchanged();
        let outcome = member.synchronize().await;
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
    /// Needs no quorum.
    pub(super) fn open_log(&self) -> Result<OpenLog<'_>, TargetError> {
        let target = self.config().shared_target.as_deref();
        let target = target.ok_or(TargetError::Missing)?;
        let request = RangeRequest {
            key: LOG_NAME_KEY.into(),
            ..RangeRequest::default()
        };
        let mut found = self.mvcc().range(&request).map_err(store_failed)?;
        match found.kvs.pop() {
            Some(found) => Ok(OpenLog {
                member: self,
                target,
                name: found.value,
            }),
            None if self.own_release().directory_level < CONFINED => Err(TargetError::NotFinalized),
            None => Err(TargetError::Unnamed),
        }
    }

    /// Learns from the target, if that responds in time. A start goes on without it.
    pub(super) async fn read_target_at_start(&self) {
        let Ok(log) = self.open_log() else { return };
        let outcome = timeout(START_TIMEOUT, log.read()).await;
        self.report_target(outcome.unwrap_or(Err(TargetError::Timeout)).as_ref().err());
    }

    /// Obeys the log, and records this member's epoch if it has a quorum.
    async fn synchronize(&self) -> Result<Log, TargetError> {
        if matches!(self.open_log(), Err(TargetError::Unnamed)) && self.leader().is_some() {
            self.name_log().await.map_err(store_failed)?;
        }
        let open = self.open_log()?;
        let log = open.read().await?;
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
        let (_, encoded) = self.mvcc().membership().ok_or(crate::Error::NoLeader)?;
        let membership = decode_membership(&encoded)
            .map_err(|error| crate::Error::Internal(error.to_string()))?;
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
        let is_absent = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Version.into(),
            key: LOG_NAME_KEY.into(),
            target_union: Some(TargetUnion::Version(0)),
            ..Compare::default()
        };
        let put = request_op::Request::RequestPut(PutRequest {
            key: LOG_NAME_KEY.into(),
            value: format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64()).into(),
            ..PutRequest::default()
        });
        let create = TxnRequest {
            compare: vec![is_absent],
            success: vec![RequestOp { request: Some(put) }],
            failure: Vec::new(),
        };
        self.txn(create, Bytes::new()).await?;
        self.read_barrier().await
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
