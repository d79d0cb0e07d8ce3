//! `trireme region`: sets and removes the out-of-service taint on the nodes of a region.
//!
//! The controllers do the rest, as upstream's do: they force-delete the pods and detach the volumes.
//! `takeover` acts on the store instead.

mod power_off;
mod recover;
mod takeover;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::dynamic::condition;
use client::node::{OUT_OF_SERVICE as TAINT, REGION_FENCE};
use deploy::config::REGION_LABEL;
use futures::{StreamExt, stream};
use http::Request;
use http::header::CONTENT_TYPE;
use seams::Backoff;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::base::access::{self, Cluster};
use crate::base::output::{chain, complain, say};
use crate::cli::{RegionArguments, RegionCommand};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const PAGE: u32 = 500;
const CONCURRENT_PATCHES: usize = 16;
/// The node controller changes the taints of unreachable nodes too.
const CONFLICT_RETRIES: u32 = 6;
const CONFLICT_PAUSE: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Runs the command.
pub(crate) async fn run(arguments: RegionArguments) -> Result<()> {
    let connect = async {
        let paths = access::kubeconfig(arguments.kubeconfig.as_deref())?;
        let cluster = Cluster::open(&paths, arguments.context.as_deref()).await?;
        cluster.client()
    };
    let (region, is_fence, checks_readiness) = match arguments.action {
        RegionCommand::Takeover(flags) => {
            ensure!(
                arguments.kubeconfig.is_none() && arguments.context.is_none(),
                "a takeover uses no kubeconfig: run it on a master, or pass --endpoints"
            );
            return takeover::run(&flags).await;
        }
        RegionCommand::Fence {
            name,
            power_off: true,
            ..
        } => {
            let client = connect.await?;
            return power_off::fence(&client, &name, &nodes_of(&client, &name).await?).await;
        }
        RegionCommand::Fence { name, force, .. } => (name, true, !force),
        RegionCommand::Unfence { name } => (name, false, false),
    };
    let client = connect.await?;
    let nodes = nodes_of(&client, &region).await?;
    let ready: Vec<&Value> = nodes.iter().filter(|node| is_ready(node)).collect();
    if let Some(first) = ready.first().filter(|_| checks_readiness) {
        bail!(
            "{} of {} nodes in region {region} are Ready, such as {}: power them off and wait until they are not, \
             or pass --force",
            ready.len(),
            nodes.len(),
            name(first)
        );
    }
    if !is_fence {
        power_off::withdraw(&client, &nodes).await?;
    }
    let count = nodes.len();
    let updates = nodes
        .into_iter()
        .map(|node| update(&client, node, is_fence));
    let results = stream::iter(updates).buffer_unordered(CONCURRENT_PATCHES);
    let results: Vec<Result<()>> = results.collect().await;
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    for error in &errors {
        complain(&chain(error));
    }
    if !errors.is_empty() {
        bail!(
            "{} of {count} nodes were not changed: run the command again",
            errors.len()
        );
    }
    let nodes = if count == 1 { "node" } else { "nodes" };
    say(&match is_fence {
        true => format!(
            "fenced region {region} ({count} {nodes}); when it is back, run `trireme region unfence {region}`"
        ),
        false => format!("unfenced region {region} ({count} {nodes})"),
    });
    Ok(())
}

async fn nodes_of(client: &kube::Client, region: &str) -> Result<Vec<Value>> {
    let selector = format!("{REGION_LABEL}={region}");
    let escaped = client::path::escape(&selector);
    let first = format!("/api/v1/nodes?limit={PAGE}&labelSelector={escaped}");
    let get = |path: String| async move {
        let request = Request::get(path).body(Vec::new());
        send(client, request.map_err(kube::Error::HttpError)?).await
    };
    let mut nodes = Vec::new();
    let listed = client::dynamic::list(&first, usize::MAX, get, |node| nodes.push(node)).await;
    listed.context("cannot list the nodes")?;
    ensure!(!nodes.is_empty(), "no node has the label {selector}");
    Ok(nodes)
}

/// Changes the taints of one node, unless somebody else has changed the node since it was read.
async fn update(client: &kube::Client, mut node: Value, is_fence: bool) -> Result<()> {
    let path = format!("/api/v1/nodes/{}", name(&node));
    let failed = format!("cannot change the taints of {}", name(&node));
    let mut conflicts = 0;
    while let Some(taints) = changed_taints(&node, is_fence) {
        let version = &node["metadata"]["resourceVersion"];
        let patch = json!({"metadata": {"resourceVersion": version}, "spec": {"taints": taints}});
        let request = Request::patch(&path).header(CONTENT_TYPE, "application/merge-patch+json");
        match send(client, request.body(patch.to_string().into_bytes())?).await {
            Ok(_) => break,
            Err(kube::Error::Api(status)) if status.code == 409 && conflicts < CONFLICT_RETRIES => {
            }
            Err(error) => return Err(error).context(failed),
        }
        sleep(CONFLICT_PAUSE.nth(conflicts)).await;
        conflicts += 1;
        let read = send(client, Request::get(&path).body(Vec::new())?).await;
        node = read.with_context(|| failed.clone())?;
    }
    Ok(())
}

async fn send(client: &kube::Client, request: Request<Vec<u8>>) -> Result<Value, kube::Error> {
    let response = timeout(REQUEST_TIMEOUT, client.request(request)).await;
    response.unwrap_or_else(|late| Err(kube::Error::Service(late.into())))
}

/// The new taints of a node; `None` if they stay as they are.
fn changed_taints(node: &Value, is_fence: bool) -> Option<Vec<Value>> {
    let mut taints = node["spec"]["taints"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let found = taints
        .iter()
        .position(|taint| taint["key"] == TAINT && taint["effect"] == "NoExecute");
    match (is_fence, found) {
        (true, None) => {
            taints.push(json!({"key": TAINT, "value": REGION_FENCE, "effect": "NoExecute"}))
        }
        (false, Some(at)) if taints[at]["value"] == REGION_FENCE => drop(taints.remove(at)),
        _ => return None,
    }
    Some(taints)
}

fn is_ready(node: &Value) -> bool {
    condition(&node["status"], "Ready").is_some()
}

fn name(node: &Value) -> &str {
    node["metadata"]["name"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_taint_is_added_and_removed() {
        let node = |taints: &[Value]| json!({"spec": {"taints": taints}});
        let other = [json!({"key": "other", "effect": "NoExecute"})];
        let fenced = changed_taints(&node(&other), true).unwrap();
        assert_eq!((&fenced[0], &fenced[1]["key"]), (&other[0], &json!(TAINT)));
        assert_eq!(changed_taints(&node(&fenced), true), None);
        assert_eq!(changed_taints(&node(&fenced), false).unwrap(), other);
        let by_hand = [json!({"key": TAINT, "value": "nodeshutdown", "effect": "NoExecute"})];
        assert_eq!(changed_taints(&node(&by_hand), true), None);
        assert_eq!(changed_taints(&node(&by_hand), false), None);
    }
}
