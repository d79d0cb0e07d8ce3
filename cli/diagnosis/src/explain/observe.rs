//! Reads the [`Facts`] of an explanation. Only the subject must be readable; other failures are reported with the result.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use client::discovery::{Discovery, Resource, Wanted};
use client::path::escape;
use client::{clock, dynamic, errors};
use futures::{StreamExt, stream};
use http::Request;
use http::header::ACCEPT;
use seams::Clock;
use serde_json::Value;
use tokio::time::{Duration, timeout};

use super::drivers::uses;
use super::facts::{Facts, Object, text};
use super::{related, terminating};

pub(super) const JSON: &str = "application/json";
const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
/// The contents of Secrets and of large objects stay on the server.
const METADATA: &str =
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
/// The kinds whose spec or status explains their finalizers.
const READ_WHOLE: [&str; 4] = [
    "Pod",
    "PersistentVolumeClaim",
    "PersistentVolume",
    "ResourceClaim",
];

/// One unresponsive aggregated API must not take the whole deadline.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const PARALLEL: usize = 8;
const PAGE_SIZE: usize = 500;
const PAGES_MAX: usize = 20;
const NODES_MAX: usize = 100;
/// The pods whose volumes and devices are looked up, and the requests for that.
const WAITING_PODS_MAX: usize = 10;
const REFERENCES_MAX: usize = 100;

/// A list request.
pub(super) struct Listing {
    pub(super) resource: Resource,
    /// `&`-prefixed parameters.
    pub(super) query: String,
    pub(super) accept: &'static str,
}

pub(super) async fn facts(
    client: &kube::Client,
    clock: &dyn Clock,
    wanted: Wanted<'_>,
    namespace: &str,
    name: &str,
) -> Result<Facts> {
    let discovery = discover(client).await?;
    let Some(resource) = discovery.find(wanted) else {
        let (Wanted::Name(name) | Wanted::Kind { kind: name, .. }) = wanted;
        if name == "connection" {
            bail!("name both ends: trireme explain connection FROM TO:PORT");
        }
        bail!("the server doesn't have a resource type {name:?}");
    };
    if ["", ".", ".."].contains(&name) || name.contains('/') {
        bail!("invalid resource name {name:?}");
    }
    let subject = get(client, resource, Some(namespace), name).await?;
    let subject = subject
        .with_context(|| format!("{} {name:?} not found", resource.qualified(&resource.name)))?;
    let scope = if subject.is("", "Namespace") {
        Some(name)
    } else {
        subject.namespace()
    };

    let mut listings = listings(&subject, &discovery);
    // The events of cluster-scoped objects are in another namespace.
    let of_subject = scope
        .is_none()
        .then(|| format!(",involvedObject.uid={}", subject.uid()));
    let selector = escape(&format!("type=Warning{}", of_subject.unwrap_or_default()));
    listings.extend(listing(
        &discovery,
        "v1",
        "Event",
        format!("&fieldSelector={selector}"),
        JSON,
    ));
    let kinds = Vec::from_iter(listings.iter().map(|one| one.resource.kind.clone()));
    let lists = listings
        .into_iter()
        .map(|listing| list(client.clone(), listing, scope.map(str::to_string)));
    let lists: Vec<_> = stream::iter(Vec::from_iter(lists))
        .buffered(PARALLEL)
        .collect()
        .await;
    let (objects, failures): (Vec<_>, Vec<_>) = lists.into_iter().unzip();
    let complete = (kinds.into_iter().zip(&failures))
        .filter_map(|(kind, failure)| failure.is_none().then_some(kind))
        .collect();
    let (events, related) = objects
        .into_iter()
        .flatten()
        .partition(|one| one.is("", "Event"));

    let mut facts = Facts {
        now: clock::now(clock),
        subject,
        related,
        complete,
        nodes: HashMap::new(),
        referenced: HashMap::new(),
        attachments: None,
        warnings: warnings(events),
        stale: discovery.stale.clone(),
        unreadable: failures.into_iter().flatten().collect(),
    };
    read_nodes(client, &discovery, &mut facts).await;
    read_references(client, &discovery, &mut facts).await;
    Ok(facts)
}

async fn discover(client: &kube::Client) -> Result<Discovery> {
    let mut discovery = Discovery::default();
    for path in ["/api", "/apis"] {
        let list = request(client, path, DISCOVERY)
            .await
            .context("API discovery failed (check the cluster with `trireme status`)")?;
        discovery
            .add(&list.context("API discovery failed: the server is not a Kubernetes API server")?);
    }
    Ok(discovery)
}

/// The lists that can explain the subject.
fn listings(subject: &Object, discovery: &Discovery) -> Vec<Listing> {
    let of_kind = |api_version: &str, kind: &str, query: &str, accept| {
        listing(discovery, api_version, kind, query.into(), accept)
    };
    let has = |finalizer: &str| subject.finalizers().any(|known| known == finalizer);
    if !subject.is_terminating() {
        let queries = related::queries(subject).into_iter();
        let listings = queries.filter_map(|query| {
            // ReplicaSets only link a Deployment to its pods.
            let accept = if query.kind == "ReplicaSet" {
                METADATA
            } else {
                JSON
            };
            of_kind(query.api_version, query.kind, &query.parameters, accept)
        });
        return listings.collect();
    }
    if subject.is("", "Namespace") || has(terminating::FOREGROUND) {
        let is_confined = subject.is("", "Namespace") || subject.resource.namespaced;
        let resources = discovery.allowing(&["list", "delete"]);
        let resources =
            resources.filter(|one| one.kind != "Event" && (one.namespaced || !is_confined));
        let all = resources.map(|resource| Listing {
            accept: if READ_WHOLE.contains(&&*resource.kind) {
                JSON
            } else {
                METADATA
            },
            resource: resource.clone(),
            query: String::new(),
        });
        return all.collect();
    }
    let api_version = format!("{}/", text(&subject.spec()["group"]));
    let instances = of_kind(
        &api_version,
        text(&subject.spec()["names"]["kind"]),
        "",
        METADATA,
    );
    let instances = instances.filter(|_| has(terminating::CRD_CLEANUP));
    let pods = of_kind("v1", "Pod", "", JSON).filter(|_| has(terminating::CLAIM_PROTECTION));
    instances.into_iter().chain(pods).collect()
}

fn listing(
    discovery: &Discovery,
    api_version: &str,
    kind: &str,
    query: String,
    accept: &'static str,
) -> Option<Listing> {
    let resource = discovery.find(Wanted::Kind { api_version, kind })?.clone();
    Some(Listing {
        resource,
        query,
        accept,
    })
}

/// The objects that were read, and why they are not all.
pub(super) async fn list(
    client: kube::Client,
    listing: Listing,
    namespace: Option<String>,
) -> (Vec<Object>, Option<String>) {
    let resource = Arc::new(listing.resource);
    let name = resource.qualified(&resource.name);
    let path = resource.path(&namespace.unwrap_or_default());
    let first = format!("{path}?limit={PAGE_SIZE}{}", listing.query);
    let client = &client;
    let get = |path: String| async move {
        let page = request(client, &path, listing.accept).await?;
        page.context("the resource is not served")
    };
    let mut objects = Vec::new();
    let add = |value| {
        let resource = resource.clone();
        objects.push(Object { resource, value });
    };
    let failure = match dynamic::list(&first, PAGES_MAX, get, add).await {
        Ok(true) => None,
        Ok(false) => Some(format!("only the first {} {name} were read", objects.len())),
        Err(error) => Some(format!("cannot list {name}: {error}")),
    };
    (objects, failure)
}

pub(super) async fn get(
    client: &kube::Client,
    resource: &Resource,
    namespace: Option<&str>,
    name: &str,
) -> Result<Option<Object>> {
    let Some(path) = resource.object_path(namespace, name) else {
        return Ok(None);
    };
    let value = request(client, &path, JSON).await?;
    Ok(value.map(|value| Object {
        resource: Arc::new(resource.clone()),
        value,
    }))
}

async fn request(client: &kube::Client, path: &str, accept: &str) -> Result<Option<Value>> {
    let request = Request::get(path).header(ACCEPT, accept).body(Vec::new())?;
    let response = timeout(REQUEST_TIMEOUT, client.request::<Value>(request)).await;
    let response = response.map_err(|_| anyhow!("no response within {REQUEST_TIMEOUT:?}"))?;
    errors::if_found(response).map_err(|error| anyhow!(errors::message(&error)))
}

/// Adds the nodes of the pods that are terminating or not ready.
async fn read_nodes(client: &kube::Client, discovery: &Discovery, facts: &mut Facts) {
    let Some(resource) = discovery.find(Wanted::Name("nodes")) else {
        return;
    };
    let pods = facts.related.iter().chain([&facts.subject]);
    let pods = pods.filter(|one| one.is("", "Pod") && (one.is_terminating() || !one.is_ready()));
    let names: BTreeSet<String> = pods
        .filter_map(|pod| pod.spec()["nodeName"].as_str().map(str::to_string))
        .collect();
    for name in names.into_iter().take(NODES_MAX) {
        match get(client, resource, None, &name).await {
            Ok(node) => drop(facts.nodes.insert(name, node)),
            Err(error) => {
                return facts
                    .unreadable
                    .push(format!("cannot get node {name}: {error}"));
            }
        }
    }
}

/// Adds the objects behind the volumes and devices of the pods that are starting or terminating.
async fn read_references(client: &kube::Client, discovery: &Discovery, facts: &mut Facts) {
    let pods = [&facts.subject].into_iter().chain(&facts.related);
    let pods: Vec<Object> = pods
        .filter(|one| one.is("", "Pod") && one.namespace() == facts.subject.namespace())
        .filter(|pod| pod.is_terminating() || uses::is_preparing(pod))
        .take(WAITING_PODS_MAX)
        .cloned()
        .collect();
    let mut requested = BTreeSet::new();
    for _ in 0..REFERENCES_MAX {
        let next = (pods.iter().flat_map(|pod| uses::references(facts, pod)))
            .find(|reference| requested.insert(reference.clone()));
        let Some(reference) = next else {
            break;
        };
        let (api_version, kind, name) = reference.parts();
        let Some(resource) = discovery.find(Wanted::Kind { api_version, kind }) else {
            continue;
        };
        let result = get(client, resource, facts.subject.namespace(), name).await;
        match result {
            Ok(object) => drop(facts.referenced.insert(reference, object)),
            Err(error) => facts
                .unreadable
                .push(format!("cannot get {kind} {name}: {error}")),
        }
    }
    let is_needed = pods.iter().any(|pod| uses::needs_attachments(facts, pod));
    let all = listing(
        discovery,
        "storage.k8s.io/v1",
        "VolumeAttachment",
        String::new(),
        JSON,
    );
    if let Some(all) = all.filter(|_| is_needed) {
        let (attachments, failure) = list(client.clone(), all, None).await;
        facts.attachments = failure.is_none().then_some(attachments);
        facts.unreadable.extend(failure);
    }
}

fn warnings(mut events: Vec<Object>) -> HashMap<String, String> {
    let time = |event: &Object| {
        let event = &event.value;
        let times = [
            &event["lastTimestamp"],
            &event["eventTime"],
            &event["series"]["lastObservedTime"],
        ];
        times
            .into_iter()
            .filter_map(|time| text(time).parse::<jiff::Timestamp>().ok())
            .max()
    };
    events.sort_by_cached_key(time);
    let entry = |Object { value, .. }: &Object| {
        let warning = format!("{}: {}", text(&value["reason"]), text(&value["message"]));
        (text(&value["involvedObject"]["uid"]).to_string(), warning)
    };
    events.iter().map(entry).collect()
}
