//! Durability: a consistent read returns every acknowledged write or a later one, on every server. A restore may
//! lose only the writes after its backup. It needs no oracle log, which an empty cluster would confuse.

use std::collections::HashMap;

use serde::Deserialize as _;

use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::operation::Operation;
use crate::kubernetes::workloads::config_maps::Contents;
use crate::kubernetes::workloads::durability::{FINAL, FIRST, READ, WRITE};

/// The nemesis's record of a restore, with the revision up to which writes survive.
const DATA_LOSS: &str = "data-loss";

/// The acknowledged writes of each object in the order of their completions, as long as their revisions rise.
type Writes<'a> = HashMap<&'a str, Vec<&'a Operation>>;

/// Checks the workload `durability`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("durability");
    report.count("writes", 0);
    let mut writes = Writes::new();
    let mut kept = evidence
        .notes(DATA_LOSS)
        .map(|record| record.value["kept_revision"].as_i64());
    for epoch in 0..evidence.epochs.len() {
        let is_in_epoch = |operation: &&Operation| operation.epoch == Some(epoch);
        let mut acknowledged: Vec<_> = evidence
            .calls(WRITE)
            .filter(is_in_epoch)
            .filter(|write| write.is_ok())
            .collect();
        acknowledged.sort_by_key(|write| write.end);
        report.count("writes", acknowledged.len() as i64);
        for write in acknowledged {
            let earlier = writes.entry(&write.call.name).or_default();
            if earlier
                .last()
                .is_none_or(|last| last.revision < write.revision)
            {
                earlier.push(write);
            }
        }
        for read in evidence
            .calls(READ)
            .filter(is_in_epoch)
            .filter(|read| read.is_ok() || read.code == Some(404))
        {
            check_object(read, &read.call.name, read.revision, &writes, &mut report);
        }
        for list in evidence
            .calls(FINAL)
            .filter(is_in_epoch)
            .filter(|list| list.is_ok())
        {
            let listed = Contents::deserialize(&list.result).unwrap_or_default();
            for name in writes
                .keys()
                .copied()
                .filter(|name| *name != FIRST)
                .chain([FIRST])
            {
                check_object(
                    list,
                    name,
                    listed.get(name).map(|(revision, _)| *revision),
                    &writes,
                    &mut report,
                );
            }
        }
        let kept = kept.next().flatten();
        writes
            .values_mut()
            .for_each(|writes| writes.retain(|write| write.revision <= kept));
    }
    if report.counts["writes"] == 0 {
        report.unknown("no write was acknowledged");
    }
    if evidence.calls(FINAL).filter(|list| list.is_ok()).count() < evidence.servers {
        report.unknown("not every server answered the final list");
    }
    report
}

/// Checks that a read which found an object at `revision`, or not at all, missed no earlier write.
fn check_object(
    read: &Operation,
    name: &str,
    revision: Option<i64>,
    writes: &Writes<'_>,
    report: &mut Report,
) {
    report.count("reads", 1);
    let server = read.server;
    let writes = writes.get(name).map_or(&[][..], Vec::as_slice);
    let last = writes[..writes.partition_point(|write| write.end < read.start)].last();
    if name == FIRST && revision.is_none() {
        let message =
            format!("server {server} lacks {name}, which was created before the first fault");
        report.invalid("empty-cluster", &[read.start, read.end], message);
    } else if let Some(write) = last.filter(|write| revision < write.revision) {
        let found = revision.map_or("not at all".to_owned(), |revision| {
            format!("at revision {revision}")
        });
        let written = write.revision.unwrap_or_default();
        let message = format!(
            "server {server} has {name} {found} after its write at revision {written} was acknowledged"
        );
        report.invalid("lost-write", &[write.end, read.start, read.end], message);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::Request;
    use crate::kubernetes::resource::CONFIG_MAPS;

    fn get(name: &str) -> Request {
        Request::get(CONFIG_MAPS, NAMESPACE, name)
    }

    /// Writes an object at the revisions 5 and 7, runs the steps, and lists it at `last` on every server.
    fn judge(last: i64, steps: impl FnOnce(&mut Canned)) -> Report {
        let mut canned = Canned::new();
        canned.fail(READ, &get("a"), 404);
        canned.ok(WRITE, &get("a"), 5, Value::Null);
        canned.ok(WRITE, &get("a"), 7, Value::Null);
        steps(&mut canned);
        for _ in 0..3 {
            canned.ok(
                FINAL,
                &get(""),
                9,
                json!({FIRST: [1, "0"], "a": [last, "1"]}),
            );
        }
        check(&canned.evidence())
    }

    #[test]
    fn lost_writes_and_empty_clusters_are_found() {
        assert_eq!(judge(7, |_| {}).verdict, Verdict::Valid);
        assert!(judge(5, |_| {}).has("lost-write"));
        assert!(judge(7, |canned| canned.fail(READ, &get("a"), 404)).has("lost-write"));
        assert!(judge(7, |canned| canned.fail(READ, &get(FIRST), 404)).has("empty-cluster"));
    }

    #[test]
    fn a_restore_may_lose_only_the_writes_after_its_backup() {
        let restore = |canned: &mut Canned| {
            canned.nemesis(DATA_LOSS, json!({"kept_revision": 6}));
            canned.restore();
        };
        assert_eq!(judge(5, restore).verdict, Verdict::Valid);
        assert!(judge(4, restore).has("lost-write"));
    }

    #[test]
    fn a_run_without_final_lists_is_unknown() {
        let mut canned = Canned::new();
        canned.ok(WRITE, &get("a"), 5, Value::Null);
        assert_eq!(check(&canned.evidence()).verdict, Verdict::Unknown);
    }
}
