//! The parts that roles and commands share.
//!
//! - [`run`]: the start and end of a process; [`runtimes`]: its threads.
//! - [`telemetry`]: logs and traces; [`notify`], [`watchdog`], [`exit`]: reports to the service manager.
//! - [`output`], [`progress`], [`units`]: a command's results, its status line, and sizes.
//! - [`access`], [`client`]: connections to the API and to the store; [`this_master`]: the master on this machine,
//!   and its [`authorities`].
//! - [`settings`]: the settings that a command takes for a role.

pub(crate) mod access;
pub(crate) mod authorities;
pub(crate) mod client;
pub(crate) mod exit;
pub(crate) mod notify;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod run;
pub(crate) mod runtimes;
pub(crate) mod settings;
pub(crate) mod telemetry;
pub(crate) mod this_master;
pub(crate) mod units;
pub(crate) mod watchdog;
