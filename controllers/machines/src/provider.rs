//! The contract of a machine provider.
//!
//! A machine is identified by the name of its Node alone. A node's certificate fixes that name, while the node itself
//! writes its providerID, labels and addresses.

mod exec;
mod file;
mod grpc;
#[cfg(test)]
pub(crate) mod memory;
#[cfg(test)]
pub(crate) mod tests;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use tokio::time::Instant;

pub use self::exec::{check_program, run_program, watchdog};
pub use self::file::load;
pub use self::writers::check_writers;

/// A provider's messages end up in logs, events and `status`.
const MAX_MESSAGE_CHARS: usize = 300;

/// Lists, creates, deletes and powers off machines. Every operation is optional and idempotent.
///
/// Dropping a future cancels its call, whose outcome is then unknown.
#[async_trait]
pub trait Provider: Send + Sync + 'static {
    /// Its name in messages and metrics.
    fn name(&self) -> &str;

    /// False if the operation is known to fail with [`Error::Unsupported`].
    fn supports(&self, operation: Operation) -> bool;

    /// Checks, without a call, that this master could make one.
    fn check_installed(&self) -> Result<(), Error> {
        Ok(())
    }

    /// The files on this master that its calls run or are given.
    fn files(&self) -> Vec<PathBuf> {
        Vec::new()
    }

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

impl Operation {
    pub(crate) const ALL: [Self; 5] = [
        Self::List,
        Self::Create,
        Self::Delete,
        Self::PowerOff,
        Self::PowerState,
    ];
}

impl fmt::Display for Operation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::List => "list",
            Self::Create => "create",
            Self::Delete => "delete",
            Self::PowerOff => "powerOff",
            Self::PowerState => "powerState",
        })
    }
}

/// The parameters common to all calls.
#[derive(Debug, Clone)]
pub struct Call {
    /// The setting `cluster-name`.
    pub cluster: String,
    /// The revision at which the caller's term began. Each leader has a higher one.
    pub epoch: i64,
    /// When the caller cancels the call.
    pub deadline: Instant,
}

impl Call {
    pub(crate) fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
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

impl NewMachine {
    /// These values come from the API, and may pass through a program's options or a remote shell.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let placement = [
            ("pool", &self.pool),
            ("machine type", &self.machine_type),
            ("region", &self.region),
            ("zone", &self.zone),
        ];
        let labels = self.labels.values().map(|value| ("label value", value));
        for (field, value) in placement.into_iter().chain(labels) {
            require(field, value, api::name::label_value(value).is_empty())?;
        }
        let join = [("join URL", &self.join.url), ("pin", &self.join.pin)];
        let keys = self.labels.keys().map(|key| ("label key", key));
        let taints = self.taints.iter().map(|taint| ("taint", taint));
        for (field, value) in join.into_iter().chain(keys).chain(taints) {
            require(field, value, is_plain(value))?;
        }
        require("join token", "[redacted]", is_plain(&self.join.token))
    }
}

pub(crate) fn require(field: &'static str, value: &str, is_valid: bool) -> Result<(), Error> {
    match is_valid {
        true => Ok(()),
        false => Err(Error::InvalidValue {
            field,
            value: excerpt(value, &[]),
        }),
    }
}

fn is_plain(value: &str) -> bool {
    !value.starts_with('-')
        && value
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./:=[]".contains(c))
}

/// The end of a provider's message, on one line and without the secrets.
fn excerpt(message: &str, secrets: &[&str]) -> String {
    let mut secrets = Vec::from_iter(secrets.iter().filter(|secret| !secret.is_empty()));
    // One secret may be part of another.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let message = secrets.iter().fold(message.to_string(), |text, secret| {
        text.replace(**secret, "[redacted]")
    });
    let skipped = message.chars().count().saturating_sub(MAX_MESSAGE_CHARS);
    let tail: String = message.chars().skip(skipped).collect();
    tail.replace(char::is_control, " ").trim().to_string()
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
    /// The file does not allow a machine of this name to be created or deleted.
    #[error("the name matches no entry of exec.machines in the provider's file")]
    NameNotAllowed,
    /// The call was not made, since the term may be over.
    #[error("cannot confirm that this master is the leader")]
    NotLeader,
    /// The call was not made, since a program could misread this value.
    #[error("invalid {field}: {value:?}")]
    InvalidValue {
        /// The name of the field.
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
    /// Another user could change what the master runs, and so read the cluster's keys.
    #[error("other users may be able to change {}, which Trireme obeys: {cause}", .file.display())]
    Writable {
        /// The program, or a file that it is given.
        file: PathBuf,
        /// The file or directory at fault, and the remedy.
        cause: String,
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

/// Why the file of a provider is rejected.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It is not YAML.
    #[error("{0}")]
    Syntax(String),
    /// A field is unknown or has the wrong type.
    #[error(transparent)]
    Schema(#[from] api::config::ConfigError),
    /// A field has an unusable value.
    #[error("{field}: {message}")]
    Invalid {
        /// Its path.
        field: String,
        /// A description of the problem.
        message: String,
    },
}

impl FileError {
    fn invalid(field: &str, message: impl ToString) -> Self {
        Self::Invalid {
            field: field.to_string(),
            message: message.to_string(),
        }
    }
}
