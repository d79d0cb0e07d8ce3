//! The parts of `trireme status` that need no connection to the store.
//!
//! - [`verdict`]: the first lines; [`quorum`]: whether the store has one; [`nodes`]: how many are ready
//! - [`pod_encryption`]: the mode, and the nodes that fail to apply it
//! - [`policies`]: whether NetworkPolicies are enforced

mod fences;
pub mod nodes;
pub mod pod_encryption;
pub mod policies;
pub mod quorum;
pub mod verdict;

use std::time::Duration;

/// How long whoever is asked may take.
pub const PATIENCE: Duration = Duration::from_secs(2);

/// The code of the notes on what the user may not see.
pub const HIDDEN: &str = "hidden";

/// The API's error for a request.
#[derive(Debug)]
pub struct Refusal {
    message: String,
    is_forbidden: bool,
}

impl Refusal {
    /// Keeps the server's message.
    pub fn of(error: kube::Error) -> Self {
        Self {
            message: client::errors::message(&error),
            is_forbidden: client::errors::is_forbidden(&error),
        }
    }

    /// Whether the error is a refusal for lack of a right.
    pub fn forbids(error: &anyhow::Error) -> bool {
        let refusal = error.downcast_ref::<Self>();
        refusal.is_some_and(|refusal| refusal.is_forbidden)
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Refusal {}

/// The message for a request that timed out.
pub fn late(patience: Duration) -> String {
    format!("no answer within {} s", patience.as_secs())
}
