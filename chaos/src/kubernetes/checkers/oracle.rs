//! Verifies the oracle log itself: the witnesses agree with each other, with consistent lists and with the
//! acknowledged writes.

use std::collections::HashSet;

use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::request::Verb;

/// Checks the log of every epoch.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("oracle");
    for error in &evidence.errors {
        report.unknown(error);
    }
    for (epoch, log) in evidence.epochs.iter().enumerate() {
        report.count("changes", log.changes.len() as i64);
        for (kind, message) in &log.discrepancies {
            report.invalid(kind, &[], message);
        }
        for coverage in log.coverage.values() {
            report.count("gaps", coverage.gaps.len() as i64);
        }
        let logged: HashSet<_> = log
            .changes
            .iter()
            .map(|change| (&*change.resource, &*change.name, change.revision))
            .collect();
        for write in evidence
            .operations
            .iter()
            .filter(|operation| operation.is_ok() && operation.epoch == Some(epoch))
        {
            let call = &write.call;
            // An update that removes the last finalizer is answered with the revision before it, which is logged too.
            let is_stored = matches!(call.verb, Verb::Create | Verb::Update | Verb::Patch)
                && matches!(&*call.subresource, "" | "status" | "scale")
                && !call.query.contains_key("dryRun");
            let (Some(revision), Some(coverage)) =
                (write.revision, log.coverage.get(&call.resource))
            else {
                continue;
            };
            if !is_stored || !coverage.contains(revision - 1, revision) {
                continue;
            }
            report.count("writes", 1);
            if !logged.contains(&(&*call.resource, &*write.name, revision)) {
                let message = format!(
                    "no watch sent the acknowledged write of {} {} at revision {revision}",
                    call.resource, write.name
                );
                report.invalid("unlogged-write", &[write.start, write.end], message);
            }
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, named};
    use crate::kubernetes::log::ChangeKind;
    use crate::kubernetes::oracle::Observed;
    use crate::kubernetes::request::Request;
    use crate::kubernetes::resource::{CONFIG_MAPS, PODS};

    fn two_pods() -> (Canned, i64, i64) {
        let mut canned = Canned::new();
        let (a, b) = (canned.put(PODS, named("a")), canned.put(PODS, named("b")));
        (canned, a, b)
    }

    #[test]
    fn sources_that_agree_are_valid() {
        let (mut canned, a, b) = two_pods();
        canned.ok(
            "create",
            &Request::create(PODS, "", named("a")),
            a,
            Value::Null,
        );
        canned.observe(
            PODS,
            Observed::Watch {
                server: 1,
                from: a,
                to: b,
                revisions: vec![b],
            },
        );
        let report = check(&canned.evidence());
        assert_eq!(
            (report.verdict, report.counts["writes"]),
            (Verdict::Valid, 1)
        );
    }

    #[test]
    fn a_witness_that_misses_or_repeats_an_event_is_invalid() {
        let (_, a, b) = two_pods();
        for (revisions, kind) in [(vec![b], "missed-event"), (vec![a, a, b], "event-order")] {
            let (mut canned, ..) = two_pods();
            canned.observe(
                PODS,
                Observed::Watch {
                    server: 1,
                    from: a - 1,
                    to: b,
                    revisions,
                },
            );
            assert!(check(&canned.evidence()).has(kind), "{kind}");
        }
    }

    #[test]
    fn events_and_lists_that_contradict_the_log_are_invalid() {
        let (mut canned, a, b) = two_pods();
        let mut object = named("a");
        object["metadata"]["resourceVersion"] = json!(a.to_string());
        object["metadata"]["namespace"] = json!("chaos");
        canned.observe(PODS, Observed::Event(ChangeKind::Deleted, object));
        canned.observe(
            PODS,
            Observed::List {
                revision: b,
                objects: Vec::new(),
                is_final: false,
            },
        );
        let report = check(&canned.evidence());
        assert!(
            report.has("conflicting-events") && report.has("list-mismatch"),
            "{report}"
        );
    }

    #[test]
    fn a_write_that_every_witness_misses_is_invalid() {
        let (mut canned, a, _) = two_pods();
        canned.ok(
            "create",
            &Request::create(PODS, "", named("c")),
            a,
            Value::Null,
        );
        assert!(check(&canned.evidence()).has("unlogged-write"));
    }

    #[test]
    fn a_gap_is_unknown_for_its_resource_and_inexact() {
        let (mut canned, a, _) = two_pods();
        let gap = canned.gap(PODS);
        let later = canned.delete(PODS, "chaos", "a");
        let evidence = canned.evidence();
        let log = &evidence.epochs[0];
        assert!(log.is_exact(a) && !log.is_exact(gap) && log.is_exact(later));
        assert_eq!(log.last_state(PODS).len(), 1);
        for (resource, verdict) in [(PODS, Verdict::Unknown), (CONFIG_MAPS, Verdict::Valid)] {
            let mut report = Report::new("test");
            evidence.require(&[resource], &mut report);
            assert_eq!(report.verdict, verdict);
        }
    }

    #[test]
    fn an_unknown_write_and_a_restore_are_valid() {
        let (mut canned, ..) = two_pods();
        let request = Request::create(PODS, "", named("c"));
        canned.info("create", &request);
        canned.fail("create", &request, 409);
        canned.advance(std::time::Duration::from_secs(1));
        canned.nemesis("restore", Value::Null);
        canned.note("restored", Value::Null);
        canned.restore();
        canned.put(PODS, named("c"));
        let evidence = canned.evidence();
        assert_eq!(evidence.epochs[1].last_state(PODS).len(), 3);
        assert_eq!(check(&evidence).verdict, Verdict::Valid);
    }
}
