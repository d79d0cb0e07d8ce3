//! The evidence about `trireme status`: its records in the history, and the timeline that the checkers read from them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use seams::{Finding, Weight};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::history::{Process, Record, Recorder};
use crate::kubernetes::nemesis::Fault;
use crate::liveness::{self, Impact, Requirements, Service};

/// The process of these records, and the name of the checker.
pub(super) const PROCESS: &str = "status";
/// The warnings that may stay, since only an operator can end them.
const OPERATOR_CODES: [&str; 5] = [
    "layout",
    "releases",
    "unfinished-restore",
    "voters",
    "webhook",
];

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Event {
    /// The hosts, and the reports before the first fault.
    Start {
        hosts: Requirements,
        baseline: Vec<Status>,
    },
    Sample(Sample),
    /// A duty begins to fail.
    Planted(HostDuty),
    /// It may succeed again. `has_ended` if its host no longer declares it, as after a Lease has moved.
    Withdrawn {
        duty: HostDuty,
        has_ended: bool,
    },
    /// The codes whose `trireme_finding` is 1 on a node.
    Metric {
        node: String,
        codes: BTreeSet<String>,
    },
}

/// One run of `trireme status -o json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Sample {
    /// The master that ran it, or `None` if it had only a kubeconfig.
    pub(super) master: Option<String>,
    /// In the time of the history.
    pub(super) began: Duration,
    pub(super) status: Result<Status, String>,
}

/// The part of its output that is judged.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) verdict: Verdict,
    /// Earlier releases have none.
    pub(super) findings: Option<Vec<Finding>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Verdict {
    pub(super) state: String,
    pub(super) summary: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct HostDuty {
    pub(super) host: String,
    pub(super) code: String,
}

impl Event {
    pub(super) fn record(&self, recorder: &Recorder) {
        let mut tagged = json!(self);
        let value = tagged["value"].take();
        recorder.note(PROCESS, tagged["f"].as_str().unwrap_or_default(), value);
    }
}

impl Sample {
    /// The way in which the command was run.
    pub(super) fn place(&self) -> String {
        match &self.master {
            Some(master) => format!("on {master}"),
            None => "with a kubeconfig".to_owned(),
        }
    }

    /// Its findings; none if it is unreadable.
    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.status.iter().flat_map(Status::findings)
    }

    /// What must not remain after the faults, in words.
    pub(super) fn leftovers(&self, baseline: &[Status]) -> Vec<String> {
        match &self.status {
            Ok(status) => status.leftovers(baseline),
            Err(error) => vec![format!("no report: {error}")],
        }
    }
}

impl Status {
    fn is_healthy(&self) -> bool {
        self.verdict.state == "Healthy"
    }

    fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().flatten()
    }

    fn leftovers(&self, baseline: &[Status]) -> Vec<String> {
        let (excused, others): (Vec<_>, Vec<_>) = self
            .findings()
            .filter(|one| one.weight > Weight::Note)
            .partition(|one| may_stay(one, baseline));
        if !others.is_empty() {
            let describe = |one: &Finding| format!("[{}] {}", one.code, one.text());
            return others.into_iter().map(describe).collect();
        }
        let Verdict { state, summary } = &self.verdict;
        let has_excuse = match self.findings {
            Some(_) => !excused.is_empty(),
            None => baseline.iter().any(|one| one.verdict.state == *state),
        };
        if self.is_healthy() || (state == "Warning" && has_excuse) {
            return Vec::new();
        }
        vec![format!("{state}: {summary}")]
    }
}

/// Whether it is a warning that asks for an operator's act, or that the cluster had before the first fault.
fn may_stay(finding: &Finding, baseline: &[Status]) -> bool {
    let mut earlier = baseline.iter().flat_map(Status::findings);
    let is_same = |one: &Finding| {
        (&one.code, &one.subject, one.weight) == (&finding.code, &finding.subject, finding.weight)
    };
    // It names no node, so one that was late at the start would excuse all others.
    finding.weight == Weight::Warning
        && finding.code != "node-readiness"
        && (OPERATOR_CODES.contains(&&*finding.code) || earlier.any(is_same))
}

/// A value with the index and the time of its record.
pub(super) struct Recorded<T> {
    pub(super) index: u64,
    pub(super) at: Duration,
    pub(super) value: T,
}

/// A strike. Its fault is certainly on while it `lasts`; its repair takes an unknown time.
pub(super) struct Strike {
    pub(super) fault: Fault,
    pub(super) impact: Impact,
    pub(super) lasts: Duration,
}

/// Consecutive failures of one liveness probe.
pub(super) struct Outage {
    pub(super) during: RangeInclusive<Duration>,
    pub(super) error: String,
}

/// The time for which a duty was made to fail.
pub(super) struct Turn {
    pub(super) duty: HostDuty,
    pub(super) until: Duration,
    pub(super) has_ended: bool,
}

/// All that the checkers need of a history, each list in the order of time.
#[derive(Default)]
pub(super) struct Timeline {
    /// `None` if `status` was not observed.
    pub(super) hosts: Option<Requirements>,
    pub(super) baseline: Vec<Status>,
    pub(super) samples: Vec<Recorded<Sample>>,
    pub(super) strikes: Vec<Recorded<Strike>>,
    pub(super) outages: Vec<Outage>,
    pub(super) turns: Vec<Recorded<Turn>>,
    /// A node, and the codes of its findings.
    pub(super) metrics: Vec<Recorded<(String, BTreeSet<String>)>>,
    pub(super) faults_ended_at: Option<Duration>,
    /// The place in `outages` of each probe that is failing.
    failing: BTreeMap<(Service, Option<String>), usize>,
}

impl<T> Recorded<T> {
    fn new(record: &Record, value: T) -> Self {
        Recorded {
            index: record.index,
            at: Duration::from_nanos(record.time_ns),
            value,
        }
    }
}

impl Timeline {
    /// The error is the index of a malformed record.
    pub(super) fn read(records: &[Record]) -> Result<Timeline, u64> {
        let mut timeline = Timeline::default();
        // The nemesis records the length of a strike just before its impact.
        let mut lasts = Duration::ZERO;
        for record in records {
            let Process::Named(process) = &record.process else {
                continue;
            };
            let tagged = || json!({"f": record.f, "value": record.value});
            match (process.as_str(), record.f.as_str()) {
                (PROCESS, _) => {
                    let event = serde_json::from_value(tagged()).map_err(|_| record.index)?;
                    timeline.add(record, event);
                }
                // The liveness checker reports its own malformed records.
                (liveness::PROCESS, _) => {
                    if let Ok(event) = serde_json::from_value(tagged()) {
                        timeline.add_liveness(record, event, lasts);
                    }
                }
                ("nemesis", "end") => {
                    timeline.faults_ended_at = Some(Duration::from_nanos(record.time_ns));
                }
                ("nemesis", _) => {
                    lasts = Duration::from_millis(record.value["lasts_ms"].as_u64().unwrap_or(0));
                }
                _ => {}
            }
        }
        Ok(timeline)
    }

    fn add(&mut self, record: &Record, event: Event) {
        match event {
            Event::Start { hosts, baseline } => {
                (self.hosts, self.baseline) = (Some(hosts), baseline)
            }
            Event::Sample(sample) => self.samples.push(Recorded::new(record, sample)),
            Event::Planted(duty) => {
                let turn = Turn {
                    duty,
                    until: Duration::MAX,
                    has_ended: false,
                };
                self.turns.push(Recorded::new(record, turn));
            }
            Event::Withdrawn { duty, has_ended } => {
                if let Some(turn) = self.turns.iter_mut().find(|one| one.value.duty == duty) {
                    turn.value.until = Duration::from_nanos(record.time_ns);
                    turn.value.has_ended = has_ended;
                }
            }
            Event::Metric { node, codes } => {
                self.metrics.push(Recorded::new(record, (node, codes)))
            }
        }
    }

    fn add_liveness(&mut self, record: &Record, event: liveness::Event, lasts: Duration) {
        match event {
            liveness::Event::Impaired { fault, impact } => {
                let strike = Fault::named(&fault).map(|fault| Strike {
                    fault,
                    impact,
                    lasts,
                });
                self.strikes
                    .extend(strike.map(|one| Recorded::new(record, one)));
            }
            liveness::Event::Probe {
                service,
                server,
                error,
            } => self.add_probe(
                (service, server),
                error,
                Duration::from_nanos(record.time_ns),
            ),
            _ => {}
        }
    }

    fn add_probe(&mut self, probe: (Service, Option<String>), error: Option<String>, at: Duration) {
        let Some(error) = error else {
            self.failing.remove(&probe);
            return;
        };
        if let Some(&place) = self.failing.get(&probe) {
            let during = &mut self.outages[place].during;
            *during = *during.start()..=at;
            return;
        }
        let server = probe.1.as_deref().unwrap_or("the cluster");
        let error = format!("{server} did not {}: {error}", probe.0.name());
        self.failing.insert(probe, self.outages.len());
        self.outages.push(Outage {
            during: at..=at,
            error,
        });
    }
}
