//! Detects an address of `kube-dns` that belongs to one of the machine's own networks.
//!
//! On `lo`, such an address would hide the neighbour that has it, which may be the gateway or a
//! master, and the machine would answer that neighbour's ARP requests.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::network::netlink;

#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster DNS address {address} is in the machine's network {network}; \
     give the Service kube-system/kube-dns an address outside it"
)]
pub(super) struct Conflict {
    pub(super) address: IpAddr,
    network: IpNet,
}

pub(super) async fn find(wanted: &[IpAddr]) -> io::Result<Vec<Conflict>> {
    let networks = (netlink::networks().await?.into_iter())
        // kube-proxy in IPVS mode assigns each cluster IP as a host address, which has no neighbours.
        .filter(|network| network.prefix_len() < network.max_prefix_len());
    let mut conflicts = Vec::new();
    for network in networks.map(|network| network.trunc()) {
        let inside = wanted.iter().filter(|address| network.contains(*address));
        conflicts.extend(inside.map(|&address| Conflict { address, network }));
    }
    Ok(conflicts)
}
