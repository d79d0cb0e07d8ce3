//! The settings of what acts on machines.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::values::{Span, text};
use super::{Problem, ServerConfig};

/// Heartbeats are up to 12 s apart, and the probe of an overdue node takes 7 s.
const FENCING_DELAY_MIN: Duration = Duration::from_secs(20);

/// The machine provider, and what uses it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct MachinesConfig {
    /// A MachineProviderConfiguration. Default: no provider.
    pub machine_provider_config: Option<PathBuf>,
    /// Whether silent nodes are powered off. Default: false.
    #[serde(with = "text")]
    pub fencing: bool,
    /// The time since a node's last heartbeat after which it is powered off. Default: 20 s.
    #[serde(with = "text")]
    pub fencing_delay: Span,
    /// The limit of open and recently ended fences. Default: 3.
    #[serde(with = "text")]
    pub fencing_budget: usize,
    /// Fencing pauses if more nodes are silent at once. Default: 1.
    #[serde(with = "text")]
    pub fencing_max_silent: usize,
}

impl Default for MachinesConfig {
    fn default() -> Self {
        Self {
            machine_provider_config: None,
            fencing: false,
            fencing_delay: Span(FENCING_DELAY_MIN),
            fencing_budget: 3,
            fencing_max_silent: 1,
        }
    }
}

pub(super) fn problems(config: &ServerConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    if config.trial && config.machines.machine_provider_config.is_some() {
        problems.push(Problem {
            key: "machine-provider-config",
            message: "a trial would power off and delete the original's machines".into(),
        });
    }
    let machines = &config.machines;
    if machines.fencing && machines.machine_provider_config.is_none() {
        problems.push(Problem {
            key: "fencing",
            message: "needs machine-provider-config".into(),
        });
    }
    if machines.fencing_delay.0 < FENCING_DELAY_MIN {
        problems.push(Problem {
            key: "fencing-delay",
            message: format!(
                "must be at least {FENCING_DELAY_MIN:?}, since heartbeats are up to 12s apart"
            ),
        });
    }
    if machines.fencing_max_silent == 0 {
        problems.push(Problem {
            key: "fencing-max-silent",
            message: "must be at least 1".into(),
        });
    }
    problems
}
