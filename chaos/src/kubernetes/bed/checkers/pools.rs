//! A pool creates a machine only to grow or to replace a dead one, deletes a live one only to shrink, and leaks none.

use std::collections::{BTreeMap, BTreeSet};

use crate::checkers::Report;
use crate::kubernetes::bed::events::{Entry, Event};
use crate::kubernetes::checkers::folding::require_count;

pub(super) fn check(entries: &[Entry]) -> Report {
    let mut report = Report::new("pools");
    let (mut size, mut created, mut uids) = (0, BTreeSet::new(), BTreeMap::new());
    // The machines that are neither dead nor being deleted.
    let mut live = BTreeSet::new();
    for Entry { index, event, .. } in entries {
        let mut invalid = |kind: &str, message: String| report.invalid(kind, &[*index], message);
        match event {
            Event::Scale(wanted) => size = *wanted,
            Event::Lost(name) => report.count("died", live.remove(name).into()),
            Event::Created(name) => {
                live.insert(name);
                if !created.insert(name) {
                    invalid(
                        "created-twice",
                        format!("{name} was created again after its deletion"),
                    );
                } else if live.len() > size {
                    invalid(
                        "excess-machine",
                        format!("{name} was created although the pool had its {size} machines"),
                    );
                }
                report.count("created", 1);
            }
            Event::Delete(name) if !created.contains(name) => {
                invalid(
                    "foreign-deletion",
                    format!("the pool deleted {name}, which it had not created"),
                );
            }
            Event::Delete(name) => {
                if live.remove(name) && live.len() < size {
                    invalid(
                        "needless-deletion",
                        format!("the healthy {name} was deleted from a pool that needed it"),
                    );
                }
                report.count("delete-calls", 1);
            }
            Event::Census { machines, nodes } => {
                let names = BTreeSet::from_iter(nodes.keys().cloned());
                let state = format!(
                    "the pool of size {size} has the machines {machines:?} and the Nodes {names:?}"
                );
                if machines.len() > size {
                    invalid("leaked-machine", state);
                } else if machines.len() < size || *machines != names {
                    invalid("wrong-nodes", state);
                }
                for (name, uid) in nodes {
                    if uids.insert(name, uid).is_some_and(|before| before != uid) {
                        invalid(
                            "needless-deletion",
                            format!("the Node {name} was deleted and registered again"),
                        );
                    }
                }
                report.count("censuses", 1);
            }
            _ => {}
        }
    }
    require_count(&mut report, "died", "no machine of the pool died");
    require_count(&mut report, "delete-calls", "no machine was deleted");
    require_count(&mut report, "censuses", "the machines were never counted");
    report
}

#[cfg(test)]
mod tests {
    use super::super::tests::{assert_anomalies, history};
    use super::*;

    fn census(machines: &str, nodes: &str, uid: &str) -> Event {
        Event::Census {
            machines: machines.chars().map(String::from).collect(),
            nodes: nodes
                .chars()
                .map(|name| (name.into(), uid.into()))
                .collect(),
        }
    }

    /// The machine `a` dies and `b` replaces it; then the further events follow.
    fn checked(further: &[Event]) -> Report {
        let events = [
            Event::Scale(1),
            Event::Created("a".into()),
            Event::Lost("a".into()),
            Event::Created("b".into()),
            Event::Delete("a".into()),
            census("b", "b", "1"),
        ];
        check(&history([&events[..], further].concat()))
    }

    #[test]
    fn replacing_shrinking_and_repeated_deletions_are_valid() {
        let delete = Event::Delete("b".into());
        assert_anomalies(
            &checked(&[Event::Scale(0), delete.clone(), delete, census("", "", "")]),
            &[],
        );
    }

    #[test]
    fn each_corruption_is_found() {
        for (event, anomaly) in [
            (Event::Created("a".into()), "created-twice"),
            (Event::Created("c".into()), "excess-machine"),
            (Event::Delete("c".into()), "foreign-deletion"),
            (Event::Delete("b".into()), "needless-deletion"),
            (census("b", "b", "2"), "needless-deletion"),
            (census("ab", "b", "1"), "leaked-machine"),
            (census("b", "ab", "1"), "wrong-nodes"),
            (census("", "", "1"), "wrong-nodes"),
        ] {
            assert_anomalies(&checked(&[event]), &[anomaly]);
        }
    }
}
