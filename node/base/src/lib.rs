//! The node agent's shared settings, context, state files and metrics.
//!
//! - [`config`]: a real node's settings; [`paths`]: the locations of its files.
//! - [`context`]: the handles of a running agent, through which its parts exchange [`network_health`],
//!   [`volumes_in_use`], [`progress`] and the [`protected`] paths to the [`masters`].
//! - [`pod_table`]: the node's pods; [`spec`], [`ports`]: accessors for API objects.
//! - [`state_file`], [`checkpoint`], [`run_state`]: state that survives a restart.
//! - [`command`], [`files`], [`resolv_conf`]: the machine's programs and files.
//! - [`metrics`]: the counters and histograms that the parts update.
#![allow(
    clippy::disallowed_methods,
    reason = "the agent drives a real kernel (mounts, cgroups, sockets), which no simulation replaces"
)]

pub mod checkpoint;
pub mod command;
pub mod config;
pub mod context;
pub mod files;
pub mod masters;
pub mod metrics;
pub mod network_health;
pub mod paths;
pub mod pod_table;
pub mod ports;
pub mod progress;
pub mod protected;
pub mod resolv_conf;
pub mod run_state;
pub mod spec;
pub mod state_file;
pub mod volumes_in_use;
