//! Rolls a package out to a cluster's machines. docs/design/upgrades.md gives the reasons.
//!
//! - Without IO: `rollout` (the record, orders and reports) and `plan` (its state machine).
//! - The file: `checksums`, `signature`, `package`.
//! - On each machine: `agent` follows orders, and starts `installer` in its own unit. They share `journal`,
//!   `workspace` (the files of a rollout) and `installation` (the executable and its units). `reset` removes them.
//! - `host`, `error`: the machine's programs and files; `running_file`: the executable while dpkg or rpm runs.
//!
//! The store and the network are in `services::upgrade`.
#![allow(
    clippy::disallowed_methods,
    reason = "operates a real machine: no part of it ever runs inside a simulation"
)]

mod agent;
mod checksums;
mod error;
mod host;
mod installation;
mod installer;
mod journal;
mod package;
mod plan;
mod reset;
mod rollout;
mod running_file;
mod signature;
mod workspace;

pub use agent::{Agent, Source};
pub use error::Error;
pub use installation::{Role, Service};
pub use installer::{Probe, install};
pub use package::{Description, Kind, Package};
pub use plan::{View, plan, restart_blocker};
pub use reset::Reset;
pub use rollout::{Action, FORMAT, Machine, Order, Phase, Report, Rollout, State};
pub use signature::{Signature, SignatureError};
pub use workspace::Workspace;

type Result<T, E = Error> = std::result::Result<T, E>;
