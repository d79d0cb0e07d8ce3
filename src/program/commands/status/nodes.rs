//! The nodes, counted by readiness. They never change the exit code, which scripts use to gate work on masters.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use client::errors;
use http::Request;
use http::header::ACCEPT;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;

use super::{PATIENCE, masters};
use crate::base::access::Cluster;
use crate::base::output::{chain, table};

/// kubectl's columns take about 150 bytes a node, and the watch cache serves them without a quorum.
const PATH: &str = "/api/v1/nodes?resourceVersion=0&includeObject=None";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
/// For thousands of nodes over a slow link.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The text names this many nodes; JSON has all.
const NAMED_MAX: usize = 5;

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Report {
    Listed(Nodes),
    Unreadable { error: String },
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Nodes {
    total: usize,
    ready: usize,
    cordoned: usize,
    not_ready: Vec<String>,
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
    /// The name, a status such as `Ready,SchedulingDisabled`, and others.
    cells: Vec<Value>,
}

/// Lists the nodes at the healthiest server.
pub(super) async fn ask(
    cluster: &Cluster,
    servers: &[masters::Report],
    has_quorum: bool,
) -> Report {
    match list(cluster, servers, has_quorum).await {
        Ok(nodes) => Report::Listed(nodes),
        Err(error) => Report::Unreadable {
            error: chain(&error),
        },
    }
}

async fn list(cluster: &Cluster, servers: &[masters::Report], has_quorum: bool) -> Result<Nodes> {
    let responding = servers.iter().filter(|one| masters::answers(one));
    let server = responding.max_by_key(|one| (masters::reaches_store(one), masters::is_ready(one)));
    let server = server.context("no API server responds")?;
    let stale = !has_quorum || masters::reaches_store(server) != Some(true);
    let limit = if stale { PATIENCE } else { LIST_TIMEOUT };
    let client = cluster.of_one(masters::url(server), PATIENCE)?;
    let request = Request::get(PATH).header(ACCEPT, TABLE).body(Vec::new())?;
    let response = timeout(limit, client.request::<Table>(request)).await;
    let response = response.map_err(|_| anyhow!(masters::late(limit)))?;
    let listed = response.map_err(|error| anyhow!(errors::message(&error)))?;
    anyhow::ensure!(listed.kind == "Table", "the server did not return a table");
    Ok(count(&listed.rows.unwrap_or_default(), stale))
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
        nodes.cordoned += usize::from(is("SchedulingDisabled"));
        match is("Ready") {
            true => nodes.ready += 1,
            false => nodes.not_ready.push(cell(0).to_string()),
        }
    }
    nodes.not_ready.sort_unstable();
    nodes
}

impl Report {
    pub(super) fn are_ready(&self) -> bool {
        matches!(self, Report::Listed(nodes) if nodes.not_ready.is_empty() && !nodes.stale)
    }

    pub(super) fn summary(&self) -> String {
        match self {
            Report::Unreadable { .. } | Report::Listed(Nodes { stale: true, .. }) => {
                "the state of the nodes is unknown".into()
            }
            Report::Listed(Nodes { total: 0, .. }) => "there are no nodes".into(),
            Report::Listed(Nodes { total, ready, .. }) => {
                format!("{ready} of {total} nodes are ready")
            }
        }
    }

    pub(super) fn advice(&self) -> Option<String> {
        let Report::Listed(nodes) = self else {
            return None;
        };
        let first = nodes.not_ready.first().filter(|_| !nodes.stale)?;
        Some(format!(
            "For the cause on a node: trireme explain node {first}"
        ))
    }

    pub(super) fn table(&self) -> String {
        let nodes = match self {
            Report::Listed(nodes) => nodes,
            Report::Unreadable { error } => return format!("NODES\nunknown: {error}"),
        };
        let down = nodes.not_ready.len();
        let named = nodes.not_ready[..down.min(NAMED_MAX)].join(", ");
        let not_ready = match down {
            0 => "0".to_string(),
            1..=NAMED_MAX => format!("{down}: {named}"),
            _ => format!("{down}: {named} and {} more", down - NAMED_MAX),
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
            not_ready,
        ];
        table(&[title, "READY", "CORDONED", "NOT READY"], &[row])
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
            "NODES  READY  CORDONED  NOT READY\n\
             5000   2500   1250      2500: n0001, n0003, n0005, n0007, n0009 and 2495 more"
        );
        assert!(Report::Listed(count(&[row(0)], false)).are_ready());
        assert!(!Report::Listed(count(&[row(0)], true)).are_ready());
        assert!(!Report::Listed(count(&[Row { cells: Vec::new() }], false)).are_ready());
    }
}
