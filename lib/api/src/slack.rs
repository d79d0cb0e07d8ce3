//! Slack: time that a node adds to its pings and timeouts in a large cluster.
//!
//! Fast failure detection costs the masters CPU for every node, and turns a short overload into a wave of reconnections.
//! An API server names the slack in its responses to nodes.

use std::time::Duration;

/// The response header, in milliseconds.
pub const HEADER: &str = "trireme-slack";
/// Beside the slack, with the value `1`: the node needs a tunnel only to this server, since the others relay.
pub const TUNNELS_HEADER: &str = "trireme-tunnels";
/// In the response to a Lease renewal: an opaque value that changes with any of the [`POLLED`] objects.
pub const POLLED_HEADER: &str = "trireme-polled";
/// The objects of the core group that every node polls, by resource, namespace and name.
pub const POLLED: [[&str; 3]; 2] = [
    ["endpoints", "default", "kubernetes"],
    ["configmaps", "kube-system", "trireme-authorities"],
];
/// Offered in ALPN beside the real protocol, and never selected: a busy server may delay this TLS handshake.
pub const DEFERRABLE: &[u8] = b"trireme-deferrable";
/// Offered beside [`DEFERRABLE`], followed by the node's name. It is not authenticated, and only affects the order.
pub const NODE_PREFIX: &[u8] = b"trireme-node:";
/// A node must leave a silent master well within its grace period.
pub const MAX: Duration = Duration::from_secs(10);
/// Clusters up to this size have no slack.
const SMALL_CLUSTER: usize = 100;
/// From 1100 nodes on, the responses to renewals replace nearly all pings.
const MILLIS_PER_NODE: u64 = 10;

/// The slack of a cluster.
pub fn for_nodes(nodes: usize) -> Duration {
    let excess = nodes.saturating_sub(SMALL_CLUSTER) as u64;
    Duration::from_millis(excess.saturating_mul(MILLIS_PER_NODE)).min(MAX)
}
