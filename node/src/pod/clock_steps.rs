//! Keeps a record's grace periods, back-offs and deadlines on the monotonic clock.
//!
//! The record holds wall-clock times, because the runtime and the API do. When that clock steps
//! against the uptime, deadlines move with it. Times that the status shows must not change, so each
//! has a shift beside it.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::record::{Record, shifted};

/// Smaller differences can come from reading the two clocks one after the other.
const MIN_STEP: SignedDuration = SignedDuration::from_millis(500);

/// Makes the record's times comparable with `now`.
///
/// No clock measures the time across a reboot. There the wall clock is trusted, except that no past
/// event can lie in the future.
pub(super) fn correct(record: &mut Record, now: Timestamp, uptime: Duration) {
    let boot_time = now.checked_sub(uptime).unwrap_or(now);
    let is_new_boot = record.boot_time.is_none();
    let known = record.boot_time.get_or_insert(boot_time);
    let step = Some(boot_time.duration_since(*known))
        .filter(|step| step.abs() >= MIN_STEP)
        .unwrap_or_default();
    let move_time = |time: &mut Timestamp| *time = shifted(*time, step);
    let move_event = |time: Timestamp, shift: &mut SignedDuration| {
        *shift = shift.saturating_add(step).min(now.duration_since(time));
    };

    move_time(known);
    move_event(record.start_time, &mut record.start_shift);
    if let Some(termination) = &mut record.termination {
        move_time(&mut termination.deadline);
    }
    for history in record.containers.values_mut() {
        match &mut history.start_error {
            Some(error) if is_new_boot => error.retry_at = now,
            Some(error) => move_time(&mut error.retry_at),
            None => {}
        }
        let Some(run) = &mut history.run else {
            continue;
        };
        if let Some(deadline) = &mut run.kill_deadline {
            move_time(deadline);
        }
        if let Some(started_at) = run.started_at {
            move_event(started_at, &mut run.start_shift);
        }
        if let Some(exit) = &run.exit {
            move_event(exit.at, &mut run.exit_shift);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::pod::lifecycle::{Transition, active_deadline, lost};
    use crate::pod::record::{History, PendingStart, Run, seconds};
    use crate::pod::roles;
    use crate::resources::amounts::tests::pod;

    const DAY: i64 = 86_400;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    /// A record of second 0, at an uptime of 100 s.
    fn record() -> Record {
        let spec = json!({ "activeDeadlineSeconds": 60, "containers": [{ "name": "c" }] });
        let mut record = Record::new(Arc::new(pod("p", spec)), "boot", at(0));
        correct(&mut record, at(0), seconds(100));
        Transition::new(&mut record, at(0)).terminate(seconds(30), None, None);
        let history = History {
            run: Some(Run {
                started_at: Some(at(-5)),
                exit: Some(lost(at(0))),
                kill_deadline: Some(at(20)),
                ..Run::default()
            }),
            backoff: seconds(40),
            start_error: Some(PendingStart {
                attempt: 1,
                image: String::new(),
                reason: String::new(),
                message: String::new(),
                delay: seconds(10),
                retry_at: at(10),
            }),
            ..History::default()
        };
        record.containers.insert("c".into(), history);
        record
    }

    fn seconds_left(record: &Record, now: Timestamp) -> [i64; 6] {
        let (history, run) = (&record.containers["c"], record.run("c").unwrap());
        let times = [
            active_deadline(record),
            history.backoff_end(&roles::member(&record.pod, "c").unwrap()),
            history.start_error.as_ref().map(|one| one.retry_at),
            run.running_since(),
            run.kill_deadline,
            record.termination.as_ref().map(|one| one.deadline),
        ];
        times.map(|time| time.unwrap().duration_since(now).as_secs())
    }

    #[test]
    fn steps_in_either_direction_change_no_duration() {
        let mut record = record();
        for step in [DAY, DAY, -DAY, 2, 0] {
            correct(&mut record, at(3 + step), seconds(103));
            record = client::from_value(json!(record)).unwrap();
            assert_eq!(seconds_left(&record, at(3 + step)), [57, 37, 7, -8, 17, 27]);
            assert_eq!(record.start_time, at(0));
        }
    }

    #[test]
    fn a_boot_with_an_earlier_clock_prolongs_no_wait() {
        let mut record = record();
        record.boot_time = None;
        correct(&mut record, at(-DAY), seconds(5));
        assert_eq!(seconds_left(&record, at(-DAY))[..4], [60, 40, 0, 0]);
    }
}
