//! Starts, signals and measures the processes of benchmarks, chaos runs and tests. All waits block.
//!
//! - `process`: a child [`Process`]; `pid`: signals to any process, and its CPU time and memory.
//! - `service`: a [`Service`], which restarts; [`cluster`]: machines that run one each, and their faults.
//! - `dev`: a [`DevCluster`]; `join`: [`join_arguments`]; `error`: [`Error`].
#![allow(
    clippy::disallowed_methods,
    reason = "operates a real machine: no part of it ever runs inside a simulation"
)]

pub mod cluster;
mod dev;
mod error;
mod join;
mod pid;
mod process;
mod service;

pub use dev::DevCluster;
pub use error::Error;
pub use join::join_arguments;
pub use pid::{
    Memory, anonymous_memory, cpu_with_children, descendants, memory, peak_memory, processor_time,
    read_pid, resident_memory, signal,
};
pub use process::Process;
pub use service::{Guard, INCIDENTS_MAX, Incident, Service};
