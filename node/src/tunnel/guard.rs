//! The targets to which the agent connects for a master. A tunnel is no way into the node's network.

use std::net::IpAddr;

use api::values::ip::is_global_unicast;

use crate::pod_table::PodEntry;

/// Whether `target` is an address of the node or of one of its running pods. Loopback and link-local addresses are
/// never allowed, whoever claims them.
pub(super) fn allows(target: IpAddr, node_ips: &[IpAddr], pods: &[PodEntry]) -> bool {
    let target = target.to_canonical();
    is_global_unicast(target)
        && (node_ips.contains(&target) || pods.iter().any(|pod| has_address(pod, target)))
}

/// The status of a finished pod keeps an address that the pod has released.
fn has_address(entry: &PodEntry, target: IpAddr) -> bool {
    let statuses = entry.pod.status.iter();
    let mut addresses = statuses.flat_map(|status| status.pod_ips.iter().flatten());
    entry.is_active && addresses.any(|address| address.ip.parse() == Ok(target))
}
