//! The traffic that `enforce` would drop, from a bounded number of nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use client::dynamic::items;
use client::errors::chain;
use controllers::node::Node;
use futures::future::join_all;
use futures::{StreamExt, stream};
use network_policy::report::{DroppedFlow, NodeStatus, Report};
use network_policy::{DNS_NAME, DNS_NAMESPACE, Endpoint};
use serde::Serialize;
use serde_json::Value;
use terminal::table;
use tokio::time::{Instant, timeout_at};

use crate::enforcement::{self, Enforcer};
use crate::explain::abridged;

const NODES_MAX: usize = 100;
/// For all reports together.
const DEADLINE: Duration = Duration::from_secs(4);
/// Naming a flow's ends may take the pod lists of two nodes.
const SHOWN_MAX: usize = 15;
const FLOWS_MAX: usize = 1000;

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Audit {
    nodes_read: usize,
    total: usize,
    /// By open connections, then by packets, in descending order.
    would_drop: Vec<Flow>,
    unreadable: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Flow {
    /// As `trireme explain connection` takes it: a name, or else the address.
    from: String,
    to: String,
    #[serde(flatten)]
    flow: DroppedFlow,
}

pub(super) async fn ask(client: &kube::Client, nodes: &[Node]) -> Audit {
    let auditing = nodes.iter().filter(|node| {
        Enforcer::of(node) == Enforcer::Agent(Some(NodeStatus::Audit)) && node.is_ready()
    });
    let deadline = Instant::now() + DEADLINE;
    let requests = Vec::from_iter(
        auditing
            .take(NODES_MAX)
            .map(|node| report_by(deadline, client, node)),
    );
    let mut reports = stream::iter(requests).buffer_unordered(enforcement::PARALLEL);
    let (mut audit, mut flows) = (Audit::default(), Vec::new());
    while let Some(result) = reports.next().await {
        match result {
            Ok(report) => {
                audit.nodes_read +=
                    usize::from(report.status == NodeStatus::Audit && report.error.is_none());
                audit.unreadable.extend(report.error);
                flows.extend(report.drops);
            }
            Err(error) => audit.unreadable.push(chain(&*error)),
        }
    }
    let flows = distinct(flows);
    let names = names(client, nodes, &flows[..flows.len().min(SHOWN_MAX)]).await;
    let name = |address: IpAddr| {
        names
            .get(&address)
            .cloned()
            .unwrap_or_else(|| address.to_string())
    };
    audit.total = flows.len();
    let flows = flows.into_iter().take(FLOWS_MAX);
    audit.would_drop = flows
        .map(|flow| Flow {
            from: name(flow.source),
            to: name(flow.destination),
            flow,
        })
        .collect();
    audit
}

/// Each error names the node.
async fn report_by(deadline: Instant, client: &kube::Client, node: &Node) -> Result<Report> {
    let name = node.name();
    let response = timeout_at(deadline, enforcement::node_report(client, node)).await;
    let mut report = response
        .ok()
        .with_context(|| format!("node {name} did not respond within {DEADLINE:?}"))??;
    report.error = report.error.map(|error| format!("node {name}: {error}"));
    Ok(report)
}

/// Both nodes of a flow may count the same packets and connections.
fn distinct(flows: Vec<DroppedFlow>) -> Vec<DroppedFlow> {
    let mut merged = BTreeMap::new();
    for flow in flows {
        let key = (
            flow.source,
            flow.destination,
            flow.protocol.clone(),
            flow.port,
        );
        let (packets, open) = (flow.packets, flow.open);
        let known = merged.entry(key).or_insert(flow);
        known.packets = packets.max(known.packets);
        known.open = open.max(known.open);
    }
    let mut flows = Vec::from_iter(merged.into_values());
    flows.sort_by_key(|flow| Reverse((flow.open, flow.packets)));
    flows
}

fn port_column(flow: &DroppedFlow) -> String {
    match (flow.protocol.as_str(), flow.port) {
        ("1" | "58", _) => "ICMP".into(),
        (protocol, 0) => abridged(&format!("protocol {protocol}")),
        (protocol, port) => abridged(&format!("{port}/{protocol}")),
    }
}

/// The current owners of the flows' addresses. A failed request only leaves addresses unnamed.
async fn names(
    client: &kube::Client,
    nodes: &[Node],
    flows: &[DroppedFlow],
) -> BTreeMap<IpAddr, String> {
    let (mut names, mut hosts) = (BTreeMap::new(), BTreeSet::new());
    for address in flows
        .iter()
        .flat_map(|flow| [flow.source, flow.destination])
    {
        match nodes
            .iter()
            .find(|node| enforcement::has_address(node, address))
        {
            Some(node) => drop(names.insert(address, format!("node/{}", node.name()))),
            None => hosts.extend(
                nodes
                    .iter()
                    .find(|node| enforcement::is_in_pod_range(node, address))
                    .map(|node| node.name()),
            ),
        }
    }
    let paths = Vec::from_iter(hosts.iter().map(|node| {
        format!("/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3D{node}")
    }));
    let dns = format!("/api/v1/namespaces/{DNS_NAMESPACE}/services/{DNS_NAME}");
    let lists = join_all(
        paths
            .iter()
            .map(|path| enforcement::get::<Value>(client, path)),
    );
    let (lists, dns) = tokio::join!(lists, enforcement::get::<Value>(client, &dns));
    let pods = lists
        .iter()
        .flatten()
        .flat_map(|list| items(&list["items"]));
    for pod in pods.filter_map(|pod| Endpoint::from_pod(&enforcement::document(pod).ok()?)) {
        names.extend(
            pod.addresses
                .iter()
                .map(|address| (*address, format!("{}/{}", pod.namespace, pod.name))),
        );
    }
    let dns = enforcement::addresses(&dns.unwrap_or_default()["spec"]["clusterIPs"]);
    names.extend(dns.into_iter().map(|address| (address, "dns".to_string())));
    names
}

impl Audit {
    /// `nodes` is the number that a complete audit covers.
    pub(super) fn text(&self, nodes: usize) -> String {
        let mut lines = Vec::new();
        if self.nodes_read < nodes {
            let cause = self
                .unreadable
                .first()
                .map(|first| format!(": {}", abridged(first)));
            lines.push(format!(
                "Denials on {} of {nodes} nodes are unknown{}",
                nodes - self.nodes_read,
                cause.unwrap_or_default()
            ));
        } else if self.total == 0 {
            lines.push("No open or recent connection would be dropped.".into());
        }
        let rows = self.rows();
        if !rows.is_empty() {
            lines.push(format!(
                "\n{}",
                table(&["WOULD DROP FROM", "TO", "PORT", "PACKETS", "OPEN"], &rows)
            ));
            lines.extend((self.total > SHOWN_MAX).then(|| {
                format!(
                    "and {} more; -o json has up to {FLOWS_MAX}",
                    self.total - SHOWN_MAX
                )
            }));
            lines.push("For the deciding policy: trireme explain connection FROM TO:PORT".into());
        }
        lines.join("\n")
    }

    /// The flows of both IP families between two pods share a row.
    fn rows(&self) -> Vec<Vec<String>> {
        let mut merged = BTreeMap::<[String; 3], (u64, u64)>::new();
        for Flow { from, to, flow } in self.would_drop.iter().take(SHOWN_MAX) {
            let port = port_column(flow);
            let (packets, open) = merged.entry([from.clone(), to.clone(), port]).or_default();
            *packets = packets.saturating_add(flow.packets);
            *open = open.saturating_add(flow.open);
        }
        merged
            .into_iter()
            .map(|([from, to, port], (packets, open))| {
                vec![from, to, port, packets.to_string(), open.to_string()]
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_connections_come_first_and_count_once() {
        let flow = |port, packets, open| DroppedFlow {
            source: IpAddr::from([10, 0, 0, 1]),
            destination: IpAddr::from([10, 0, 1, 1]),
            protocol: "TCP".into(),
            port,
            packets,
            open,
        };
        let reported = vec![flow(80, 900, 0), flow(5432, 1, 1), flow(5432, 0, 2)];
        assert_eq!(distinct(reported), [flow(5432, 1, 2), flow(80, 900, 0)]);
    }

    #[test]
    fn an_unread_node_is_not_reported_as_clean() {
        let audit = Audit {
            nodes_read: 2,
            ..Audit::default()
        };
        assert!(audit.text(2).starts_with("No open"));
        assert_eq!(audit.text(3), "Denials on 1 of 3 nodes are unknown");
    }
}
