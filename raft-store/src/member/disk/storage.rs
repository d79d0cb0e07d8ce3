//! Opens the log and the database at a member's start, and repairs them if they are damaged.
//!
//! A failed read may pass, so the start reads again until it has lasted. Entries that cannot be read are given up only
//! if a peer has them.

use std::io;
use std::path::Path;
use std::time::Duration;

use seams::{Backoff, Tasks};
use tokio::time::{Instant, sleep};

use super::repair::{self, LASTING};
use super::sound_copy::{NoCopy, Sources};
use crate::consensus::storage::databases::Databases;
use crate::consensus::storage::state_machine::StateMachine;
use crate::consensus::types::{applied_membership, log_id_from_pb, members_of, position};
use crate::engine::{EngineError, Evidence, Finding};
use crate::member::membership::advice;
use crate::member::start::WAL_DIR;
use crate::member::{Config, FailureKind, Identity, StartError, exists};
use crate::mvcc::{self, Mvcc, MvccConfig};
use crate::position::LogPosition;
use crate::replay::{self, ReplayError};
use crate::wal::{Salvage, Vote, Wal, WalConfig, WalError, completion};
use crate::{blocking, damaged_copies};

/// A repaired log while it is written, and once it is complete.
const UNFINISHED_WAL_DIR: &str = "wal.tmp";
pub(in crate::member) const REPAIRED_WAL_DIR: &str = "wal.repaired";
/// After this time without a donor the start fails, so that the service manager shows why.
const DONOR_TIMEOUT: Duration = Duration::from_secs(120);
const DONOR_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// Why an attempt to open the storage failed.
enum OpenError {
    /// Another copy of the database would help.
    Damage(Finding),
    Other(StartError),
}

impl From<StartError> for OpenError {
    fn from(error: StartError) -> Self {
        Self::Other(error)
    }
}

pub(in crate::member) struct Storage<'a> {
    pub(in crate::member) config: &'a Config,
    pub(in crate::member) identity: &'a Identity,
    /// See `first_revision`.
    pub(in crate::member) first_revision: Option<i64>,
    pub(in crate::member) databases: &'a Databases,
    pub(in crate::member) wal_config: WalConfig,
    pub(in crate::member) log_tasks: &'a Tasks,
    pub(in crate::member) sources: Sources,
    pub(in crate::member) state_machine: &'a (dyn Fn(Mvcc) -> StateMachine + Sync),
}

impl Storage<'_> {
    /// Returns the log, and a state with all entries that the log marks as committed.
    pub(in crate::member) async fn open(mut self) -> Result<(Wal, StateMachine), StartError> {
        self.adopt_repaired_log()
            .map_err(self.failed("repair the log in"))?;
        let mut may_repair = self.identity.has_log;
        let started = Instant::now();
        let mut pauses = DONOR_BACKOFF;
        loop {
            let age = started.elapsed();
            let live = self.databases.live().map_err(self.failed("read"))?;
            let error = match self.try_open(&live, age >= LASTING).await {
                Ok(opened) => return Ok(opened),
                Err(OpenError::Other(error)) => error,
                Err(OpenError::Damage(Finding { evidence, detail })) => {
                    let detail = format!("the database {} is damaged: {detail}", live.display());
                    let is_unreadable = evidence == Evidence::Unreadable;
                    if is_unreadable && (age < LASTING || !may_repair) {
                        StartError::Cluster(detail)
                    } else if !may_repair {
                        StartError::Directory(detail)
                    } else if let Err(error) =
                        self.replace_database(&live, &detail, is_unreadable).await
                    {
                        error
                    } else {
                        may_repair = false;
                        continue;
                    }
                }
            };
            let patience = match &error {
                // It waits for a peer, or for its disk.
                StartError::Cluster(_) => DONOR_TIMEOUT,
                error if error.kind() == FailureKind::Directory => LASTING,
                _ => Duration::ZERO,
            };
            if age >= patience {
                return Err(error);
            }
            tracing::warn!(%error, "cannot open the data directory; reading it again");
            sleep(pauses.next_exact()).await;
        }
    }

    /// Also does all that Raft's start would do with the database, since nothing could repair it then.
    async fn try_open(
        &mut self,
        live: &Path,
        has_lasted: bool,
    ) -> Result<(Wal, StateMachine), OpenError> {
        if self.identity.has_log && !exists(&*self.sources.seams.disk, &self.dir().join(WAL_DIR))? {
            return Err(self.log_is_missing().into());
        }
        let log = match self.sources.wal.clone().map_or_else(|| self.open_log(), Ok) {
            Err(error) if error.damage().is_none() => return Err(StartError::from(error).into()),
            log => log,
        };
        self.sources.wal = log.as_ref().ok().cloned();
        let mvcc = blocking::in_place(|| self.open_database(live))
            .map_err(|error| self.classify(error.into()))?;
        let wal = match log {
            Ok(wal) => wal,
            Err(error) => self.repair_log(error, &mvcc, has_lasted).await?,
        };
        self.sources.wal = Some(wal.clone());
        if let Some(committed) = wal.committed().max(wal.purged()) {
            blocking::in_place(|| replay::apply(&wal, &mvcc, committed.index))
                .map_err(|error| self.classify(error))?;
        }
        // Entry 0 is in a restored database too, which has had no log yet.
        let applied = mvcc.applied().filter(|at| at.index > 0);
        if applied.is_some() && wal.vote().is_none() && wal.last().is_none() {
            return Err(self.log_is_missing().into());
        }
        let is_beyond_log = |at: LogPosition| wal.position_of(at.index) != Some(at);
        let needs_snapshot = wal.purged().is_some() || mvcc.applied().is_some_and(is_beyond_log);
        let state_machine = (self.state_machine)(mvcc);
        if needs_snapshot {
            blocking::in_place(|| state_machine.checkpoint()).map_err(
                |error| match state_machine.finding(&error) {
                    Some(finding) => OpenError::Damage(finding),
                    None => self.failed("write a checkpoint in")(error).into(),
                },
            )?;
        }
        if let Some(applied) = applied {
            align(&wal, applied, self.identity.member_id)
                .await
                .map_err(self.failed("write the log in"))?;
        }
        Ok((wal, state_machine))
    }

    fn classify(&self, error: ReplayError) -> OpenError {
        match error {
            ReplayError::Log(error) => self.failed("read the log in")(error).into(),
            ReplayError::Engine(error) => match error.finding() {
                Some(finding) => OpenError::Damage(finding),
                None => StartError::from(error).into(),
            },
            ReplayError::Gap(_) => OpenError::Damage(Finding {
                evidence: Evidence::BadContents,
                detail: error.to_string(),
            }),
        }
    }

    fn open_log(&self) -> Result<Wal, WalError> {
        let dir = self.dir().join(WAL_DIR);
        Ok(Wal::open(
            &dir,
            &self.sources.seams,
            self.log_tasks,
            self.wal_config.clone(),
        )?
        .0)
    }

    fn open_database(&self, path: &Path) -> Result<Mvcc, EngineError> {
        let engine = (self.sources.open_engine)(path)?;
        if let Some(revision) = self.first_revision {
            mvcc::rebase(engine.as_ref(), revision)?;
        }
        let limits = &self.config.limits;
        Mvcc::open(
            engine,
            MvccConfig {
                quota_bytes: limits.quota_bytes,
                ring_bytes: limits.ring_bytes,
            },
        )
    }

    async fn replace_database(
        &self,
        live: &Path,
        detail: &str,
        is_unreadable: bool,
    ) -> Result<(), StartError> {
        let wal = self.sources.wal.as_ref();
        let needed = wal.and_then(Wal::purged).map_or(0, |purged| purged.index);
        let (files, applied) = self.sources.obtain(needed).await.map_err(|why| {
            let reason = repair::no_sound_database(detail, why, wal, self.dir());
            match why {
                NoCopy::Alone if !is_unreadable => StartError::Directory(reason),
                _ => StartError::Cluster(reason),
            }
        })?;
        tracing::error!(detail, "repairing the database before the start");
        let install = || {
            let path = self
                .databases
                .adopt(files.path(), &Databases::name_for(applied))?;
            self.databases.keep_damaged(live)?;
            self.databases.make_live(&path)?;
            self.databases.sweep()
        };
        blocking::in_place(install).map_err(self.failed("repair the database in"))
    }

    async fn repair_log(
        &self,
        error: WalError,
        mvcc: &Mvcc,
        has_lasted: bool,
    ) -> Result<Wal, StartError> {
        let seams = &self.sources.seams;
        let dir = self.dir().join(WAL_DIR);
        let salvage = blocking::in_place(|| Salvage::read(&dir, seams, mvcc.applied()));
        let salvage = salvage.map_err(self.failed("read the log in"))?;
        let Some(detail) = error.damage().filter(|_| salvage.is_bounded) else {
            return Err(error.into());
        };
        let is_unreadable = salvage.has_unreadable_pages || seams::names_passing_error(&detail);
        if is_unreadable && !has_lasted {
            return Err(StartError::Cluster(format!(
                "the Raft log is unreadable: {detail}"
            )));
        }
        if let Some(floor) = salvage.floor() {
            let loss = repair::no_sound_log(salvage.last(), floor, self.dir());
            let reason = format!("the Raft log is damaged: {detail}. It {loss}");
            let is_certain = has_lasted && !is_unreadable;
            if !is_unreadable && !self.has_peers(mvcc) {
                return Err(StartError::Directory(reason));
            }
            if !is_certain && !self.peer_has(floor).await {
                return Err(StartError::Cluster(reason));
            }
        }
        let lost_up_to = salvage.floor().map(|floor| floor.to_string());
        tracing::error!(detail, lost_up_to, "repairing the damaged Raft log");
        let replace = async {
            let unfinished = self.dir().join(UNFINISHED_WAL_DIR);
            if seams.disk.exists(&unfinished)? {
                seams.disk.remove_dir_all(&unfinished)?;
            }
            salvage
                .write(
                    &unfinished,
                    seams,
                    self.wal_config.clone(),
                    self.identity.member_id,
                )
                .await?;
            damaged_copies::keep(&*seams.disk, self.dir(), &dir, "log")?;
            seams
                .disk
                .rename(&unfinished, &self.dir().join(REPAIRED_WAL_DIR))?;
            self.adopt_repaired_log()
        };
        replace.await.map_err(self.failed("repair the log in"))?;
        Ok(self.open_log()?)
    }

    /// Puts a complete repaired log in place, also after a crash at any point of this.
    fn adopt_repaired_log(&self) -> io::Result<()> {
        let disk = &self.sources.seams.disk;
        let repaired = self.dir().join(REPAIRED_WAL_DIR);
        if !disk.exists(&repaired)? {
            return Ok(());
        }
        disk.sync_dir(self.dir())?;
        let dir = self.dir().join(WAL_DIR);
        if disk.exists(&dir)? {
            disk.remove_dir_all(&dir)?;
        }
        disk.rename(&repaired, &dir)?;
        disk.sync_dir(self.dir())
    }

    /// Whether a peer has this entry, or is part of a quorum and thus needs nothing of this member's log.
    async fn peer_has(&self, entry: LogPosition) -> bool {
        let replies = self.sources.describe().await;
        let mut logs = replies.values().filter_map(|reply| reply.log.as_ref());
        logs.any(|log| {
            let last = log.last.map(|last| position(&log_id_from_pb(&last)));
            log.hears_quorum || last >= Some(entry)
        })
    }

    fn has_peers(&self, mvcc: &Mvcc) -> bool {
        let membership = applied_membership(mvcc).unwrap_or_default();
        !self.sources.peer_urls.is_empty()
            || membership.is_some_and(|known| members_of(&known).len() > 1)
    }

    fn log_is_missing(&self) -> StartError {
        StartError::Directory(format!(
            "the log of member {:x} is missing from {}: without it the member must not vote. To \
             rejoin, {}",
            self.identity.member_id,
            self.dir().display(),
            advice::replace(self.identity.member_id, self.dir())
        ))
    }

    fn dir(&self) -> &Path {
        &self.config.data_dir
    }

    fn failed(&self, action: &'static str) -> impl FnOnce(io::Error) -> StartError {
        move |error| StartError::io(action, self.dir(), error)
    }
}

/// Makes the log continue a database. A peer's may be ahead of the vote and the log, and contradict entries that were
/// never committed. After a crash at any point, the log still has or covers each committed entry that it had.
async fn align(wal: &Wal, applied: LogPosition, own_id: u64) -> io::Result<()> {
    if wal.vote().is_none_or(|vote| vote.term < applied.term) {
        let (done, durable) = completion();
        let vote = Vote {
            term: applied.term,
            node: own_id,
            committed: false,
        };
        wal.save_vote(vote, done);
        durable.await?;
    }
    match wal.position_of(applied.index) {
        Some(entry) if entry == applied => return Ok(()),
        Some(_) => {
            let (done, durable) = completion();
            wal.truncate_after(applied.index.checked_sub(1), done);
            durable.await?;
        }
        None => {}
    }
    wal.purge(applied);
    Ok(())
}

#[cfg(test)]
mod tests {
    use seams::Seams;

    use super::*;
    use crate::wal::LogRecord;

    #[tokio::test]
    async fn an_aligned_log_reaches_the_database_and_keeps_only_what_continues_it() {
        let at = |term, index| LogPosition { term, index };
        for (applied, last) in [
            (at(1, 2), at(1, 4)),
            (at(1, 9), at(1, 9)),
            (at(2, 3), at(2, 3)),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let seams = Seams::real();
            let tasks = seams.tasks();
            let config = WalConfig {
                segment_bytes: 64 << 10,
                ..WalConfig::default()
            };
            let (wal, _) = Wal::open(dir.path(), &seams, &tasks, config).unwrap();
            let record = |index| LogRecord {
                position: at(1, index),
                kind: 0,
                payload: Default::default(),
            };
            let (done, durable) = completion();
            wal.append((0..5).map(record).collect(), done);
            durable.await.unwrap();
            align(&wal, applied, 7).await.unwrap();
            assert_eq!(wal.last(), Some(last));
            tasks.shutdown().await;
        }
    }
}
