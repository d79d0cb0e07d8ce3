//! Workloads and checkers for a whole Kubernetes control plane. They use only the API.
//!
//! In reading order:
//!
//! - [`resource`] and [`request`]: requests and their outcomes; [`servers`] sends them and [`client`] records them.
//! - [`oracle`] collects every change of the objects under test; [`log`] orders them by revision.
//! - [`workload`] is the interface of the [`workloads`]; [`load`] runs them. [`probes`] measure liveness beside them.
//! - [`evidence`] is the input of the [`checkers`]; [`operation`] pairs its records; [`elle`] exports them.
//! - [`cluster`] runs whole masters and nodes; [`nemesis`] injects faults into them.
//! - [`scenarios`] names sets of faults; [`run`] runs one, and [`coverage`] checks that it met them.
//! - `status` judges `trireme status` during such a run.
//! - [`bed`] has the scenarios that lose, add and upgrade installed machines.
//! - [`external`] is a cluster that exists already; [`operator`] is the user's own workload and invariant. Both use
//!   `endpoints`, `discovery` and `shell`.
//! - `perturb` aims faults at the user's operator.

pub mod bed;
#[cfg(test)]
mod canned;
pub mod checkers;
pub mod client;
pub mod cluster;
pub mod coverage;
mod discovery;
pub mod elle;
mod endpoints;
pub mod evidence;
pub mod external;
mod fields;
pub mod load;
pub mod log;
pub mod nemesis;
pub mod operation;
pub mod operator;
pub mod oracle;
pub(crate) mod perturb;
pub mod probes;
pub mod request;
pub mod resource;
pub mod run;
pub mod scenarios;
pub mod servers;
mod shell;
mod status;
pub mod workload;
pub mod workloads;
