//! The settings of what acts on machines.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Problem, ServerConfig};

/// The machine provider, and what uses it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct MachinesConfig {
    /// A MachineProviderConfiguration. Default: no provider.
    pub machine_provider_config: Option<PathBuf>,
}

pub(super) fn problems(config: &ServerConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    if config.trial && config.machines.machine_provider_config.is_some() {
        problems.push(Problem {
            key: "machine-provider-config",
            message: "a trial would power off and delete the original's machines".into(),
        });
    }
    problems
}
