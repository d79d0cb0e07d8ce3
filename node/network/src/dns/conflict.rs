//! Detects an address of `kube-dns` that belongs to a master, or to one of the machine's own networks.
//!
//! On `lo`, such an address would hide the neighbour that has it, which may be the gateway or a
//! master, and the machine would answer that neighbour's ARP requests.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use node_base::protected::Protected;

use crate::network::netlink;

#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster DNS address {address} is {place}; \
     give the Service kube-system/kube-dns another address"
)]
pub(super) struct Conflict {
    pub(super) address: IpAddr,
    place: Place,
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
enum Place {
    #[error("in the machine's network {0}")]
    Network(IpNet),
    #[error("that of a master")]
    Master,
}

pub(super) async fn find(wanted: &[IpAddr], protected: &Protected) -> io::Result<Vec<Conflict>> {
    let networks = (netlink::networks().await?.into_iter())
        // kube-proxy in IPVS mode assigns each cluster IP as a host address, which has no neighbours.
        .filter(|network| network.prefix_len() < network.max_prefix_len());
    let conflict = |place| move |&address: &IpAddr| Conflict { address, place };
    let masters = wanted.iter().filter(|it| protected.is_master(**it));
    let mut conflicts = Vec::from_iter(masters.map(conflict(Place::Master)));
    for network in networks.map(|network| network.trunc()) {
        let inside = wanted.iter().filter(|address| network.contains(*address));
        conflicts.extend(inside.map(conflict(Place::Network(network))));
    }
    Ok(conflicts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_address_of_a_master_is_a_conflict() {
        let protected = Protected {
            servers: [([203, 0, 113, 10], 6443).into()].into(),
            ..Protected::default()
        };
        let conflicts = find(&[[203, 0, 113, 10].into()], &protected).await.unwrap();
        assert!(conflicts[0].to_string().contains("is that of a master"));
    }
}
