//! Requests to a Service fail only for a bounded time after a loss. Otherwise the same containers keep serving all of them.

use std::collections::BTreeSet;

use crate::checkers::Report;
use crate::kubernetes::bed::events::{Entry, Event, Instance, Required};
use crate::kubernetes::checkers::folding::{millis, require_count};

/// An endpoint counts as removed if it misses so many of its turns in a row. By chance that has a probability below e^-20.
const MISSED_TURNS: usize = 20;
/// The successes that must follow the last failure for an outage to count as ended.
const SUCCESSES_MIN: usize = 50;

struct Request<'a> {
    index: u64,
    began_ns: u64,
    ended_ns: u64,
    instance: Option<&'a Instance>,
}

pub(super) fn check(entries: &[Entry]) -> Report {
    let mut report = Report::new("traffic");
    let (mut phases, mut requests) = (Vec::new(), Vec::new());
    for entry in entries {
        match &entry.event {
            Event::Phase { name, required } => phases.push((entry.time_ns, name, required)),
            Event::Request(exchange) => requests.push(Request {
                index: entry.index,
                began_ns: exchange.began_ns,
                ended_ns: entry.time_ns,
                instance: exchange.instance.as_ref(),
            }),
            _ => {}
        }
    }
    requests.sort_by_key(|request| request.began_ns);
    for (number, &(start_ns, name, required)) in phases.iter().enumerate() {
        let is_own = |request: &&Request| match phases.get(number + 1) {
            // A loss also breaks the requests in flight.
            Some((end_ns, _, Required::Failover { .. })) => request.ended_ns < *end_ns,
            Some((end_ns, ..)) => request.began_ns < *end_ns,
            None => true,
        };
        let later = requests
            .iter()
            .filter(|request| request.began_ns >= start_ns);
        let own = Vec::from_iter(later.filter(is_own));
        let failed = own.iter().filter(|request| request.instance.is_none());
        report.count("requests", own.len() as i64);
        report.count(&format!("{name}-failed"), failed.count() as i64);
        match required {
            Required::Steady(instances) => check_steady(name, instances, &own, &mut report),
            Required::Failover { bound_ms } => {
                check_failover(name, start_ns, *bound_ms, &own, &mut report)
            }
            Required::Nothing => {}
        }
    }
    require_count(&mut report, "requests", "no request was checked");
    report
}

fn check_steady(
    phase: &str,
    instances: &BTreeSet<Instance>,
    requests: &[&Request],
    report: &mut Report,
) {
    let mut known = BTreeSet::from_iter(instances);
    for request in requests {
        match request.instance {
            None => report.invalid(
                "failed-request",
                &[request.index],
                format!("{phase}: a request failed"),
            ),
            Some(instance) if known.insert(instance) => {
                let message = format!("{phase}: a new container responded on {}", instance.node);
                report.invalid("restarted-container", &[request.index], message);
            }
            Some(_) => {}
        }
    }
    let gap_max = MISSED_TURNS * instances.len();
    for instance in instances {
        let mut gaps = requests.split(|request| request.instance == Some(instance));
        if let Some(gap) = gaps.find(|gap| gap.len() > gap_max) {
            let message = format!(
                "{phase}: the pod on {} served none of {} requests in a row",
                instance.node,
                gap.len()
            );
            report.invalid("removed-endpoint", &[gap[0].index], message);
        }
    }
    if requests.len() <= gap_max {
        report.unknown(format!("{phase}: too few requests"));
    }
}

/// The outage lasts from the loss to the start of the last request that failed.
fn check_failover(
    phase: &str,
    start_ns: u64,
    bound_ms: u64,
    requests: &[&Request],
    report: &mut Report,
) {
    let Some(last) = requests
        .iter()
        .rposition(|request| request.instance.is_none())
    else {
        return report.unknown(format!("{phase}: no request met the loss"));
    };
    let outage_ms = millis(requests[last].began_ns - start_ns);
    report.count(&format!("{phase}-outage-ms"), outage_ms);
    if outage_ms.unsigned_abs() > bound_ms {
        let message =
            format!("{phase}: requests failed for {outage_ms} ms; the bound is {bound_ms} ms");
        report.invalid("long-outage", &[requests[last].index], message);
    } else if requests.len() - last <= SUCCESSES_MIN {
        report.unknown(format!("{phase}: the end of the outage was not observed"));
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{assert_anomalies, history, instance, request};
    use super::*;
    use crate::checkers::Verdict;

    /// A steady phase of the nodes `a` and `b` and then a failover, each with these requests before many good ones.
    fn entries(steady: &str, failover: &str) -> Vec<Entry> {
        let phase = |name: &str, required| Event::Phase {
            name: name.into(),
            required,
        };
        let mut events = vec![phase(
            "calm",
            Required::Steady(['a', 'b'].map(instance).into()),
        )];
        events.extend(format!("{steady}{}", "ab".repeat(30)).chars().map(request));
        events.push(phase("lost", Required::Failover { bound_ms: 500 }));
        events.extend(format!("{failover}{}", "a".repeat(60)).chars().map(request));
        history(events)
    }

    #[test]
    fn an_outage_is_measured_to_its_last_failure() {
        let report = check(&entries("", "a-aa-"));
        assert_anomalies(&report, &[]);
        assert_eq!(report.counts["lost-outage-ms"], 500);
        assert_anomalies(&check(&entries("", "a-aaa-")), &["long-outage"]);
    }

    #[test]
    fn a_steady_phase_allows_no_failure_restart_or_removal() {
        assert_anomalies(&check(&entries("-", "-")), &["failed-request"]);
        assert_anomalies(&check(&entries("cc", "-")), &["restarted-container"]);
        assert_anomalies(
            &check(&entries(&"a".repeat(40), "-")),
            &["removed-endpoint"],
        );
    }

    #[test]
    fn a_request_in_flight_at_a_loss_may_fail() {
        let mut entries = entries("-", "-");
        entries[1].time_ns = entries.last().unwrap().time_ns;
        assert_anomalies(&check(&entries), &[]);
    }

    #[test]
    fn a_missed_loss_or_a_short_phase_is_unknown() {
        let whole = entries("", "-");
        for entries in [&entries("", "")[..], &whole[..10], &whole[..70]] {
            assert_eq!(check(entries).verdict, Verdict::Unknown);
        }
    }
}
