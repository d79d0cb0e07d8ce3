//! The contract of a machine provider.
//!
//! A machine is identified by the name of its Node alone. A node's certificate fixes that name, while the node itself
//! writes its providerID, labels and addresses.

#[cfg(test)]
pub(crate) mod memory;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use tokio::time::Instant;

/// Lists, creates, deletes and powers off machines. Every operation is optional and idempotent.
///
/// Dropping a future cancels its call, whose outcome is then unknown.
#[async_trait]
pub trait Provider: Send + Sync + 'static {
    /// Its name in messages and metrics.
    fn name(&self) -> &str;

    /// False if the operation is known to fail with [`Error::Unsupported`].
    fn supports(&self, operation: Operation) -> bool;

    /// The names of the machines, including those that are off.
    async fn list(&self, call: &Call) -> Result<BTreeSet<String>, Error>;

    /// Creates a machine that joins as a node, unless one has that name.
    async fn create(&self, call: &Call, machine: &NewMachine) -> Result<(), Error>;

    /// Succeeds once the machine is gone, also if it never existed.
    async fn delete(&self, call: &Call, name: &str) -> Result<(), Error>;

    /// Cuts the power. Only [`Self::power_state`] confirms the result, and it may do so after an error here.
    async fn power_off(&self, call: &Call, name: &str) -> Result<(), Error>;

    /// Reads the power state. An unknown state or machine is an error.
    async fn power_state(&self, call: &Call, name: &str) -> Result<Power, Error>;
}

/// A method of [`Provider`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "named after the methods")]
pub enum Operation {
    List,
    Create,
    Delete,
    PowerOff,
    PowerState,
}

impl fmt::Display for Operation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::List => "list",
            Self::Create => "create",
            Self::Delete => "delete",
            Self::PowerOff => "power-off",
            Self::PowerState => "power-state",
        })
    }
}

/// What every call carries.
#[derive(Debug, Clone)]
pub struct Call {
    /// The setting `cluster-name`.
    pub cluster: String,
    /// The revision at which the caller's term began. Each leader has a higher one.
    pub epoch: i64,
    /// When the caller cancels the call.
    pub deadline: Instant,
}

/// A power state that the provider has reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    /// The machine runs, or may resume.
    On,
    /// The machine is off, and its memory is lost.
    Off,
}

/// A machine to create. Fields that do not apply are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewMachine {
    /// The name of the machine and of its Node. It is never reused.
    pub name: String,
    /// Its NodePool.
    pub pool: String,
    /// The provider's name for a size of machine; a label value.
    pub machine_type: String,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// The labels that its node registers with.
    pub labels: BTreeMap<String, String>,
    /// The taints that its node registers with, as `KEY[=VALUE]:EFFECT`.
    pub taints: Vec<String>,
    /// How it joins.
    pub join: Join,
}

/// The arguments of `trireme join`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Join {
    /// The API's URL.
    pub url: String,
    /// A bootstrap token.
    pub token: String,
    /// The pin of the cluster's CA, as `sha256:HEX`.
    pub pin: String,
}

impl fmt::Debug for Join {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut join = out.debug_struct("Join");
        join.field("url", &self.url).finish_non_exhaustive()
    }
}

/// Why a call failed. No error proves that a machine is off or gone.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The provider lacks the operation.
    #[error("the provider does not support this operation")]
    Unsupported,
    /// The provider does not manage the machine.
    #[error("the provider does not know this machine")]
    UnknownMachine,
    /// The call was not made, since the term may be over.
    #[error("cannot confirm that this master is the leader")]
    NotLeader,
    /// The call was not made, since a program could misread this value.
    #[error("invalid {field}: {value:?}")]
    InvalidValue {
        /// What the value is.
        field: &'static str,
        /// The value.
        value: String,
    },
    /// The call was cancelled at its deadline. Its outcome is unknown.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// A program could not be run.
    #[error("cannot run {program}: {error}")]
    Run {
        /// The program.
        program: String,
        /// Why.
        error: io::Error,
    },
    /// The provider reported a failure, in these words. The outcome is unknown.
    #[error("{0}")]
    Failed(String),
    /// The response is outside the contract.
    #[error("unexpected response: {0}")]
    InvalidResponse(String),
}

impl From<Error> for controllers::Error {
    fn from(error: Error) -> Self {
        Self::other(format!("machine provider: {error}"))
    }
}
