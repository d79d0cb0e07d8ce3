//! Judges `trireme status`: it must not say Healthy during a lasting fault, must be clean after the faults, and must
//! show each duty that fails.
//!
//! - `event`: the evidence, which is part of the history; `observer` runs the command and records its reports.
//! - `checker`: the verdict on those reports.
//! - `turns` makes each duty fail; `duties` is the checker of that.

mod checker;
mod duties;
mod event;
mod observer;
#[cfg(test)]
mod tests;
mod turns;

pub(super) use observer::Observer;
pub(super) use turns::fail_each_duty;

use std::time::Duration;

use crate::checkers::Report;
use crate::history::Record;

/// `status` has this long to notice a fault or a failing duty.
const NOTICE_BOUND: Duration = Duration::from_secs(60);
/// Its findings must end within this time after the faults.
const CLEAR_BOUND: Duration = Duration::from_secs(120);

/// Checks a history. There is no report if its run did not observe `status`.
pub(super) fn check(records: &[Record]) -> Vec<Report> {
    match event::Timeline::read(records) {
        Ok(timeline) => {
            let reports = [checker::check(&timeline), duties::check(&timeline)];
            reports.into_iter().flatten().collect()
        }
        Err(index) => {
            let mut report = Report::new(event::PROCESS);
            report.unknown(format!("record {index} is malformed"));
            vec![report]
        }
    }
}
