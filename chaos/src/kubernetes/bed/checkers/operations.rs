//! Whatever the operator does, nothing irreversible happens without a cause, and `trireme status` tells the truth.

use std::collections::BTreeSet;

use crate::checkers::Report;
use crate::kubernetes::bed::events::{Entry, Event};
use crate::kubernetes::checkers::folding::require_count;

type Anomaly = (&'static str, String);

pub(super) fn check(entries: &[Entry]) -> Report {
    let mut report = Report::new("operations");
    let mut machines = Machines::default();
    // Every inspection repeats the earlier findings.
    let mut reported = BTreeSet::new();
    for Entry { index, event, .. } in entries {
        if let Some((kind, message)) = machines.apply(event).or_else(|| judge(event))
            && reported.insert(message.clone())
        {
            report.invalid(kind, &[*index], message);
        }
        match event {
            Event::Began(action) => report.count(action, 1),
            Event::CommandFailed(_) => report.count("failed-commands", 1),
            Event::Lost(_) => report.count("lost-power", 1),
            Event::PowerOff(_) => report.count("power-offs", 1),
            Event::Status { state, .. } => report.count("healthy", (state == "Healthy").into()),
            Event::Marker { .. } => report.count("inspections", 1),
            _ => {}
        }
    }
    require_count(&mut report, "inspections", "no step was completed");
    report
}

/// What the operator has done to the machines. No restore rewinds it.
#[derive(Default)]
struct Machines<'a> {
    lost: BTreeSet<&'a str>,
    created: BTreeSet<&'a str>,
    /// The created ones that were not deleted.
    pool: BTreeSet<&'a str>,
    size: usize,
}

impl<'a> Machines<'a> {
    fn apply(&mut self, event: &'a Event) -> Option<Anomaly> {
        match event {
            Event::Lost(name) => _ = self.lost.insert(name),
            Event::Returned(name) => _ = self.lost.remove(&**name),
            Event::Scale(size) => self.size = *size,
            Event::Discarded(name) => _ = self.pool.remove(&**name),
            Event::Created(name) if !self.created.insert(name) => {
                return Some((
                    "created-twice",
                    format!("{name} was created again after its deletion"),
                ));
            }
            Event::Created(name) => _ = self.pool.insert(name),
            Event::PowerOff(name) if !self.lost.contains(&**name) && !self.is_deleted(name) => {
                return Some((
                    "needless-power-off",
                    format!("the healthy {name} was powered off"),
                ));
            }
            Event::Delete(name) if self.pool.remove(&**name) && self.pool.len() < self.size => {
                return Some((
                    "needless-deletion",
                    format!("{name} was deleted from a pool that needed it"),
                ));
            }
            _ => {}
        }
        None
    }

    fn is_deleted(&self, name: &str) -> bool {
        self.created.contains(name) && !self.pool.contains(name)
    }
}

fn judge(event: &Event) -> Option<Anomaly> {
    Some(match event {
        Event::CommandFailed(output) if output.contains("panicked") => ("crash", output.clone()),
        Event::Status {
            state,
            masters,
            powered,
        } if state == "Warning" && powered < masters => (
            "false-health",
            format!("the status showed no fault with {powered} of {masters} masters"),
        ),
        Event::Status {
            state,
            masters,
            powered,
        } if state == "Healthy" && *powered <= masters / 2 + 1 => (
            "false-health",
            format!(
                "the status was Healthy with {powered} of {masters} masters, of which none could be lost"
            ),
        ),
        Event::Volume {
            name,
            is_intact: false,
        } => (
            "erased-volume",
            format!("the volume {name} has lost its data"),
        ),
        Event::Index { name, runs: 2.. } => (
            "repeated-index",
            format!("{name} ran again after it had completed"),
        ),
        Event::Marker { expected, found } if expected != found => (
            "wrong-state",
            format!("the API has the marker {found} instead of {expected}"),
        ),
        Event::BadInput { command, error }
            if error.as_ref().is_none_or(|text| !text.contains("error: ")) =>
        {
            (
                "accepted-input",
                format!("`{command}` ended without a clear error"),
            )
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{assert_anomalies, history};
    use super::*;

    fn assert_finds(events: &[Event], anomalies: &[&str]) {
        let inspection = Event::Marker {
            expected: 1,
            found: 1,
        };
        assert_anomalies(
            &check(&history([events, &[inspection]].concat())),
            anomalies,
        );
    }

    #[test]
    fn a_machine_is_stopped_only_for_a_cause() {
        use Event::{Created, Delete, Lost, PowerOff, Returned, Scale};
        let a = || "a".to_owned();
        assert_finds(&[Lost(a()), PowerOff(a())], &[]);
        assert_finds(
            &[Lost(a()), Returned(a()), PowerOff(a())],
            &["needless-power-off"],
        );
        assert_finds(
            &[
                Scale(1),
                Created(a()),
                Scale(0),
                Delete(a()),
                Scale(1),
                Delete(a()),
            ],
            &[],
        );
        assert_finds(
            &[Scale(1), Created(a()), Delete(a())],
            &["needless-deletion"],
        );
        assert_finds(
            &[Created(a()), Delete(a()), Created(a())],
            &["created-twice"],
        );
    }

    #[test]
    fn each_observation_has_a_good_and_a_bad_value() {
        let status = |masters, powered| Event::Status {
            state: "Healthy".into(),
            masters,
            powered,
        };
        let volume = |is_intact| Event::Volume {
            name: "v".into(),
            is_intact,
        };
        let index = |runs| Event::Index {
            name: "i".into(),
            runs,
        };
        let marker = |found| Event::Marker { expected: 1, found };
        let input = |error: &str| Event::BadInput {
            command: "c".into(),
            error: Some(error.into()),
        };
        for (good, bad, anomaly) in [
            (status(3, 3), status(2, 2), "false-health"),
            (status(5, 4), status(4, 3), "false-health"),
            (volume(true), volume(false), "erased-volume"),
            (index(1), index(2), "repeated-index"),
            (marker(1), marker(2), "wrong-state"),
            (input("error: damaged"), input("panicked"), "accepted-input"),
        ] {
            assert_finds(&[good], &[]);
            assert_finds(&[bad], &[anomaly]);
        }
    }
}
