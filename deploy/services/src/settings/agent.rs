//! The task of a master that reports its settings and takes part in changes: observe, plan, apply.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use apiserver::instance::Api;
use apiserver_protocol::request::Query;
use async_trait::async_trait;
use client::errors::chain;
use deploy::backup::Secret;
use deploy::config::{BackupConfig, ServerConfig};
use deploy::master::change::rollout::{Position, Step, Version, View, plan};
use deploy::master::change::{Directory, Payload, Slot, Snapshot, Update};
use raft_store::member::Member;
use seams::{Duty, Tasks};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::board::{self, Board};
use super::observer::Observation;
use crate::pacer::Pacer;
use crate::records::prefixed;
use crate::store_key::{local_read, watch};

/// Between turns while there is work. Changes of the record end the wait.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
/// Between checks for edits by hand.
const FILES_INTERVAL: Duration = Duration::from_secs(2);
/// Between turns otherwise. A catch-up that failed without a known cause is retried after it.
const IDLE_INTERVAL: Duration = Duration::from_secs(300);
/// A master counts as ready once it has been for this long, so that clients return before the next one stops.
const MIN_READY: Duration = Duration::from_secs(2);

/// How a master's process starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// With `server.yaml`.
    #[default]
    Normal,
    /// With the staged settings of a version, which it gives up unless it is ready within the timeout.
    Candidate(Version, Duration),
    /// With `server.yaml`, after that version has failed for this reason.
    Reverted(Version, String),
}

/// The process of a master.
#[async_trait]
pub trait Process: Send + Sync {
    /// Its directory.
    fn directory(&self) -> &Directory;
    /// How it started.
    fn start(&self) -> &Start;
    /// The settings that it started with.
    fn running(&self) -> &Snapshot;
    /// Checks that it could start with these settings, and write to a new audit log if that is among `to_probe`. It blocks.
    fn validate(&self, config: &ServerConfig, to_probe: &[String]) -> Result<()>;
    /// Checks that it could back up to the target of these settings. It has a deadline.
    async fn probe_backup_target(&self, config: &ServerConfig, tasks: &Tasks) -> Result<()>;
    /// Takes over the values that change without a restart.
    fn reload(&self, config: &ServerConfig);
    /// Ends the timeout of a candidate.
    fn confirm(&self);
    /// Begins a graceful restart.
    fn restart(&self, start: Start);
}

/// Runs the agent until the tasks end.
pub fn follow(process: Arc<dyn Process>, member: &Member, api: &Arc<Api>, tasks: &Tasks) {
    let (member, api, mut nonce) = (member.clone(), api.clone(), [0; 8]);
    member.seams().rng.fill(&mut nonce);
    let duty = Duty::new("settings", "follow the cluster's settings").quiet();
    tasks.supervise(duty, move |tasks, evidence| {
        let mut agent = Agent {
            process: process.clone(),
            nonce: u64::from_le_bytes(nonce),
            member: member.clone(),
            api: api.clone(),
            tasks: tasks.clone(),
            files: Arc::default(),
            staged: None,
            interrupted: None,
            idle_since: None,
            ready_since: None,
            tidied: None,
        };
        let pacer = Pacer::new(evidence, member.seams());
        pacer.run(tasks, async move |pacer| agent.round(pacer).await)
    });
}

struct Agent {
    process: Arc<dyn Process>,
    nonce: u64,
    member: Member,
    api: Arc<Api>,
    tasks: Tasks,
    files: Arc<Observation>,
    /// The version that was staged since the files last changed, and the result.
    staged: Option<(Version, Position)>,
    /// The version with which the previous process ended without giving a reason.
    interrupted: Option<Version>,
    /// When the last turn ended, if it left nothing to do.
    idle_since: Option<Instant>,
    ready_since: Option<Instant>,
    /// The record's revision and the secret's ID at the last [`Agent::tidy`].
    tidied: Option<(i64, String)>,
}

impl Agent {
    /// One turn. Returns the wait for the next.
    async fn round(&mut self, pacer: &mut Pacer) -> Result<Duration> {
        self.ready_since.take_if(|_| pacer.is_failing);
        let paused = self.idle_since.take().map(|since| since.elapsed());
        if paused >= Some(IDLE_INTERVAL) {
            (self.staged, self.interrupted) = (None, None);
        }
        pacer.wake_on_change(watch(&self.member, local_read(board::RECORD)).await?);
        // Key files are reported at once, so that masters do not seem to differ after a rotation.
        let mut rotations = watch(&self.member, prefixed(crate::keys::PREFIX)).await?;
        self.observe().await;
        if self.turn(pacer).await? {
            return Ok(self.member.seams().clock.until_tick(BUSY_INTERVAL));
        }
        let (files, member, tasks) = (self.files.clone(), self.member.clone(), self.tasks.clone());
        pacer.wake_on(async move {
            loop {
                let tick = member.seams().clock.until_tick(FILES_INTERVAL);
                timeout(tick, rotations.next()).await.ok().transpose()?;
                let files = files.clone();
                if tasks.blocking(move || files.is_outdated()).await {
                    return Ok(());
                }
            }
        });
        self.idle_since = Some(Instant::now());
        Ok(IDLE_INTERVAL)
    }

    /// Reads the files again if they have changed.
    async fn observe(&mut self) {
        let (last, cluster) = (self.files.clone(), self.member.cluster_id());
        let read = self.blocking(move |process| {
            last.is_outdated()
                .then(|| last.next(process.directory(), process.running(), cluster))
        });
        if let Some(files) = read.await {
            (self.files, self.staged) = (Arc::new(files), None);
            // A candidate runs with settings that are newer than its `server.yaml`.
            if let (Some(config), None) = (&self.files.config, self.candidate()) {
                self.process.reload(config);
            }
        }
    }

    /// Returns whether there is more to do.
    async fn turn(&mut self, pacer: &mut Pacer) -> Result<bool> {
        let member = self.member.clone();
        let board = Board::read(&member, async { Ok(member.members(true).await?) }).await?;
        let unchanged = pacer.unchanged_for(board.revision);
        let (record, position) = (&board.record, self.position(&board).await?);
        let mut report = self.files.report.clone();
        (report.release, report.candidate) = (member.own_release().version, self.candidate());
        let mut can_catch_up = report.applied < record.version();
        if let (Position::Failed(why), None) = (&position, &record.change) {
            report
                .problem
                .get_or_insert_with(|| format!("it cannot apply the last change: {why}"));
            can_catch_up = false;
        }
        board.reports.submit(&member, member.id(), &report).await?;
        if !can_catch_up
            && report.candidate.is_none()
            && record.change.is_none()
            && record.turn.is_none()
        {
            self.ready_since = None;
            return self.tidy(&board).await.map(|()| false);
        }
        let mut view = self.view(&board, position, unchanged).await;
        if view.is_ready && record.turn.is_none_or(|turn| turn.member != view.id) {
            self.process.confirm();
        }
        if plan(record, &view).depends_on_quorum(record) {
            let acknowledging = member.acknowledging().await?;
            for peer in &mut view.peers {
                peer.is_acknowledging = acknowledging.contains(&peer.id);
            }
        }
        self.apply(&board, plan(record, &view)).await.map(|()| true)
    }

    fn candidate(&self) -> Option<Version> {
        match self.process.start() {
            Start::Candidate(version, _) if *version > self.files.report.applied => Some(*version),
            _ => None,
        }
    }

    async fn position(&mut self, board: &Board) -> Result<Position> {
        let Some(applied) = self.files.applied else {
            return Ok(Position::Failed(
                self.files.report.problem.clone().unwrap_or_default(),
            ));
        };
        let target = board.record.target();
        if applied >= target || self.candidate() == Some(target) {
            return Ok(Position::Running);
        }
        let own_turn = board
            .record
            .turn
            .filter(|turn| turn.member == self.member.id());
        if let Some(turn) = own_turn.filter(|turn| turn.process != self.nonce) {
            self.interrupted = turn.candidate;
        }
        let position = match (self.process.start(), &self.staged) {
            (Start::Reverted(version, why), _) if *version == target => {
                Position::Failed(why.clone())
            }
            _ if self.interrupted == Some(target) => {
                Position::Failed("it stopped before it became ready with the change".into())
            }
            (_, Some((version, position))) if *version == target => position.clone(),
            _ => self.stage(board).await?,
        };
        self.staged = Some((target, position.clone()));
        Ok(position)
    }

    /// Only the store's failures are errors.
    async fn stage(&self, board: &Board) -> Result<Position> {
        let sealed = self.fetch(board, board.record.target()).await?;
        let (sizes, has_candidate) = (self.member.mvcc().sizes(), self.candidate().is_some());
        let to_probe = board.record.settings_to_probe(self.member.id());
        let staged = self.blocking(move |process| {
            let directory = process.directory();
            directory.stage(&open(directory, sealed)?)?;
            let (config, snapshot) = directory.candidate()?;
            process.validate(&config, &to_probe)?;
            let (quota, used) = (config.store.quota_backend_bytes.0, sizes.live_bytes);
            let least = raft_store::member::disk::space::least_quota(used);
            ensure!(
                quota == sizes.quota_bytes || quota >= least,
                "quota-backend-bytes leaves no room: the store holds {used} bytes, which need at least {least}"
            );
            if let Some(problem) = &snapshot.problem {
                bail!("{problem}");
            }
            let needing_restart = snapshot.needing_restart(process.running());
            // A change may repeat the values that are in use, as when it comes from a file.
            let current = directory.current().ok().map(|(_, current)| current);
            let mut target_settings = to_probe.iter().filter(|key| BackupConfig::is_target_setting(key));
            let is_new_target = target_settings.any(|key| {
                needing_restart.contains(key)
                    || current
                        .as_ref()
                        .is_none_or(|it| snapshot.differs_in(key, it))
            });
            Ok((config, !needing_restart.is_empty(), is_new_target))
        });
        let (config, needs_restart, is_new_target) = match staged.await {
            Ok(staged) => staged,
            Err(error) => return Ok(Position::Failed(chain(error.as_ref()))),
        };
        if is_new_target
            && let Err(error) = self.process.probe_backup_target(&config, &self.tasks).await
        {
            return Ok(Position::Failed(chain(error.as_ref())));
        }
        Ok(if needs_restart || has_candidate {
            Position::NeedsRestart
        } else {
            Position::Running
        })
    }

    async fn view(&mut self, board: &Board, position: Position, unchanged: Duration) -> View {
        let readiness = apiserver::health::answer(&self.api, "/readyz", &Query::default()).await;
        let is_ready = readiness.is_some_and(|reply| reply.status().is_success());
        self.ready_since = is_ready.then(|| self.ready_since.unwrap_or_else(Instant::now));
        let releases = self.member.releases().await;
        let mut peers = board.peers(&Vec::from_iter(releases.iter().map(|one| one.member)));
        // The check costs a log entry, so it waits until a step depends on it.
        for peer in &mut peers {
            peer.is_acknowledging = true;
        }
        View {
            id: self.member.id(),
            process: self.nonce,
            applied: self.files.report.applied,
            candidate: self.candidate(),
            position,
            is_ready: self
                .ready_since
                .is_some_and(|since| since.elapsed() >= MIN_READY),
            peers,
            unchanged,
        }
    }

    async fn apply(&mut self, board: &Board, step: Step) -> Result<()> {
        let record = &board.record;
        match step {
            Step::Wait => {}
            Step::Store(next) => {
                let is_stored = board.replace(&self.member, &next, Vec::new()).await?;
                if let (true, Some((_, reason))) =
                    (is_stored && next.failed != record.failed, next.failed)
                {
                    tracing::warn!(reason, "rolling back the change of the settings");
                }
            }
            Step::Restart(candidate) => {
                tracing::info!(candidate, "restarting for a change of the settings");
                let start =
                    candidate.map(|version| Start::Candidate(version, record.ready_timeout()));
                self.process.restart(start.unwrap_or_default());
                self.tasks.cancelled().await;
            }
            Step::Commit => {
                self.process.confirm();
                let (cluster, version) = (self.member.cluster_id(), record.version());
                let sealed = self.fetch(board, version).await?;
                // The commit deletes whatever else was staged.
                self.staged = None;
                let commit = self.blocking(move |process| {
                    let directory = process.directory();
                    anyhow::Ok(directory.commit(&open(directory, sealed)?, cluster, version)?)
                });
                commit.await?;
                tracing::info!(version, "wrote the change of the settings to server.yaml");
            }
        }
        Ok(())
    }

    /// Deletes what a failed change left, and reseals the values after a rotation of the backup secret.
    async fn tidy(&mut self, board: &Board) -> Result<()> {
        let state = Some((board.revision, self.files.report.secret_id.clone()));
        if self.tidied == state || self.files.applied.is_none() {
            return Ok(());
        }
        self.blocking(|process| process.directory().discard())
            .await?;
        for (key, version) in board.record.values() {
            let sealed = board.value(&self.member, &key, version).await?;
            let slot = board.slot(&key, version);
            // A value that does not open is reported by the master that needs it.
            let resealed = self.blocking(move |process| {
                let dir = process.directory().path();
                let (payload, used) = Payload::open(dir, &slot, sealed?).ok()?;
                let current = Secret::ensure(dir)
                    .ok()
                    .filter(|current| *current != used)?;
                payload.seal(&current).ok()
            });
            if let Some(sealed) = resealed.await {
                // This write, or the one that came first, begins the next turn.
                let values = vec![(key, version, sealed)];
                return board
                    .replace(&self.member, &board.record, values)
                    .await
                    .map(drop);
            }
        }
        self.tidied = state;
        Ok(())
    }

    /// The values that take this master to a version.
    async fn fetch(&self, board: &Board, to: Version) -> Result<Sealed> {
        let mut values = Vec::new();
        for (key, version) in board.record.between(self.files.report.applied, to) {
            let sealed = board.value(&self.member, &key, version).await?;
            values.push((board.slot(&key, version), sealed));
        }
        Ok(values)
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Process) -> T + Send + 'static,
    ) -> T {
        let process = self.process.clone();
        self.tasks.blocking(move || work(&*process)).await
    }
}

type Sealed = Vec<(Slot, Option<Vec<u8>>)>;

fn open(directory: &Directory, values: Sealed) -> Result<Vec<Update>> {
    let mut updates = Vec::new();
    for (slot, sealed) in values {
        let key = slot.key.clone();
        let sealed =
            sealed.with_context(|| format!("the store lacks the value of {key}: set it again"))?;
        let (payload, _) =
            Payload::open(directory.path(), &slot, sealed).with_context(|| key.clone())?;
        updates.push(Update {
            key,
            version: slot.version,
            payload,
        });
    }
    Ok(updates)
}
