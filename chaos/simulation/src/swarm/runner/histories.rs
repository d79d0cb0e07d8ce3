//! Plays operators who begin other histories, and checks the promises of `docs/design/epochs.md` and of the archive:
//!
//! - Only an operator or an old disk splits a cluster. Once the faults have ended, at most one side commits. A drill does not stop its original.
//! - No member sets its data aside unless an operator has replaced its cluster in place.
//! - Every restore yields a state that a member has had. Without a lost write, the archive stays one.
//! - In the end one command makes a side serve, and that side's state becomes the latest in its target.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use backups::archive::{Point, Replayed, list};
use jiff::Timestamp;
use raft_store::member::FailureKind;
use raft_store::member::history::in_place;
use raft_store::member::history::takeover::TakeoverError;

use super::commands::{Shell, read};
use super::{Checked, Runner};
use crate::cluster::{Begin, DATA_DIR};
use crate::sites::site_of;
use crate::situations::{DRILL_HALTED, MEMBER_EXITED, MEMBER_FOLLOWED, STATE_RESTORED};
use crate::swarm::archiving::{Archiving, Write};
use crate::swarm::{Action, Backups, Mutant, Scenario};
use crate::world::block_on;

/// For the first election and the first backup.
const START: Duration = Duration::from_secs(6);
/// Two sides learn of each other within 20 s.
const CONTACT_BOUND: Duration = Duration::from_secs(25);
/// For a refusal, which may have to wait for a probe.
const FORCE_TIMEOUT: Duration = Duration::from_secs(3);
const SAMPLE: Duration = Duration::from_secs(4);
/// For a backup that supersedes the other sides' folders.
const LATEST_BOUND: Duration = Duration::from_secs(90);
const LATEST_POLL_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Histories {
    pub(super) members: Rc<Archiving>,
    /// A write of the side that has served since the last heal, while no fault has struck.
    undisturbed: Option<Write>,
    has_drill: bool,
    has_restored_elsewhere: bool,
    has_replaced_in_place: bool,
    /// Whether an operator or an old disk may have begun another history.
    may_have_forked: bool,
    has_compacted: bool,
    /// The seconds by which the hosts' wall clocks are ahead.
    skews: BTreeMap<usize, i64>,
}

impl Histories {
    pub(super) fn new(members: Rc<Archiving>) -> Self {
        Self {
            members,
            undisturbed: None,
            has_drill: false,
            has_restored_elsewhere: false,
            has_replaced_in_place: false,
            may_have_forked: false,
            has_compacted: false,
            skews: BTreeMap::new(),
        }
    }
}

impl Runner {
    fn histories(&mut self) -> &mut Histories {
        self.histories.as_mut().expect("a scenario with backups")
    }

    pub(super) fn play_histories(&mut self, scenario: &Scenario) -> Checked {
        self.start_clients();
        self.idle(START)?;
        self.histories().undisturbed = self.sample_writes()?;
        self.drives.iter_mut().for_each(|drive| drive.mark_sound());
        for (delay, action) in &scenario.steps {
            self.idle(Duration::from_millis(*delay))?;
            tracing::info!(target: "raft_store::nemesis", at = ?self.sim.elapsed(), %action);
            if self.act_on_histories(*action)? {
                self.situations.add(&action.situation(), 1);
            }
        }
        let is_healed = scenario
            .steps
            .last()
            .is_some_and(|(_, last)| *last == Action::Heal);
        if !is_healed {
            self.heal_histories()?;
        }
        let survivor = self.choose_survivor()?;
        self.check_latest(survivor)?;
        self.check_restores()
    }

    /// Returns whether the action was possible.
    fn act_on_histories(&mut self, action: Action) -> Checked<bool> {
        let is_spare = |host| !self.present().contains(&host);
        let is_drill = matches!(action, Action::Restore(host, _) if is_spare(host));
        let done = match action {
            Action::Check => return self.check_restores().map(|()| true),
            Action::Heal => return self.heal_histories().map(|()| true),
            Action::RollBack(host) if !is_spare(host) => self.roll_back(host),
            Action::Force(host) => self.force(host)?,
            Action::BreakAuthority(host, fault) => {
                self.histories().members.targets[host].set_fault(site_of(host), fault);
                Ok(())
            }
            Action::Recover(host) if !is_spare(host) => self.run_stopped(host, Shell::recover),
            Action::Choose(host) => self.choose(host),
            Action::Restore(host, age) => self.restore(host, age),
            Action::RestoreInPlace(host, age) => self.restore_in_place(host, age),
            Action::RollBack(_) | Action::Recover(_) => return Ok(false),
            Action::Kill(host) | Action::PowerOff(host) if is_spare(host) => return Ok(false),
            _ => self.inject(action).context("it is impossible"),
        };
        if let Err(error) = &done {
            tracing::info!(target: "raft_store::nemesis", "skipped: {error:#}");
        }
        let histories = self.histories();
        histories.has_drill |= is_drill && done.is_ok();
        if !is_drill && !matches!(action, Action::BreakAuthority(..)) {
            histories.undisturbed = None;
        }
        if let Action::Clock(host, seconds) = action {
            histories.skews.insert(host, seconds);
        }
        histories.has_compacted |= matches!(action, Action::Compact | Action::CompactAll);
        histories.may_have_forked |= done.is_ok()
            && matches!(
                action,
                Action::RollBack(_)
                    | Action::Force(_)
                    | Action::Recover(_)
                    | Action::Choose(_)
                    | Action::Restore(..)
                    | Action::RestoreInPlace(..)
            );
        Ok(done.is_ok())
    }

    fn shell(&mut self, host: usize) -> Shell {
        let skew = self.histories().skews.get(&host).copied().unwrap_or(0);
        Shell::on(host, &self.drives[host].disk, self.dice.bits(), skew)
    }

    fn run_stopped(
        &mut self,
        host: usize,
        command: impl FnOnce(&Shell) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.kill(host);
        let outcome = command(&self.shell(host));
        self.start(host);
        outcome
    }

    /// Raft survives one old disk. That of a sole voter is a quorum, which only the archive and the target can notice.
    fn roll_back(&mut self, host: usize) -> anyhow::Result<()> {
        ensure!(self.faults.reverted.is_none(), "another disk is old");
        self.faults.reverted = Some(host);
        self.kill(host);
        let outcome = self.drives[host].roll_back();
        self.start(host);
        Ok(outcome?)
    }

    /// The inner error is a refusal. A takeover that is interrupted or still under way may complete.
    fn force(&mut self, host: usize) -> Checked<anyhow::Result<()>> {
        if self.member(host).is_none() {
            return Ok(Err(anyhow::anyhow!("it does not run")));
        }
        let outcome = self.call(host, FORCE_TIMEOUT, async |member| {
            member.take_over(&member.plan_takeover().await?, true).await
        })?;
        Ok(match outcome {
            None | Some(Ok(()) | Err(TakeoverError::Interrupted(_))) => Ok(()),
            Some(Err(refusal)) => Err(refusal.into()),
        })
    }

    fn choose(&mut self, host: usize) -> anyhow::Result<()> {
        let member = self.member(host).context("it does not run")?;
        ensure!(
            member.takeover_status().split || member.leader().is_none(),
            "it serves"
        );
        drop(member);
        self.histories().has_replaced_in_place = true;
        self.run_stopped(host, Shell::choose)
    }

    /// Reads from the target, or else from one of its folders, as an operator does after an error.
    fn read_point(
        &mut self,
        host: usize,
        age: u64,
    ) -> anyhow::Result<(Replayed, tempfile::TempDir)> {
        let point = match age {
            0 => Point::Latest,
            _ => Point::Time(Timestamp::now() - Duration::from_millis(age)),
        };
        let sources = self.histories().members.targets[host].sources();
        let found = sources.iter().find_map(|source| read(source, point).ok());
        found.context("no folder has the point")
    }

    fn restore(&mut self, host: usize, age: u64) -> anyhow::Result<()> {
        ensure!(self.member(host).is_none(), "it runs");
        // Two restored clusters know each other's addresses only through a target.
        let histories = self.histories();
        let is_shared = histories.members.backups == Backups::Shared;
        ensure!(
            is_shared || !histories.has_restored_elsewhere,
            "it is the second"
        );
        let (state, _scratch) = self.read_point(0, age)?;
        self.histories().has_restored_elsewhere = true;
        let mut former_peers = state.source.header().peer_urls;
        former_peers.retain(|_| self.layout.mutant != Some(Mutant::RestoreProbesNobody));
        self.kill(host);
        self.drives[host].wipe();
        self.hosts.borrow_mut().slots[host].begin = Begin::Join { learner: false };
        self.run_stopped(host, |shell| shell.restore(state, &former_peers))
    }

    fn restore_in_place(&mut self, host: usize, age: u64) -> anyhow::Result<()> {
        ensure!(self.present().contains(&host), "it has no member");
        let revision = self
            .member(host)
            .map_or(0, |member| member.mvcc().revision());
        let (state, _scratch) = self.read_point(host, age)?;
        self.histories().has_replaced_in_place = true;
        self.run_stopped(host, |shell| shell.restore_in_place(state, revision))
    }

    /// As the process and its systemd unit do. A member that exits stays down until the next start.
    pub(super) fn supervise_histories(
        &mut self,
        host: usize,
        stopped: Option<(FailureKind, String)>,
    ) -> Checked {
        let Some((kind, why)) = stopped else {
            return Ok(());
        };
        tracing::info!(target: "raft_store::nemesis", host, why, "stopped");
        let pending = in_place::pending(&self.drives[host].disk, DATA_DIR.as_ref());
        let follows = pending
            .map_err(|error| format!("harness: {error}"))?
            .is_some();
        if follows && !self.histories().has_replaced_in_place {
            return Err(format!(
                "dropped: m{host} sets its data aside without a command: {why}"
            ));
        }
        self.situations.add(MEMBER_FOLLOWED, follows.into());
        if follows || kind == FailureKind::Passing {
            self.start(host);
        } else {
            self.situations.add(MEMBER_EXITED, 1);
            self.inject(Action::Kill(host));
        }
        Ok(())
    }

    fn heal_histories(&mut self) -> Checked {
        self.end_faults();
        self.faults = Default::default();
        let histories = self.histories();
        histories.skews.clear();
        histories
            .members
            .targets
            .iter()
            .for_each(|target| target.repair());
        self.idle(CONTACT_BOUND)?;
        let is_split = self
            .hosts
            .borrow()
            .running()
            .any(|(_, member)| member.takeover_status().split);
        if is_split && !self.histories().may_have_forked {
            return Err(
                "split: there are two histories, although no operator has begun one".to_owned(),
            );
        }
        let serving = self.sample_writes()?;
        let histories = self.histories();
        let original = std::mem::replace(&mut histories.undisturbed, serving);
        let had_drill = std::mem::take(&mut histories.has_drill);
        if let Some(original) = original {
            if serving.is_none_or(|write| write.cluster != original.cluster) {
                return Err(format!(
                    "drill: {original:x?} had no fault, and now {serving:x?} commits"
                ));
            }
            self.situations.add(DRILL_HALTED, had_drill.into());
        }
        self.drives.iter_mut().for_each(|drive| drive.mark_sound());
        self.check_restores()
    }

    /// The last write of the next seconds. It fails if two sides take turns.
    fn sample_writes(&mut self) -> Checked<Option<Write>> {
        let writes = self.histories().members.writes.clone();
        writes.borrow_mut().clear();
        self.idle(SAMPLE)?;
        let mut turns = writes.borrow().clone();
        turns.dedup_by_key(|write| write.epoch);
        // The members of one side learn of a takeover one after the other.
        if turns.len() > 3 {
            return Err(format!("split: two sides commit: {:x?}", &turns[..2]));
        }
        Ok(writes.borrow().last().copied())
    }

    /// Gives the command of the manual if no side serves, and stops the others.
    fn choose_survivor(&mut self) -> Checked<Write> {
        if self.histories().undisturbed.is_none() {
            let hosts = self.present();
            let kinds: [fn(usize) -> Action; 3] = [Action::Choose, Action::Recover, |host| {
                Action::RestoreInPlace(host, 0)
            }];
            let mut has_acted = false;
            for command in kinds
                .iter()
                .flat_map(|kind| hosts.iter().copied().map(kind))
            {
                has_acted = has_acted || self.act_on_histories(command)?;
            }
            self.heal_histories()?;
        }
        let survivor = self.histories().undisturbed;
        let survivor =
            survivor.ok_or("liveness: no side serves after the operator has chosen one")?;
        for host in self.present() {
            if self
                .member(host)
                .is_none_or(|member| member.cluster_id() != survivor.cluster)
            {
                self.inject(Action::Kill(host));
            }
        }
        Ok(survivor)
    }

    fn check_latest(&mut self, survivor: Write) -> Checked {
        let members = self.histories().members.clone();
        let leader = self
            .hosts
            .borrow()
            .leader()
            .ok_or("liveness: the leader is gone")?;
        let end = self.sim.elapsed() + LATEST_BOUND;
        loop {
            self.idle(LATEST_POLL_INTERVAL)?;
            let latest = read(&members.targets[leader].sources()[0], Point::Latest);
            let latest = latest.map(|(state, _)| state.source.header());
            let has_write = latest.as_ref().is_ok_and(|header| {
                header.cluster_id == survivor.cluster && header.revision >= survivor.revision
            });
            if has_write {
                return Ok(());
            }
            if self.sim.elapsed() >= end {
                return Err(format!("latest: it lacks {survivor:x?}: {latest:x?}"));
            }
        }
    }

    /// Restores the end and a random point of each target and folder. A restore may fail.
    fn check_restores(&mut self) -> Checked {
        let members = self.histories().members.clone();
        let is_shared = members.backups == Backups::Shared;
        let count = if is_shared { 1 } else { members.targets.len() };
        for source in members.targets[..count]
            .iter()
            .flat_map(|target| target.sources())
        {
            let age = Duration::from_millis(self.dice.below(30_000) as u64);
            for point in [Point::Latest, Point::Time(Timestamp::now() - age)] {
                let Ok((mut state, _scratch)) = read(&source, point) else {
                    continue;
                };
                if !members
                    .has_existed(&mut *state.source)
                    .map_err(|error| format!("restore: {error:#}"))?
                {
                    return Err(format!(
                        "restore: {source} yields a state that never existed, {}",
                        state.reached
                    ));
                }
                self.situations.add(STATE_RESTORED, 1);
            }
            let folders = block_on(list(&source)).map_err(|error| format!("restore: {error}"))?;
            let histories = self.histories();
            if is_shared
                && folders.len() > 1
                && !histories.may_have_forked
                && !histories.has_compacted
            {
                return Err("archive: a new one has begun, although no write was lost".to_owned());
            }
        }
        Ok(())
    }
}
