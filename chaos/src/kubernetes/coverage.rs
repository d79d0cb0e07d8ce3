//! Coverage: a run is `unknown` unless its faults struck under load, and `invalid` if the cluster did not recover.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::checkers::Report;
use crate::history::{Kind, Process, Record};

/// The process of the runner's own observations.
pub(super) const OBSERVER: &str = "observer";
/// An observation: the leaders of the store, the controllers and the scheduler.
pub(super) const LEADERS: &str = "leaders";
/// An observation: whether a server accepted a write after the faults, as `{"server", "error"}`.
pub(super) const RECOVERY: &str = "recovery";

/// The situations that a run must have met.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Required {
    /// The names of the faults that must have struck.
    pub faults: BTreeSet<String>,
    /// Whether the store must have had a second leader.
    pub leader_change: bool,
    /// The least number of successful operations.
    pub operations: i64,
    /// The number of servers, each of which must accept a write at the end.
    pub servers: usize,
}

/// Counts operations, faults and changes of leaders.
pub fn check(records: &[Record], required: &Required) -> Report {
    let mut report = Report::new("coverage");
    let mut open = BTreeSet::new();
    let (mut strikes, mut recovered) = (0, 0);
    let mut leaders = BTreeMap::new();
    for record in records {
        match (&record.process, record.f.as_str()) {
            (Process::Client(_), _) => match record.kind {
                Kind::Invoke => report.count("during-faults", (!open.is_empty()).into()),
                Kind::Ok => report.count("ok", 1),
                Kind::Fail if record.is_rejection() => report.count("rejected", 1),
                Kind::Fail => report.count("fail", 1),
                Kind::Info => report.count("info", 1),
            },
            (Process::Named(name), f) => match (name.as_str(), f) {
                ("nemesis", "heal") => {
                    open.remove(record.value["fault"].as_str().unwrap_or_default());
                }
                ("nemesis", "end") => open.clear(),
                ("nemesis", fault) if required.faults.contains(fault) => {
                    open.insert(fault);
                    strikes += 1;
                    report.count(fault, 1);
                }
                (OBSERVER, LEADERS) => count_changes(record, &mut leaders, &mut report),
                (OBSERVER, RECOVERY) => recovered += usize::from(recovers(record, &mut report)),
                _ => {}
            },
        }
    }
    let count = |name: &str| report.counts.get(name).copied().unwrap_or(0);
    let missed = required.faults.iter().filter(|fault| count(fault) == 0);
    let missed = Vec::from_iter(missed.map(String::as_str)).join(", ");
    let (succeeded, during_faults) = (count("ok"), count("during-faults"));
    if !missed.is_empty() {
        report.unknown(format!("these faults did not strike: {missed}"));
    } else if succeeded < required.operations {
        let wanted = required.operations;
        report.unknown(format!("{succeeded} operations succeeded, {wanted} wanted"));
    } else if during_faults < strikes {
        report.unknown(format!(
            "only {during_faults} operations began during {strikes} faults"
        ));
    } else if required.leader_change && count("store-leader-changes") == 0 {
        report.unknown("the store's leader never changed");
    } else if recovered < required.servers {
        report.unknown("the recovery of the servers was not observed");
    }
    report
}

fn count_changes<'a>(sample: &'a Record, last: &mut BTreeMap<&str, &'a str>, report: &mut Report) {
    for role in ["store", "controllers", "scheduler"] {
        if let Some(leader) = sample.value[role].as_str() {
            let has_changed = last.insert(role, leader).is_some_and(|one| one != leader);
            report.count(&format!("{role}-leader-changes"), has_changed.into());
        }
    }
}

fn recovers(observation: &Record, report: &mut Report) -> bool {
    let Some(error) = observation.value["error"].as_str() else {
        return true;
    };
    let server = observation.value["server"].as_str().unwrap_or_default();
    let message = format!("{server} accepted no write after the last fault was healed: {error}");
    report.invalid("no-recovery", &[observation.index], message);
    false
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::checkers::Verdict;

    fn covered() -> Vec<Value> {
        let record = |process: Value, kind: &str, f: &str, value: Value| json!({"index": 0, "time_ns": 0, "process": process, "type": kind, "f": f, "value": value});
        vec![
            record(json!(OBSERVER), "ok", LEADERS, json!({"store": "a"})),
            record(json!("nemesis"), "info", "kill", json!({})),
            record(json!(1), "invoke", "read", json!({})),
            record(json!(OBSERVER), "ok", LEADERS, json!({"store": null})),
            record(json!("nemesis"), "info", "heal", json!({"fault": "kill"})),
            record(json!(1), "ok", "read", json!({})),
            record(json!(OBSERVER), "ok", LEADERS, json!({"store": "b"})),
            record(json!(OBSERVER), "ok", RECOVERY, json!({"server": "a"})),
        ]
    }

    fn report(edit: impl FnOnce(&mut Vec<Value>)) -> Report {
        let mut records = covered();
        edit(&mut records);
        let required = Required {
            faults: ["kill".to_owned()].into(),
            leader_change: true,
            operations: 1,
            servers: 1,
        };
        let records: Vec<Record> = serde_json::from_value(records.into()).unwrap();
        check(&records, &required)
    }

    #[test]
    fn each_missing_situation_makes_the_verdict_unknown() {
        assert_eq!(report(|_| {}).verdict, Verdict::Valid);
        for (removed, reason) in [
            (1, "did not strike: kill"),
            (2, "0 operations began"),
            (5, "0 operations succeeded"),
            (6, "never changed"),
            (7, "not observed"),
        ] {
            let report = report(|records| drop(records.remove(removed)));
            assert_eq!(report.verdict, Verdict::Unknown, "{reason}");
            assert!(report.unknown.unwrap().contains(reason), "{reason}");
        }
        let after_healing = report(|records| records.swap(2, 4));
        assert_eq!(after_healing.verdict, Verdict::Unknown);
    }

    #[test]
    fn a_server_that_does_not_recover_is_a_violation() {
        let report = report(|records| records[7]["value"]["error"] = "refused".into());
        assert!(report.has("no-recovery"));
    }
}
