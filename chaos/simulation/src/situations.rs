//! Situations that the seeds of a test must meet: a simulation in which nothing happened proves
//! nothing.

use std::collections::BTreeMap;
use std::fmt;

use chaos::checkers::Report;
use chaos::history::{Frame, WatchRecord};
use chaos::workloads::{WORKLOADS, Workload};

use crate::invariants::Invariants;
use crate::plan::{Fault, Plan};
use crate::trace::CAUGHT_UP;

const MEMBER_REMOVED: &str = "member removed";
pub const WIPED_REFUSED: &str = "wiped member refused";
pub const ROLLBACK_RETIRED: &str = "rolled-back member retired";
pub const SERVED_WITH_OUTAGE: &str = "all others served while a member was down";
pub const STOP_TIMED_OUT: &str = "graceful stop timed out";
const MEMBER_ADDED: &str = "member added";
const LEARNER_PROMOTED: &str = "learner promoted";
const HANDED_OVER: &str = "leadership handed over";
const TORN_TAIL: &str = "torn tail dropped";
const WATCH_COMPACTED: &str = "watch cancelled by a compaction";
const LEASES_EXPIRED: &str = "leases expired";

/// What the store logs when a situation occurs, and our name for it.
const SAID: &[(&str, &str)] = &[
    ("installed a snapshot", "snapshot installed"),
    (CAUGHT_UP, "lagging member caught up from a snapshot"),
    ("added a member as a learner", MEMBER_ADDED),
    ("promoted a learner to a voter", LEARNER_PROMOTED),
    ("removed a member", MEMBER_REMOVED),
    ("transferred leadership", HANDED_OVER),
    ("revoking expired leases", LEASES_EXPIRED),
    ("creating a checkpoint", "checkpoint made"),
    (
        "started a new segment of the Raft log",
        "log segment filled",
    ),
    (
        "dropped an unfinished batch at the end of the Raft log",
        TORN_TAIL,
    ),
    ("read index for another member", "read index forwarded"),
    ("proposed for another member", "write forwarded"),
    ("forwarding failed", "forwarded write of unknown outcome"),
];

/// The same for the situations that only the swarm reaches.
const SAID_IN_SWARM: &[(&str, &str)] = &[
    ("repairing the damaged Raft log", "log salvaged"),
    ("the Raft log is whole again", "lost entries restored"),
    (
        "repairing the database before the start",
        "database repaired at a start",
    ),
    (
        "this member's data matches the majority's; serving again",
        "database repaired while running",
    ),
    (
        "rebuilt the database from the log",
        "database rebuilt from the log",
    ),
    ("snapshot transfer failed", "snapshot transfer failed"),
    (STOP_TIMED_OUT, STOP_TIMED_OUT),
    (TOOK_OVER, TOOK_OVER),
    (
        "cannot continue the archive; beginning a new one",
        ARCHIVE_BEGUN,
    ),
    ("deleted an expired backup", "backup expired"),
    (TAKEOVER_INTERRUPTED, TAKEOVER_INTERRUPTED),
    (SURVIVOR_LAGGED, SURVIVOR_LAGGED),
    (GRANT_DENIED, GRANT_DENIED),
    (RESPONSE_LOST, RESPONSE_LOST),
    ("replaced the voter", "a spare replaced a voter"),
    ("resigning the leadership", "leader resigned"),
    (
        "this member takes part in the cluster again",
        "full member paused and resumed",
    ),
    ("clearing the NOSPACE alarm", "NOSPACE raised and cleared"),
];

/// What the invariants, the runner and the checkers count.
const COUNTED: &[&str] = &[
    "leader changed",
    "unsynced entries lost",
    "write of unknown outcome committed",
    "write of unknown outcome not committed",
    "watch resumed",
    WATCH_COMPACTED,
    "watch progress reported",
    WIPED_REFUSED,
    SERVED_WITH_OUTAGE,
];

/// The situations of a layout with a witness.
pub const WITNESS_LED: &str = "witness led";
pub const WITNESS_ALONE: &str = "the witness alone had an entry";

/// The situations of several histories.
pub const STATE_RESTORED: &str = "a restore yielded a state that had existed";
pub const DRILL_HALTED: &str = "an original outlived a drill";
pub const MEMBER_EXITED: &str = "a member exited for good";
pub const MEMBER_FOLLOWED: &str = "a member followed a restore in place";
pub const ARCHIVE_BEGUN: &str = "a master began a new archive";

/// The situations of two sites.
pub const TOOK_OVER: &str = "this site has taken over";
pub const CRASH_IN_TAKEOVER: &str = "crash during a takeover";
pub const LINK_BACK_IN_TAKEOVER: &str = "links repaired during a takeover";
pub const TAKEOVER_INTERRUPTED: &str = "takeover interrupted, or its plan stale";
pub const SURVIVOR_LAGGED: &str = "a lagging survivor planned a takeover";
pub const GRANT_DENIED: &str = "the arbiter denied a grant";
pub const RESPONSE_LOST: &str = "the arbiter's response was lost";

/// Counts a situation of `SAID_IN_SWARM` from inside a host.
pub(crate) fn note(situation: &str) {
    tracing::info!(target: "raft_store::nemesis", "{situation}");
}

/// The situation that a workload ran, and with it its checkers.
pub fn of_workload(workload: Workload) -> String {
    format!("workload {workload:?}")
}

/// A rough score of how likely a plan is to meet these situations: how often the faults that cause them strike.
pub fn score(plan: &Plan, situations: &[String]) -> u128 {
    // A tail tears if a crash meets an unsynced write of several blocks. These faults crash many members, or a slow one.
    let tears = |fault| {
        matches!(
            fault,
            Fault::CrashAll | Fault::CrashRegion | Fault::SlowDisk
        )
    };
    let has_large_values = plan.value_bytes > 2000;
    let writes_often = plan.workload == Workload::Set && plan.pause.as_millis() < 100;
    let causes = |fault: Fault, situation: &str| match situation {
        MEMBER_REMOVED | WIPED_REFUSED => fault == Fault::Replace,
        MEMBER_ADDED | LEARNER_PROMOTED => fault == Fault::Join,
        HANDED_OVER => fault == Fault::Stop,
        TORN_TAIL => tears(fault) && has_large_values && writes_often,
        WATCH_COMPACTED => fault == Fault::Compact && plan.workload == Workload::Watch,
        SERVED_WITH_OUTAGE => plan.one_stays_down,
        LEASES_EXPIRED => plan.workload == Workload::Lease,
        _ => situation == fault.name() || situation == of_workload(plan.workload),
    };
    let is_useful = |fault: &&Fault| situations.iter().any(|name| causes(**fault, name));
    let useful = plan.faults.iter().filter(is_useful).count();
    let percent = 100 * useful / plan.faults.len().max(1);
    percent as u128 * plan.span.as_millis() / plan.between.as_millis()
}

/// How often each situation occurred.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Situations(BTreeMap<String, u64>);

impl Situations {
    /// Adds occurrences.
    pub fn add(&mut self, name: &str, count: u64) {
        if count > 0 {
            *self.0.entry(name.to_owned()).or_default() += count;
        }
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Those of `names` that did not occur.
    pub fn missing_of<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let missing = names.into_iter().filter(|name| !self.0.contains_key(*name));
        missing.map(str::to_owned).collect()
    }

    /// Adds the occurrences of another run.
    pub fn merge(&mut self, other: &Situations) {
        for (name, count) in &other.0 {
            self.add(name, *count);
        }
    }

    /// Adds what the store said.
    pub fn said(&mut self, said: &BTreeMap<String, u64>) {
        for (message, name) in SAID.iter().chain(SAID_IN_SWARM) {
            self.add(name, said.get(*message).copied().unwrap_or(0));
        }
    }

    /// Adds what the invariants saw.
    pub fn seen(&mut self, invariants: &Invariants) {
        let changes = invariants.leaders_seen.saturating_sub(1);
        self.add("leader changed", changes);
        self.add("unsynced entries lost", invariants.shortened_logs);
    }

    /// Adds what the clients met.
    pub fn met(&mut self, reports: &[Report], watch: &[WatchRecord]) {
        let count = |name: &str| {
            let counts = reports.iter().filter_map(|report| report.counts.get(name));
            u64::try_from(counts.sum::<i64>()).unwrap_or(0)
        };
        let unknown = count("unknown");
        let committed = count("unknown-committed");
        self.add("write of unknown outcome committed", committed);
        let not = unknown.saturating_sub(committed);
        self.add("write of unknown outcome not committed", not);
        self.add("watch resumed", count("resumed"));
        self.add("watch progress reported", count("bookmarks"));
        let compacted = watch.iter().filter(
            |record| matches!(record.frame, Frame::Canceled { compacted, .. } if compacted > 0),
        );
        self.add(WATCH_COMPACTED, compacted.count() as u64);
    }

    /// Those that must occur, and `faults` must strike, but did not.
    pub fn missing(&self, faults: impl Iterator<Item = String>) -> Vec<String> {
        let said = SAID.iter().map(|(_, name)| (*name).to_owned());
        let counted = COUNTED.iter().map(|name| (*name).to_owned());
        said.chain(counted)
            .chain(faults)
            .chain(WORKLOADS.iter().copied().map(of_workload))
            .filter(|name| !self.0.contains_key(name))
            .collect()
    }
}

impl fmt::Display for Situations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in &self.0 {
            writeln!(f, "{count:>9} {name}")?;
        }
        Ok(())
    }
}
