//! K4: a write with the fence of a term commits only during that term.
//!
//! Terms may overlap, since a deposed holder learns of it late; the report gives the total as `overlap_ms`.

use std::collections::HashMap;

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields::{self, text};
use crate::kubernetes::log::Log;
use crate::kubernetes::request::Verb;
use crate::kubernetes::resource::{CONFIG_MAPS, LEASES};

/// The workload, and the name of its Lease.
pub(crate) const WORKLOAD: &str = "fences";
/// An attempt to take the Lease.
pub(crate) const ACQUIRE: &str = "acquire-lease";
/// A write with a fence. Its arguments and the ConfigMap's data name the `holder`.
pub(crate) const WRITE: &str = "fenced-write";

/// Checks the writes of the workload `fences`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K4 fences");
    evidence.require(&[LEASES, CONFIG_MAPS], &mut report);
    let preceding = Preceding::new(evidence, &[ACQUIRE, WRITE]);
    let epochs = evidence.epochs.iter();
    let ends: Vec<_> = epochs
        .map(|log| check_log(log, &preceding, &mut report))
        .collect();
    let mut overlaps = HashMap::new();
    for write in evidence.calls(WRITE) {
        let holder = text(&write.call.args, "/holder");
        let Some(&ended_ns) = write.epoch.and_then(|epoch| ends[epoch].get(holder)) else {
            continue;
        };
        if write.code.is_some() {
            overlaps.insert(holder, write.end_ns.saturating_sub(ended_ns));
        }
        if write.start_ns <= ended_ns {
            continue;
        }
        report.count("writes_after_term", 1);
        // The log does not show the author of a deletion.
        if write.is_ok() && write.call.verb == Verb::Delete {
            let message = format!("{holder} deleted an object after its term had ended");
            report.invalid("stale-delete", &[write.start], message);
        }
    }
    report.count("overlap_ms", folding::millis(overlaps.values().sum()));
    folding::require_count(&mut report, "writes", "no fenced write committed");
    let otherwise = "no holder wrote after its term";
    folding::require_count(&mut report, "writes_after_term", otherwise);
    report
}

/// Checks that the holder made each change. Returns when each term was seen to end.
fn check_log<'a>(
    log: &'a Log,
    preceding: &Preceding,
    report: &mut Report,
) -> HashMap<&'a str, u64> {
    let (mut holder, mut ends) = ("", HashMap::new());
    for change in folding::changes(log, &[LEASES, CONFIG_MAPS], WORKLOAD) {
        if change.resource == LEASES.plural {
            let next = fields::holder(&change.object);
            if next != holder {
                ends.insert(std::mem::replace(&mut holder, next), change.time_ns);
                report.count("terms", 1);
            }
            continue;
        }
        let (author, revision) = (text(&change.object, "/data/holder"), change.revision);
        if author.is_empty() || !folding::exists(change) || !log.is_exact(revision) {
            continue;
        }
        report.count("writes", 1);
        if author != holder {
            let message = format!(
                "a write with the fence of {author} committed at revision {revision}, when {holder} held the Lease"
            );
            report.invalid("stale-write", &preceding.at(change.time_ns), message);
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::super::folding::testing::{assert_anomalies, object};
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::Request;

    fn write(run: &mut Canned, holder: &str) -> i64 {
        let data = json!({"data": {"holder": holder}});
        run.put(CONFIG_MAPS, object(WORKLOAD, "data", data))
    }

    fn deletion(holder: &str) -> Request {
        Request::delete(CONFIG_MAPS, NAMESPACE, "data").args(json!({"holder": holder}))
    }

    /// Terms of `a` and `b` with a write each, which last a second each.
    fn two_terms() -> Canned {
        let mut run = Canned::new();
        for holder in ["a", "b"] {
            let spec = json!({"spec": {"holderIdentity": holder}});
            run.put(LEASES, object(WORKLOAD, WORKLOAD, spec));
            write(&mut run, holder);
            run.advance(Duration::from_secs(1));
        }
        run
    }

    #[test]
    fn a_rejected_late_write_is_valid_and_counts_as_overlap() {
        let mut run = two_terms();
        run.fail(WRITE, &deletion("a"), 409);
        run.ok(WRITE, &deletion("b"), 0, Value::Null);
        let report = check(&run.evidence());
        assert_anomalies(&report, &[]);
        assert_eq!(report.counts["overlap_ms"], 1000);
    }

    #[test]
    fn a_committed_late_write_is_invalid() {
        let mut run = two_terms();
        write(&mut run, "a");
        run.ok(WRITE, &deletion("a"), 0, Value::Null);
        assert_anomalies(&check(&run.evidence()), &["stale-write", "stale-delete"]);
    }

    #[test]
    fn a_run_without_a_late_write_is_unknown() {
        assert_eq!(check(&two_terms().evidence()).verdict, Verdict::Unknown);
    }
}
