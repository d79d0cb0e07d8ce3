//! Liveness: while a majority of the members is healthy and connected, it serves within a bound, keeps its leaders,
//! and keeps healthy nodes Ready. The same for the store alone, for whole clusters and for their simulation.
//!
//! - `event`: the evidence, which is part of the history; `monitor` runs the probes and records it.
//! - `health`: which hosts the faults leave healthy; `checker`: the verdict. Both are pure.

mod checker;
mod event;
mod health;
mod monitor;
#[cfg(test)]
mod tests;

pub use checker::check;
pub(crate) use event::{Event, PROCESS};
pub use event::{Impact, Requirements, Role, Service, record_heal, record_strike};
pub(crate) use health::Health;
pub use monitor::Monitor;
pub(crate) use monitor::payload;

use std::time::Duration;

/// The bound of Trireme's writes and reads. A failover takes about a second; the rest is for a busy machine.
pub const DEFAULT_BOUND: Duration = Duration::from_secs(5);
/// While all members are slow, the bounds are this many times as long.
const SLOWDOWN_FACTOR: u32 = 4;
/// The time without faults before a lasting one, in which the previous target catches up and ceases to be impaired.
pub(crate) const CALM: Duration = Duration::from_secs(10);

/// The least duration of a lasting fault: an outage that ends only with its repair must exceed this bound.
pub(crate) fn outlasting(bound: Duration, is_slowdown: bool) -> Duration {
    bound * if is_slowdown { SLOWDOWN_FACTOR } else { 1 } + DEFAULT_BOUND
}
