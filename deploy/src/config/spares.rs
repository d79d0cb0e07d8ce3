//! The settings of spare masters.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::values::{Span, text};
use super::{Problem, StoreConfig};

/// Longer than most reboots, and than a restart for new settings or an upgrade.
const DEFAULT_TIMEOUT: Span = Span::from_millis(300_000);
/// A new leader needs a round of probes to hear from every voter.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a master joins as a spare, and when a spare replaces a voter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct SparesConfig {
    /// With `join`: join without a vote. From then on the membership has the role. Default: false.
    #[serde(with = "text")]
    pub spare: bool,
    /// How long a voter is silent before a spare replaces it; 0 for never. Default: 5 min.
    #[serde(with = "text")]
    pub dead_voter_timeout: Span,
}

impl Default for SparesConfig {
    fn default() -> Self {
        Self {
            spare: false,
            dead_voter_timeout: DEFAULT_TIMEOUT,
        }
    }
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
