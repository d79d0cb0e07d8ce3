//! The acts that end or fork a history: restores, recoveries and takeovers.
//!
//! - `first_revision`: the first start after a restore; `replacement`: a recovered cluster's old members stop.
//! - [`in_place`]: a restore within the data directory, which the other members follow.
//! - [`takeover`]: one of two sites continues alone.

pub(super) mod first_revision;
pub mod in_place;
pub(super) mod replacement;
pub mod takeover;
