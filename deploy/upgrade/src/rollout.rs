//! The record of a rollout, the orders that follow from it, and the machines' reports.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Package;

/// Of the record, the orders, the reports and the journal.
pub const FORMAT: u32 = 1;

/// The cluster's current or last upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// Random. Whoever knows it may download the package.
    pub id: u64,
    /// The package to install.
    pub package: Package,
    /// The URLs of the API servers from which members download.
    pub servers: Vec<String>,
    /// Their CA in PEM, which a witness does not have.
    pub authority: String,
    /// Those that take part, in the order of their upgrade.
    pub machines: Vec<Machine>,
    /// Those that do not, with the reason.
    pub skipped: Vec<(Machine, String)>,
    /// Whether it goes on without machines that cannot take part.
    pub skip_unavailable: bool,
    /// The most nodes at once.
    pub batch_size: usize,
    /// How long a service may take to become ready.
    pub ready_timeout_seconds: u32,
    /// See [`Phase`].
    pub phase: Phase,
    /// The machines that may install now.
    pub batch: Vec<Machine>,
    /// Why it stops.
    pub reason: Option<String>,
}

/// The progress of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// Machines confirm that they can take part. Nothing has changed yet.
    Preparing,
    /// One batch after the other installs.
    Installing,
    /// The last batch finishes or rolls back.
    Stopping,
    /// It has failed or was aborted.
    Stopped,
    /// All machines that take part are upgraded.
    Done,
}

/// A process that follows orders.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Machine {
    /// A master of any kind, or a witness.
    Member(String),
    /// A node agent.
    Node(String),
}

/// The part of a rollout that concerns one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Order {
    /// [`Rollout::id`].
    pub rollout: u64,
    /// See [`Action`].
    pub action: Action,
    /// [`Rollout::package`].
    pub package: Package,
    /// [`Rollout::ready_timeout_seconds`].
    pub ready_timeout_seconds: u32,
}

/// A machine's next action. An installation that has begun always runs to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Check that it can take part. A member also downloads the package, since masters serve it to the nodes.
    Prepare,
    /// Download and install.
    Install,
    /// Confirm that it will not begin to install.
    Cancel,
    /// Delete the rollout's files.
    Clean,
}

/// A machine's response to an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// [`Rollout::id`].
    pub rollout: u64,
    /// See [`State`].
    pub state: State,
}

/// The progress of one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// It cannot take part, for this reason, and is unchanged.
    Unable(String),
    /// A node on a member's machine. It takes no orders; the member upgrades it.
    WithMember,
    /// It fetches and verifies the package. The text is the last attempt's error.
    Downloading(Option<String>),
    /// It waits for its turn.
    Prepared,
    /// The rollout stopped before it began to install.
    Cancelled,
    /// It tries the new program.
    Installing,
    /// It returns to the previous program, for this reason.
    RollingBack(String),
    /// The installation has ended badly. The text says what it runs now.
    Failed(String),
    /// It became ready, and has the package installed.
    Upgraded,
}

impl Rollout {
    /// Whether machines may still restart for it.
    pub fn is_open(&self) -> bool {
        !matches!(self.phase, Phase::Stopped | Phase::Done)
    }

    /// The order for a machine.
    pub fn order(&self, machine: &Machine) -> Order {
        let action = match self.phase {
            Phase::Stopped | Phase::Done => Action::Clean,
            Phase::Installing if self.batch.contains(machine) => Action::Install,
            Phase::Stopping if self.batch.contains(machine) => Action::Cancel,
            _ => Action::Prepare,
        };
        Order {
            rollout: self.id,
            action,
            package: self.package.clone(),
            ready_timeout_seconds: self.ready_timeout_seconds,
        }
    }

    /// Lets no further machine install. The first reason is kept.
    pub fn stop(&mut self, reason: String) {
        self.reason.get_or_insert(reason);
        self.phase = if self.batch.is_empty() {
            Phase::Stopped
        } else {
            Phase::Stopping
        };
    }

    /// Leaves out machines that cannot take part, or stops if that is not allowed.
    pub fn exclude(&mut self, unavailable: Vec<(Machine, String)>) {
        let stays = |machine: &Machine| unavailable.iter().all(|(other, _)| other != machine);
        self.batch.retain(stays);
        if self.skip_unavailable {
            self.machines.retain(stays);
            self.skipped.extend(unavailable);
        } else if !unavailable.is_empty() {
            let list = list(&unavailable);
            self.stop(format!(
                "these machines cannot take part; fix them, or pass --skip-unavailable:{list}"
            ));
        }
    }

    pub(crate) fn ready_timeout(&self) -> Duration {
        Duration::from_secs(self.ready_timeout_seconds.into())
    }
}

/// An indented line for each machine, up to a limit.
pub(crate) fn list(machines: &[(Machine, String)]) -> String {
    const MAX_LINES: usize = 20;
    let lines = machines
        .iter()
        .take(MAX_LINES)
        .map(|(machine, text)| format!("\n  {machine}: {text}"));
    let rest = machines.len().saturating_sub(MAX_LINES);
    lines
        .chain((rest > 0).then(|| format!("\n  and {rest} more")))
        .collect()
}

impl Machine {
    /// Whether it is a node agent.
    pub fn is_node(&self) -> bool {
        matches!(self, Machine::Node(_))
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Machine::Member(name) => write!(f, "member {name}"),
            Machine::Node(name) => write!(f, "node {name}"),
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (head, text) = match self {
            State::Unable(why) | State::Failed(why) => ("", why.as_str()),
            State::WithMember => ("follows the member on its machine", ""),
            State::Downloading(None) => ("downloading", ""),
            State::Downloading(Some(error)) => ("cannot download: ", error.as_str()),
            State::Prepared => ("prepared", ""),
            State::Cancelled => ("cancelled", ""),
            State::Installing => ("installing", ""),
            State::RollingBack(why) => ("rolling back: ", why.as_str()),
            State::Upgraded => ("upgraded", ""),
        };
        // A node chooses the text, and it ends up on the operator's terminal.
        write!(f, "{head}{}", text.replace(char::is_control, " "))
    }
}
