//! The duties of a member's long-lived tasks.

use std::time::Duration;

use seams::{Duty, Tasks};

/// The loops between Raft and the rest of a member. Their errors go to the requests that wait for them.
pub(crate) const CONSENSUS: Duty = Duty::new("store-consensus", "serve the store");
/// A round may hash or copy the whole database. What it finds is in the member's status.
pub(crate) const UPKEEP: Duty = Duty::new("store-upkeep", "finish a round of the store's upkeep")
    .timeout(Duration::from_secs(600));
pub(crate) const LOG: Duty =
    Duty::new("store-log", "write the Raft log").remedy("check its disk, as with `dmesg`");
/// The writer creates a segment itself if it finds none.
pub(crate) const SEGMENTS: Duty =
    Duty::new("store-segments", "prepare a segment of the Raft log").optional();

/// Runs a loop that has no errors of its own as a [core](Tasks::core) task. It should end soon after the tasks.
pub(crate) fn run(tasks: &Tasks, duty: Duty, work: impl Future<Output = ()> + Send + 'static) {
    tasks.core(duty, |evidence| evidence.each_poll(Box::pin(work)));
}

/// As [`run`], for a loop that is dropped when the tasks end.
pub(crate) fn keep(tasks: &Tasks, duty: Duty, work: impl Future<Output = ()> + Send + 'static) {
    let work = tasks.token().run_until_cancelled_owned(Box::pin(work));
    run(tasks, duty, async { _ = work.await });
}
