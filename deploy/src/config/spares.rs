//! The settings of spare masters.

use std::time::Duration;

use super::declare::settings;
use super::values::Span;
use super::{Problem, StoreConfig};

/// A new leader needs a round of probes to hear from every voter.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

settings! {
    /// Whether a master joins as a spare, and when a spare replaces a voter.
    pub struct SparesConfig;

    section "Spare masters" {
        /// For `trireme server` with `join`: join as a [spare master](../setup/spare-masters.md), which has no vote
        /// until a voter is dead. It does not change the role of an existing member.
        pub spare: bool = false, scope: Local;
        /// For `trireme server`: how long a voter is silent before a spare replaces it. At least `5s`; `0s` for never.
        // The default is longer than most reboots, and than a restart for new settings or an upgrade.
        pub dead_voter_timeout: Span = "5m", unit: Millis(5_000, "5m");
    },
}

impl SparesConfig {
    pub(super) fn problems(&self, store: &StoreConfig) -> Vec<Problem> {
        let timeout = self.dead_voter_timeout.0;
        let (key, message) = if self.spare && store.learner {
            (
                "spare",
                "a read replica is never promoted: remove this or learner",
            )
        } else if self.spare && store.join.is_empty() {
            (
                "spare",
                "an initial member is always a voter: use this only with join",
            )
        } else if !timeout.is_zero() && timeout < MIN_TIMEOUT {
            (
                "dead-voter-timeout",
                "must be at least 5s, or 0s to replace no voter",
            )
        } else {
            return Vec::new();
        };
        vec![Problem {
            key,
            message: message.into(),
        }]
    }
}
