//! The parts of `trireme status` that need no connection to the store.
//!
//! - [`verdict`]: the first lines; [`quorum`]: whether the store has one; [`nodes`]: how many are ready
//! - [`pod_encryption`]: the mode, and the nodes that fail to apply it
//! - [`policies`]: whether NetworkPolicies are enforced

pub mod nodes;
pub mod pod_encryption;
pub mod policies;
pub mod quorum;
pub mod verdict;

use std::time::Duration;

/// How long whoever is asked may take.
pub const PATIENCE: Duration = Duration::from_secs(2);

/// The message for a request that timed out.
pub fn late(patience: Duration) -> String {
    format!("no answer within {} s", patience.as_secs())
}
