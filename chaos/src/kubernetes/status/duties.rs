//! The verdict on the duties that were made to fail: each must have its finding within a minute.

use std::collections::BTreeSet;
use std::time::Duration;

use seams::{Finding, PLANTED_FAILURE};

use super::NOTICE_BOUND;
use super::event::{HostDuty, Recorded, Timeline, Turn};
use crate::checkers::Report;

/// The code under which `status` shows a node's findings.
const NODE_DUTY: &str = "node-duty";

/// Whether a report had the expected finding.
struct Observation {
    index: u64,
    began: Duration,
    ended: Duration,
    has_finding: bool,
}

/// `None` if no duty was made to fail.
pub(super) fn check(timeline: &Timeline) -> Option<Report> {
    let hosts = timeline.hosts.as_ref();
    let hosts = hosts.filter(|_| !timeline.turns.is_empty())?;
    let mut report = Report::new("duties");
    for turn in &timeline.turns {
        let HostDuty { host, code } = &turn.value.duty;
        let (observations, source) = if hosts.nodes.contains(host) {
            report.count("of-nodes", 1);
            (in_metrics(timeline, host, code), "its metric")
        } else {
            report.count("of-masters", 1);
            (in_status(timeline, host, code), "status")
        };
        let expected = format!("the duty {code} of {host} in {source}");
        expect(turn, &observations, &expected, &mut report);
    }
    // A node's condition names only a few of its findings.
    for node in &hosts.nodes {
        if let Some(first) = timeline
            .turns
            .iter()
            .find(|one| one.value.duty.host == *node)
        {
            let observations = in_status(timeline, &format!("node {node}"), NODE_DUTY);
            let expected = format!("any duty of {node} in status");
            expect(first, &observations, &expected, &mut report);
        }
    }
    let codes = BTreeSet::from_iter(timeline.turns.iter().map(|one| &one.value.duty.code));
    report.count("codes", i64::try_from(codes.len()).unwrap_or(i64::MAX));
    Some(report)
}

fn in_status(timeline: &Timeline, subject: &str, code: &str) -> Vec<Observation> {
    let is_expected = |one: &Finding| {
        one.code == code && one.subject == subject && one.message.contains(PLANTED_FAILURE)
    };
    let samples = timeline.samples.iter();
    let readable = samples.filter(|sample| sample.value.status.is_ok());
    let observations = readable.map(|sample| Observation {
        index: sample.index,
        began: sample.value.began,
        ended: sample.at,
        has_finding: sample.value.findings().any(is_expected),
    });
    observations.collect()
}

fn in_metrics(timeline: &Timeline, node: &str, code: &str) -> Vec<Observation> {
    let pages = timeline.metrics.iter().filter(|page| page.value.0 == node);
    let observations = pages.map(|page| Observation {
        index: page.index,
        began: page.at,
        ended: page.at,
        has_finding: page.value.1.contains(code),
    });
    observations.collect()
}

/// The last chance is the first observation that begins after the bound.
fn expect(turn: &Recorded<Turn>, all: &[Observation], expected: &str, report: &mut Report) {
    let is_in_turn = |one: &&Observation| turn.at <= one.began && one.ended <= turn.value.until;
    let mut during = all.iter().filter(is_in_turn);
    match during.find(|one| one.has_finding || one.began >= turn.at + NOTICE_BOUND) {
        Some(found) if found.has_finding => {
            let slowest = report.counts.entry("slowest-s".into()).or_default();
            *slowest = (found.began - turn.at)
                .as_secs()
                .cast_signed()
                .max(*slowest);
        }
        Some(late) => {
            let age = (late.began - turn.at).as_secs();
            let message = format!("after {age} s of failures, there was no finding for {expected}");
            report.invalid("unreported-duty", &[turn.index, late.index], message);
        }
        None if turn.value.has_ended => report.count("ended-early", 1),
        None => report.unknown(format!("no report came in time to show {expected}")),
    }
}
