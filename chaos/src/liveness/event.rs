//! The evidence of liveness, as records of the history.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::history::Recorder;

/// The process of these records, and the name of the checker.
pub(crate) const PROCESS: &str = "liveness";
/// The default duration of a leader's Lease, which a successor may have to wait for.
const LEASE_DURATION: Duration = Duration::from_secs(15);

/// Something that a healthy majority must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Service {
    /// Each healthy server acknowledges a write.
    Write,
    /// Each healthy server answers a linearizable read.
    Read,
    /// A new pod is bound.
    Schedule,
    /// A controller observes a changed object.
    Reconcile,
}

impl Service {
    /// Its longest gap, given that of writes.
    pub(crate) fn bound(self, of_writes: Duration) -> Duration {
        match self.is_per_server() {
            true => of_writes,
            false => of_writes.saturating_add(LEASE_DURATION),
        }
    }

    pub(crate) fn is_per_server(self) -> bool {
        matches!(self, Service::Write | Service::Read)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Service::Write => "write",
            Service::Read => "read",
            Service::Schedule => "schedule",
            Service::Reconcile => "reconcile",
        }
    }
}

/// Something that has a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// The Raft group.
    Store,
    /// The controllers.
    Controllers,
    /// The scheduler.
    Scheduler,
}

impl Role {
    /// Its name, and the service that depends on its leader.
    pub(super) fn describe(self) -> (&'static str, Service) {
        match self {
            Role::Store => ("store", Service::Write),
            Role::Controllers => ("controllers", Service::Reconcile),
            Role::Scheduler => ("scheduler", Service::Schedule),
        }
    }
}

/// What a run must show.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Requirements {
    /// The longest gap in writes and reads.
    pub bound: Duration,
    /// The services that are probed.
    pub services: Vec<Service>,
    /// The roles whose elections are checked.
    pub roles: Vec<Role>,
    /// The members that serve clients. Empty if they are unknown: then any server may serve, and must at all times.
    pub servers: Vec<String>,
    /// The members that only vote.
    pub witnesses: Vec<String>,
    /// The nodes that must stay Ready.
    pub nodes: Vec<String>,
    /// Whether the faults stay on. Each must then be checked for a whole bound, and no needless election is tolerated.
    pub has_lasting_faults: bool,
}

/// The part of the cluster that a fault impairs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Impact {
    /// These members or nodes.
    Hosts(Vec<String>),
    /// This server need not serve, but still counts toward a majority: it may be cut off from the leader alone.
    Server(String),
    /// A minority that cannot be named. Some server must serve.
    SomeMinority,
    /// All members are slow, and none is impaired. The bounds are longer.
    Slowdown,
    /// Nothing is required meanwhile.
    Everything,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(crate) enum Event {
    Requirements(Requirements),
    /// The membership has changed.
    Servers(Vec<String>),
    /// A second one for an active fault corrects its impact.
    Impaired {
        fault: String,
        impact: Impact,
    },
    Repaired {
        fault: String,
    },
    Probe {
        service: Service,
        server: Option<String>,
        error: Option<String>,
    },
    /// The term is 0 for the holder of a Lease.
    Leader {
        role: Role,
        name: String,
        term: u64,
    },
    /// `since` is the condition's `lastTransitionTime`, which reveals a transition between two samples.
    NodeReady {
        name: String,
        is_ready: bool,
        since: String,
    },
}

impl Event {
    pub(crate) fn record(&self, recorder: &Recorder) {
        let mut tagged = json!(self);
        let value = tagged["value"].take();
        recorder.note(PROCESS, tagged["f"].as_str().unwrap_or_default(), value);
    }
}

/// Records the impact of a fault, before it is injected.
pub fn record_strike(recorder: &Recorder, fault: &str, impact: Impact) {
    let fault = fault.to_owned();
    Event::Impaired { fault, impact }.record(recorder);
}

/// Records that a fault has been repaired.
pub fn record_heal(recorder: &Recorder, fault: &str) {
    let fault = fault.to_owned();
    Event::Repaired { fault }.record(recorder);
}
