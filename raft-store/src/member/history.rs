//! The acts that end or fork a history: restores, recoveries and takeovers.
//!
//! - `epochs`: what this member knows of them, and how it obeys; [`target`]: the same through a shared backup target.
//! - `first_revision`: the first start after a restore; `replacement`: the other clusters at known addresses.
//! - [`in_place`]: a restore within the data directory, which the other members follow.
//! - [`takeover`]: one of two sites continues alone.

pub(super) mod epochs;
pub(super) mod first_revision;
pub mod in_place;
pub(super) mod replacement;
pub mod takeover;
pub mod target;
