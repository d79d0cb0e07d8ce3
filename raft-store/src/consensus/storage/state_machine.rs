//! The applied state as openraft sees it.

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use std::{io, iter};

use futures::{FutureExt, Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use seams::{Disk, Tasks, lock};
use tokio::sync::{RwLock, watch};
use tokio::time::{Instant, sleep};

use super::databases::Databases;
use super::snapshot::SnapshotDir;
use crate::consensus::types::{
    Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig, decode_membership, encode_membership,
    log_id, position,
};
use crate::engine::{Damage, Engine, EngineError, Finding, OpenEngine, Scan, Space};
use crate::error::Error;
use crate::metrics::{Metrics, SLOW_APPLY_SECONDS};
use crate::mvcc::{self, Mvcc, Outcome};
use crate::position::LogPosition;

/// Entries applied in one engine batch. Bounds the time until the first of them is answered.
const APPLY_BATCH_MAX: usize = 1024;

/// Between two looks whether a replaced database is still read.
const CLOSE_PAUSE: Duration = Duration::from_secs(1);

/// The name of a checkpoint, before its number.
const CHECKPOINT_PREFIX: &str = "out-";

pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotDir>;

/// Applies committed entries to the MVCC state, and makes and installs snapshots.
#[derive(Clone)]
pub struct StateMachine {
    pub(crate) mvcc: Mvcc,
    pub(crate) open_engine: OpenEngine,
    pub(crate) damage: Damage,
    disk: Arc<dyn Disk>,
    tasks: Tasks,
    databases: Databases,
    /// Where outgoing snapshots lie.
    snapshots: PathBuf,
    metrics: Arc<Metrics>,
    current: Arc<Mutex<Option<Snapshot>>>,
    /// The applied index when the leader last sent a damaged snapshot.
    rejected_at: Arc<Mutex<Option<u64>>>,
    /// The last index that Raft has submitted for apply. After a repair, the state may be ahead of it.
    submitted: watch::Sender<u64>,
    /// The number of the last checkpoint. Held while one is made: the one begun last stays.
    serial: Arc<Mutex<u64>>,
    /// Held for reading while entries are applied, for writing while wrong data is replaced.
    gate: Arc<RwLock<()>>,
    /// A bug to run with.
    #[cfg(feature = "mutants")]
    pub(crate) purges_before_flush: bool,
}

impl StateMachine {
    /// Wraps an open state. `open_engine` opens the database that a snapshot brings.
    pub fn new(
        mvcc: Mvcc,
        open_engine: OpenEngine,
        disk: Arc<dyn Disk>,
        tasks: Tasks,
        databases: Databases,
        snapshots: PathBuf,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            submitted: watch::Sender::new(mvcc.applied().map_or(0, |at| at.index)),
            mvcc,
            open_engine,
            disk,
            tasks,
            databases,
            snapshots,
            metrics,
            damage: Damage::default(),
            current: Arc::default(),
            rejected_at: Arc::default(),
            serial: Arc::default(),
            gate: Arc::default(),
            #[cfg(feature = "mutants")]
            purges_before_flush: false,
        }
    }

    fn stored_membership(&self) -> io::Result<StoredMembership> {
        match self.mvcc.membership() {
            None => Ok(StoredMembership::default()),
            Some((at, bytes)) => Ok(StoredMembership::new(
                Some(log_id(at)),
                decode_membership(&bytes)?,
            )),
        }
    }

    /// Applies entries: here, if that is quickly done. Raft and its heartbeats may share the thread.
    async fn apply_batch(&self, entries: mvcc::Decoded) -> Result<Vec<Outcome>, EngineError> {
        if !self.mvcc.is_long(&entries) {
            return self.mvcc.apply(entries);
        }
        let mvcc = self.mvcc.clone();
        self.tasks.blocking(move || mvcc.apply(entries)).await
    }

    /// Runs an operation for Raft, to which any error is fatal. If it meets damage, it is repeated after the repair.
    async fn despite_damage<T, F>(&self, operation: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        loop {
            let data_stays = self.gate.read().await;
            let done = operation().await;
            match done.as_ref().err().and_then(|error| self.finding(error)) {
                Some(finding) => self.damage.report(finding),
                None => return done,
            }
            drop(data_stays);
            Box::pin(self.unless_stopped(self.damage.cleared())).await?;
        }
    }

    /// The damage that an error shows. It names the live database in place of a checkpoint: that links to the same
    /// files, and is deleted before the operator reads the message.
    pub(crate) fn finding(&self, error: &io::Error) -> Option<Finding> {
        let mut finding = error.get_ref()?.downcast_ref::<EngineError>()?.finding()?;
        if let Ok(live) = crate::blocking::in_place(|| self.databases.live()) {
            let prefix = self.snapshots.join(CHECKPOINT_PREFIX).display().to_string();
            let parts = finding
                .detail
                .split(&prefix)
                .map(|part| part.trim_start_matches(char::is_numeric));
            finding.detail = Vec::from_iter(parts).join(&live.display().to_string());
        }
        Some(finding)
    }

    /// Reads all files of the live database, past the open engine: that remembers a failure. Blocks.
    pub(crate) fn read_files(&self) -> io::Result<()> {
        let reader = self.mvcc.open_checkpoint(&self.databases.live()?);
        let read = reader.and_then(|reader| reader.map_or(Ok(()), |all| Scan::new(all).finish()));
        read.map_err(io::Error::other)
    }

    async fn unless_stopped(&self, wait: impl Future<Output = ()>) -> io::Result<()> {
        tokio::select! {
            biased;
            () = wait => Ok(()),
            () = self.tasks.cancelled() => Err(io::Error::other(Error::Stopped)),
        }
    }

    /// Applies those of the entries that the state lacks: a peer's database may have brought the first ones.
    async fn apply_missing(&self, batch: &[Entry], awaited: &[bool]) -> io::Result<Vec<Outcome>> {
        let applied = self.mvcc.applied().map(|at| at.index);
        let held = batch.partition_point(|entry| Some(entry.log_id.index) <= applied);
        let input = batch[held..]
            .iter()
            .map(|entry| (position(&entry.log_id), to_mvcc(&entry.payload)));
        let input = mvcc::Decoded::from(Vec::from_iter(input));
        self.apply_batch(input.answering(awaited[held..].iter().copied()))
            .await
            .map_err(io::Error::other)
    }

    /// Makes a checkpoint of the state as it is now, and keeps it as the current snapshot.
    pub(crate) fn checkpoint(&self) -> io::Result<Snapshot> {
        self.disk.create_dir_all(&self.snapshots)?;
        let mut serial = lock(&self.serial);
        *serial += 1;
        let path = self.snapshots.join(format!("{CHECKPOINT_PREFIX}{serial}"));
        if self.disk.exists(&path)? {
            self.disk.remove_dir_all(&path)?;
        }
        let applied = self.mvcc.applied();
        // Its removal also cleans up after a failure.
        let files = SnapshotDir::of_own(
            path,
            self.disk.clone(),
            self.mvcc.clone(),
            self.damage.clone(),
        );
        let made = self
            .mvcc
            .checkpoint(files.path())
            .map_err(io::Error::other)?;
        if made.applied < applied {
            return Err(io::Error::other(EngineError::corrupt(
                Space::Meta,
                "its files are older than the applied state",
            )));
        }
        // The log is purged up to the checkpoint's position next, and the checkpoint itself does
        // not outlive a restart: the live database must hold as much, durably.
        #[cfg(feature = "mutants")]
        let flushed = !self.purges_before_flush;
        #[cfg(not(feature = "mutants"))]
        let flushed = true;
        if flushed {
            self.mvcc.flush().map_err(io::Error::other)?;
        }
        let membership = match made.membership {
            None => StoredMembership::default(),
            Some((at, bytes)) => {
                StoredMembership::new(Some(log_id(at)), decode_membership(&bytes)?)
            }
        };
        let snapshot = Snapshot {
            meta: SnapshotMeta {
                last_log_id: made.applied.map(log_id),
                last_membership: membership,
            },
            snapshot: files,
        };
        *lock(&self.current) = Some(snapshot.clone());
        Ok(snapshot)
    }

    pub(in crate::consensus) fn note_damaged_snapshot(&self) {
        *lock(&self.rejected_at) = Some(*self.mvcc.applied_watch().borrow());
    }

    /// Whether nothing was applied since the leader sent a damaged snapshot.
    pub(crate) fn waits_for_sound_snapshot(&self) -> bool {
        *lock(&self.rejected_at) == Some(*self.mvcc.applied_watch().borrow())
    }

    /// Makes the received database the live one.
    fn install(&self, applied: Option<LogPosition>, incoming: &SnapshotDir) -> io::Result<()> {
        let index = |at: Option<LogPosition>| at.map(|at| at.index);
        assert!(
            index(self.mvcc.applied()) <= index(applied),
            "a snapshot would rewind the state to {applied:?}"
        );
        let path = self
            .databases
            .adopt(incoming.path(), &Databases::name_for(applied))?;
        // Read whole before it takes the place of the live one: the peer's disk may be damaged.
        let loaded = self.load(&path, applied).inspect_err(|_| {
            // It would take room until the next start, and so would that of the next attempt.
            if let Err(error) = self.databases.remove(&path) {
                tracing::warn!(%error, "could not remove an unused database");
            }
        })?;
        let former = self.databases.live()?;
        if self.damage.detail().is_some() {
            self.databases.keep_damaged(&former)?;
        }
        self.databases.make_live(&path)?;
        let replaced = self.mvcc.replace(loaded);
        self.damage.clear();
        self.tasks.spawn(
            "removal of a database",
            self.clone().remove_once_closed(former, replaced),
        );
        self.checkpoint()?;
        Ok(())
    }

    fn load(&self, path: &Path, applied: Option<LogPosition>) -> io::Result<mvcc::Loaded> {
        let engine = (self.open_engine)(path).map_err(io::Error::other)?;
        let loaded = mvcc::Loaded::read(engine).map_err(io::Error::other)?;
        if loaded.applied() != applied {
            return Err(io::Error::other(format!(
                "the database in {} is not the snapshot that was offered",
                path.display()
            )));
        }
        Ok(loaded)
    }

    /// Removes a database that was replaced, once nobody reads it any more. What is left when the
    /// member stops is swept at its next start.
    async fn remove_once_closed(self, path: PathBuf, engine: Weak<dyn Engine>) {
        let mut closed = false;
        // It closes its files after its last reader let go: a pause more.
        while !std::mem::replace(&mut closed, engine.strong_count() == 0) {
            tokio::select! {
                () = self.tasks.cancelled() => return,
                () = sleep(CLOSE_PAUSE) => {}
            }
        }
        let (databases, removed) = (self.databases.clone(), path.clone());
        match self
            .tasks
            .blocking(move || databases.remove(&removed))
            .await
        {
            Ok(()) => tracing::info!(path = %path.display(), "removed a replaced database"),
            Err(error) => tracing::warn!(%error, "could not remove a replaced database"),
        }
    }

    /// Replaces this member's data by a peer's, which must be at least as new. `fetch` gets the
    /// index that is needed and brings a snapshot; nothing is applied meanwhile, and what the new
    /// data holds already is skipped afterwards.
    pub(crate) async fn resync<F>(&self, fetch: impl FnOnce(u64) -> F) -> io::Result<()>
    where
        F: Future<Output = io::Result<(SnapshotDir, Option<LogPosition>)>>,
    {
        let _nothing_is_applied = self.gate.write().await;
        let needed = self.mvcc.applied().map_or(0, |at| at.index);
        let (snapshot, applied) = fetch(needed).await?;
        if applied.is_none_or(|last| last.index < needed) {
            return Err(io::Error::other(
                "the peer's data is older than this member's",
            ));
        }
        let this = self.clone();
        self.tasks
            .blocking(move || this.install(applied, &snapshot))
            .await
    }
}

fn to_mvcc(
    payload: &EntryPayload<crate::consensus::types::Command, crate::consensus::types::Membership>,
) -> mvcc::Entry {
    match payload {
        EntryPayload::Blank => mvcc::Entry::Blank,
        EntryPayload::Normal(command) => mvcc::Entry::Command(command.0.clone()),
        EntryPayload::Membership(membership) => {
            mvcc::Entry::Membership(encode_membership(membership))
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.mvcc.applied().map(log_id), self.stored_membership()?))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            // Not `ready_chunks`, which makes room for a full batch each time.
            let ready = iter::from_fn(|| entries.next().now_or_never().flatten());
            let items = iter::once(first).chain(ready).take(APPLY_BATCH_MAX);
            let (batch, responders): (Vec<_>, Vec<_>) = items.collect::<io::Result<_>>()?;
            let awaited: Vec<bool> = responders.iter().map(Option::is_some).collect();
            let begun = Instant::now();
            let outcomes = self
                .despite_damage(|| self.apply_missing(&batch, &awaited))
                .await?;
            let took = begun.elapsed();
            self.submitted
                .send_replace(batch.last().map_or(0, |entry: &Entry| entry.log_id.index));
            self.metrics.apply.observe_duration(took);
            if took.as_secs_f64() > SLOW_APPLY_SECONDS {
                self.metrics.slow_applies.inc();
            }
            let unknown = iter::repeat_n(Err(Error::Timeout), batch.len() - outcomes.len());
            for (responder, outcome) in responders.into_iter().zip(unknown.chain(outcomes)) {
                if let Some(responder) = responder {
                    responder.send(outcome);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotDir,
    ) -> Result<(), io::Error> {
        self.submitted
            .send_replace(meta.last_log_id.map_or(0, |id| id.index));
        // A member with wrong data that fetches a peer's may have newer data than this by now.
        let _nothing_is_fetched = self.gate.write().await;
        let applied = self.mvcc.applied().map(|at| at.index);
        if applied >= meta.last_log_id.map(|id| id.index) {
            tracing::info!(
                ?applied,
                "ignored a snapshot at or before the applied index"
            );
            return Ok(());
        }
        let this = self.clone();
        let wanted = meta.last_log_id.as_ref().map(position);
        let position = |id: LogId| position(&id).to_string();
        let replaced = self.mvcc.applied().map(|at| at.to_string());
        self.metrics.snapshot_applying.inc();
        let installed = self
            .tasks
            .blocking(move || this.install(wanted, &snapshot))
            .await;
        self.metrics.snapshot_applying.dec();
        installed?;
        let last = meta.last_log_id.map(position);
        tracing::info!(?last, ?replaced, "installed a snapshot");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(lock(&self.current).clone())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotDir;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let checkpoint = || {
            let this = self.clone();
            self.tasks.blocking(move || this.checkpoint())
        };
        let snapshot = self.despite_damage(checkpoint).await?;
        // Raft would purge entries that it has yet to submit.
        let last = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let mut submitted = self.submitted.subscribe();
        self.unless_stopped(submitted.wait_for(|index| *index >= last).map(drop))
            .await?;
        Ok(snapshot)
    }
}
