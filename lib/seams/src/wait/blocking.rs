//! The waits of tests that drive other processes from a plain thread. They cannot interrupt an attempt that hangs.
#![allow(clippy::disallowed_methods, reason = "no simulation runs these tests")]

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The timeout of [`until`] and [`eventually`]: enough to start a cluster on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Most attempts start a process.
const INTERVAL: Duration = Duration::from_millis(50);

/// Waits until a condition holds.
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()));
}

/// Waits until there is a value, and returns it.
#[track_caller]
pub fn eventually<T>(what: &str, mut observe: impl FnMut() -> Option<T>) -> T {
    expect(TIMEOUT, INTERVAL, || observe().ok_or(what))
}

/// Repeats an attempt until it succeeds. Its error completes the sentence "waited 60s until …".
///
/// A long wait polls only twice a second, which leaves the CPU to the cluster. Use [`until`] for a state that passes.
#[track_caller]
pub fn within<T, E: Display>(limit: Duration, attempt: impl FnMut() -> Result<T, E>) -> T {
    expect(limit, 10 * INTERVAL, attempt)
}

#[track_caller]
fn expect<T, E: Display>(
    limit: Duration,
    max_interval: Duration,
    attempt: impl FnMut() -> Result<T, E>,
) -> T {
    match poll(limit, INTERVAL..=max_interval, attempt) {
        Ok(value) => value,
        Err(missed) => panic!("waited {limit:?} until {missed}"),
    }
}

/// Repeats an attempt, at growing intervals, until it succeeds.
///
/// # Errors
/// The last one, after `limit`.
pub fn poll<T, E>(
    limit: Duration,
    intervals: RangeInclusive<Duration>,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let (shortest, longest) = intervals.into_inner();
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < limit => {
                sleep((started.elapsed() / 4).clamp(shortest, longest))
            }
            result => return result,
        }
    }
}
