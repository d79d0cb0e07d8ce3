//! The node agent: the work of kubelet, kube-proxy and cluster DNS in one process.
//!
//! - [`agent`]: a real node, composed of the parts below; [`config`]: its settings.
//! - `pod`: the pod lifecycle; `runtime`: CRI; `images`: pulls and garbage collection; `probes`:
//!   probes and hooks.
//! - `volumes`: pod volumes; `objects`: the ConfigMaps and Secrets of pods; `environment`,
//!   `downward` and `identity`: a container's variables, hostname and resolver.
//! - `plugins`: the registration of drivers, and the CSINode; `grpc`: gRPC over Unix sockets.
//! - `local_path`: the directories of provisioned volumes, and of deleted ones.
//! - `machine`: capacity and identity; `resources`: requests, limits and cgroups; `stats`: usage;
//!   `eviction`: eviction under pressure; `heartbeat`: the Node and its Lease.
//! - `allowance`: the memory that a pod may cost outside its cgroup.
//! - `devices`: device plugins, dynamic resource allocation and the pod-resources API.
//! - `shutdown`: graceful node shutdown; `system`: kernel settings and OOM events.
//! - `server`: the kubelet API; `logs`: reading and rotating container logs.
//! - `metrics`: the counters and histograms that the parts update.
//! - `tunnel`: the reverse tunnels through which masters reach the node and its pods.
//! - `network`: the pod network; `proxy`: Services in nftables; `dns`: cluster DNS; `policy`: NetworkPolicy.
//! - `protected`: the paths to the masters, which no Service, host port or pod range may capture; `protection` follows them.
//! - [`announcer`]: load balancers on bare metal: a node answers for their addresses in its networks.
//! - [`hollow`]: nodes without containers, thousands in one process, for trying a control plane and
//!   for tests of scale. They share `conditions`, `restart` and `node_objects` with real nodes.
//! - Shared by the parts: `context`, `clock`, `command`, `pod_table`, `spec`, `paths`, `files`, `node_selector`,
//!   `network_health`, `volumes_in_use`, `ports`, `masters`,
//!   `keyed_semaphore`, `progress`, `resolv_conf`, `selinux`, `state_file`, `checkpoint` and `run_state` (state that survives a restart), `test_node`
//!   (a context for tests).
//!
//! It leaves choosing the node to `scheduler`.
#![allow(
    clippy::disallowed_methods,
    reason = "the agent drives a real kernel (mounts, cgroups, sockets), which no simulation replaces"
)]

pub mod agent;
mod allowance;
pub mod announcer;
mod checkpoint;
mod clock;
mod command;
mod conditions;
pub mod config;
mod context;
mod devices;
mod dns;
mod downward;
mod environment;
mod eviction;
mod files;
mod grpc;
mod heartbeat;
pub mod hollow;
mod identity;
mod images;
mod keyed_semaphore;
mod local_path;
mod logs;
mod machine;
mod masters;
mod metrics;
mod network;
mod network_health;
mod node_objects;
mod node_selector;
mod objects;
mod paths;
mod plugins;
mod pod;
mod pod_table;
mod policy;
mod ports;
mod probes;
mod progress;
mod protected;
mod protection;
mod proxy;
mod resolv_conf;
mod resources;
mod restart;
mod run_state;
mod runtime;
mod selinux;
mod server;
mod shutdown;
mod spec;
mod state_file;
mod stats;
mod system;
#[cfg(test)]
mod test_node;
mod tunnel;
mod volumes;
mod volumes_in_use;

pub use images::{CredentialProviders, CredentialProvidersError};
pub use machine::{default_pod_max_pids, excess_reservation};
pub use network::{WireGuardError, check_wireguard, default_node_ips};
pub use protected::LocalMaster;
pub use protection::{Protection, ReadLocalMaster};
pub use resources::cpus::CpuSettingsError;
pub use system::check_kernel_flags;
