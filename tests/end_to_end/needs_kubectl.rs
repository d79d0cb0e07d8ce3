//! Whole masters, looked at through an unmodified kubectl of another release.

mod access;
mod cold_start;
mod commands;
pub(crate) mod console;
mod detached;
mod diagnosis;
mod envtest;
mod failover;
mod flags;
mod ha;
mod joining;
mod leaders;
mod load_balancers;
mod local_machines;
mod metrics;
mod node_names;
mod operator;
mod preflight;
mod regions;
mod staleness;
mod standalone;
mod upkeep;
mod workloads;
