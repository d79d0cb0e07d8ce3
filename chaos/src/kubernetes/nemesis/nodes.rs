//! Faults of nodes that could make two of them run the same pod.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::{join, try_join_all};
use harness::cluster::{both_ways, links};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::Injection;
use super::partition::indexes;
use crate::kubernetes::cluster::retry;
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, PODS};
use crate::kubernetes::servers::Servers;

/// Other faults may keep pods from being replaced; the strike then goes on without that.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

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

/// One master is cut off from members and nodes and falls behind, while the node's StatefulSet pods are replaced. Then
/// the agent restarts and reaches only that master, which still has the old pods.
pub(super) async fn stale_agent(mut injection: Injection<'_>) -> Result<Value> {
    let (cluster, node) = (injection.cluster, injection.host()?);
    let masters = cluster.masters();
    let stale = *injection
        .dice
        .pick(&masters)
        .context("there is no master")?;
    let mut current = indexes(&cluster.members());
    current.retain(|member| *member != stale.index);
    let from_members = both_ways(&[stale.index], &current);
    let from_nodes = both_ways(&[stale.index], &indexes(&cluster.node_hosts()));
    injection
        .update_links(&[&from_members[..], &from_nodes].concat(), &[])
        .await?;
    let server = masters.iter().position(|one| one.index != stale.index);
    let replacing = replace_stateful_pods(cluster.api()?, server.unwrap_or(0), &node.name);
    let replacing = timeout(REPLACEMENT_TIMEOUT, replacing);
    let (replaced, ()) = join(replacing, sleep(injection.lasts / 2)).await;
    let replaced = replaced.ok().and_then(Result::ok).unwrap_or_default();

    let down = node.kill().await?;
    let from_current = both_ways(&[node.index], &current);
    injection.update_links(&from_current, &from_nodes).await?;
    drop(down);
    // A faulty agent needs time to find the master and to start the old pods.
    sleep(injection.lasts / if replaced.is_empty() { 2 } else { 1 }).await;
    injection
        .update_links(&[], &[from_members, from_current].concat())
        .await?;
    Ok(json!({"stale": stale.name, "replaced": replaced}))
}

/// Deletes the StatefulSet pods that run on a node gracefully, and returns their names once their successors run.
async fn replace_stateful_pods(api: &Servers, server: usize, node: &str) -> Result<Vec<String>> {
    let send = |request: Request| async move { api.send(server, &request).await.into_result() };
    let list = Request::list(PODS, "")
        .query("labelSelector", "statefulset.kubernetes.io/pod-name")
        .query(
            "fieldSelector",
            format!("spec.nodeName={node},status.phase=Running"),
        );
    let list = retry("the node's pods", || send(list.clone())).await?;
    let replace = |old| async move {
        let (namespace, name) = (resource::namespace(old), resource::name(old));
        retry("a pod's successor", || async move {
            let pod = send(Request::get(PODS, namespace, name)).await?;
            let is_old = resource::uid(&pod) == resource::uid(old);
            if is_old && !fields::is_terminating(&pod) {
                send(Request::delete(PODS, namespace, name)).await?;
            }
            ensure!(
                !is_old && fields::phase(&pod) == "Running",
                "{name} is not replaced"
            );
            Ok(name.to_owned())
        })
        .await
    };
    try_join_all(resource::items(&list).iter().map(replace)).await
}

/// The nodes of the target's region lose power. The operator fences the region, and lifts that when they boot again.
pub(super) async fn region_fence(injection: Injection<'_>) -> Result<Value> {
    let (cluster, region) = (injection.cluster, injection.host()?.region());
    let mut nodes = cluster.node_hosts();
    nodes.retain(|node| node.region() == region);
    let mut machines = cluster.real_nodes();
    machines.retain(|machine| nodes.iter().any(|node| node.name == machine.name));

    let down = try_join_all(nodes.iter().map(|node| node.kill())).await?;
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
