//! Scenarios on the test bed, whose hosts boot systemd, have the package installed and run containers.
//!
//! - `plan`: the scenarios and their parameters; `stories`: the steps of each; `steps`: those that they share.
//! - `schedule`: random sequences of steps.
//! - `site`: the hosts' power, cables and commands; `setup`: the cluster on them; `provider`: its machine provider.
//! - `service`: an application, and a stream of requests to it.
//! - `events`: what all these record; `checkers`: pure functions of the events.

mod checkers;
mod events;
mod plan;
mod provider;
mod schedule;
mod service;
mod setup;
mod site;
mod steps;
mod stories;

pub(super) use checkers::check;
pub use plan::{Plan, Story};
pub use schedule::Step;
pub(super) use setup::{Bed, NAMESPACE};
pub(super) use stories::run;
