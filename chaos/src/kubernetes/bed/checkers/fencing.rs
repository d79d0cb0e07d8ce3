//! Only a lost machine is powered off, and its pod serves elsewhere only after the provider has reported it off.

use std::collections::BTreeSet;

use crate::checkers::Report;
use crate::kubernetes::bed::events::{Entry, Event, Exchange};
use crate::kubernetes::checkers::folding::require_count;

pub(super) fn check(entries: &[Entry]) -> Report {
    let mut report = Report::new("fencing");
    let (mut lost, mut confirmed) = (BTreeSet::new(), BTreeSet::new());
    let mut serving = None;
    for Entry { index, event, .. } in entries {
        match event {
            Event::Lost(node) => _ = lost.insert(node),
            Event::ReportedOff(node) => _ = confirmed.insert(node),
            Event::Returned(node) => {
                lost.remove(node);
                confirmed.remove(node);
            }
            Event::PowerOff(node) if lost.contains(node) => report.count("power-offs", 1),
            Event::PowerOff(node) => {
                report.invalid(
                    "needless-power-off",
                    &[*index],
                    format!("the healthy {node} was powered off"),
                );
            }
            Event::Request(Exchange {
                instance: Some(instance),
                ..
            }) => {
                let Some(before) = serving
                    .replace(&instance.node)
                    .filter(|node| **node != instance.node)
                else {
                    continue;
                };
                report.count("moves", 1);
                if !confirmed.contains(before) {
                    let message = format!(
                        "the pod served on {} before {before} was reported off",
                        instance.node
                    );
                    report.invalid("unconfirmed-move", &[*index], message);
                }
            }
            _ => {}
        }
    }
    require_count(&mut report, "power-offs", "no machine was powered off");
    require_count(&mut report, "moves", "the pod never moved");
    report
}

#[cfg(test)]
mod tests {
    use super::super::tests::{assert_anomalies, history, request};
    use super::*;

    fn checked(corrupt: impl FnOnce(&mut Vec<Event>)) -> Report {
        let a = || "a".to_owned();
        let mut events = vec![
            request('a'),
            Event::Lost(a()),
            Event::PowerOff(a()),
            Event::ReportedOff(a()),
            request('b'),
            Event::Returned(a()),
        ];
        corrupt(&mut events);
        check(&history(events))
    }

    #[test]
    fn a_move_needs_a_confirmation_of_the_same_loss() {
        assert_anomalies(&checked(|_| {}), &[]);
        assert_anomalies(&checked(|events| events.swap(3, 4)), &["unconfirmed-move"]);
        assert_anomalies(&checked(|events| events.swap(4, 5)), &["unconfirmed-move"]);
    }

    #[test]
    fn a_healthy_or_returned_machine_stays_on() {
        for node in ["a", "b"] {
            let report = checked(|events| events.push(Event::PowerOff(node.into())));
            assert_anomalies(&report, &["needless-power-off"]);
        }
    }
}
