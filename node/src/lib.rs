//! The node agent: the work of kubelet, kube-proxy and cluster DNS in one process.
//!
//! - [`config`]: the settings of a real node.
//! - `pod`: the pod lifecycle; `images`: pulls and garbage collection; `probes`: probes and hooks.
//! - `checkpoint`: small state that survives restarts; `test_node`: a context for tests.
//! - `server`: the kubelet API; `logs`: reading and rotating container logs.
//! - `volumes`: pod volumes; `objects`: the ConfigMaps and Secrets of pods; `environment`,
//!   `downward` and `identity`: a container's variables, hostname and resolver.
//! - `files`: file modes; `run_state`: copies for a restart without the API server.
//! - [`hollow`]: nodes without containers, thousands in one process, for trying a control plane and
//!   for tests of scale.
//! - [`announcer`]: load balancers on bare metal: a node answers for their addresses in its networks.
//! - `network`: the pod network; `proxy`: Services in nftables; `dns`: cluster DNS.
//! - `machine`: capacity and identity; `resources`: requests, limits and cgroups; `stats`: usage;
//!   `eviction`: pods that must go under pressure.
//! - `heartbeat`: the Node and its Lease; `node_objects`: the parts of them that hollow nodes share.
//!
//! It leaves choosing the node to `scheduler`.
#![allow(
    clippy::disallowed_methods,
    reason = "the agent drives a real kernel (mounts, cgroups, sockets), which no simulation replaces"
)]

pub mod announcer;
mod checkpoint;
mod conditions;
pub mod config;
mod context;
mod dns;
mod downward;
mod environment;
mod eviction;
mod files;
mod heartbeat;
pub mod hollow;
mod identity;
mod images;
mod logs;
mod machine;
mod network;
mod node_objects;
mod objects;
mod paths;
mod pod;
mod pod_table;
mod probes;
mod proxy;
mod resources;
mod run_state;
mod runtime;
mod server;
mod spec;
mod stats;
#[cfg(test)]
mod test_node;
mod volumes;
