//! The nodes, counted by readiness. They never change the exit code, which scripts use to gate work on masters.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow};
use api::values::ip::Cidr;
use client::errors;
use client::node::AGENT_DEGRADED;
use controllers::node::Node;
use controllers::node_ipam::ranges::Usage;
use http::Request;
use http::header::ACCEPT;
use kube::Api;
use kube::api::ListParams;
use seams::{Finding, Weight};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use terminal::{printable, table};
use tokio::time::timeout;

use super::{PATIENCE, late, pod_encryption};

/// kubectl's columns take about 150 bytes a node, and the watch cache serves them without a quorum.
const PATH: &str = "/api/v1/nodes?resourceVersion=0&includeObject=None";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
/// For thousands of nodes over a slow link.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// Conditions are only in whole Nodes, which take about 10 kB each.
const CONDITIONS_MAX: usize = 1000;
/// In larger clusters, the pod ranges are read from this many Nodes.
const SAMPLE: u32 = 100;
/// Pod ranges get a warning once they are this full.
const FULL_PERCENT: u64 = 80;
/// The text names this many nodes; JSON has all.
const NAMED_MAX: usize = 5;
/// A node with one of these conditions evicts pods and takes none.
const PRESSURES: [&str; 3] = ["DiskPressure", "MemoryPressure", "PIDPressure"];
/// The code of the finding that a node is not known to be ready.
pub(super) const READINESS: &str = "node-readiness";

/// The nodes, or why they are unknown.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Report {
    /// A server listed them.
    Listed(Nodes),
    /// The list failed.
    Unreadable {
        /// The error with its causes.
        error: String,
    },
}

/// The counts, and the names of failing nodes.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Nodes {
    total: usize,
    ready: usize,
    cordoned: usize,
    not_ready: Vec<String>,
    /// The nodes with that condition; `None` if the conditions were not read.
    network_unavailable: Option<Vec<String>>,
    /// The nodes under pressure, by condition.
    #[serde(skip)]
    pressures: Vec<(&'static str, Vec<String>)>,
    /// The nodes whose agents fail a duty, with their messages.
    #[serde(skip)]
    degraded: Vec<(String, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod_encryption: Option<pod_encryption::Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod_ranges: Option<Box<Usage>>,
    /// The release of each node; `None` if it reports none.
    #[serde(skip)]
    pub releases: BTreeMap<String, Option<String>>,
    /// From the cache of a server that does not reach the store.
    stale: bool,
}

#[derive(Deserialize)]
struct Table {
    kind: String,
    rows: Option<Vec<Row>>,
}

#[derive(Deserialize)]
struct Row {
    /// The name, a status such as `Ready,SchedulingDisabled`, the roles, the age, the version, and others.
    cells: Vec<Value>,
}

/// Lists the nodes at one server. `stale` means that it does not reach the store.
pub async fn list(client: kube::Client, stale: bool, pod_ranges: Option<&[Cidr]>) -> Result<Nodes> {
    let limit = if stale { PATIENCE } else { LIST_TIMEOUT };
    let request = Request::get(PATH).header(ACCEPT, TABLE).body(Vec::new())?;
    let response = timeout(limit, client.request::<Table>(request)).await;
    let response = response.map_err(|_| anyhow!(late(limit)))?;
    let listed = response.map_err(|error| anyhow!(errors::message(&error)))?;
    anyhow::ensure!(listed.kind == "Table", "the server did not return a table");
    let mut nodes = count(&listed.rows.unwrap_or_default(), stale);
    if !stale && nodes.total <= CONDITIONS_MAX {
        let whole = list_whole(client, ListParams::default().match_any()).await?;
        nodes.pod_ranges = Usage::of(&whole, nodes.total, pod_ranges).map(Box::new);
        nodes.pod_encryption = pod_encryption::Report::of(&whole);
        nodes.network_unavailable = Some(with_condition(&whole, "NetworkUnavailable"));
        nodes.degraded = whole.iter().filter_map(degradation).collect();
        nodes.pressures = PRESSURES
            .map(|kind| (kind, with_condition(&whole, kind)))
            .into();
    } else if !stale {
        let sample = list_whole(client, ListParams::default().limit(SAMPLE)).await?;
        nodes.pod_ranges = Usage::of(&sample, nodes.total, pod_ranges).map(Box::new);
    }
    Ok(nodes)
}

async fn list_whole(client: kube::Client, params: ListParams) -> Result<Vec<Node>> {
    let api = Api::<Node>::all(client);
    let response = timeout(LIST_TIMEOUT, api.list(&params)).await;
    let response = response.map_err(|_| anyhow!(late(LIST_TIMEOUT)))?;
    let nodes = response.map_err(|error| anyhow!(errors::message(&error)))?;
    Ok(nodes.items)
}

fn with_condition(nodes: &[Node], kind: &str) -> Vec<String> {
    let has_it = |node: &&Node| node.condition(kind).is_some_and(|one| one.status == "True");
    let failing = nodes.iter().filter(has_it);
    failing
        .filter_map(|node| node.metadata.name.clone())
        .collect()
}

/// An agent of an earlier release renews only `Ready`, and so leaves its successor's condition behind.
fn degradation(node: &Node) -> Option<(String, String)> {
    let (condition, ready) = (node.condition(AGENT_DEGRADED)?, node.condition("Ready")?);
    let is_fresh =
        ready.status == "True" && condition.last_heartbeat_time == ready.last_heartbeat_time;
    let report = node.metadata.name.clone().zip(condition.message.clone());
    report.filter(|_| is_fresh && condition.status == "True")
}

fn count(rows: &[Row], stale: bool) -> Nodes {
    let mut nodes = Nodes {
        total: rows.len(),
        stale,
        ..Nodes::default()
    };
    for row in rows {
        let cell = |at: usize| row.cells.get(at).and_then(Value::as_str).unwrap_or("?");
        let is = |wanted: &str| cell(1).split(',').any(|word| word == wanted);
        let release = client::release::of_kubelet(cell(4)).map(printable);
        nodes.releases.insert(cell(0).into(), release);
        nodes.cordoned += usize::from(is("SchedulingDisabled"));
        match is("Ready") {
            true => nodes.ready += 1,
            false => nodes.not_ready.push(cell(0).to_string()),
        }
    }
    nodes.not_ready.sort_unstable();
    nodes
}

/// The number of names, and the first few.
pub fn counted(names: &[String]) -> String {
    let count = names.len();
    let named = names[..count.min(NAMED_MAX)].join(", ");
    match count {
        0 => "0".to_string(),
        1..=NAMED_MAX => format!("{count}: {named}"),
        _ => format!("{count}: {named} and {} more", count - NAMED_MAX),
    }
}

impl Nodes {
    fn without_network(&self) -> &[String] {
        self.network_unavailable.as_deref().unwrap_or_default()
    }

    fn first_failing(&self) -> Option<&String> {
        self.not_ready.first().or(self.without_network().first())
    }
}

impl Report {
    /// Whether a server that reaches the store listed them.
    pub fn is_current(&self) -> bool {
        matches!(self, Report::Listed(nodes) if !nodes.stale)
    }

    pub(super) fn are_ready(&self) -> bool {
        matches!(self, Report::Listed(nodes) if nodes.first_failing().is_none() && !nodes.stale)
    }

    /// The nodes that are not known to be ready, are under pressure or fail a duty.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        if !self.are_ready() {
            findings.push(Finding::new(READINESS, Weight::Warning, self.summary()));
        }
        let Report::Listed(nodes) = self else {
            return findings;
        };
        for (condition, names) in nodes
            .pressures
            .iter()
            .filter(|(_, names)| !names.is_empty())
        {
            let message = format!(
                "nodes evict pods because of {condition} ({})",
                counted(names)
            );
            findings.push(Finding {
                remedy: format!("run `trireme explain node {}`", names[0]),
                ..Finding::new("node-pressure", Weight::Warning, message)
            });
        }
        let (named, others) = nodes.degraded.split_at(nodes.degraded.len().min(NAMED_MAX));
        findings.extend(named.iter().map(|(name, message)| Finding {
            subject: format!("node {name}"),
            ..Finding::new("node-duty", Weight::Warning, message)
        }));
        if !others.is_empty() {
            let message = format!(
                "{} more nodes have the condition {AGENT_DEGRADED}",
                others.len()
            );
            findings.push(Finding::new("node-duty", Weight::Warning, message));
        }
        findings
    }

    /// `None` if it is off or was not read.
    pub fn pod_encryption(&self) -> Option<&pod_encryption::Report> {
        match self {
            Report::Listed(nodes) => nodes.pod_encryption.as_ref(),
            Report::Unreadable { .. } => None,
        }
    }

    /// A warning if the pod ranges are nearly full.
    pub fn pod_range_warning(&self) -> Option<String> {
        let Report::Listed(listed) = self else {
            return None;
        };
        let Usage {
            ranges,
            capacity,
            nodes,
        } = listed.pod_ranges.as_deref()?;
        (nodes * 100 >= capacity.saturating_mul(FULL_PERCENT)).then(|| {
            format!(
                "the pod network {} has room for {capacity} nodes, and there are {nodes}: \
                 append a range to cluster-cidr with `trireme config set`",
                ranges.join(",")
            )
        })
    }

    pub(super) fn summary(&self) -> String {
        match self {
            Report::Unreadable { .. } | Report::Listed(Nodes { stale: true, .. }) => {
                "the state of the nodes is unknown".into()
            }
            Report::Listed(Nodes { total: 0, .. }) => "there are no nodes".into(),
            Report::Listed(nodes) => {
                let ready = format!("{} of {} nodes are ready", nodes.ready, nodes.total);
                match nodes.without_network().len() {
                    0 => ready,
                    failing => format!("{ready}, but the network is unavailable on {failing}"),
                }
            }
        }
    }

    pub(super) fn advice(&self) -> Option<String> {
        let Report::Listed(nodes) = self else {
            return None;
        };
        let first = nodes.first_failing().filter(|_| !nodes.stale)?;
        Some(format!(
            "For the cause on a node: trireme explain node {first}"
        ))
    }

    /// The counts, in one row.
    pub fn table(&self) -> String {
        let nodes = match self {
            Report::Listed(nodes) => nodes,
            Report::Unreadable { error } => return format!("NODES\nunknown: {}", printable(error)),
        };
        let title = if nodes.stale {
            "NODES (LAST KNOWN)"
        } else {
            "NODES"
        };
        let row = vec![
            nodes.total.to_string(),
            nodes.ready.to_string(),
            nodes.cordoned.to_string(),
            counted(&nodes.not_ready),
            nodes
                .network_unavailable
                .as_deref()
                .map_or("not checked".into(), counted),
        ];
        table(
            &[
                title,
                "READY",
                "CORDONED",
                "NOT READY",
                "NETWORK UNAVAILABLE",
            ],
            &[row],
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_of_nodes_take_one_row() {
        let states = ["Ready", "NotReady", "Ready,SchedulingDisabled", "Unknown"];
        let row = |at: usize| Row {
            cells: vec![format!("n{at:04}").into(), states[at % 4].into()],
        };
        let report = Report::Listed(count(&Vec::from_iter((0..5000).map(row)), false));
        assert_eq!(
            report.table(),
            "NODES  READY  CORDONED  NOT READY                                              NETWORK UNAVAILABLE\n\
             5000   2500   1250      2500: n0001, n0003, n0005, n0007, n0009 and 2495 more  not checked"
        );
        assert!(Report::Listed(count(&[row(0)], false)).are_ready());
        assert!(!Report::Listed(count(&[row(0)], true)).are_ready());
        assert!(!Report::Listed(count(&[Row { cells: Vec::new() }], false)).are_ready());
    }
}
