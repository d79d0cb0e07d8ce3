//! K12: the appends to ConfigMaps are strictly serializable, by the store's list-append checker, and a create
//! yields at most one object.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Deserialize as _;

use super::versions::Versions;
use crate::checkers::{Report, append};
use crate::history::{self, Outcome, Process};
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::operation::Operation;
use crate::kubernetes::resource::{self, CONFIG_MAPS};
use crate::kubernetes::workloads::append::{APPEND, FINAL, GENERATE, GENERATED, READ, prefix};
use crate::kubernetes::workloads::config_maps::{Contents, value};
use crate::ops::{Call, Item, Micro, Reply, format_list, parse_list};

/// Checks the workload `append`.
pub fn check(evidence: &Evidence) -> Report {
    let mut transactions = transactions(evidence);
    transactions.extend(last_lists_before_restores(evidence));
    let mut report = Report {
        checker: "K12 updates".to_owned(),
        ..append::check(&transactions)
    };
    if !evidence.calls(FINAL).any(Operation::is_ok) {
        report.unknown("the lists were not read at the end");
    }
    evidence.require(&[CONFIG_MAPS], &mut report);
    check_creates(evidence, &mut report);
    report
}

/// The workload's operations as list-append transactions of the store. A conditional update reads the old list and
/// appends in one step.
pub(in crate::kubernetes) fn transactions(evidence: &Evidence) -> Vec<history::Operation> {
    let translate = |operation: &Operation| {
        let own = prefix(evidence.epoch_at(operation.start));
        let key = key(&operation.call.name);
        let mut translated = history::Operation {
            process: Process::Client(operation.process),
            node: u32::try_from(operation.server).ok(),
            call: Call::Append {
                steps: vec![Micro::Read(key.clone())],
            },
            start: operation.start,
            end: operation.end,
            start_ns: operation.start_ns,
            end_ns: operation.end_ns,
            outcome: operation.outcome,
            reply: None,
            rev: operation.revision,
            error: operation.error.clone(),
        };
        let reply = match &*operation.f {
            FINAL if operation.is_ok() => {
                translated.process = Process::Named("final".to_owned());
                let lists = Contents::deserialize(&operation.result).ok()?.into_iter();
                let lists = lists.filter(|(name, _)| name.starts_with(&own));
                translated.call = Call::Append { steps: Vec::new() };
                items(lists.map(|(name, (_, text))| (name, text)))
            }
            _ if !operation.call.name.starts_with(&own) => return None,
            READ => {
                if operation.code == Some(404) {
                    translated.outcome = Outcome::Ok;
                }
                Reply::Lists(vec![Some(parse_list(
                    operation.result.as_str().unwrap_or_default(),
                ))])
            }
            APPEND => {
                let mut list = parse_list(operation.call.args.as_str()?);
                let steps = vec![Micro::Read(key.clone()), Micro::Append(key, list.pop()?)];
                translated.call = Call::Append { steps };
                Reply::Lists(vec![Some(list), None])
            }
            _ => return None,
        };
        // Either the old or the restored cluster may have answered.
        if operation.epoch.is_none() {
            (translated.outcome, translated.end) = (Outcome::Unknown, u64::MAX);
        }
        translated.reply = (translated.outcome == Outcome::Ok).then_some(reply);
        Some(translated)
    };
    let is_own = |operation: &&Operation| [READ, APPEND, FINAL].contains(&&*operation.f);
    evidence
        .operations
        .iter()
        .filter(is_own)
        .filter_map(translate)
        .collect()
}

fn key(name: &str) -> String {
    format!("{}{name}", append::PREFIX)
}

fn items(lists: impl Iterator<Item = (String, String)>) -> Reply {
    let item = |(name, value): (String, String)| Item {
        key: key(&name),
        value,
        create: 0,
        modified: 0,
        version: 0,
        lease: 0,
    };
    Reply::Items(lists.map(item).collect())
}

/// A restore leaves no chance for a final read. The longest acknowledged list of each key takes its place.
fn last_lists_before_restores(evidence: &Evidence) -> Option<history::Operation> {
    let mut longest: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for append in evidence.calls(APPEND).filter(|append| append.is_ok()) {
        if append.epoch.is_some_and(|epoch| {
            epoch + 1 < evidence.epochs.len() && append.name.starts_with(&prefix(epoch))
        }) {
            let list = parse_list(append.call.args.as_str().unwrap_or_default());
            let known = longest.entry(append.name.clone()).or_default();
            if list.len() > known.len() {
                *known = list;
            }
        }
    }
    (!longest.is_empty()).then(|| history::Operation {
        process: Process::Named("final".to_owned()),
        node: None,
        call: Call::Append { steps: Vec::new() },
        start: u64::MAX,
        end: u64::MAX,
        start_ns: u64::MAX,
        end_ns: u64::MAX,
        outcome: Outcome::Unknown,
        reply: Some(items(
            longest
                .into_iter()
                .map(|(name, list)| (name, format_list(&list))),
        )),
        rev: None,
        error: None,
    })
}

fn check_creates(evidence: &Evidence, report: &mut Report) {
    let mut uids: HashMap<&str, BTreeSet<&str>> = HashMap::new();
    for versions in Versions::of(evidence, GENERATED) {
        for (change, _) in versions.between(0, i64::MAX) {
            uids.entry(value(&change.object))
                .or_default()
                .insert(resource::uid(&change.object));
        }
    }
    for create in evidence.calls(GENERATE) {
        report.count("creates", 1);
        let objects = create
            .call
            .args
            .as_str()
            .and_then(|token| uids.get(token))
            .map_or(0, BTreeSet::len);
        let (records, server) = ([create.start, create.end], create.server);
        if objects > 1 {
            report.invalid(
                "duplicate-create",
                &records,
                format!("one create on server {server} made {objects} objects"),
            );
        } else if objects == 1 && create.outcome == Outcome::Fail {
            report.invalid(
                "failed-create-applied",
                &records,
                format!("a create that failed on server {server} made an object"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::Request;
    use crate::kubernetes::workloads::config_maps::config_map;

    const LIST: &str = "append-0-a";

    fn append(list: &str) -> Request {
        Request::update(CONFIG_MAPS, NAMESPACE, LIST, Value::Null).args(list.into())
    }

    fn read() -> Request {
        Request::get(CONFIG_MAPS, NAMESPACE, LIST)
    }

    /// Appends 1, runs the steps, and finds `last` at the end.
    fn judge(last: &str, steps: impl FnOnce(&mut Canned)) -> Report {
        let mut canned = Canned::new();
        canned.fail(READ, &read(), 404);
        canned.ok(APPEND, &append("1"), 1, Value::Null);
        steps(&mut canned);
        canned.ok(
            FINAL,
            &Request::list(CONFIG_MAPS, NAMESPACE),
            9,
            json!({LIST: [9, last]}),
        );
        check(&canned.evidence())
    }

    #[test]
    fn conflicts_and_unknown_outcomes_are_valid() {
        let report = judge("1,3", |canned| {
            canned.fail(APPEND, &append("1,2"), 409);
            canned.info(APPEND, &append("1,3"));
            canned.info(APPEND, &append("1,4"));
            canned.ok(READ, &read(), 2, "1,3".into());
        });
        assert_eq!(report.verdict, Verdict::Valid, "{report}");
    }

    #[test]
    fn lost_updates_aborted_reads_and_stale_reads_are_found() {
        let both_win = |canned: &mut Canned| {
            canned.ok(APPEND, &append("1,2"), 2, Value::Null);
            canned.ok(APPEND, &append("1,3"), 3, Value::Null);
        };
        assert!(judge("1,3", both_win).has("lost-append"));
        assert!(
            judge("1,2", |canned| canned.fail(APPEND, &append("1,2"), 409)).has("aborted-read")
        );
        assert!(judge("1", |canned| canned.fail(READ, &read(), 404)).has("cycle"));
        let before_restore = |canned: &mut Canned| {
            both_win(canned);
            canned.restore();
        };
        assert!(judge("1", before_restore).has("lost-append"));
    }

    #[test]
    fn a_restore_may_lose_appends() {
        let report = judge("1", |canned| {
            canned.ok(APPEND, &append("1,2"), 2, Value::Null);
            canned.restore();
            canned.ok(READ, &read(), 1, "1".into());
        });
        assert_eq!(report.verdict, Verdict::Valid, "{report}");
    }

    #[test]
    fn a_create_makes_one_object_at_most_and_none_if_it_failed() {
        let create = Request::create(CONFIG_MAPS, NAMESPACE, Value::Null).args("7".into());
        let make =
            |canned: &mut Canned, name| _ = canned.put(CONFIG_MAPS, config_map(GENERATED, name, 7));
        let twice = judge("1", |canned| {
            canned.info(GENERATE, &create);
            make(canned, "a");
            make(canned, "b");
        });
        assert!(twice.has("duplicate-create"));
        let failed = judge("1", |canned| {
            canned.fail(GENERATE, &create, 429);
            make(canned, "a");
        });
        assert!(failed.has("failed-create-applied"));
    }
}
