//! A deterministic simulation of the store, on which its own tests and those of whole masters run.
//!
//! - [`cluster`]: the members' hosts; [`links`] and [`wan`]: their network; `clocks`: their time.
//! - [`plan`]: the sizes, workload and faults of a seed; [`swarm`] runs scenarios, and searches for failing ones.
//! - [`sites`]: two sites and their backup target, which is a `bucket`.
//! - [`system`]: what runs on top of the members; [`world`] is the store alone with its clients.
//! - [`invariants`] and `verdict` check a run; [`trace`] and [`situations`] record what it reached.
#![cfg(feature = "testing")]
#![allow(
    clippy::disallowed_methods,
    reason = "the harness is outside of the simulation"
)]
#![allow(unreachable_pub, missing_docs, reason = "only tests use it")]

mod bucket;
mod clocks;
pub mod cluster;
pub mod invariants;
pub mod links;
pub mod plan;
pub mod sites;
pub mod situations;
pub mod swarm;
pub mod system;
pub mod trace;
pub mod verdict;
pub mod wan;
pub mod world;
