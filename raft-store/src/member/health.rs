//! Whether this member and its peers work, and how well.
//!
//! - `progress`: which entries wait, sampled with `backlog`.
//! - `monitor`: probes of the peers; `acknowledging`: which members a decision may rely on; `silence`: the hint about dead ones.
//! - `impairment`: why a member should not lead; `watchdog`, `self_test` and `clocks`: how it finds out.
//! - `majority_clock`: the time to use while the own clock is wrong.
//! - `probe`: the speed of the disk; `measured`: what a member takes and counts.

pub(super) mod acknowledging;
mod backlog;
pub(super) mod clocks;
pub(super) mod impairment;
pub(super) mod majority_clock;
pub(super) mod measured;
pub(super) mod monitor;
pub(super) mod probe;
pub(super) mod progress;
pub(super) mod self_test;
pub(super) mod silence;
pub(super) mod watchdog;
