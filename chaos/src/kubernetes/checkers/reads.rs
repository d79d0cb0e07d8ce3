//! K2: a list equals the state at its revision, a get was true at some revision, and that revision is as recent as
//! the read asked for. All pages of a list have one revision. A read of a future revision fails instead of hanging.

use std::time::Duration;

use serde::Deserialize as _;

use super::versions::{Versions, difference, object};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::operation::Operation;
use crate::kubernetes::request::Verb;
use crate::kubernetes::resource::CONFIG_MAPS;
use crate::kubernetes::workloads::config_maps::{Contents, Selector, contents};
use crate::kubernetes::workloads::reads::{Mode, NAME, Page, READ, READ_FUTURE};

/// The factor by which a staleness bound is widened, for server clocks that run slow.
const CLOCK_TOLERANCE: f64 = 1.1;
/// Servers give up on a future revision after 3 s. One that answers other reads for this long has failed to.
const FUTURE_READ_LIMIT: Duration = Duration::from_secs(10);

/// Checks the reads of the workload `reads`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K2 reads");
    evidence.require(&[CONFIG_MAPS], &mut report);
    report.count("consistent", 0);
    for (epoch, versions) in Versions::of(evidence, NAME).iter().enumerate() {
        let is_in_epoch = |operation: &&Operation| operation.epoch == Some(epoch);
        let operations: Vec<&Operation> = evidence.operations.iter().filter(is_in_epoch).collect();
        let acknowledged = Acknowledged::new(&operations);
        for (position, read) in operations.iter().enumerate() {
            if read.f == READ_FUTURE {
                check_future_read(read, &operations[position..], &mut report);
            }
            let is_answered = read.is_ok() || read.code == Some(404);
            if is_answered && (read.f == READ || read.f == READ_FUTURE) {
                check_read(read, &acknowledged, versions, &mut report);
            }
        }
    }
    if report.counts["consistent"] == 0 {
        report.unknown("no consistent read was compared with the log");
    }
    report
}

/// The operations that returned a new highest revision of ConfigMaps, in the order of their completions.
struct Acknowledged<'a>(Vec<(&'a Operation, i64)>);

impl<'a> Acknowledged<'a> {
    fn new(operations: &[&'a Operation]) -> Self {
        let answered = operations
            .iter()
            .filter(|operation| operation.is_ok() && operation.call.resource == CONFIG_MAPS.plural);
        let mut answered: Vec<_> = answered
            .filter_map(|operation| Some((*operation, operation.revision?)))
            .collect();
        answered.sort_by_key(|(operation, _)| operation.end);
        let mut highest = 0;
        answered.retain(|(_, revision)| {
            let is_higher = *revision > highest;
            highest = highest.max(*revision);
            is_higher
        });
        Acknowledged(answered)
    }

    /// The last of the leading operations that satisfy `is_earlier`.
    fn last(&self, is_earlier: impl Fn(&Operation) -> bool) -> Option<(&'a Operation, i64)> {
        let count = self
            .0
            .partition_point(|(operation, _)| is_earlier(operation));
        self.0[..count].last().copied()
    }

    /// The revision of the workload's next write that began after a read had ended.
    fn ceiling(&self, read: &Operation) -> Option<i64> {
        let later = &self.0[self
            .0
            .partition_point(|(operation, _)| operation.end < read.end)..];
        let write = later
            .iter()
            .find(|(operation, _)| operation.start > read.end && operation.f == "write");
        write.map(|(_, revision)| *revision)
    }
}

fn check_read(
    read: &Operation,
    acknowledged: &Acknowledged<'_>,
    versions: &Versions<'_>,
    report: &mut Report,
) {
    let page = if read.is_ok() {
        Page::deserialize(&read.result)
    } else {
        Ok(Page::default())
    };
    let (Ok(mode), Ok(page)) = (Mode::deserialize(&read.call.args), page) else {
        return report.unknown(format!("record {} is malformed", read.start));
    };
    let (count, earlier) = match mode {
        Mode::Consistent => (
            "consistent",
            acknowledged.last(|operation| operation.end < read.start),
        ),
        Mode::Bounded(millis) => {
            let bound = Duration::from_millis(millis)
                .mul_f64(CLOCK_TOLERANCE)
                .as_nanos() as u64;
            (
                "bounded",
                acknowledged.last(|operation| operation.end_ns + bound < read.start_ns),
            )
        }
        Mode::Continue(..) => ("pages", None),
        _ => ("versioned", None),
    };
    let floor = match mode {
        Mode::NotOlderThan(revision) => revision,
        _ => earlier.map_or(0, |(_, revision)| revision),
    };
    let finding = match read.call.verb {
        Verb::Get => judge_get(
            &read.call.name,
            &page.items,
            floor,
            acknowledged.ceiling(read),
            versions,
        ),
        _ => judge_list(
            read.revision.unwrap_or_default(),
            &page,
            &mode,
            floor,
            versions,
        ),
    };
    match finding {
        Finding::Correct => report.count(count, 1),
        Finding::NotLogged => {}
        Finding::Wrong(kind, detail) => {
            let mut records = vec![read.start, read.end];
            records.extend(
                earlier
                    .filter(|_| kind == "stale-read")
                    .map(|(operation, _)| operation.end),
            );
            report.invalid(
                kind,
                &records,
                format!("a read on server {} ({mode:?}) {detail}", read.server),
            );
        }
    }
}

enum Finding {
    Correct,
    /// The log does not cover the revision.
    NotLogged,
    Wrong(&'static str, String),
}

fn judge_list(
    revision: i64,
    page: &Page,
    mode: &Mode,
    floor: i64,
    versions: &Versions<'_>,
) -> Finding {
    if revision < floor {
        return Finding::Wrong(
            "stale-read",
            format!("returned revision {revision}, older than {floor}"),
        );
    }
    if let Mode::Exact(wanted) | Mode::Continue(wanted, _) = mode
        && *wanted != revision
    {
        return Finding::Wrong(
            "wrong-revision",
            format!("returned revision {revision} instead of {wanted}"),
        );
    }
    if !versions.covers(revision, revision) {
        return Finding::NotLogged;
    }
    let mut expected = versions.state(revision, &Selector::All);
    if let Mode::Continue(_, last) = mode {
        expected.retain(|name, _| name > last);
    }
    if page.has_more {
        expected = expected.into_iter().take(page.items.len()).collect();
    }
    match difference(&page.items, &expected) {
        Some(difference) => Finding::Wrong(
            "wrong-content",
            format!("returned revision {revision}, in which {difference}"),
        ),
        None => Finding::Correct,
    }
}

/// A get is correct if its answer was true at some revision from `floor` up to `ceiling`.
fn judge_get(
    name: &str,
    answer: &Contents,
    floor: i64,
    ceiling: Option<i64>,
    versions: &Versions<'_>,
) -> Finding {
    let changes = versions.of_name(name);
    let after = |revision| changes.partition_point(|change| change.revision <= revision);
    if let Some((revision, _)) = answer.get(name) {
        let (before, later) = changes.split_at(after(*revision));
        if let Some(next) = later.first().filter(|next| next.revision <= floor) {
            let detail = format!(
                "returned {name} at revision {revision} after {floor} was acknowledged, but it changed at {}",
                next.revision
            );
            return Finding::Wrong("stale-read", detail);
        }
        if !versions.covers(*revision, *revision) {
            return Finding::NotLogged;
        }
        return match difference(
            answer,
            &contents(before.last().and_then(|change| object(change))),
        ) {
            Some(difference) => Finding::Wrong("wrong-content", format!("says that {difference}")),
            None => Finding::Correct,
        };
    }
    let Some(ceiling) = ceiling.filter(|ceiling| versions.covers(floor, *ceiling)) else {
        return Finding::NotLogged;
    };
    let Some(first) = after(floor).checked_sub(1) else {
        return Finding::Correct;
    };
    match changes[first..after(ceiling.max(floor))]
        .iter()
        .all(|change| object(change).is_some())
    {
        true => Finding::Wrong(
            "stale-read",
            format!("returned 404 for {name}, which existed from revision {floor} to {ceiling}"),
        ),
        false => Finding::Correct,
    }
}

/// `later` are the operations from the read on.
fn check_future_read(read: &Operation, later: &[&Operation], report: &mut Report) {
    report.count("future", read.code.is_some().into());
    if read.code.is_some() || read.end == u64::MAX {
        return;
    }
    let meanwhile = later.iter().take_while(|other| other.start < read.end);
    let mut answered = meanwhile.filter(|other| {
        other.server == read.server
            && other.f == READ
            && other.call.args == "consistent"
            && other.is_ok()
            && other.end < read.end
    });
    if let (Some(first), Some(last)) = (answered.next(), answered.last())
        && Duration::from_nanos(last.start_ns.saturating_sub(first.end_ns)) > FUTURE_READ_LIMIT
    {
        let message = format!(
            "server {} answered consistent reads, but never a read of a future revision",
            read.server
        );
        report.invalid(
            "future-read-hangs",
            &[read.start, first.end, last.end, read.end],
            message,
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::{Reply, Request};
    use crate::kubernetes::workloads::config_maps::config_map;

    // The revisions of the writes in `written`.
    const A1: i64 = 101;
    const B1: i64 = 102;
    const A2: i64 = 103;

    fn write(canned: &mut Canned, name: &str, value: &str) {
        let revision = canned.put(CONFIG_MAPS, config_map(NAME, name, value));
        canned.ok(
            "write",
            &Request::patch(CONFIG_MAPS, NAMESPACE, name, Value::Null),
            revision,
            Value::Null,
        );
    }

    fn list(mode: Mode) -> Request {
        Request::list(CONFIG_MAPS, NAMESPACE).args(json!(mode))
    }

    fn get(name: &str) -> Request {
        Request::get(CONFIG_MAPS, NAMESPACE, name).args(json!(Mode::Consistent))
    }

    fn page(items: &[(&str, i64, &str)], has_more: bool) -> Value {
        let items = items
            .iter()
            .map(|(name, revision, value)| (name.to_string(), (*revision, value.to_string())));
        json!(Page {
            items: items.collect(),
            has_more
        })
    }

    /// Judges reads that happen one second after three writes.
    fn judge(reads: impl FnOnce(&mut Canned)) -> Report {
        let mut canned = Canned::new();
        for (name, value) in [("a", "1"), ("b", "1"), ("a", "2")] {
            write(&mut canned, name, value);
        }
        canned.advance(Duration::from_secs(1));
        reads(&mut canned);
        write(&mut canned, "z", "1");
        check(&canned.evidence())
    }

    #[test]
    fn reads_within_their_guarantees_are_valid() {
        let report = judge(|canned| {
            canned.ok(
                READ,
                &list(Mode::Consistent),
                A2,
                page(&[("a", A2, "2")], true),
            );
            canned.ok(
                READ,
                &list(Mode::Continue(A2, "a".into())),
                A2,
                page(&[("b", B1, "1")], false),
            );
            for mode in [
                Mode::Any,
                Mode::Exact(A1),
                Mode::NotOlderThan(A1),
                Mode::Bounded(2000),
            ] {
                canned.ok(READ, &list(mode), A1, page(&[("a", A1, "1")], false));
            }
            canned.ok(READ, &get("b"), B1, page(&[("b", B1, "1")], false));
            canned.fail(READ, &get("z"), 404);
            canned.fail(READ_FUTURE, &list(Mode::NotOlderThan(999)), 504);
        });
        assert_eq!(
            (report.verdict, report.counts["consistent"]),
            (Verdict::Valid, 3),
            "{report}"
        );
    }

    #[test]
    fn stale_reads_are_found() {
        let old = || page(&[("a", A1, "1")], false);
        for request in [
            list(Mode::Consistent),
            list(Mode::Bounded(500)),
            list(Mode::NotOlderThan(B1)),
            get("a"),
        ] {
            assert!(
                judge(|canned| canned.ok(READ, &request, A1, old())).has("stale-read"),
                "{request:?}"
            );
        }
        assert!(judge(|canned| canned.fail(READ, &get("a"), 404)).has("stale-read"));
    }

    #[test]
    fn wrong_contents_and_revisions_are_found() {
        let cases = [
            (
                list(Mode::Any),
                page(&[("a", A2, "2")], false),
                "wrong-content",
            ),
            (
                list(Mode::Any),
                page(&[("b", B1, "1")], true),
                "wrong-content",
            ),
            (get("a"), page(&[("a", A2, "1")], false), "wrong-content"),
            (
                list(Mode::Continue(B1, "a".into())),
                page(&[("b", B1, "1")], false),
                "wrong-revision",
            ),
        ];
        for (request, page, kind) in cases {
            assert!(
                judge(|canned| canned.ok(READ, &request, A2, page)).has(kind),
                "{request:?}"
            );
        }
    }

    #[test]
    fn a_future_read_may_hang_only_with_its_server() {
        for (server, verdict) in [(0, Verdict::Invalid), (1, Verdict::Valid)] {
            let report = judge(|canned| {
                let process = canned.begin(READ_FUTURE, &list(Mode::NotOlderThan(999)));
                canned.server = server;
                for _ in 0..2 {
                    canned.ok(READ, &get("b"), B1, page(&[("b", B1, "1")], false));
                    canned.advance(Duration::from_secs(12));
                }
                canned.end(
                    &process,
                    READ_FUTURE,
                    &Reply::lost(Verb::List, "timed out"),
                    Value::Null,
                );
            });
            assert_eq!(report.verdict, verdict);
        }
    }

    #[test]
    fn a_run_without_reads_is_unknown() {
        assert_eq!(judge(|_| {}).verdict, Verdict::Unknown);
    }
}
