//! Tells from a history whether the user's operator ever ran.

use std::time::Duration;

use super::PROCESS;
use crate::history::{Process, Record};

/// An operator that lives this long has started.
const LIFETIME_MIN: Duration = Duration::from_secs(5);

/// Describes an operator that failed repeatedly, and never succeeded or stayed up.
pub(in crate::kubernetes) fn failed_start(records: &[Record]) -> Option<String> {
    let operator = Process::Named(PROCESS.to_owned());
    let mut started_at: Option<Duration> = None;
    let mut failures = Vec::new();
    for record in records {
        let now = Duration::from_nanos(record.time_ns);
        if started_at.is_some_and(|start| now >= start + LIFETIME_MIN) {
            return None;
        }
        if record.process != operator {
            continue;
        }
        started_at = (record.f == "start").then_some(now);
        if record.f == "exit" {
            if record.value["failed"] != true {
                return None;
            }
            failures.push(record);
        }
    }
    let [_, .., last] = failures[..] else {
        return None;
    };
    let [status, output] =
        ["status", "output"].map(|key| last.value[key].as_str().unwrap_or_default());
    let count = failures.len();
    Some(format!(
        "the operator failed {count} times and never ran for {LIFETIME_MIN:?}; see logs/operator.log ({status}) {output}"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_operator_has_started_once_it_succeeds_or_stays_up() {
        // One event per second. A dot is another process's record.
        for (events, has_failed) in [
            ("", false),
            ("start fail start", false),
            ("start fail start kill start fail start .", true),
            ("start fail start fail . . . . . .", true),
            ("start fail start fail start . . . . .", false),
            ("start . . . . fail start fail", false),
            ("start exit start fail start fail", false),
        ] {
            let record = |(event, second): (&str, u64)| {
                json!({
                    "index": second, "time_ns": second * 1_000_000_000, "type": "info",
                    "process": if event == "." { "check" } else { PROCESS },
                    "f": event.replace("fail", "exit"), "value": {"failed": event == "fail"},
                })
            };
            let records = events.split_whitespace().zip(0..).map(record).collect();
            let records: Vec<Record> = serde_json::from_value(records).unwrap();
            assert_eq!(failed_start(&records).is_some(), has_failed, "{events}");
        }
    }
}
