//! Faults of nodes that could make two of them run the same pod.

use anyhow::{Context, Result};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Injection;
use super::partition::{both_ways, indexes, links};
use crate::kubernetes::cluster::retry;

pub(super) async fn partition(mut injection: Injection<'_>) -> Result<Value> {
    let (nodes, masters) = (
        indexes(&injection.hosts),
        indexes(&injection.cluster.masters()),
    );
    let cut = match injection.dice.below(3) {
        0 => links(&nodes, &masters),
        1 => links(&masters, &nodes),
        _ => both_ways(&nodes, &masters),
    };
    injection.cut(&cut).await
}

/// One master is cut off from members and nodes and falls behind. Then the agent restarts and reaches only that one.
pub(super) async fn stale_agent(mut injection: Injection<'_>) -> Result<Value> {
    let (cluster, firewall, node) = (injection.cluster, injection.firewall, injection.host()?);
    let masters = cluster.masters();
    let stale = *injection
        .dice
        .pick(&masters)
        .context("there is no master")?;
    let mut current = indexes(&cluster.members());
    current.retain(|member| *member != stale.index);
    let from_members = both_ways(&[stale.index], &current);
    let from_nodes = both_ways(&[stale.index], &indexes(&cluster.node_hosts()));
    firewall
        .update(cluster, &[&from_members[..], &from_nodes].concat(), &[])
        .await?;
    sleep(injection.lasts / 2).await;

    let down = node.kill();
    node.exited().await?;
    let from_current = both_ways(&[node.index], &current);
    firewall.update(cluster, &from_current, &from_nodes).await?;
    drop(down);
    sleep(injection.lasts / 2).await;
    firewall
        .update(cluster, &[], &[from_members, from_current].concat())
        .await?;
    Ok(json!({"stale": stale.name}))
}

/// The nodes of the target's region lose power. The operator fences the region, and lifts that when they boot again.
pub(super) async fn region_fence(injection: Injection<'_>) -> Result<Value> {
    let (cluster, region) = (injection.cluster, injection.host()?.region());
    let mut nodes = cluster.node_hosts();
    nodes.retain(|node| node.region() == region);
    let mut machines = cluster.real_nodes();
    machines.retain(|machine| nodes.iter().any(|node| node.name == machine.name));

    let down: Vec<_> = nodes.iter().map(|node| node.kill()).collect();
    try_join_all(nodes.iter().map(|node| node.exited())).await?;
    try_join_all(machines.iter().map(|machine| machine.power_cycle())).await?;
    let kubeconfig = format!("--kubeconfig={}", cluster.kubeconfig().display());
    let fence = ["region", "fence", region, "--force", &kubeconfig];
    retry("the fence", || cluster.founder().trireme(&fence)).await?;
    injection.hold().await;
    drop(down);
    let unfence = ["region", "unfence", region, &kubeconfig];
    retry("the end of the fence", || {
        cluster.founder().trireme(&unfence)
    })
    .await?;
    let names: Vec<_> = nodes.iter().map(|node| &node.name).collect();
    Ok(json!({"region": region, "nodes": names}))
}
