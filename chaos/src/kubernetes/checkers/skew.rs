//! K13: no server answers 404 for an object or an API group that exists, every server can read what any other wrote,
//! and all return the same content for a revision. All switch to a new minor at once, and only when it is finalized.

use std::collections::{BTreeMap, HashMap};

use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::operation::Operation;
use crate::kubernetes::workloads::skew::{DISCOVER, FINAL, NEW_PATH, READ, WRITE};

/// The nemesis' note before it runs `upgrade finalize`.
pub(in crate::kubernetes) const FINALIZING: &str = "finalizing";
/// Its note after that has succeeded.
pub(in crate::kubernetes) const FINALIZED: &str = "finalized";
/// The number of consecutive 500s for one object, each after a successful read of another, that make it unreadable.
const FAILURES_MAX: usize = 4;

/// Checks the workload `skew`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K13 skew");
    report.count(
        "upgrades",
        evidence
            .records
            .iter()
            .filter(|record| record.f.contains("upgrade"))
            .count() as i64,
    );
    report.count("cross-reads", 0);
    let is_own = |operation: &&Operation| [READ, WRITE, FINAL, DISCOVER].contains(&&*operation.f);
    let operations: Vec<&Operation> = evidence.operations.iter().filter(is_own).collect();
    let mut first_seen: HashMap<_, &Operation> = HashMap::new();
    for operation in &operations {
        let (server, resource) = (operation.server, &operation.call.resource);
        if operation.code == Some(404) {
            let message = format!("server {server} answered 404 for {resource}, which exists");
            report.invalid(
                "false-not-found",
                &[operation.start, operation.end],
                message,
            );
        }
        let (Some(revision), Some(epoch)) = (operation.revision, operation.epoch) else {
            continue;
        };
        let first = first_seen
            .entry((epoch, resource, revision))
            .or_insert(operation);
        if first.result != operation.result {
            let message = format!(
                "servers {} and {server} returned different contents for {resource} at revision {revision}",
                first.server
            );
            report.invalid("content-differs", &[first.end, operation.end], message);
        }
        report.count("cross-reads", (first.server != server).into());
    }
    // A server with the wrong encryption key rightly fails to read Secrets.
    if evidence.notes("wrong-key").next().is_none() {
        check_failures(&operations, &mut report);
    }
    check_final_reads(evidence, &mut report);
    check_switch(evidence, &mut report);
    if evidence.servers > 1 && report.counts["cross-reads"] == 0 {
        report.unknown("no server read what another wrote");
    }
    report
}

fn check_switch(evidence: &Evidence, report: &mut Report) {
    let Some(began) = evidence.notes(FINALIZING).next() else {
        return;
    };
    let served = Vec::from_iter(evidence.calls(NEW_PATH).filter(|call| call.is_ok()));
    let missing = Vec::from_iter(
        evidence
            .calls(NEW_PATH)
            .filter(|call| call.code == Some(404)),
    );
    report.count("before-switch", missing.len() as i64);
    report.count("after-switch", served.len() as i64);
    if let Some(early) = served.iter().find(|call| call.end < began.index) {
        let message = format!(
            "server {} served {} before the upgrade was finalized",
            early.server, early.call.resource
        );
        report.invalid("served-early", &[early.end, began.index], message);
        return;
    }
    let finalized = evidence.notes(FINALIZED).map(|note| note.index);
    let switched = served.iter().map(|call| call.end).chain(finalized).min();
    if let Some(switched) = switched
        && let Some(late) = missing.iter().find(|call| call.start > switched)
    {
        let message = format!(
            "server {} answered 404 for {} after the switch",
            late.server, late.call.resource
        );
        report.invalid("false-not-found", &[switched, late.end], message);
    } else if served.is_empty() || missing.is_empty() {
        report.unknown("the switch of the minor was not observed");
    }
}

fn check_failures(operations: &[&Operation], report: &mut Report) {
    let mut last_success: HashMap<usize, u64> = HashMap::new();
    let mut failures: HashMap<(usize, &str), Vec<u64>> = HashMap::new();
    let mut reads: Vec<_> = operations
        .iter()
        .filter(|operation| operation.f == READ)
        .collect();
    reads.sort_by_key(|read| read.end);
    for read in reads {
        let failures = failures
            .entry((read.server, &read.call.resource))
            .or_default();
        if read.is_ok() {
            last_success.insert(read.server, read.start);
            failures.clear();
        } else if read.code == Some(500) && last_success.get(&read.server) > failures.last() {
            failures.push(read.end);
            if failures.len() == FAILURES_MAX {
                report.invalid("unreadable", failures, unreadable(read));
            }
        }
    }
}

fn check_final_reads(evidence: &Evidence, report: &mut Report) {
    let last: BTreeMap<_, _> = evidence
        .calls(FINAL)
        .map(|read| ((read.server, &read.call.resource), read))
        .collect();
    if last.is_empty() {
        report.unknown("the objects were not read at the end");
    }
    for read in last.into_values() {
        match read.code {
            Some(200 | 404) => {}
            Some(500) => report.invalid("unreadable", &[read.start, read.end], unreadable(read)),
            _ => report.unknown(unreadable(read)),
        }
    }
}

fn unreadable(read: &Operation) -> String {
    let error = read.error.as_deref().unwrap_or_default();
    format!(
        "server {} cannot read {}: {error}",
        read.server, read.call.resource
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::Request;
    use crate::kubernetes::resource::{JOBS, Resource, SECRETS};

    fn get(resource: Resource) -> Request {
        Request::get(resource, NAMESPACE, "skew")
    }

    /// Server 0 writes a Job, then server 1 does the steps and reads it.
    fn judge(steps: impl FnOnce(&mut Canned)) -> Report {
        let mut canned = Canned::new();
        canned.ok(WRITE, &get(JOBS), 5, "digest".into());
        canned.server = 1;
        steps(&mut canned);
        canned.ok(FINAL, &get(JOBS), 5, "digest".into());
        check(&canned.evidence())
    }

    #[test]
    fn a_server_that_is_unavailable_for_a_while_is_valid() {
        let report = judge(|canned| {
            canned.ok(READ, &get(JOBS), 5, "digest".into());
            (0..FAILURES_MAX).for_each(|_| canned.fail(READ, &get(JOBS), 500));
            canned.fail(FINAL, &get(JOBS), 503);
        });
        assert_eq!(report.verdict, Verdict::Valid, "{report}");
    }

    #[test]
    fn false_404s_dropped_fields_and_unreadable_objects_are_found() {
        assert!(
            judge(|canned| canned.fail(DISCOVER, &Request::raw("/apis/batch/v1"), 404))
                .has("false-not-found")
        );
        assert!(
            judge(|canned| canned.ok(READ, &get(JOBS), 5, "other".into())).has("content-differs")
        );
        assert!(judge(|canned| canned.fail(FINAL, &get(SECRETS), 500)).has("unreadable"));
        let only_jobs_fail = |canned: &mut Canned| {
            for _ in 0..FAILURES_MAX {
                canned.ok(READ, &get(SECRETS), 4, "secret".into());
                canned.fail(READ, &get(JOBS), 500);
            }
        };
        assert!(judge(only_jobs_fail).has("unreadable"));
    }

    #[test]
    fn a_new_minor_is_served_from_one_moment_within_finalize() {
        // Responses with 404 (-) and 200 (+); the command runs between the brackets.
        let run = |steps: &str| {
            judge(|canned| {
                for step in steps.chars() {
                    match step {
                        '[' => canned.nemesis(FINALIZING, ().into()),
                        ']' => canned.nemesis(FINALIZED, ().into()),
                        '+' => canned.ok(NEW_PATH, &Request::raw("/new"), 5, ().into()),
                        _ => canned.fail(NEW_PATH, &Request::raw("/new"), 404),
                    }
                }
            })
        };
        assert_eq!(run("-[-+]+").verdict, Verdict::Valid);
        assert!(run("-+[]+").has("served-early"));
        assert!(run("-[]-+").has("false-not-found"));
        assert!(run("-[+-]+").has("false-not-found"));
        assert_eq!(run("[]+").verdict, Verdict::Unknown);
    }

    #[test]
    fn a_run_on_one_of_several_servers_is_unknown() {
        assert_eq!(judge(|canned| canned.server = 0).verdict, Verdict::Unknown);
    }
}
