//! `trireme config set` and `unset`. The command stores the change and waits. The masters do the work, so killing it
//! changes nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use deploy::master::change::rollout::{Change, Version, restart_blocker};
use deploy::master::change::{Directory, Edits, rules};
use services::settings::{Board, Report};
use tokio::time::Instant;

use super::proposal::Proposal;
use super::{connect, read};
use crate::base::client::{Client, Follower};
use crate::base::output::{complain, say};
use crate::base::this_master::ThisMaster;
use crate::cli::RolloutArguments;
use crate::commands::survey::{self, Survey};

/// How long a master that is restarting may refuse connections or lack a report.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Masters report an edit by hand within this time.
const REPORT_DELAY: Duration = Duration::from_millis(2500);

struct Session {
    client: Client,
    board: Board,
    follower: Follower,
    printed: BTreeSet<String>,
}

pub(super) async fn run(
    master: &ThisMaster,
    directory: &Directory,
    edits: &Edits,
    arguments: &RolloutArguments,
) -> Result<()> {
    ensure!(!edits.is_empty(), "no settings were given: pass KEY=VALUE");
    Proposal::new(directory, edits)?
        .print_warnings(master)
        .await;
    let mut session = Session::open(master, arguments.wait.timeout.0).await?;
    let Some((version, proposal)) = session.propose(master, directory, edits, arguments).await?
    else {
        say("nothing to change");
        return Ok(());
    };
    let followed = session.follow(version).await;
    if let Some(why) =
        followed.context("the masters continue by themselves; see `trireme config diff`")?
    {
        bail!("the change was rolled back: {why}");
    }
    let secret = deploy::backup::Secret::ensure(directory.path())?;
    let now = directory.current()?.1.published(&secret);
    for (key, new) in &proposal.settings {
        say(&match now.get(key).filter(|_| new.digest.is_some()) {
            Some(copy) => format!("{key} is now {}", copy.value),
            // The default of such a setting is not "none", but depends on the cluster.
            None if new.value.is_empty() && matches!(edits.get(key), Some(None)) => {
                format!("{key} has its default again")
            }
            None => format!("{key} is now {new}"),
        });
    }
    Ok(())
}

impl Session {
    async fn open(master: &ThisMaster, timeout: Duration) -> Result<Session> {
        let follower = Follower::new(Some(timeout));
        let starting = Follower::new(Some(START_TIMEOUT));
        let client = starting.read(|| connect(master)).await;
        let client = client.context("a change needs this master to run, and a quorum")?;
        let mut session = Session {
            client,
            board: Board::default(),
            follower,
            printed: BTreeSet::new(),
        };
        session.refresh().await?;
        Ok(session)
    }

    /// Stores the change after any earlier one has ended. Returns `None` if all masters have the values.
    async fn propose(
        &mut self,
        master: &ThisMaster,
        directory: &Directory,
        edits: &Edits,
        arguments: &RolloutArguments,
    ) -> Result<Option<(Version, Proposal)>> {
        let mut idle_since = Instant::now();
        loop {
            while self.board.record.change.is_some() || self.is_settling().await {
                self.print_once("waiting for an earlier change".into());
                self.refresh().await.context("nothing was changed")?;
                idle_since = Instant::now();
            }
            let proposal = Proposal::new(directory, edits)?;
            if proposal.changes(&self.board).is_empty() {
                if idle_since.elapsed() > REPORT_DELAY {
                    return Ok(None);
                }
                self.refresh().await?;
                continue;
            }
            if let Some(newest) = proposal.newest_minor {
                let level = raft_store::release::level(&self.client.store).await?;
                crate::roles::format_level::check_minor(level, newest)
                    .context("nothing was changed")?;
            }
            if !arguments.force {
                proposal.check_hazards(master, &self.board).await?;
            }
            let stored = match self
                .check_masters(&proposal, arguments.allow_downtime)
                .await
            {
                Ok(down) => self.store(&proposal, arguments, down).await,
                Err(error) => Err(error.context("nothing was changed")),
            };
            match stored {
                Ok(Some(version)) => return Ok(Some((version, proposal))),
                Err(error) if idle_since.elapsed() > START_TIMEOUT => return Err(error),
                // After a write with an unknown outcome, the change may be the earlier one.
                _ => self.refresh().await?,
            }
        }
    }

    /// Returns the members that are down and must not delay a restart.
    async fn check_masters(
        &mut self,
        proposal: &Proposal,
        allow_downtime: bool,
    ) -> Result<BTreeSet<u64>> {
        // First, since a master that restarts for it would be reported as down.
        let upgrade = services::upgrade::Record::read(&self.client.store).await?;
        ensure!(
            upgrade.open().is_none(),
            "an upgrade is in progress: see `trireme upgrade status`"
        );
        let needs_restart = !proposal.settings.keys().all(|key| rules::is_live(key));
        let up = survey::available(&self.client).await?;
        let peers = self
            .board
            .peers(&Vec::from_iter(up.iter().map(|one| one.member)));
        for (master, report) in self.board.masters() {
            let (name, Some(release)) =
                (&master.name, up.iter().find(|one| one.member == master.id))
            else {
                continue;
            };
            let Some(report) = report.filter(|report| report.release == release.version) else {
                bail!(
                    "{name} runs an earlier release, or was not set up by `trireme init` or `trireme join`"
                );
            };
            // Without an ID it has a problem, which it reports when it validates the change.
            ensure!(
                report.secret_id.is_empty() || report.secret_id == proposal.secret.id(),
                "{name} has another backup secret than this master: make pki/backup.secret equal"
            );
            if needs_restart && let Some(why) = restart_blocker(&peers, master.id, &BTreeSet::new())
            {
                ensure!(
                    allow_downtime,
                    "{why}: see `trireme status`, or pass --allow-downtime to accept that the API is unavailable \
                     during each restart"
                );
            }
        }
        // The store has a quorum, so fewer answers mean that running masters were not checked.
        let voters = Vec::from_iter(peers.iter().filter(|peer| peer.is_voter));
        ensure!(
            voters.iter().filter(|peer| peer.is_up).count() > voters.len() / 2,
            "too few masters responded in time: see `trireme status`, and try again"
        );
        if needs_restart && voters.len() < 3 {
            self.print_once(
                "with fewer than three voters, the API is unavailable during each restart".into(),
            );
        }
        let down = peers.iter().filter(|peer| allow_downtime && !peer.is_up);
        Ok(down.map(|peer| peer.id).collect())
    }

    /// Returns `None` if the record has changed meanwhile.
    async fn store(
        &self,
        proposal: &Proposal,
        arguments: &RolloutArguments,
        known_down: BTreeSet<u64>,
    ) -> Result<Option<Version>> {
        let (version, mut record) = (self.board.next_version(), self.board.record.clone());
        record.ready_timeout_seconds = arguments.ready_timeout;
        record.known_down = known_down;
        record.change = Some(Change {
            version,
            keys: proposal.settings.keys().cloned().collect(),
            forced: arguments.force,
            ..Change::default()
        });
        let values = proposal.sealed(&self.board, version)?;
        let is_stored = self
            .board
            .replace(&self.client.store, &record, values)
            .await?;
        Ok(is_stored.then_some(version))
    }

    /// Prints the progress of a change until its end. Returns the reason if it failed.
    async fn follow(&mut self, version: Version) -> Result<Option<String>> {
        say("validating on all masters");
        loop {
            self.refresh().await?;
            let record = self.board.record.clone();
            if record
                .change
                .as_ref()
                .is_some_and(|change| change.version != version)
            {
                break;
            }
            let holder = record.turn.and_then(|turn| {
                let member = self
                    .board
                    .members
                    .iter()
                    .find(|one| one.id == turn.member)?;
                Some((member.name.clone(), turn.candidate))
            });
            match holder {
                Some((name, Some(_))) => self.print_once(format!("restarting {name}")),
                Some((name, None)) => self.print_once(format!("rolling back {name}")),
                None if record.change.is_some() || self.is_settling().await => {}
                None => {
                    let warnings = self.board.warnings().into_iter();
                    warnings.for_each(|warning| complain(&format!("warning: {warning}")));
                    break;
                }
            }
        }
        match &self.board.record.failed {
            Some((failed, why)) if *failed == version => Ok(Some(why.clone())),
            _ if self
                .board
                .record
                .committed
                .values()
                .any(|one| *one == version) =>
            {
                Ok(None)
            }
            _ => bail!("a later change or a restore has replaced this change"),
        }
    }

    /// Whether a master is about to commit, catch up or roll back.
    async fn is_settling(&self) -> bool {
        let (record, version) = (&self.board.record, self.board.record.version());
        let is_due = |report: &Report| {
            report.problem.is_none() && (report.applied < version || report.candidate.is_some())
        };
        if record.turn.is_some() || !self.board.reports.values().any(is_due) {
            return record.turn.is_some();
        }
        let Ok(survey) = Survey::take(&self.client).await else {
            return true;
        };
        let up = Vec::from_iter(
            survey
                .members
                .into_iter()
                .filter_map(|member| member.release),
        );
        let peers = self
            .board
            .peers(&Vec::from_iter(up.iter().map(|one| one.member)));
        let can_act = |id, report: &Report| {
            report.candidate == Some(version)
                || restart_blocker(&peers, id, &record.known_down).is_none()
        };
        let is_any_due = up.iter().any(|one| {
            let report = self.board.reports.get(&one.member);
            report.is_some_and(|report| {
                report.release == one.version && is_due(report) && can_act(one.member, report)
            })
        });
        // A master that did not respond may have taken the turn since the record was read.
        is_any_due
            || !read(&self.client)
                .await
                .is_ok_and(|now| now.record == *record)
    }

    /// Reads the board again. The store may be unavailable during a restart.
    async fn refresh(&mut self) -> Result<()> {
        let board = self.follower.poll(|| read(&self.client)).await;
        if self.follower.is_overdue() {
            board.context("timed out")?;
            bail!("timed out");
        }
        self.board = board?;
        Ok(())
    }

    fn print_once(&mut self, line: String) {
        if self.printed.insert(line.clone()) {
            say(&line);
        }
    }
}
