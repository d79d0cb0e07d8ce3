//! Networks of the machine that lie in a Service range. The machine's traffic there comes first.

use std::net::IpAddr;

use ipnet::IpNet;

/// The machine's addresses, with their prefix lengths, whose networks overlap a Service range.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Overlap(Vec<IpNet>);

impl Overlap {
    /// Single addresses count only if they are the node's: kube-proxy's IPVS mode and DNS caches
    /// assign cluster IPs to links in that form.
    pub(super) fn new(assigned: &[IpNet], node_ips: &[IpAddr], services: &[IpNet]) -> Self {
        let mut networks = assigned.to_vec();
        networks
            .retain(|it| it.prefix_len() < it.max_prefix_len() || node_ips.contains(&it.addr()));
        networks.retain(|network| services.iter().any(|range| overlaps(network, range)));
        networks.sort();
        Self(networks)
    }

    pub(super) fn is_own_address(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.addr() == address)
    }

    /// Whether `range` may hold other machines, also in subnets beside the machine's own.
    pub(super) fn affects(&self, range: &IpNet) -> bool {
        self.0.iter().any(|network| overlaps(network, range))
    }

    pub(super) fn warn(&self) {
        for network in &self.0 {
            tracing::warn!(
                %network,
                "a network of this machine overlaps a Service range, so a Service can hide a port \
                 of another machine; use a Service range outside your networks"
            );
        }
    }
}

fn overlaps(a: &IpNet, b: &IpNet) -> bool {
    a.contains(b) || b.contains(a)
}
