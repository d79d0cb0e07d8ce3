//! The node agent: the work of kubelet, kube-proxy and cluster DNS in one process.
//!
//! - [`agent`]: a real node, composed of the parts below.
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
//! - `tunnel`: the reverse tunnels through which masters reach the node and its pods.
//! - [`hollow`]: nodes without containers, thousands in one process, for trying a control plane and
//!   for tests of scale. They share the lifecycle of `pod` and `node_objects` with real nodes.
//! - Shared by the parts: `clock`, `keyed_semaphore`, `node_selector`, `selinux`, `test_node` (a context for tests).
//!
//! The pod network, Services, DNS and NetworkPolicy are in `node_network`; the settings and the state that all parts
//! share are in `node_base`.
//!
//! It leaves choosing the node to `scheduler`.
#![allow(
    clippy::disallowed_methods,
    reason = "the agent drives a real kernel (mounts, cgroups, sockets), which no simulation replaces"
)]

pub mod agent;
mod allowance;
mod clock;
mod devices;
mod downward;
mod environment;
mod eviction;
mod grpc;
mod heartbeat;
pub mod hollow;
mod identity;
mod images;
mod keyed_semaphore;
mod local_path;
mod logs;
mod machine;
mod node_objects;
mod node_selector;
mod objects;
mod plugins;
mod pod;
mod probes;
mod resources;
mod runtime;
mod selinux;
mod server;
mod shutdown;
mod stats;
mod system;
#[cfg(test)]
mod test_node;
mod tunnel;
mod volumes;

pub use images::{CredentialProviders, CredentialProvidersError};
pub use machine::{default_pod_max_pids, excess_reservation};
pub use resources::cpus::CpuSettingsError;
pub use system::check_kernel_flags;
