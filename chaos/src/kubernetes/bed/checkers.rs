//! The checkers of the scenarios on the bed. Each is a pure function of the events.

mod fencing;
mod operations;
mod pools;
mod traffic;
mod upgrade;

use anyhow::Result;

use super::events::{self, Entry, Event};
use super::plan::Story;
use crate::checkers::Report;
use crate::kubernetes::checkers::identities;
use crate::kubernetes::evidence::Evidence;

/// Runs the checkers of a scenario. It fails if an event is malformed.
pub(in crate::kubernetes) fn check(story: Story, evidence: &Evidence) -> Result<Vec<Report>> {
    let entries = &events::entries(&evidence.records)?;
    let mut reports = match story {
        Story::LostNodes => vec![traffic::check(entries)],
        Story::Fencing => vec![
            traffic::check(entries),
            fencing::check(entries),
            identities::check_journals(evidence),
        ],
        Story::NodePools => vec![pools::check(entries)],
        Story::UpgradeApply => vec![traffic::check(entries), upgrade::check(entries)],
        Story::Operations => vec![
            operations::check(entries),
            identities::check_overlaps(evidence),
        ],
    };
    reports.push(check_progress(entries));
    Ok(reports)
}

/// The cluster reached every state that the scenario waited for.
fn check_progress(entries: &[Entry]) -> Report {
    let mut report = Report::new("progress");
    for entry in entries {
        if let Event::Stuck { goal, reason } = &entry.event {
            report.invalid(
                "stuck",
                &[entry.index],
                format!("timed out waiting until {goal}: {reason}"),
            );
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::super::events::{Exchange, Instance};
    use super::*;
    pub(super) use crate::kubernetes::checkers::folding::testing::assert_anomalies;

    /// A history with 100 ms between events, in which requests take no time.
    pub(super) fn history(events: Vec<Event>) -> Vec<Entry> {
        let entry = |(mut event, index): (Event, u64)| {
            let time_ns = index * 100_000_000;
            if let Event::Request(exchange) = &mut event {
                exchange.began_ns = time_ns;
            }
            Entry {
                index,
                time_ns,
                event,
            }
        };
        events.into_iter().zip(0..).map(entry).collect()
    }

    pub(super) fn instance(node: char) -> Instance {
        Instance {
            node: node.into(),
            id: node.into(),
        }
    }

    /// A request that this node served, or a failed one for `-`.
    pub(super) fn request(node: char) -> Event {
        Event::Request(Exchange {
            began_ns: 0,
            instance: (node != '-').then(|| instance(node)),
        })
    }

    #[test]
    fn a_state_that_was_not_reached_is_a_violation() {
        let (goal, reason) = ("a is back".into(), "it is not ready".into());
        let entries = history(vec![request('a'), Event::Stuck { goal, reason }]);
        assert_anomalies(&check_progress(&entries[..1]), &[]);
        assert_anomalies(&check_progress(&entries), &["stuck"]);
    }

    #[test]
    fn an_empty_history_is_unknown() {
        for check in [
            traffic::check,
            fencing::check,
            operations::check,
            pools::check,
            upgrade::check,
        ] {
            assert_eq!(check(&[]).verdict, crate::checkers::Verdict::Unknown);
        }
    }
}
