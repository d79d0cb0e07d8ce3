//! Opens the log and the database at a member's start, and repairs them if they are damaged.

use std::io;
use std::path::Path;
use std::time::Duration;

use seams::{Backoff, Tasks};
use tokio::time::{Instant, sleep};

use super::repair;
use super::sound_copy::{NoCopy, Sources};
use crate::consensus::storage::databases::Databases;
use crate::consensus::storage::state_machine::{StateMachine, is_damage};
use crate::consensus::types::{decode_membership, members_of};
use crate::engine::EngineError;
use crate::member::membership::advice;
use crate::member::start::WAL_DIR;
use crate::member::{Config, Identity, StartError};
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
    Damage(String),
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
        if self.identity.has_log && !self.sources.seams.disk.exists(&self.dir().join(WAL_DIR)) {
            return Err(self.log_is_missing());
        }
        let mut may_repair = self.identity.has_log;
        loop {
            let live = self.databases.live().map_err(self.failed("read"))?;
            let detail = match self.try_open(&live).await {
                Ok(opened) => return Ok(opened),
                Err(OpenError::Other(error)) => return Err(error),
                Err(OpenError::Damage(detail)) => {
                    format!("the database {} is damaged: {detail}", live.display())
                }
            };
            if !std::mem::take(&mut may_repair) {
                return Err(StartError::Directory(detail));
            }
            tracing::error!(detail, "repairing the database before the start");
            self.replace_database(&live, &detail).await?;
        }
    }

    /// Also does all that Raft's start would do with the database, since nothing could repair it then.
    async fn try_open(&mut self, live: &Path) -> Result<(Wal, StateMachine), OpenError> {
        let log = match self.sources.wal.clone().map_or_else(|| self.open_log(), Ok) {
            Err(error) if error.damage().is_none() => return Err(StartError::from(error).into()),
            log => log,
        };
        self.sources.wal = log.as_ref().ok().cloned();
        let mvcc = blocking::in_place(|| self.open_database(live))
            .map_err(|error| self.classify(error.into()))?;
        let wal = match log {
            Ok(wal) => wal,
            Err(error) => self.repair_log(error, &mvcc).await?,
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
            blocking::in_place(|| state_machine.checkpoint()).map_err(|error| {
                match is_damage(&error) {
                    true => OpenError::Damage(state_machine.describe_damage(&error)),
                    false => self.failed("write a checkpoint in")(error).into(),
                }
            })?;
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
            ReplayError::Engine(error) if !error.is_damage() => StartError::from(error).into(),
            damage => OpenError::Damage(damage.to_string()),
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

    async fn replace_database(&self, live: &Path, detail: &str) -> Result<(), StartError> {
        let wal = self.sources.wal.as_ref();
        let needed = wal.and_then(Wal::purged).map_or(0, |purged| purged.index);
        let started = Instant::now();
        let mut pauses = DONOR_BACKOFF;
        let (files, applied) = loop {
            let why = match self.sources.obtain(needed).await {
                Ok(copy) => break copy,
                Err(why) => why,
            };
            let reason = repair::no_sound_database(detail, why, wal, self.dir());
            match why {
                NoCopy::Alone => return Err(StartError::Directory(reason)),
                _ if started.elapsed() > DONOR_TIMEOUT => return Err(StartError::Cluster(reason)),
                _ => sleep(pauses.next_exact()).await,
            }
        };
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

    async fn repair_log(&self, error: WalError, mvcc: &Mvcc) -> Result<Wal, StartError> {
        let seams = &self.sources.seams;
        let dir = self.dir().join(WAL_DIR);
        let salvage = blocking::in_place(|| Salvage::read(&dir, seams, mvcc.applied()));
        let salvage = salvage.map_err(self.failed("read the log in"))?;
        let Some(detail) = error.damage().filter(|_| salvage.is_bounded) else {
            return Err(error.into());
        };
        if let Some(floor) = salvage.floor().filter(|_| !self.has_peers(mvcc)) {
            let loss = repair::no_sound_log(salvage.last(), floor, self.dir());
            return Err(StartError::Directory(format!(
                "the Raft log is damaged: {detail}. It {loss}"
            )));
        }
        let lost_up_to = salvage.floor().map(|floor| floor.to_string());
        tracing::error!(detail, lost_up_to, "repairing the damaged Raft log");
        let replace = async {
            let unfinished = self.dir().join(UNFINISHED_WAL_DIR);
            if seams.disk.exists(&unfinished) {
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
        if !disk.exists(&repaired) {
            return Ok(());
        }
        disk.sync_dir(self.dir())?;
        let dir = self.dir().join(WAL_DIR);
        if disk.exists(&dir) {
            disk.remove_dir_all(&dir)?;
        }
        disk.rename(&repaired, &dir)?;
        disk.sync_dir(self.dir())
    }

    fn has_peers(&self, mvcc: &Mvcc) -> bool {
        let membership = mvcc
            .membership()
            .and_then(|(_, bytes)| decode_membership(&bytes).ok());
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
