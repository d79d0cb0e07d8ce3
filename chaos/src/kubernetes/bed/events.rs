//! The records that the scenarios on the bed add to the history.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::history::{Kind, Process, Record, Recorder};

/// The name of every process that records events begins with this.
pub(super) const PROCESS: &str = "bed";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Event {
    /// The cluster did not reach a state within the step timeout.
    Stuck { goal: String, reason: String },
    /// The requirement for requests that begin from now on.
    Phase { name: String, required: Required },
    /// A request to the Service has ended.
    Request(Exchange),
    /// The scenario cuts a machine's power or cable.
    Lost(String),
    /// The machine is in service again.
    Returned(String),
    /// The provider is asked to power a machine off.
    PowerOff(String),
    /// The provider reports that a machine is off.
    ReportedOff(String),
    /// The provider creates a machine. A call for one that exists is not recorded.
    Created(String),
    /// The provider is asked to delete a machine, also during an outage.
    Delete(String),
    /// The scenario sets the pool's size.
    Scale(usize),
    /// The pool should have converged: the machines that were created and not deleted, and its Nodes with their UIDs.
    Census {
        machines: BTreeSet<String>,
        nodes: BTreeMap<String, String>,
    },
    /// A write of a client that tries the next master if a connection is refused.
    ApiWrite { error: Option<String> },
    /// `trireme upgrade apply` has ended.
    Upgraded(Upgrade),
    /// The operator begins an action.
    Began(String),
    /// The operator deletes a machine that a restored pool does not know.
    Discarded(String),
    /// The verdict of `trireme status`, with the numbers of the intended masters and of those that have power.
    Status {
        state: String,
        masters: usize,
        powered: usize,
    },
    /// Whether a volume that the operator wants to keep has its data.
    Volume { name: String, is_intact: bool },
    /// How often an index of a Job has run to its end.
    Index { name: String, runs: usize },
    /// The number that was last written to the API or restored, and the one that it holds.
    Marker { expected: u64, found: u64 },
    /// An attempt of a command has failed with this output.
    CommandFailed(String),
    /// A command with bad input has ended.
    BadInput {
        command: String,
        error: Option<String>,
    },
}

/// A phase's requirement for the requests to the Service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Required {
    /// None fails, and exactly these instances keep responding.
    Steady(BTreeSet<Instance>),
    /// Endpoints are lost, and requests fail for at most this time.
    Failover { bound_ms: u64 },
    /// Failures are only counted.
    Nothing,
}

/// One start of a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Instance {
    pub(super) node: String,
    pub(super) id: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Exchange {
    pub(super) began_ns: u64,
    /// `None` if the request failed.
    pub(super) instance: Option<Instance>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Upgrade {
    pub(super) is_broken: bool,
    pub(super) exit_code: Option<i32>,
    pub(super) output: String,
    /// A part of the version that every machine must have now.
    pub(super) expected: String,
    /// Of each machine, the version of the installed binary and that of the running one.
    pub(super) versions: BTreeMap<String, [String; 2]>,
}

/// An event with its place in the history.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) index: u64,
    pub(super) time_ns: u64,
    pub(super) event: Event,
}

impl Event {
    pub(super) fn record(&self, recorder: &Recorder) {
        let tagged = json!(self);
        let f = tagged["f"].as_str().unwrap_or_default();
        recorder.note(PROCESS, f, tagged["value"].clone());
    }
}

/// The events of a history.
pub(super) fn entries(records: &[Record]) -> Result<Vec<Entry>> {
    let is_event = |record: &&Record| {
        record.kind != Kind::Invoke
            && matches!(&record.process, Process::Named(name) if name.starts_with(PROCESS))
    };
    let entry = |record: &Record| {
        let Record { index, time_ns, .. } = *record;
        let event = serde_json::from_value(json!({"f": record.f, "value": record.value}));
        let event = event.with_context(|| format!("record {index}: not an event"))?;
        Ok(Entry {
            index,
            time_ns,
            event,
        })
    };
    records.iter().filter(is_event).map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(process: &str, f: &str) -> Result<Vec<Entry>> {
        let record = json!({"index": 4, "time_ns": 9, "type": "ok", "process": process, "f": f, "value": "node-2"});
        entries(&[serde_json::from_value(record).unwrap()])
    }

    #[test]
    fn a_malformed_event_is_an_error_and_other_records_are_skipped() {
        let event = Event::PowerOff("node-2".into());
        assert_eq!(read("bed", "power-off").unwrap()[0].event, event);
        assert!(read("bed-7", "request").is_err());
        assert!(read("observer", "leaders").unwrap().is_empty());
    }
}
