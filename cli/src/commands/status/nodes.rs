//! Chooses the API server that lists the nodes.

use anyhow::{Context, Result};
use api::values::ip::Cidr;
use controllers::node_ipam::ranges;
use diagnosis::status::Refusal;
use diagnosis::status::nodes::{self, Nodes};

use services::settings::Board;

use super::{PATIENCE, masters};
use crate::base::access::Cluster;
use crate::base::client::Client;
use crate::base::output::chain;

pub(super) use nodes::Report;

/// Lists the nodes at the healthiest server.
pub(super) async fn ask(
    cluster: &Cluster,
    servers: &[masters::Report],
    has_quorum: bool,
    pod_ranges: Option<&[Cidr]>,
) -> Report {
    match list(cluster, servers, has_quorum, pod_ranges).await {
        Ok(nodes) => Report::Listed(nodes),
        Err(error) => Report::Unreadable {
            error: chain(&error),
            is_forbidden: Refusal::forbids(&error),
        },
    }
}

pub(super) fn healthiest(servers: &[masters::Report]) -> Option<&masters::Report> {
    let responding = servers.iter().filter(|one| masters::answers(one));
    responding.max_by_key(|one| (masters::reaches_store(one), masters::is_ready(one)))
}

async fn list(
    cluster: &Cluster,
    servers: &[masters::Report],
    has_quorum: bool,
    pod_ranges: Option<&[Cidr]>,
) -> Result<Nodes> {
    let server = healthiest(servers).context("no API server responds")?;
    let stale = !has_quorum || masters::reaches_store(server) != Some(true);
    let client = cluster.of_one(masters::url(server), PATIENCE)?;
    nodes::list(client, stale, pod_ranges).await
}

/// The `cluster-cidr` of the masters, if they report one and agree.
pub(super) async fn pod_ranges(client: Option<&Client>) -> Option<Vec<Cidr>> {
    let board = Board::read(&client?.store, client?.members()).await.ok()?;
    let reported = board
        .reports
        .values()
        .filter_map(|report| report.settings.get("cluster-cidr"));
    let mut values = reported.map(|setting| &setting.value);
    let value = values
        .next()
        .filter(|first| values.all(|other| other == *first))?;
    Some(ranges::parse(value)).filter(|ranges| !ranges.is_empty())
}
