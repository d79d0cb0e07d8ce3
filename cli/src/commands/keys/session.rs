//! The part that `trireme secrets` and `trireme certs` share. A command only stores the first phase and then waits:
//! the masters do the work, so killing it changes nothing.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use deploy::keys::local::Local;
use deploy::keys::ring::{Kind, Phase, Ring};
use raft_store::pb::etcdserverpb::Member;
use serde_json::{Value, json};
use services::keys::Board;
use services::keys::now;
use tokio::time::Instant;

use crate::base::client::{Client, Follower};
use crate::base::output::{chain, complain, say, table};
use crate::base::progress::Progress;
use crate::base::this_master::ThisMaster;

/// A phase that takes longer has its reason printed.
const EXPLAIN_AFTER: Duration = Duration::from_secs(15);
/// How long `retire` waits for acknowledgements of the rotation that has just ended.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A command's connection to the cluster, and the state that it found.
pub(super) struct Session {
    pub(super) master: ThisMaster,
    pub(super) local: Local,
    pub(super) client: Client,
    pub(super) board: Board,
}

impl Session {
    pub(super) async fn open(dir: &Path, kind: Kind) -> Result<Session> {
        let master = ThisMaster::open(dir)?;
        let local = Local::of(&master.config, None);
        let local = local.context("this master was not set up by `trireme init` or `trireme join`, so its keys are yours to manage")?;
        let client = Client::new(&master.connection())?.of_cluster().await?;
        let board = Board::read(&client.store, kind, client.members()).await?;
        Ok(Session {
            master,
            local,
            client,
            board,
        })
    }

    /// The ring; an empty one before the first rotation.
    pub(super) fn ring(&self) -> Ring {
        self.board.ring.clone().unwrap_or_default()
    }

    /// Starts a rotation from `idle`, or joins the one in progress, and waits for its end.
    pub(super) async fn rotate(&mut self, idle: &Ring, timeout: Duration) -> Result<()> {
        if self.ring().phase.is_retiring() {
            bail!(
                "previous keys are being retired: wait for that with `retire`, then run this again"
            );
        }
        self.drive(idle.rotating(), timeout).await
    }

    /// Whether a retirement is in progress or can start; false if there are no previous keys.
    pub(super) async fn can_retire(&mut self) -> Result<bool> {
        let mut follower = Follower::new(Some(SETTLE_TIMEOUT));
        loop {
            let ring = self.ring();
            match ring.phase {
                Phase::Retire | Phase::Drop => return Ok(true),
                Phase::Idle if ring.active.is_none() || ring.keys.len() < 2 => return Ok(false),
                Phase::Idle if self.pending().is_empty() => return Ok(true),
                Phase::Idle if !follower.is_overdue() => {}
                Phase::Idle => bail!(
                    "not all masters have confirmed the rotation: {}",
                    self.pending().join("; ")
                ),
                _ => bail!(
                    "a rotation is in progress: wait for it with `rotate`, then run this again"
                ),
            }
            self.refresh(&mut follower).await?;
        }
    }

    /// Stores `first` unless a phase is open, and waits until the ring is idle again.
    pub(super) async fn drive(&mut self, mut first: Ring, timeout: Duration) -> Result<()> {
        let (started, mut follower) = (self.board.revision, Follower::new(Some(timeout)));
        let progress = Progress::start("starting");
        let (mut shown, mut explain_at) = (Phase::Idle, Instant::now() + EXPLAIN_AFTER);
        let mut may_have_run = false;
        let is_retiring = first.phase.is_retiring();
        first.since = now(&self.client.seams);
        loop {
            let ring = self.ring();
            may_have_run |= ring.phase != Phase::Idle;
            let mut stored = Ok(false);
            match (ring.phase, &ring.refused) {
                // Also after a write whose outcome is unknown.
                (Phase::Idle, _) if self.board.revision == started => {
                    stored = self.board.replace(&self.client.store, &first).await;
                    may_have_run |= !matches!(stored, Ok(false));
                }
                (Phase::Idle, _) if !may_have_run => {
                    bail!("the keys have changed meanwhile: see `status`")
                }
                (Phase::Idle, Some(why)) => bail!("{why}; nothing was changed"),
                (Phase::Idle, None) => return Ok(()),
                (phase, _) if phase.is_retiring() != is_retiring => {
                    bail!("another command has started meanwhile: see `status`")
                }
                (phase, _) if phase != shown => {
                    (shown, explain_at) = (phase, Instant::now() + EXPLAIN_AFTER);
                    say(describe(self.board.kind, phase));
                    follower.backoff.reset();
                }
                _ => {}
            }
            // Even a rejection may pass, since the rotation replaces this command's credentials.
            let reason = match stored.and(self.refresh(&mut follower).await) {
                Ok(()) if self.pending().is_empty() => {
                    "all masters have confirmed; the leader is at work".into()
                }
                Ok(()) => format!("waiting for {}", self.pending().join("; ")),
                Err(error) => chain(&error),
            };
            progress.step(&reason);
            if follower.is_overdue() {
                bail!(
                    "timed out: {reason}\nThe masters continue by themselves. Start a master that is down, or remove it with `trireme member remove` if it is gone for good."
                );
            }
            if Instant::now() > explain_at {
                explain_at = Instant::now() + EXPLAIN_AFTER * 4;
                complain(&reason);
            }
        }
    }

    /// Warns of removed masters that took part in the last rotation.
    pub(super) fn warnings(&self) -> Vec<String> {
        let (board, newest) = (&self.board, self.ring().keys.pop());
        let is_member = |id: u64| board.masters.iter().any(|master| master.id == id);
        let removed = board.reports.iter().filter(|(id, _)| !is_member(**id));
        let holders = removed
            .filter(|(_, report)| newest.as_ref().is_some_and(|id| report.held.contains(id)));
        let warning = |name| {
            format!("the removed master {name} holds the newest key: rotate again to shut it out")
        };
        holders.map(|(_, report)| warning(&report.name)).collect()
    }

    /// The phase, the masters and the warnings, for `status -o json`.
    pub(super) fn status_json(&self) -> Value {
        let masters = self
            .board
            .masters
            .iter()
            .filter(|_| self.board.ring.is_some());
        let masters = masters.map(|one| json!({"name": label(one), "pending": self.obstacle(one)}));
        json!({"phase": self.ring().phase, "masters": masters.collect::<Vec<_>>(), "warnings": self.warnings()})
    }

    /// The same for people.
    pub(super) fn print_status(&self) {
        if let Some(ring) = &self.board.ring {
            say(&format!(
                "\nRotation: {}",
                describe(self.board.kind, ring.phase)
            ));
            let row = |one: &Member| {
                vec![
                    label(one),
                    self.obstacle(one).unwrap_or_else(|| "up to date".into()),
                ]
            };
            let rows: Vec<_> = self.board.masters.iter().map(row).collect();
            say(&table(&["MASTER", "STATE"], &rows));
        }
        self.print_warnings();
    }

    pub(super) fn print_warnings(&self) {
        for warning in self.warnings() {
            complain(&format!("warning: {warning}"));
        }
    }

    async fn refresh(&mut self, follower: &mut Follower) -> Result<()> {
        let read = || Board::read(&self.client.store, self.board.kind, self.client.members());
        self.board = follower.poll(read).await?;
        Ok(())
    }

    /// The masters that hold up the phase, with their reasons.
    fn pending(&self) -> Vec<String> {
        let reason = |one: &Member| Some(format!("{} ({})", label(one), self.obstacle(one)?));
        self.board.masters.iter().filter_map(reason).collect()
    }

    fn obstacle(&self, master: &Member) -> Option<String> {
        let Some(report) = self.board.report(master.id) else {
            return Some(match self.board.kind {
                Kind::BackupSecret => "no response; it is down or needs an upgrade".into(),
                Kind::Secrets | Kind::Authorities => "no response".into(),
            });
        };
        let step = match report.request {
            Some(_) => "fetching the keys",
            None => "loading the keys",
        };
        let reason = report.refusal.clone().or_else(|| report.problem.clone());
        reason.or_else(|| (!report.acknowledged).then(|| step.into()))
    }
}

fn label(member: &Member) -> String {
    match &*member.name {
        "" => format!("{:016x}", member.id),
        name => name.into(),
    }
}

fn describe(kind: Kind, phase: Phase) -> &'static str {
    match (phase, kind) {
        (Phase::Idle, _) => "none in progress",
        (Phase::Prepare, _) => "checking that all masters can take part",
        (Phase::Trust, _) => "distributing the new key",
        (Phase::Switch, Kind::Secrets) => "encrypting Secrets with the new key",
        (Phase::Switch, Kind::Authorities) => "signing with the new key",
        (Phase::Switch | Phase::Retire, Kind::BackupSecret) => {
            "sealing backups with the new secret"
        }
        (Phase::Retire, Kind::Secrets) => "checking that no Secret needs a previous key",
        (Phase::Retire, Kind::Authorities) => "reissuing the masters' certificates",
        (Phase::Drop, _) => "deleting the previous keys",
    }
}
