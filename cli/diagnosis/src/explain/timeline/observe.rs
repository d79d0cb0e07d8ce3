//! Reads a workload, its revisions, pods and image pulls, and the history of each.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use client::discovery::{Discovery, Resource, Wanted};
use client::path::escape;
use client::{clock, errors};
use futures::AsyncReadExt;
use http::Request;
use http::header::ACCEPT;
use kube::client::Body;
use seams::Clock;
use serde_json::{Deserializer, Value};
use tokio::time::timeout;

use super::Facts;
use super::history::{Change, History};
use crate::explain::facts::text;
use crate::explain::observe::{JSON, Listing, get, list};
use crate::explain::related::label_selector;

const KINDS: [&str; 3] = ["Deployment", "StatefulSet", "DaemonSet"];
/// Makes a watch return the changes in the watch cache, with their times, and end.
const HISTORY: &str = "trireme-history";
const HISTORY_TIMEOUT: Duration = Duration::from_secs(8);
const HISTORY_BYTES_MAX: u64 = 32 << 20;

struct Reader<'a> {
    client: &'a kube::Client,
    namespace: &'a str,
    discovery: &'a Discovery,
    has_history: bool,
    history_failure: Option<String>,
    unreadable: Vec<String>,
}

pub(super) async fn facts(
    client: &kube::Client,
    clock: &dyn Clock,
    wanted: Wanted<'_>,
    namespace: &str,
    name: &str,
) -> Result<Facts> {
    let discovery = Discovery::built_in();
    let (Wanted::Name(asked) | Wanted::Kind { kind: asked, .. }) = wanted;
    let resource = discovery
        .find(wanted)
        .filter(|one| KINDS.contains(&&*one.kind));
    let resource = resource.with_context(|| {
        format!("only Deployments, StatefulSets and DaemonSets have rollouts, not {asked:?}")
    })?;
    let subject = get(client, resource, Some(namespace), name).await?;
    let subject = subject
        .with_context(|| format!("{} {name:?} not found", resource.qualified(&resource.name)))?;
    let selector = label_selector(&subject).context("the workload has no selector")?;
    let selected = format!("&labelSelector={}", escape(&selector));
    let named = format!("&fieldSelector=metadata.name%3D{}", escape(name));

    let support = bounded(probe(client, watch(resource, namespace, &named)?)).await;
    let mut reader = Reader {
        client,
        namespace,
        discovery: &discovery,
        has_history: support.is_ok(),
        history_failure: support.err().map(|error| error.to_string()),
        unreadable: Vec::new(),
    };
    let mut changes = reader.changes(resource, &named).await?;
    changes.retain(|change| change.object["metadata"]["uid"] == subject.uid());
    let revision = match &*resource.kind {
        "Deployment" => "replicasets",
        _ => "controllerrevisions",
    };
    let mut facts = Facts {
        kind: resource.kind.clone(),
        workload: History::join(vec![subject.value], changes)
            .pop()
            .unwrap_or_default(),
        revisions: reader.read(Wanted::Name(revision), &selected).await?,
        pods: reader.read(Wanted::Name("pods"), &selected).await?,
        ..Facts::default()
    };
    for reason in ["Pulling", "Pulled"] {
        let events = Wanted::Kind {
            api_version: "v1",
            kind: "Event",
        };
        let query = format!("&fieldSelector=reason%3D{reason}");
        for event in reader.read(events, &query).await? {
            let pod = text(&event.latest["involvedObject"]["uid"]).to_string();
            facts.pulls.entry(pod).or_default().push(event);
        }
    }
    facts.now = clock::now(clock).as_millisecond();
    facts.history_failure = reader.history_failure;
    facts.unreadable = reader.unreadable;
    facts.unreadable.dedup();
    drop_implausible(&mut facts);
    Ok(facts)
}

/// A server that saw one object late saw the others late too.
pub(super) fn drop_implausible(facts: &mut Facts) {
    let all = facts.pods.iter_mut().chain(&mut facts.revisions);
    let all = Vec::from_iter(all.chain([&mut facts.workload]));
    if all
        .iter()
        .flat_map(|one| &one.changes)
        .all(Change::is_plausible)
    {
        return;
    }
    for history in all.into_iter().chain(facts.pulls.values_mut().flatten()) {
        history.changes.clear();
    }
    facts.history_failure = Some("the API server saw the changes late".into());
}

impl Reader<'_> {
    async fn read(&mut self, wanted: Wanted<'_>, query: &str) -> Result<Vec<History>> {
        let discovery = self.discovery;
        let resource = discovery.find(wanted).context("unknown resource type")?;
        let listing = Listing {
            resource: resource.clone(),
            query: query.into(),
            accept: JSON,
        };
        let namespace = Some(self.namespace.to_string());
        let (objects, failure) = list(self.client.clone(), listing, namespace).await;
        self.unreadable.extend(failure);
        let changes = self.changes(resource, query).await?;
        let objects = objects.into_iter().map(|one| one.value).collect();
        Ok(History::join(objects, changes))
    }

    /// Empty if the history cannot be read to its end.
    async fn changes(&mut self, resource: &Resource, query: &str) -> Result<Vec<Change>> {
        if !self.has_history {
            return Ok(Vec::new());
        }
        let request = watch(resource, self.namespace, query)?;
        let changes = bounded(download(self.client, request)).await;
        if let Err(error) = &changes {
            let failure = format!("cannot read the history of {}: {error}", resource.name);
            self.history_failure.get_or_insert(failure);
        }
        Ok(changes.unwrap_or_default())
    }
}

fn watch(resource: &Resource, namespace: &str, query: &str) -> Result<Request<Vec<u8>>> {
    let request = Request::get(format!("{}?watch=true{query}", resource.path(namespace)));
    Ok(request
        .header(ACCEPT, JSON)
        .header(HISTORY, "true")
        .body(Vec::new())?)
}

/// Reads only the headers: a server without history starts an ordinary watch, which does not end.
async fn probe(client: &kube::Client, request: Request<Vec<u8>>) -> Result<()> {
    let response = client.send(request.map(Body::from)).await?;
    let status = response.status();
    ensure!(status.is_success(), "cannot watch the workload: {status}");
    ensure!(
        response.headers().contains_key(HISTORY),
        "this API server keeps no history"
    );
    Ok(())
}

async fn download(client: &kube::Client, request: Request<Vec<u8>>) -> Result<Vec<Change>> {
    let body = client.request_stream(request).await;
    let body = body.map_err(|error| anyhow!(errors::message(&error)))?;
    let mut body = pin!(body.take(HISTORY_BYTES_MAX));
    let mut bytes = Vec::new();
    body.read_to_end(&mut bytes).await?;
    ensure!(
        body.limit() > 0,
        "it exceeds {} MiB",
        HISTORY_BYTES_MAX >> 20
    );
    let mut changes = Vec::new();
    for event in Deserializer::from_slice(&bytes).into_iter::<Value>() {
        changes.push(Change::parse(event?).context("the watch ended with an error")?);
    }
    Ok(changes)
}

async fn bounded<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let result = timeout(HISTORY_TIMEOUT, work).await;
    result.with_context(|| format!("no response within {HISTORY_TIMEOUT:?}"))?
}
