//! Optimistic attempts: how one ends, and how it proves that its configuration was current.
//!
//! An attempt collects the keys that it depends on in a [`ReadSet`]. A write compares them in its
//! transaction. Rejections, dry runs and no-op updates check them in a read-only transaction.

use std::time::Duration;

use api::minor::Minor;
use api::status::{Cause, Status};
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{ReadSet, WriteError};
use raft_store::pb::mvccpb::KeyValue;
use raft_store::release;
use seams::Backoff;
use tokio::time::{Instant, sleep_until};

use super::Call;

/// The bounds of the pause between two attempts.
pub(super) const BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(4), Duration::from_millis(250));
/// The cause that marks a restart.
const RESTART: &str = "ConfigurationChanged";

/// Whether a call failed because its row, its minor, or the admission of its action, is out of date. The
/// caller starts again from the request's body; the cache has caught up.
pub fn is_restart(status: &Status) -> bool {
    let mut causes = status.details.causes.iter();
    status.code == 409 && causes.any(|cause| cause.kind == RESTART)
}

/// Why an attempt did not commit.
pub(super) enum Refusal {
    /// It was rejected, which stands if the object and the configuration were current.
    Final(Box<Status>),
    /// The store failed, or the write is committed and only its response failed.
    Failed(Box<Status>),
    /// The object has changed; this is its current state.
    Changed(Option<KeyValue>),
    /// Another compare failed.
    Needs,
}

impl From<Box<Status>> for Refusal {
    fn from(status: Box<Status>) -> Self {
        Self::Final(status)
    }
}

impl Call<'_> {
    /// The keys that the call as a whole depends on. Each attempt starts from them.
    pub(super) fn read_set(&self) -> ReadSet {
        let reads = self.admitted.clone();
        // An eviction stores no field of its body, and a restart would charge the budget twice.
        if self.minor < Minor::NEWEST && self.info.subresource != "eviction" {
            reads.add(release::KEY, self.level_revision);
        }
        for (key, revision) in self.row.hooks.iter().filter_map(|hook| hook.depends_on()) {
            reads.add(key.to_string(), revision);
        }
        reads
    }

    /// Whether no key of `reads` has changed in the store.
    pub(super) async fn is_current(&self, reads: &ReadSet) -> Outcome<bool> {
        let writer = &self.context.storage.writer;
        let is_current = writer.is_current(reads, self.deadline).await;
        is_current.map_err(|error| failure::of_store(&error))
    }

    /// The status for a request that was rejected before its first attempt: `status` if the row is
    /// current, else a restart.
    pub async fn confirm_refusal(&self, status: Box<Status>) -> Box<Status> {
        match self.check_row().await {
            Ok(()) => status,
            Err(other) => other,
        }
    }

    async fn check_row(&self) -> Outcome<()> {
        if self.is_current(&self.read_set()).await? {
            return Ok(());
        }
        self.await_cache().await?;
        let why = "the resource's configuration changed during the request; please try again";
        let mut status = Status::conflict(self.of(), &self.info.name, why);
        status.details.causes.push(Cause {
            kind: RESTART.to_string(),
            message: why.to_string(),
            field: String::new(),
        });
        Err(status.into())
    }

    async fn await_cache(&self) -> Outcome<()> {
        let caught_up = self.context.storage.cache.catch_up(self.deadline).await;
        caught_up.map_err(|error| failure::of_read(&error))?;
        Ok(())
    }

    /// Returns a rejection if it was based on current configuration, else prepares a retry.
    pub(super) async fn reject_or_settle(
        &self,
        status: Box<Status>,
        reads: &ReadSet,
        backoff: &mut Backoff,
    ) -> Outcome<()> {
        match self.is_current(reads).await? {
            true => Err(status),
            false => self.settle(&self.info.name, backoff).await,
        }
    }

    /// Prepares the retry after a failed compare: catches up with the store and backs off.
    pub(super) async fn settle(&self, name: &str, backoff: &mut Backoff) -> Outcome<()> {
        self.memo.count_retry();
        self.check_fence(name).await?;
        self.check_row().await?;
        self.await_cache().await?;
        let jitter = u32::try_from(self.context.seams.rng.next_u64() % 1000).unwrap_or_default();
        let next = Instant::now() + backoff.next_exact() * jitter / 1000;
        if next >= self.deadline {
            return Err(failure::of_deadline());
        }
        sleep_until(next).await;
        Ok(())
    }

    /// Rejects a request whose fencing token is stale.
    async fn check_fence(&self, name: &str) -> Outcome<()> {
        let Some(fence) = self.context.fence_of(self.headers)? else {
            return Ok(());
        };
        let writer = &self.context.storage.writer;
        let found = writer.read(&fence.key, self.deadline).await;
        let found = found.map_err(|error| failure::of_store(&error))?;
        if found.map_or(0, |pair| pair.mod_revision) == fence.revision {
            return Ok(());
        }
        Err(failure::of_stale_fence(self.of(), name, &fence))
    }

    pub(super) fn refusal(&self, name: &str, error: WriteError) -> Refusal {
        match error {
            WriteError::Changed(found) => Refusal::Changed(found),
            WriteError::Needs => Refusal::Needs,
            error => Refusal::Failed(failure::of_write(self.of(), name, &error)),
        }
    }
}
