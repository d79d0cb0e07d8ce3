//! What a master learns from its store member about the other masters. Simulated masters run this too.
//!
//! - [`exited`] and [`locality`]: whose Leases it may take early.
//! - [`majority_clock`]: the time for its API server.
#![warn(clippy::disallowed_methods)]

pub mod exited;
pub mod locality;
pub mod majority_clock;
