//! Control loops that run in every API server. They are idempotent and need no leader.
//!
//! - `api_services`: the availability of aggregated API servers
//! - [`bootstrap`]: the objects that every cluster has
//! - `decryption`: objects whose key was missing
//! - `flow_schemas`: the configuration of API Priority and Fairness
//! - `service_repair`: cluster IPs and node ports
//! - `staleness`: the age of the watch cache

mod api_services;
pub mod bootstrap;
mod decryption;
mod flow_schemas;
pub(crate) mod service_repair;
mod staleness;

use std::sync::Arc;

use crate::instance::Api;

/// Starts all loops. They end with the server's tasks.
pub(crate) fn start(api: &Arc<Api>) {
    decryption::keep(api);
    flow_schemas::start(api);
    bootstrap::keep(api);
    api_services::start(api);
    service_repair::keep(api);
    staleness::keep(api);
}
