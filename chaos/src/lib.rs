//! Workloads, faults, histories and checkers: for the store alone and for whole clusters. Users get them as
//! `trireme-chaos`, which has no planted bugs: only tests enable those.
//!
//! In reading order:
//!
//! - [`ops`]: what clients ask; [`history`]: what they were told, as files; [`model`]: what a
//!   correct store would have said.
//! - [`checkers`]: verdicts; [`evidence`]: a run's files with the checkers they are held against.
//! - [`synthetic`] and [`mutations`]: valid histories without a store, and ways to break them;
//!   [`plants`]: faults for runs that must be found.
//! - [`client`] and [`workloads`]: who asks; [`cluster`] and [`sandbox`]: who is asked, and where;
//!   [`pki`] for their certificates; `worker_threads`: their concurrency; [`faults`]: what happens to them.
//! - [`scenarios`]: the table of all that; [`run`]: one row of it; [`dice`]: its randomness.
//! - [`kubernetes`]: the same for a whole control plane.
//! - [`liveness`]: whether a healthy majority serves, for both.
//! - [`report`]: a run as an HTML page.
//! - [`cli`]: the command line of both binaries.
#![allow(
    clippy::disallowed_methods,
    reason = "it drives real processes in real time; nothing here is ever simulated"
)]

pub mod checkers;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod dice;
pub mod evidence;
pub mod faults;
pub mod history;
pub mod kubernetes;
pub mod liveness;
pub mod model;
pub mod mutations;
pub mod ops;
pub mod pki;
pub mod plants;
pub mod report;
pub mod run;
pub mod sandbox;
pub mod scenarios;
pub mod synthetic;
mod worker_threads;
pub mod workloads;
