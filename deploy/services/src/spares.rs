//! Spare masters: the store's leader swaps a dead voter with a master that has no vote.
//!
//! - `record`: the masters that may vote, and the latest swaps. Who votes now is only in the store's membership.
//! - `liveness`: for how long each member has been up or down; `policy`: which swap is due. Neither does IO.
//! - `overview`: the spares, for `trireme status`.
//! - `agent`: each master's task, which registers it, and swaps while it leads.

mod agent;
mod liveness;
mod overview;
mod policy;
mod record;

pub use agent::start;
pub use overview::Overview;
pub use record::{Named, Reason, Record, Swap};
