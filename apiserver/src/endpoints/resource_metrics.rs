//! The Metrics API, `metrics.k8s.io`, unless an APIService or a CRD claims it.
//!
//! - `render`: its objects and Tables

mod render;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::at::At;
use api::doc::Doc;
use api::metadata;
use api::minor::Minor;
use api::status::{Qualified, Status};
use apiserver_access::outbound::backend::{Location, send};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::RequestInfo;
use apiserver_protocol::respond::Reply;
use apiserver_storage::{Object, failure};
use bytes::Bytes;
use futures::future::join_all;
use http::Request;
use http_body_util::Empty;
use seams::BoxedStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::resource::Incoming;
use super::selection::Selection;
use crate::instance::Api;
use crate::registry::Call;
use crate::resource_metrics::{GROUP, NodeUsage};
use crate::streams::node::{Kubelet, is_hollow};

/// For one node to answer.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);
/// For all nodes of a request. Those that have not answered by then are left out.
const SCRAPES_TIMEOUT: Duration = Duration::from_secs(15);
/// Far above the summary of a full node.
const SUMMARY_BYTES_MAX: usize = 8 << 20;

/// Whether a request is for the built-in Metrics API. APIServices have been routed before.
pub(super) fn serves(api: &Api, info: &RequestInfo) -> bool {
    info.group == GROUP && versions(api).contains(&&*info.version)
}

/// The versions of the built-in API. A provider of `v1beta1` alone also displaces `v1`, which clients would prefer to it.
pub(super) fn versions(api: &Api) -> &'static [&'static str] {
    let is_claimed = |version| {
        !matches!(api.aggregator.backend(GROUP, version), Ok(None))
            || api.registry.catalog().version(GROUP, version).is_some()
    };
    if is_claimed("v1beta1") {
        &[]
    } else if api.minor() < Minor::V1_37 || is_claimed("v1") {
        &["v1beta1"]
    } else {
        &["v1", "v1beta1"]
    }
}

/// Gets or lists the metrics of nodes or pods.
///
/// # Errors
///
/// If the request is invalid, or the named object has no metrics.
pub(super) async fn answer(api: &Api, incoming: &Incoming<'_>) -> Outcome<Reply> {
    let info = incoming.info;
    let is_pods = info.resource == "pods";
    let is_route = match &*info.resource {
        "pods" => true,
        "nodes" => info.namespace.is_empty(),
        _ => false,
    };
    let row = api.registry.get("", "v1", &info.resource);
    let row = row.filter(|_| is_route && info.subresource.is_empty());
    let row = row.ok_or_else(Status::no_such_resource)?;
    let of = Qualified {
        group: GROUP,
        name: &info.resource,
    };
    if !matches!(&*info.verb, "get" | "list") {
        return Err(Status::method_not_supported(of, &info.verb).into());
    }
    // Selectors apply to the pods and nodes themselves.
    let call = Call::new(
        api,
        &row,
        info,
        incoming.query,
        incoming.headers,
        incoming.user,
        incoming.deadline,
    )?;
    let mut objects = select(&call).await?;
    let labels = call.stored()?.labels;
    let field = move |object: &Object, key: &str| object.selectable(labels).field(key).to_string();
    let node_field = if is_pods {
        objects.retain(|pod| field(pod, "status.phase") == "Running");
        "spec.nodeName"
    } else {
        "metadata.name"
    };
    let nodes = objects.iter().map(|it| field(it, node_field)).collect();
    let usage = scrape_all(api, nodes, call.deadline).await;
    let now = call.now.clone();
    // Objects are parsed one by one, as the response is sent.
    let items = objects.into_iter().filter_map(move |object| {
        let usage = usage.get(&field(&object, node_field))?;
        let doc = object.doc();
        if is_pods {
            render::pod(&doc, usage.pods.get(metadata::text(&doc, "uid"))?, &now)
        } else {
            Some(render::node(&doc, &usage.node?, &now))
        }
    });
    let mut items = items.peekable();
    if info.verb == "get" && items.peek().is_none() {
        return Err(Status::not_found(of, &info.name).into());
    }
    render::reply(
        incoming,
        if is_pods { "PodMetrics" } else { "NodeMetrics" },
        items,
    )
}

/// The pods or nodes that a request selects.
async fn select(call: &Call<'_>) -> Outcome<Vec<Arc<Object>>> {
    let selection = Selection::read(call)?;
    let filled = call.context.storage.cache.wait_for(1, call.deadline).await;
    filled.map_err(|error| failure::of_read(&error))?;
    let objects = call
        .context
        .objects()
        .try_list("", &call.info.resource, call.namespace())?;
    let selected = objects.iter().filter(|object| selection.matches(object));
    Ok(selected.cloned().collect())
}

/// The usage of those nodes that answer, by name.
async fn scrape_all(
    api: &Api,
    nodes: BTreeSet<String>,
    deadline: Instant,
) -> HashMap<String, Arc<NodeUsage>> {
    api.usage.expire();
    let deadline = deadline.min(Instant::now() + SCRAPES_TIMEOUT);
    let scrapes = nodes.into_iter().map(|name| async move {
        let node = api.objects().get("", "nodes", "", &name)?.doc();
        let status = At::root(&node).get("status");
        // A node that has stopped reporting would only cost every request a timeout.
        let ready = status.get("conditions").find("type", "Ready")?;
        if is_hollow(&node) || ready.get("status").str() == "Unknown" {
            return None;
        }
        let summary = async {
            let summary = timeout(SCRAPE_TIMEOUT, Box::pin(fetch_summary(api, &node))).await;
            let summary = summary.unwrap_or_else(|_| Err("timed out".to_string()));
            summary.inspect_err(|error| log_failure(&name, error)).ok()
        };
        let relayed = async {
            let summary = Box::pin(fetch_relayed_summary(api, &node)).await?;
            Some(summary.inspect_err(|error| log_failure(&name, error)))
        };
        let unrouted = api.tunnels.until_missing(&name);
        let usage = api
            .usage
            .get(
                metadata::text(&node, "uid"),
                unrouted,
                relayed,
                summary,
                deadline,
            )
            .await?;
        Some((name, usage))
    });
    join_all(scrapes).await.into_iter().flatten().collect()
}

fn log_failure(node: &str, error: &str) {
    tracing::warn!(node, error, "cannot scrape the node's metrics");
}

fn summary_location(api: &Api, node: &Doc) -> Result<Location, String> {
    let kubelet = Kubelet::of_node(api, node)?;
    Ok(kubelet.location("/stats/summary".into(), "only_cpu_and_memory=true".into()))
}

async fn fetch_summary(api: &Api, node: &Doc) -> Result<Doc, String> {
    let location = summary_location(api, node)?;
    let stream = api.dial(&location).await?;
    read_summary(stream, &location).await
}

/// `None` if no shared relay reaches the node. A later failure is final: a retry would open a relay for this node alone.
async fn fetch_relayed_summary(api: &Api, node: &Doc) -> Option<Result<Doc, String>> {
    let deadline = Instant::now() + SCRAPE_TIMEOUT;
    let location = summary_location(api, node).ok()?;
    let dial = api.backends.dial_shared(&location, &api.tunnels);
    let stream = timeout_at(deadline, dial).await.ok()??;
    let summary = timeout_at(deadline, read_summary(stream, &location)).await;
    Some(summary.unwrap_or_else(|_| Err("timed out".to_string())))
}

async fn read_summary(stream: BoxedStream, location: &Location) -> Result<Doc, String> {
    let exchange = send(stream, location, Request::new(Empty::<Bytes>::new())).await?;
    let response = exchange.collect(SUMMARY_BYTES_MAX).await?;
    if !response.status().is_success() {
        return Err(format!("the kubelet answered {}", response.status()));
    }
    api::codec::json::parse(response.into_body().into()).map_err(|error| error.to_string())
}
