//! K4 for the cluster's own leaders: a scheduler writes only while it holds its Lease.
//!
//! The scheduler's Events are the only writes that name their author. The controllers use the same elector and the same
//! fences; K5 to K8 check their effects.
//!
//! `overlap_bound_ms` sums, over all changes of holder, the time for which the old holder's last renewal was still valid.

use std::collections::HashMap;

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields::{self, number, text};
use crate::kubernetes::log::{Change, ChangeKind, Log};
use crate::kubernetes::resource::{LEASES, Resource};

pub(crate) const EVENTS: Resource = Resource::namespaced("v1", "events");
/// The namespace of the Leases.
pub(crate) const SYSTEM: &str = "kube-system";
pub(crate) const SCHEDULER: &str = "kube-scheduler";
pub(crate) const CONTROLLERS: &str = "kube-controller-manager";
/// Releases a Lease behind its holder's back.
pub(crate) const DEPOSE: &str = "depose";
const INSTANCE_PREFIX: &str = "default-scheduler-";

/// Checks the scheduler's Events against the terms of its Lease.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K4 leadership");
    evidence.require(&[LEASES, EVENTS], &mut report);
    let preceding = Preceding::new(evidence, &[DEPOSE]);
    report.count("overlap_bound_ms", 0);
    for log in &evidence.epochs {
        check_log(log, &preceding, &mut report);
    }
    folding::require_count(&mut report, "events", "the scheduler wrote no Event");
    folding::require_count(&mut report, "takeovers", "no leader changed");
    report
}

fn check_log(log: &Log, preceding: &Preceding, report: &mut Report) {
    // The last write of each Lease that named a holder.
    let mut renewals: HashMap<&str, &Change> = HashMap::new();
    let mut scheduler = "";
    for change in log.of(&[LEASES, EVENTS]) {
        let (object, revision) = (&change.object, change.revision);
        if change.resource == EVENTS.plural {
            let author = text(object, "/reportingInstance").strip_prefix(INSTANCE_PREFIX);
            // A successor may continue the series of an Event, so only the first version shows the author.
            let is_judged = change.kind == ChangeKind::Added && log.is_exact(revision);
            let Some(author) = author.filter(|_| is_judged) else {
                continue;
            };
            report.count("events", 1);
            if scheduler.rsplit_once('_').map(|(process, _)| process) != Some(author) {
                let message = format!(
                    "the scheduler of {author} wrote an Event at revision {revision}, when the Lease's holder was {scheduler:?}"
                );
                report.invalid("stale-write", &preceding.at(change.time_ns), message);
            }
        } else if change.namespace == SYSTEM && [SCHEDULER, CONTROLLERS].contains(&&*change.name) {
            let holder = fields::holder(object);
            if change.name == SCHEDULER {
                scheduler = holder;
            }
            if holder.is_empty() {
                continue;
            }
            let last = renewals.insert(&change.name, change);
            if let Some(last) = last.filter(|last| fields::holder(&last.object) != holder) {
                let duration = number(&last.object, "/spec/leaseDurationSeconds") * 1000;
                let elapsed = folding::millis(change.time_ns.saturating_sub(last.time_ns));
                report.count("takeovers", 1);
                report.count("overlap_bound_ms", (duration - elapsed).max(0));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::super::folding::testing::assert_anomalies;
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::Canned;

    fn elect(run: &mut Canned, holder: &str) {
        let metadata = json!({"namespace": SYSTEM, "name": SCHEDULER});
        let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": 15});
        run.put(LEASES, json!({"metadata": metadata, "spec": spec}));
    }

    fn event(run: &mut Canned, name: &str, master: &str) {
        let instance = format!("{INSTANCE_PREFIX}{master}");
        let event = json!({"metadata": {"name": name}, "reportingInstance": instance});
        run.put(EVENTS, event);
    }

    fn one_term() -> Canned {
        let mut run = Canned::new();
        elect(&mut run, "m1_a");
        event(&mut run, "first", "m1");
        run
    }

    #[test]
    fn events_of_the_holder_are_valid() {
        let mut run = one_term();
        run.advance(Duration::from_secs(5));
        elect(&mut run, "");
        elect(&mut run, "m2_b");
        event(&mut run, "second", "m2");
        event(&mut run, "first", "m1");
        let report = check(&run.evidence());
        assert_anomalies(&report, &[]);
        assert_eq!(report.counts["overlap_bound_ms"], 10_000);
    }

    #[test]
    fn an_event_of_a_deposed_scheduler_is_invalid() {
        for successor in ["", "m2_b"] {
            let mut run = one_term();
            elect(&mut run, successor);
            event(&mut run, "late", "m1");
            assert_anomalies(&check(&run.evidence()), &["stale-write"]);
        }
    }

    #[test]
    fn a_run_with_one_term_is_unknown() {
        assert_eq!(check(&one_term().evidence()).verdict, Verdict::Unknown);
    }
}
