//! Deletes the elements that capture a path to the masters from the tables of an earlier run. It needs no API, and
//! leaves all other Services working. The maps that it reads are those of 0.2.0 too.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use node_base::ports::Protocol;
use node_base::protected::Protected;
use tokio::time::Instant;

use super::captures::is_capture;
use super::layout;
use super::service::{Frontend, Kind};
use crate::network::Family;
use crate::network::netfilter::Netfilter;
use crate::network::nft::{Object, Transaction, read};

/// The verdict maps, each with whether it is for node ports.
const MAPS: [(&str, bool); 5] = [
    ("services", false),
    ("local-services", false),
    ("source-ranges", false),
    ("node-ports", true),
    ("local-node-ports", true),
];

/// It blocks.
pub(super) fn release(protected: &Protected) -> io::Result<()> {
    let protected = &protected.without_working_name_servers(Instant::now());
    let results = Family::ALL.map(|family| release_family(protected, family));
    results.into_iter().collect()
}

fn release_family(protected: &Protected, family: Family) -> io::Result<()> {
    let socket = Netfilter::open()?;
    let table = layout::table(family);
    if read::table_flags(&socket, table)?.is_none() {
        return Ok(());
    }
    let mut cluster_ips = BTreeSet::new();
    read::elements(&socket, table, "cluster-ips", |key, _| {
        cluster_ips.extend(family.split_address(key).map(|(address, _)| address));
    })?;
    // All ports of a cluster IP that no Service has are refused.
    let refused = cluster_ips.iter().filter(|it| protected.is_master(**it));
    let mut captures =
        BTreeSet::from_iter(refused.map(|it| Object::element("cluster-ips", (*it).into(), None)));
    for (map, is_node_port) in MAPS {
        read::elements(&socket, table, map, |key, _| {
            if let Some(frontend) = decode(family, is_node_port, key)
                && is_capture(protected, kind(&cluster_ips, frontend), frontend)
            {
                captures.insert(Object::element(map, layout::key(frontend), None));
            }
        })?;
    }
    if !captures.is_empty() {
        let mut transaction = Transaction::new(table);
        captures.iter().for_each(|it| transaction.delete(it));
        transaction.commit()?;
        let count = captures.len();
        tracing::warn!(%table, count, "removed Service rules that hid the masters");
    }
    Ok(())
}

/// The table does not tell external IPs from load balancers.
fn kind(cluster_ips: &BTreeSet<IpAddr>, frontend: Frontend) -> Kind {
    if frontend.is_node_port() {
        Kind::NodePort
    } else if cluster_ips.contains(&frontend.address) {
        Kind::ClusterIp
    } else {
        Kind::ExternalIp
    }
}

/// The inverse of [`layout::key`].
fn decode(family: Family, is_node_port: bool, key: &[u8]) -> Option<Frontend> {
    let (address, rest) = match is_node_port {
        true => (family.unspecified(), key),
        false => family.split_address(key)?,
    };
    let [protocol, _, _, _, high, low, ..] = *rest else {
        return None;
    };
    let mut protocols = [Protocol::Tcp, Protocol::Udp].into_iter();
    Some(Frontend {
        address,
        protocol: protocols.find(|it| it.number() == protocol)?,
        port: u16::from_be_bytes([high, low]),
    })
}
