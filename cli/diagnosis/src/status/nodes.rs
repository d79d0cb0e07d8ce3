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
use terminal::{counted, printable, table};
use tokio::time::timeout;

use super::{HIDDEN, PATIENCE, Refusal, fences, late, pod_encryption};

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
/// This many nodes that fail a duty have a finding each.
const NAMED_MAX: usize = 5;
const MESSAGE_BYTES_MAX: usize = 2500;
/// A node with one of these conditions evicts pods and takes none.
const PRESSURES: [&str; 3] = ["DiskPressure", "MemoryPressure", "PIDPressure"];
/// The code of the finding that a node is not known to be ready.
pub const READINESS: &str = "node-readiness";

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
        /// Whether the user may not list them.
        #[serde(skip)]
        is_forbidden: bool,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pod_encryption: Option<pod_encryption::Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod_ranges: Option<Box<Usage>>,
    /// Those of [`inspect`] but for the readiness; empty if the conditions were not read.
    #[serde(skip)]
    pub findings: Vec<Finding>,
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
    let listed = response.map_err(Refusal::of)?;
    anyhow::ensure!(listed.kind == "Table", "the server did not return a table");
    let mut nodes = count(&listed.rows.unwrap_or_default(), stale);
    if !stale && nodes.total <= CONDITIONS_MAX {
        let whole = list_whole(client, ListParams::default().match_any()).await?;
        nodes.pod_ranges = Usage::of(&whole, nodes.total, pod_ranges).map(Box::new);
        nodes.pod_encryption = pod_encryption::Report::of(&whole);
        nodes.network_unavailable = Some(with_condition(&whole, "NetworkUnavailable"));
        nodes.findings = inspect(&whole, pod_ranges);
        nodes.findings.retain(|one| one.code != READINESS);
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

/// A master's findings about all nodes: those that are not ready, are fenced or under pressure, or fail a duty or encryption.
pub fn inspect(nodes: &[Node], pod_ranges: Option<&[Cidr]>) -> Vec<Finding> {
    let is_ready = |node: &&Node| node.is_ready();
    let ready = nodes.iter().filter(is_ready).count();
    let counts = Report::Listed(Nodes {
        total: nodes.len(),
        ready,
        not_ready: Vec::from_iter(
            nodes
                .iter()
                .filter(|node| !is_ready(node))
                .map(|node| node.name().to_owned()),
        ),
        network_unavailable: Some(with_condition(nodes, "NetworkUnavailable")),
        ..Nodes::default()
    });
    let mut findings = Vec::from_iter(counts.readiness());
    findings.extend(PRESSURES.iter().filter_map(|kind| pressure(nodes, kind)));
    findings.extend(failing_duties(nodes));
    findings.extend(fences::findings(nodes));
    let encryption = pod_encryption::Report::of(nodes);
    let encryption = encryption.iter().flat_map(pod_encryption::Report::warnings);
    findings.extend(Finding::each("pod-encryption", Weight::Warning, encryption));
    findings.extend(Usage::of(nodes, nodes.len(), pod_ranges).and_then(full_ranges));
    findings
}

fn pressure(nodes: &[Node], condition: &str) -> Option<Finding> {
    let names = with_condition(nodes, condition);
    let remedy = format!("run `trireme explain node {}`", names.first()?);
    let message = format!(
        "nodes evict pods because of {condition} ({})",
        counted(&names)
    );
    Some(Finding {
        remedy,
        ..Finding::new("node-pressure", Weight::Warning, message)
    })
}

fn failing_duties(nodes: &[Node]) -> Vec<Finding> {
    let finding = |message| Finding::new("node-duty", Weight::Warning, message);
    let mut degraded = nodes.iter().filter_map(degradation);
    let named = degraded.by_ref().take(NAMED_MAX);
    let mut findings =
        Vec::from_iter(named.map(|(name, message)| finding(message).of(format!("node {name}"))));
    if let more @ 1.. = degraded.count() {
        findings.push(finding(format!(
            "{more} more nodes have the condition {AGENT_DEGRADED}"
        )));
    }
    findings
}

fn full_ranges(
    Usage {
        ranges,
        capacity,
        nodes,
    }: Usage,
) -> Option<Finding> {
    (nodes * 100 >= capacity.saturating_mul(FULL_PERCENT)).then(|| {
        let message = format!(
            "the pod network {} has room for {capacity} nodes, and there are {nodes}: \
             append a range to cluster-cidr with `trireme config set`",
            ranges.join(",")
        );
        Finding::new("pod-ranges", Weight::Warning, message)
    })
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
    let report = node
        .metadata
        .name
        .clone()
        .zip(condition.message.as_deref().map(bounded));
    report.filter(|_| is_fresh && condition.status == "True")
}

/// A node writes the message, and every master repeats it.
fn bounded(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned()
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

    fn are_ready(&self) -> bool {
        matches!(self, Report::Listed(nodes) if nodes.first_failing().is_none() && !nodes.stale)
    }

    /// The finding that not all nodes are known to be ready.
    pub fn readiness(&self) -> Option<Finding> {
        if let Report::Unreadable {
            error,
            is_forbidden: true,
        } = self
        {
            let message = format!("the nodes are left out: {error}");
            return Some(Finding::new(HIDDEN, Weight::Note, message));
        }
        (!self.are_ready()).then(|| Finding::new(READINESS, Weight::Warning, self.summary()))
    }

    /// `None` if it is off or was not read.
    pub fn pod_encryption(&self) -> Option<&pod_encryption::Report> {
        match self {
            Report::Listed(nodes) => nodes.pod_encryption.as_ref(),
            Report::Unreadable { .. } => None,
        }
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
            Report::Unreadable { error, .. } => {
                return format!("NODES\nunknown: {}", printable(error));
            }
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
