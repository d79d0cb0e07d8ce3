//! The rollout of a change, as a pure function of the stored [`Record`] and one master's [`View`].
//!
//! Every master validates the change. Then each takes the *turn*, restarts with the change as its *candidate*, and
//! releases the turn when it is ready. The change is committed when all are, and only then reaches `server.yaml`.
//! There is no coordinator: masters replace the record by compare-and-swap.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Of the record, the reports and `applied.json`.
pub const FORMAT: u32 = 1;
/// Added to the ready timeout before others give up on a master: it covers the shutdown and a second start.
const STALL_MARGIN: Duration = Duration::from_secs(30);

/// Identifies a change. Later ones are greater, and 0 is none.
pub type Version = u64;

/// The cluster's changes. The values are stored apart, by setting and version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The last committed change of each setting.
    pub committed: BTreeMap<String, Version>,
    /// The change in progress.
    pub change: Option<Change>,
    /// The one master that may restart.
    pub turn: Option<Turn>,
    /// The last change that failed, and why.
    pub failed: Option<(Version, String)>,
    /// How long a master may take to become ready.
    pub ready_timeout_seconds: u32,
    /// The members that were down when the operator allowed downtime. It lasts through a rollback.
    #[serde(default)]
    pub known_down: BTreeSet<u64>,
}

/// A change in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Its version.
    pub version: Version,
    /// The settings that it sets or removes.
    pub keys: BTreeSet<String>,
    /// The IDs of the masters that have validated it.
    pub validated: BTreeSet<u64>,
    /// Those that became ready with it.
    pub ready: BTreeSet<u64>,
    /// Whether masters accept a backup target or an audit log without trying it. A master of 0.3.0 drops this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forced: bool,
}

/// The permission to restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    /// The master's member ID.
    pub member: u64,
    /// The [`View::process`] that took it.
    pub process: u64,
    /// The version to restart with; `None` for `server.yaml`.
    pub candidate: Option<Version>,
}

/// A member of the store.
#[derive(Debug, Clone)]
pub struct Peer {
    /// Its ID.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// False for a witness.
    pub is_master: bool,
    /// False for a learner.
    pub is_voter: bool,
    /// Whether it responds now, and so takes part in a change.
    pub is_up: bool,
    /// Whether it acknowledges log entries now, and so counts toward the quorum.
    pub is_acknowledging: bool,
}

/// A master's position regarding [`Record::target`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Position {
    /// The process runs with these settings.
    Running,
    /// They are valid, and take effect with a restart.
    NeedsRestart,
    /// It cannot use them, for this reason.
    Failed(String),
}

/// What one master observes.
#[derive(Debug, Clone)]
pub struct View {
    /// Its member ID.
    pub id: u64,
    /// Random, and new after a restart.
    pub process: u64,
    /// The version in `server.yaml`.
    pub applied: Version,
    /// The uncommitted version that the process started with.
    pub candidate: Option<Version>,
    /// See [`Position`].
    pub position: Position,
    /// Whether its API server is ready.
    pub is_ready: bool,
    /// All members, with this one.
    pub peers: Vec<Peer>,
    /// For how long it has seen this record.
    pub unchanged: Duration,
}

/// A master's next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// None yet.
    Wait,
    /// Replace the record.
    Store(Record),
    /// Restart with this candidate, or with `server.yaml`.
    Restart(Option<Version>),
    /// Write the committed changes into `server.yaml`.
    Commit,
}

impl Step {
    /// Whether it depends on [`Peer::is_acknowledging`]: it takes the turn, or gives the reason for a failure.
    pub fn depends_on_quorum(&self, record: &Record) -> bool {
        let Step::Store(next) = self else {
            return false;
        };
        (record.turn.is_none() && next.turn.is_some()) || next.failed != record.failed
    }
}

impl Record {
    /// The last committed version.
    pub fn version(&self) -> Version {
        self.committed.values().copied().max().unwrap_or(0)
    }

    /// The version that masters move to.
    pub fn target(&self) -> Version {
        self.change
            .as_ref()
            .map_or_else(|| self.version(), |change| change.version)
    }

    /// The settings of the change in progress. This master tries a backup target or an audit log among them before it validates it.
    ///
    /// There are none in a catch-up or after the validation, so that a destination that fails holds up nothing else.
    pub fn settings_to_probe(&self, member: u64) -> Vec<String> {
        let change = self.change.iter();
        let change = change.filter(|change| !change.forced && !change.validated.contains(&member));
        let keys = change.flat_map(|change| &change.keys);
        keys.cloned().collect()
    }

    /// The stored values that it needs, the committed ones first.
    pub fn values(&self) -> Vec<(String, Version)> {
        let mut values = Vec::from_iter(self.committed.clone());
        if let Some(change) = &self.change {
            values.extend(change.keys.iter().map(|key| (key.clone(), change.version)));
        }
        values
    }

    /// The values that take a master from one version to another.
    pub fn between(&self, from: Version, to: Version) -> BTreeMap<String, Version> {
        let values = self.values().into_iter();
        values
            .filter(|(_, version)| from < *version && *version <= to)
            .collect()
    }

    /// How long a master may take to become ready.
    pub fn ready_timeout(&self) -> Duration {
        Duration::from_secs(self.ready_timeout_seconds.into())
    }

    fn store(&self, edit: impl FnOnce(&mut Record)) -> Step {
        let mut next = self.clone();
        edit(&mut next);
        Step::Store(next)
    }

    fn abort(&mut self, reason: String) {
        if let Some(change) = self.change.take() {
            self.failed = Some((change.version, reason));
        }
    }
}

/// Why this member must not restart now. With one or two voters every restart pauses the store, and is allowed.
/// So is one that pauses it only because of [`Record::known_down`].
pub fn restart_blocker(peers: &[Peer], id: u64, known_down: &BTreeSet<u64>) -> Option<String> {
    let own = peers.iter().find(|peer| peer.id == id && peer.is_voter)?;
    let voters = Vec::from_iter(peers.iter().filter(|peer| peer.is_voter));
    let away = voters
        .iter()
        .filter(|peer| peer.id != id && !peer.is_acknowledging);
    let is_allowed = away.clone().all(|peer| known_down.contains(&peer.id));
    let away = Vec::from_iter(away.map(|peer| peer.name.as_str()));
    let left = voters.len() - away.len() - 1;
    (!is_allowed && left <= voters.len() / 2).then(|| {
        let (name, away) = (&own.name, away.join(", "));
        format!("a restart of {name} would lose the quorum (unavailable: {away})")
    })
}

/// Decides a master's next action.
pub fn plan(record: &Record, view: &View) -> Step {
    let own_turn = record.turn.filter(|turn| turn.member == view.id);
    let is_behind = view.applied < record.version();
    let runs_committed = view.candidate == Some(record.version())
        || (record.change.is_none() && view.position == Position::Running);
    let step = match (own_turn, &record.change) {
        (Some(turn), _) if turn.process == view.process => {
            let is_wanted = view.position == Position::NeedsRestart;
            match turn
                .candidate
                .is_none_or(|version| version == record.target() && is_wanted)
            {
                true => Step::Restart(turn.candidate),
                false => record.store(|next| next.turn = None),
            }
        }
        _ if is_behind && runs_committed && view.is_ready => Step::Commit,
        (_, Some(change)) => take_part(record, change, view),
        (None, None) if is_behind && view.position == Position::NeedsRestart => {
            take_turn(record, view, Some(record.version()))
        }
        (None, None)
            if view
                .candidate
                .is_some_and(|version| version != record.version()) =>
        {
            take_turn(record, view, None)
        }
        _ => Step::Wait,
    };
    let is_open = record.change.is_some() || record.turn.is_some();
    match step {
        Step::Wait if own_turn.is_some() && view.is_ready => record.store(|next| next.turn = None),
        Step::Wait if is_open && view.unchanged > record.ready_timeout() + STALL_MARGIN => record
            .store(|next| {
                next.abort(stall_reason(record, &view.peers));
                next.turn = None;
            }),
        step => step,
    }
}

fn take_part(record: &Record, change: &Change, view: &View) -> Step {
    let abort = |why: &str| {
        record.store(|next| next.abort(format!("{}: {why}", name(&view.peers, view.id))))
    };
    let mut new = change.clone();
    match &view.position {
        Position::Failed(why) => return abort(why),
        _ if new.validated.insert(view.id) => {}
        Position::NeedsRestart if change.ready.contains(&view.id) => {
            return abort("it stopped after it had become ready with the change");
        }
        _ if missing(change, &change.validated, &view.peers).is_some() => return Step::Wait,
        Position::NeedsRestart => return take_turn(record, view, Some(change.version)),
        Position::Running if view.is_ready && new.ready.insert(view.id) => {}
        Position::Running if missing(change, &change.ready, &view.peers).is_some() => {
            return Step::Wait;
        }
        Position::Running => {
            return record.store(|next| {
                next.committed = record.between(0, change.version);
                next.change = None;
                next.known_down.clear();
            });
        }
    }
    record.store(|next| next.change = Some(new))
}

fn take_turn(record: &Record, view: &View, candidate: Option<Version>) -> Step {
    if record.turn.is_some() || restart_blocker(&view.peers, view.id, &record.known_down).is_some()
    {
        return Step::Wait;
    }
    let (member, process) = (view.id, view.process);
    record.store(|next| {
        next.turn = Some(Turn {
            member,
            process,
            candidate,
        })
    })
}

/// A master that takes part in the change and is not in `done`. One that has been off all along takes no part.
fn missing<'a>(change: &Change, done: &BTreeSet<u64>, peers: &'a [Peer]) -> Option<&'a Peer> {
    let takes_part =
        |peer: &Peer| peer.is_master && (peer.is_up || change.validated.contains(&peer.id));
    peers
        .iter()
        .find(|peer| takes_part(peer) && !done.contains(&peer.id))
}

fn stall_reason(record: &Record, peers: &[Peer]) -> String {
    let change = record.change.clone().unwrap_or_default();
    if let Some(peer) = missing(&change, &change.validated, peers) {
        return format!(
            "{} did not validate the change: it may be impaired, or run an earlier release",
            peer.name
        );
    }
    let holder = record.turn.map(|turn| turn.member);
    let id = holder
        .or(missing(&change, &change.ready, peers).map(|peer| peer.id))
        .unwrap_or(0);
    restart_blocker(peers, id, &record.known_down)
        .unwrap_or_else(|| format!("{} did not become ready", name(peers, id)))
}

fn name(peers: &[Peer], id: u64) -> &str {
    let peer = peers.iter().find(|peer| peer.id == id);
    peer.map_or("a removed master", |peer| &peer.name)
}
