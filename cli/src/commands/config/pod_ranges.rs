//! The changes of `cluster-cidr` that need no `--force`: adding or widening a range, and removing an unused one.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use api::values::ip::{self, Cidr};
use client::errors;
use controllers::node::Node;
use controllers::node_ipam::ranges::{any_covers, blocks, families, overlap, parse};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::Api;
use kube::api::ListParams;
use tokio::time::timeout;

use crate::base::access::Cluster;
use crate::base::this_master::ThisMaster;

pub(super) const KEY: &str = "cluster-cidr";
const RESERVED: &str = "0.0.0.0/8,127.0.0.0/8,169.254.0.0/16,224.0.0.0/4,::/127,fe80::/10,ff00::/8";
/// For all Nodes of a large cluster.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// A way in which a change would break the network.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Hazard {
    #[error("existing nodes keep their IP families, in the same order")]
    Families,
    #[error("the node {node} has the podCIDR {block} from a range that it removes")]
    InUse { node: String, block: String },
    #[error("it replaces {0} instead of adding to the list")]
    Replaced(String),
    #[error("{0} contains loopback, link-local, multicast or reserved addresses")]
    Reserved(String),
    #[error("a range has host bits set, and means {0}")]
    HostBits(String),
    #[error("{range} contains the address {address} of the node {node}")]
    NodeAddress {
        range: String,
        node: String,
        address: String,
    },
    #[error("{range} overlaps the ServiceCIDR {services}")]
    Services { range: String, services: String },
}

/// The addresses that the cluster's objects use.
pub(super) struct InUse {
    pub(super) nodes: Vec<Node>,
    services: Vec<Cidr>,
}

impl InUse {
    pub(super) async fn read(master: &ThisMaster) -> Result<InUse> {
        let cluster = Cluster::open(&[master.kubeconfig()], None).await?;
        let (client, all) = (cluster.client()?, ListParams::default());
        let (nodes, cidrs) = (
            Api::<Node>::all(client.clone()),
            Api::<ServiceCIDR>::all(client),
        );
        let lists = futures::future::try_join(nodes.list(&all), cidrs.list(&all));
        let listed = timeout(LIST_TIMEOUT, lists).await.context("timed out")?;
        let (nodes, cidrs) = listed.map_err(|error| anyhow!(errors::message(&error)))?;
        let services = cidrs
            .items
            .into_iter()
            .filter_map(|it| it.spec?.cidrs)
            .flatten();
        Ok(InUse {
            nodes: nodes.items,
            services: services.filter_map(|it| Cidr::parse(&it)).collect(),
        })
    }

    /// Checks a change between two comma-separated lists.
    pub(super) fn check(&self, old: &str, new: &str) -> Result<(), Hazard> {
        let (old, new) = (parse(old), parse(new));
        if families(&old) != families(&new) {
            return Err(Hazard::Families);
        }
        let is_removed = |range: &Cidr| any_covers(&old, range) && !any_covers(&new, range);
        for node in &self.nodes {
            if let Some(block) = blocks(node).into_iter().find(is_removed) {
                return Err(Hazard::InUse {
                    node: node.name().into(),
                    block: block.canonical(),
                });
            }
        }
        for added in new.iter().filter(|range| !any_covers(&old, range)) {
            if let Some(removed) = old.iter().copied().find(is_removed) {
                return Err(Hazard::Replaced(removed.canonical()));
            }
            self.check_unused(added)?;
        }
        Ok(())
    }

    fn check_unused(&self, added: &Cidr) -> Result<(), Hazard> {
        let range = added.canonical();
        if parse(RESERVED).iter().any(|it| overlap(it, added)) {
            return Err(Hazard::Reserved(range));
        }
        if added.address != added.network() {
            return Err(Hazard::HostBits(range));
        }
        if let Some(services) = self.services.iter().find(|it| overlap(it, added)) {
            return Err(Hazard::Services {
                range,
                services: services.canonical(),
            });
        }
        for node in &self.nodes {
            let mut addresses = node
                .status
                .addresses
                .iter()
                .filter_map(|it| ip::parse(&it.address));
            if let Some(address) = addresses.find(|it| added.contains(*it)) {
                return Err(Hazard::NodeAddress {
                    range,
                    node: node.name().into(),
                    address: address.to_string(),
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unused_addresses_are_added_or_removed() {
        let node = serde_json::json!({
            "metadata": {"name": "a"},
            "spec": {"podCIDRs": ["10.0.1.0/24"]},
            "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}]},
        });
        let used = InUse {
            nodes: vec![client::from_value(node).unwrap()],
            services: parse("10.96.0.0/12"),
        };
        let old = "10.0.0.0/16,10.1.0.0/16";
        for new in [
            "10.0.0.0/16,10.1.0.0/16,10.9.0.0/20",
            "10.0.0.0/14",
            "10.0.0.0/16",
        ] {
            assert_eq!(used.check(old, new), Ok(()), "{new}");
        }
        for (new, cause) in [
            ("10.1.0.0/16", "the node a has the podCIDR 10.0.1.0/24"),
            ("10.0.0.0/16,10.9.0.0/16", "replaces 10.1.0.0/16"),
            ("10.0.0.0/15,fd00::/56", "IP families"),
            ("10.0.0.0/15,192.0.2.0/24", "the address 192.0.2.7"),
            ("10.0.0.0/15,127.0.0.0/16", "loopback"),
            ("10.0.0.0/15,10.130.0.0/12", "means 10.128.0.0/12"),
            ("10.0.0.0/8", "the ServiceCIDR 10.96.0.0/12"),
        ] {
            let hazard = used.check(old, new).unwrap_err().to_string();
            assert!(hazard.contains(cause), "{hazard}");
        }
    }
}
