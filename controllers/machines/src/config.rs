//! The controllers' configuration, supplied by the master.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::provider::{Operation, Provider};

/// Reads the epoch of the current leader from a quorum; `None` if that fails.
pub type ReadEpoch = Arc<dyn Fn() -> BoxFuture<'static, Option<i64>> + Send + Sync>;

/// The provider, and the settings of the controllers.
#[derive(Clone)]
pub struct Config {
    /// The provider. Controllers call it through [`crate::Machines`].
    pub provider: Arc<dyn Provider>,
    /// Confirms the term before each call that changes a machine. `None` where there are no terms.
    pub current_epoch: Option<ReadEpoch>,
    /// How often the provider is probed, if at all.
    pub probe_interval: Option<Duration>,
    /// The deadlines of its calls.
    pub timeouts: Timeouts,
    /// Without it, the fencing controller does not run.
    pub fencing: Option<crate::fencing::Config>,
    /// Without it, the node pool controller does not run.
    pub pools: Option<crate::pools::Config>,
    /// The API URL at which new machines join, if the provider's configuration names one.
    pub join_url: Option<String>,
    /// The file that describes the provider, and those of [`Provider::files`]. Only root may be able to change them.
    pub files: Vec<PathBuf>,
}

impl Config {
    /// The defaults.
    pub fn new(provider: Arc<dyn Provider>) -> Self {
        Self {
            files: provider.files(),
            provider,
            current_epoch: None,
            probe_interval: None,
            timeouts: Timeouts::default(),
            fencing: None,
            pools: None,
            join_url: None,
        }
    }
}

/// How long a call may take. No call of an earlier term is in flight once a term is this old.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// To list, to power off, and to read the power state.
    pub call: Duration,
    /// To create and to delete.
    pub provision: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            call: Duration::from_secs(30),
            provision: Duration::from_secs(300),
        }
    }
}

impl Timeouts {
    /// The timeout of an operation.
    pub fn of(&self, operation: Operation) -> Duration {
        match operation {
            Operation::Create | Operation::Delete => self.provision,
            Operation::List | Operation::PowerOff | Operation::PowerState => self.call,
        }
    }
}
