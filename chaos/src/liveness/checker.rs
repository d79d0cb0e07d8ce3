//! The verdict on liveness, in one pass over the history.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use super::SLOWDOWN_FACTOR;
use super::event::{Event, Impact, PROCESS, Requirements, Role, Service};
use super::health::Health;
use crate::checkers::Report;
use crate::history::{Process, Record};

/// A busy machine stalls processes that no fault names. So unless the faults stay on, one needless election of each
/// role within this time is only counted.
const TOLERATED_ELECTION_INTERVAL: Duration = Duration::from_secs(60);

/// Checks a history. `None` if its run did not probe liveness.
pub fn check(records: &[Record]) -> Option<Report> {
    let process = Process::Named(PROCESS.to_owned());
    let mut checker: Option<Checker> = None;
    let mut malformed = None;
    for record in records.iter().filter(|record| record.process == process) {
        let now = Duration::from_nanos(record.time_ns);
        let event = serde_json::from_value(json!({"f": record.f, "value": record.value}));
        match (event, &mut checker) {
            (Err(_), _) => malformed = Some(record.index),
            (Ok(event), Some(checker)) => checker.apply(event, record.index, now),
            (Ok(Event::Requirements(given)), None) => checker = Some(Checker::new(given, now)),
            (Ok(_), None) => {}
        }
    }
    let mut report = checker.map(Checker::finish);
    if let Some(index) = malformed {
        let report = report.get_or_insert_with(|| Report::new(PROCESS));
        report.unknown(format!("record {index} is malformed"));
    }
    report
}

/// A service of one server, or of the cluster as a whole.
type Subject = (Service, Option<String>);

/// The time for which a subject had to serve and has not.
#[derive(Default)]
struct Gap {
    length: Duration,
    /// The part of `length` that counts against the bound.
    charged: Duration,
    /// The record at its start, and the faults that were active then.
    start: Option<(u64, String)>,
    /// The record and the error of the last failed probe.
    failure: Option<(u64, String)>,
}

struct Checker {
    requirements: Requirements,
    health: Health,
    gaps: BTreeMap<Subject, Gap>,
    /// Whether the last probe succeeded.
    serves: BTreeMap<Subject, bool>,
    leaders: BTreeMap<Role, (String, u64)>,
    needless_election_at: BTreeMap<Role, Duration>,
    nodes: BTreeMap<String, (bool, String)>,
    started_at: Duration,
    /// The time of the last strike against members, or of the start.
    struck_at: Duration,
    /// The time with a healthy majority: in all, and the part since `struck_at` that counts against the bound.
    checked: Duration,
    checked_since_strike: Duration,
    /// The time and the index of the current record.
    now: Duration,
    index: u64,
    report: Report,
}

impl Checker {
    fn new(requirements: Requirements, now: Duration) -> Checker {
        Checker {
            health: Health::new(&requirements, now),
            requirements,
            gaps: BTreeMap::new(),
            serves: BTreeMap::new(),
            leaders: BTreeMap::new(),
            needless_election_at: BTreeMap::new(),
            nodes: BTreeMap::new(),
            started_at: now,
            struck_at: now,
            checked: Duration::ZERO,
            checked_since_strike: Duration::ZERO,
            now,
            index: u64::MAX,
            report: Report::new(PROCESS),
        }
    }

    fn apply(&mut self, event: Event, index: u64, now: Duration) {
        self.advance(now.max(self.now));
        self.index = index;
        match event {
            Event::Requirements(_) => self.report.unknown("the history has two runs"),
            Event::Servers(servers) => self.health.servers = servers,
            Event::Impaired { fault, impact } => self.strike(fault, impact),
            Event::Repaired { fault } => self.repair(&fault),
            Event::Probe {
                service,
                server,
                error,
            } => self.probe((service, server), error),
            Event::Leader { role, name, term } => self.leader(role, name, term),
            Event::NodeReady {
                name,
                is_ready,
                since,
            } => self.node(&name, (is_ready, since)),
        }
    }

    /// The subjects that must serve now.
    fn subjects(&self) -> Vec<Subject> {
        let mut subjects = self.probed_subjects();
        subjects.retain(|(_, server)| match server {
            Some(server) => self.health.must_work(server),
            None => self.health.has_majority(),
        });
        subjects
    }

    fn probed_subjects(&self) -> Vec<Subject> {
        let mut subjects = Vec::new();
        for &service in &self.requirements.services {
            if service.is_per_server() && self.health.is_known() {
                let servers = self.health.servers.iter();
                subjects.extend(servers.map(|server| (service, Some(server.clone()))));
            } else {
                subjects.push((service, None));
            }
        }
        subjects
    }

    fn advance(&mut self, now: Duration) {
        let (elapsed, subjects) = (now - self.now, self.subjects());
        self.close_gaps(|subject| !subjects.contains(subject));
        let factor = if self.health.is_slow() {
            SLOWDOWN_FACTOR
        } else {
            1
        };
        for subject in subjects {
            let gap = self.gaps.entry(subject).or_default();
            let start = || (self.index, self.health.active_faults().join(", "));
            gap.start.get_or_insert_with(start);
            gap.length += elapsed;
            gap.charged += elapsed / factor;
        }
        if self.health.has_majority() {
            self.checked += elapsed;
            self.checked_since_strike += elapsed / factor;
        }
        self.health.advance(now);
        self.now = now;
    }

    fn strike(&mut self, fault: String, impact: Impact) {
        // Each further member may need a failover of its own.
        if self.health.affects_healthy_members(&impact) {
            self.close_gaps(|_| true);
        }
        if self.health.affects_members(&impact) {
            (self.struck_at, self.checked_since_strike) = (self.now, Duration::ZERO);
        }
        self.health.strike(fault, impact);
    }

    fn repair(&mut self, fault: &str) {
        let bound = self.requirements.bound;
        if self.requirements.has_lasting_faults && self.checked_since_strike <= bound {
            let reason = format!("{fault} did not leave a healthy majority for a whole bound");
            self.report.unknown(reason);
        }
        self.health.repair(fault);
    }

    fn probe(&mut self, subject: Subject, error: Option<String>) {
        if let ((Service::Write, Some(server)), None) = (&subject, &error) {
            self.health.end_recovery(server);
        }
        self.report.count("probes", 1);
        for subject in [(subject.0, None), subject] {
            match (&error, self.gaps.get_mut(&subject)) {
                (None, _) => self.close_gaps(|one| *one == subject),
                (Some(error), Some(gap)) => gap.failure = Some((self.index, error.clone())),
                (Some(_), None) => {}
            }
            self.serves.insert(subject, error.is_none());
        }
    }

    fn close_gaps(&mut self, is_over: impl Fn(&Subject) -> bool) {
        for ((service, server), gap) in self.gaps.extract_if(.., |subject, _| is_over(subject)) {
            let (name, bound) = (service.name(), service.bound(self.requirements.bound));
            let longest = self
                .report
                .counts
                .entry(format!("{name}-gap-ms"))
                .or_default();
            *longest = millis(gap.length).max(*longest);
            if gap.charged <= bound {
                continue;
            }
            let (start, faults) = gap.start.unwrap_or_default();
            let (last, error) = gap.failure.unwrap_or((self.index, "none".to_owned()));
            let message = format!(
                "{} did not {name} for {:.1?} with a healthy majority; the bound is {bound:?} \
                 (faults: [{faults}], last error: {error})",
                server.as_deref().unwrap_or("the cluster"),
                gap.length,
            );
            self.report
                .invalid(&format!("{name}-outage"), &[start, last], message);
        }
    }

    fn leader(&mut self, role: Role, name: String, term: u64) {
        let known = self.leaders.entry(role).or_insert((name.clone(), term));
        // A member that is cut off still reports an earlier term.
        if term < known.1 || (&name, term) == (&known.0, known.1) {
            return;
        }
        let (old, _) = std::mem::replace(known, (name.clone(), term));
        self.report.count("elections", 1);
        let (role_name, service) = role.describe();
        let bound = service.bound(self.requirements.bound);
        // A witness hands over by design.
        let is_needless = self.health.servers.contains(&old)
            && self.health.had_to_work_for(&old, bound)
            && self.now - self.struck_at > bound;
        if !is_needless {
            return;
        }
        self.report.count("needless-elections", 1);
        let previous = self.needless_election_at.insert(role, self.now);
        let is_repeated = previous.is_some_and(|at| self.now - at < TOLERATED_ELECTION_INTERVAL);
        if is_repeated || self.requirements.has_lasting_faults {
            let message = format!(
                "{name} was elected to lead the {role_name}, although the leader {old} and a majority were healthy"
            );
            self.report
                .invalid("needless-election", &[self.index], message);
        }
    }

    fn node(&mut self, name: &str, state: (bool, String)) {
        let before = self.nodes.insert(name.to_owned(), state.clone());
        let has_failed = before.is_some_and(|before| before.0 && before != state);
        let bound = self.requirements.bound;
        let is_healthy = self
            .health
            .had_to_work_for(name, Service::Reconcile.bound(bound));
        if has_failed && is_healthy && self.now - self.started_at > bound {
            let message =
                format!("{name} became NotReady, although it and a majority were healthy");
            self.report
                .invalid("healthy-node-not-ready", &[self.index], message);
        }
    }

    fn finish(mut self) -> Report {
        // A probe that succeeds at the end stops before those that fail.
        let serves = std::mem::take(&mut self.serves);
        self.close_gaps(|subject| serves.get(subject) == Some(&false));
        for subject in self.probed_subjects() {
            if serves.get(&subject) != Some(&true) {
                let (name, server) = (subject.0.name(), subject.1.as_deref());
                let server = server.unwrap_or("the cluster");
                self.report
                    .unknown(format!("{server} was not seen to {name} at the end"));
            }
        }
        let Requirements { roles, nodes, .. } = &self.requirements;
        if let Some(role) = roles.iter().find(|one| !self.leaders.contains_key(one)) {
            let (name, _) = role.describe();
            self.report
                .unknown(format!("no leader of the {name} was observed"));
        }
        if let Some(node) = nodes.iter().find(|one| !self.nodes.contains_key(*one)) {
            self.report
                .unknown(format!("the node {node} was not observed"));
        }
        if self.checked.is_zero() {
            self.report.unknown("no majority was ever healthy");
        }
        self.report
            .count("bound-ms", millis(self.requirements.bound));
        self.report.count("checked-ms", millis(self.checked));
        self.report
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
