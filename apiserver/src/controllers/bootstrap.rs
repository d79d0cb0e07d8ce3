//! What every cluster has: its own namespaces, policy and classes, made by whichever server comes first
//! and kept by all.
//!
//! - [`flow_control`]: who waits for whom when there is too much to do
//! - [`api_services`]: which versions of groups are served
//! - [`services`], [`endpoints`] and [`own_endpoint`]: the service `kubernetes`, and who answers for it
//! - [`format_level`]: a new cluster starts with the newest formats
//! - [`old_tokens`]: when tokens that never expire were last used
//! - [`pod_security`]: the labels that keep workloads running once Pod Security is enforced
//! - [`trust`]: whom the servers trust, for others to read

pub(crate) mod api_services;
mod endpoints;
mod flow_control;
mod format_level;
mod old_tokens;
mod own_endpoint;
pub mod pod_security;
mod services;
mod trust;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::doc::Doc;
use api::minor::Minor;
use api::status::Status;
use api::values::time::Precision;
use apiserver_access::authorization::bootstrap_policy;
use apiserver_access::authorization::bootstrap_policy::Operation;
use apiserver_protocol::error::Outcome;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use seams::{Duty, Evidence};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::instance::{Api, peers};
use crate::registry::Own;
use crate::registry::change::Replace;
use crate::registry::delete::DeleteOptions;
pub use crate::registry::myself;

/// Priority classes of what the cluster itself needs.
const PRIORITY_CLASSES: [(&str, i64, &str); 2] = [
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another \
         node if necessary.",
    ),
];
/// Where the API is if nobody says so.
const DEFAULT_PORT: u16 = 6443;
/// Namespaces that every cluster has.
const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// Between two looks at what should be there.
const INTERVAL: Duration = Duration::from_secs(10);
/// Before the first is done, somebody may be waiting.
const FIRST_RETRY: Duration = Duration::from_millis(100);
/// A bootstrap that has failed for this long is stuck. The servers have exchanged their faults by then.
const STUCK_AFTER: Duration = peers::LIFETIME;
const STUCK_RETRY: Duration = Duration::from_secs(2);
/// How long one write may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// Writes that are under way at once. Each takes a round trip between masters, and a new cluster needs about 200.
const CONCURRENCY: usize = 32;
/// The last steps, whose failures do not keep the API from serving.
const EXTRAS: [Duty; 3] = [
    Duty::new(
        "kubernetes-service",
        "create the Service default/kubernetes or its ServiceCIDR",
    ),
    Duty::new(
        "token-tracking",
        "enable legacy service account token tracking",
    ),
    Duty::new(
        "aggregation-trust",
        "update the ConfigMap extension-apiserver-authentication",
    ),
];

/// An object that every cluster has.
struct Wanted {
    group: &'static str,
    resource: &'static str,
    doc: Doc,
}

/// The start of an object; `namespace` is empty for those of the cluster.
fn object(api_version: &str, kind: &str, namespace: &str, name: &str) -> Doc {
    let mut doc = Doc::new();
    let top = doc.top();
    doc.set(top, "kind", kind);
    doc.set(top, "apiVersion", api_version);
    doc.set_path(&["metadata", "name"], name);
    if !namespace.is_empty() {
        doc.set_path(&["metadata", "namespace"], namespace);
    }
    doc
}

/// Makes what is missing and keeps it, until the tasks end.
pub fn keep(api: &Arc<Api>) {
    let namespaces_exist = Arc::new(Notify::new());
    endpoints::keep(api, namespaces_exist.clone());
    let duty = Duty::new("bootstrap", "create the bootstrap objects");
    api.keep(duty, move |api, evidence| {
        run(api, namespaces_exist.clone(), evidence)
    });
}

async fn run(api: Arc<Api>, namespaces_exist: Arc<Notify>, evidence: Evidence) {
    let (mut pause, mut failing_since) = (FIRST_RETRY, None);
    let mut policy_minor = None;
    let extras = EXTRAS.map(|duty| api.tasks.declare(duty));
    loop {
        let minor = api.minor();
        let ensuring = ensure(&api, &namespaces_exist, &mut policy_minor, &extras);
        match evidence.attempt(ensuring).await {
            Ok(()) => {
                api.is_bootstrapped.store(true, Ordering::Release);
                pause = INTERVAL;
            }
            Err(_) => {
                let now = Instant::now();
                failing_since = is_usable(&api).then(|| failing_since.unwrap_or(now));
                if failing_since.is_some_and(|since| now - since >= STUCK_AFTER) {
                    api.is_bootstrap_stuck.store(true, Ordering::Relaxed);
                    pause = pause.max(STUCK_RETRY);
                }
            }
        }
        let _ = timeout(pause, api.storage.cache.minor_changed(minor)).await;
    }
}

/// Whether the store commits and an earlier bootstrap has finished.
fn is_usable(api: &Api) -> bool {
    !api.storage.quorum.scope().is_cancelled() && has_finished_once(api)
}

/// Whether any server has finished a bootstrap: this Service follows all its required steps.
pub(super) fn has_finished_once(api: &Api) -> bool {
    let service = api.objects().get("", "services", "default", "kubernetes");
    service.is_some() || api.is_bootstrapped.load(Ordering::Acquire)
}

/// `policy_minor` is the minor whose roles and bindings this server has reconciled.
async fn ensure(
    api: &Arc<Api>,
    namespaces_exist: &Notify,
    policy_minor: &mut Option<Minor>,
    [service, tracking, trust]: &[Evidence; 3],
) -> Outcome<()> {
    let deadline = Instant::now() + PATIENCE;
    let caught_up = api.storage.cache.catch_up(deadline).await;
    caught_up.map_err(|error| apiserver_storage::failure::of_read(&error))?;
    format_level::initialize(api, deadline).await?;
    let mut writes = Vec::new();
    for name in NAMESPACES {
        writes.push(make(api, "", "namespaces", object("v1", "Namespace", "", name)).boxed());
    }
    concurrently(writes).await?;
    let is_first = !api.is_bootstrapped.load(Ordering::Acquire);
    if is_first {
        namespaces_exist.notify_one();
    }
    // What an administrator takes out of the policy stays out until a server starts or the minor changes.
    let minor = api.minor();
    if is_first || *policy_minor != Some(minor) {
        policy(api).await?;
        if policy_minor.replace(minor).is_some_and(|old| old != minor) {
            tracing::info!(%minor, "switched to another Kubernetes version");
        }
    }
    let (mut writes, mut flow_schemas) = (Vec::new(), Vec::new());
    for (name, value, description) in PRIORITY_CLASSES {
        let mut doc = object("scheduling.k8s.io/v1", "PriorityClass", "", name);
        doc.set_path(&["value"], value);
        doc.set_path(&["description"], description);
        writes.push(make(api, "scheduling.k8s.io", "priorityclasses", doc).boxed());
    }
    for wanted in flow_control::wanted() {
        match wanted.resource {
            "flowschemas" => flow_schemas.push(keep_spec(api, wanted).boxed()),
            _ => writes.push(keep_spec(api, wanted).boxed()),
        }
    }
    concurrently(writes).await?;
    // After their priority levels, or they would be marked as dangling.
    concurrently(flow_schemas).await?;
    api_services::keep(api, is_first).await?;
    // An address that somebody else has must not keep the API from serving.
    service.record(&reachable(api).await);
    tracking.record(&old_tokens::note(api).await);
    trust.record(&trust::publish(api).await);
    Ok(())
}

/// Runs independent writes, and stops at the first that fails.
async fn concurrently(writes: Vec<BoxFuture<'_, Outcome<()>>>) -> Outcome<()> {
    let writes = stream::iter(writes).buffer_unordered(CONCURRENCY);
    writes.try_collect().await
}

async fn policy(api: &Arc<Api>) -> Outcome<()> {
    let mut writes = Vec::new();
    for step in bootstrap_policy::plan_all(api.objects()) {
        writes.push(reconcile(api, step).boxed());
    }
    concurrently(writes).await
}

async fn reconcile(api: &Arc<Api>, step: bootstrap_policy::Step) -> Outcome<()> {
    let group = "rbac.authorization.k8s.io";
    let mut doc = step.doc;
    if step.operation == Operation::Recreate {
        remove(api, group, "v1", step.resource, &step.namespace, &step.name).await?;
        api::metadata::clear(&mut doc, "resourceVersion");
        api::metadata::clear(&mut doc, "uid");
    }
    let is_new = step.operation != Operation::Update;
    write(api, group, "v1", step.resource, doc, is_new).await
}

/// Creates an object that is missing.
async fn make(api: &Arc<Api>, group: &str, resource: &str, doc: Doc) -> Outcome<()> {
    let text = |key| api::metadata::text(&doc, key);
    let found = api
        .objects()
        .get(group, resource, text("namespace"), text("name"));
    match found {
        Some(_) => Ok(()),
        None => write(api, group, "v1", resource, doc, true).await,
    }
}

/// Creates an object that is missing, and puts back its spec if that is to be kept.
async fn keep_spec(api: &Arc<Api>, wanted: Wanted) -> Outcome<()> {
    let Wanted {
        group,
        resource,
        mut doc,
    } = wanted;
    let name = api::metadata::text(&doc, "name").to_string();
    let Some(live) = api.objects().get(group, resource, "", &name) else {
        return write(api, group, "v1", resource, doc, true).await;
    };
    let mut live = live.doc();
    let row = api.registry.get(group, "v1", resource);
    let row = row.ok_or_else(Status::no_such_resource)?;
    apiserver_strategies::validation::canonical(&mut doc, &row.schema)?;
    api::defaults::apply(&mut doc, &row.schema, "", api.minor());
    let spec = |doc: &Doc| doc.root().get("spec").map(|spec| spec.to_string());
    if spec(&doc) == spec(&live) || !flow_control::is_kept(resource, &name, &live) {
        return Ok(());
    }
    api::edit::keep(&mut live, &doc, &["spec"]);
    write(api, group, "v1", resource, live, false).await
}

/// The service of the API, with the block that it has its address from.
async fn reachable(api: &Arc<Api>) -> Outcome<()> {
    let now = api.moment().text(Precision::Seconds);
    let (block, ready) = services::block(api, &now);
    make(api, block.group, block.resource, block.doc).await?;
    // What was just made is to be seen.
    let caught_up = api.storage.cache.catch_up(Instant::now() + PATIENCE).await;
    caught_up.map_err(|error| apiserver_storage::failure::of_read(&error))?;
    let live = api
        .objects()
        .get(block.group, block.resource, "", "kubernetes");
    if let Some(mut doc) = live.map(|live| live.doc())
        && doc
            .root()
            .path(&["status", "conditions"])
            .is_none_or(|list| list.is_empty())
    {
        let list = doc.set_path(&["status", "conditions"], api::doc::New::List);
        let condition = doc.absorb(ready);
        doc.push_id(list, condition);
        write_part(api, block.group, block.resource, "status", doc).await?;
    }
    let port = own_endpoint::split(&api.addresses.default).map_or(DEFAULT_PORT, |(_, port)| port);
    if let Some(wanted) = services::service(api, port) {
        make(api, wanted.group, wanted.resource, wanted.doc).await?;
    }
    match services::with_second_family(api) {
        Some(doc) => write(api, block.group, "v1", block.resource, doc, false).await,
        None => Ok(()),
    }
}

/// Replaces a part of an object as the server itself.
async fn write_part(
    api: &Arc<Api>,
    group: &str,
    resource: &str,
    part: &str,
    doc: Doc,
) -> Outcome<()> {
    let own = Own::new(api, "update", (group, "v1", resource), place(&doc))?.part(part);
    match own.call(api)?.update(&Replace(doc)).await {
        Err(status) if status.reason != "Conflict" => Err(status),
        _ => Ok(()),
    }
}

/// Creates or replaces an object as the server itself. That somebody else was faster is fine.
///
/// # Errors
///
/// Whatever else stands against it.
pub async fn write(
    api: &Arc<Api>,
    group: &str,
    version: &str,
    resource: &str,
    mut doc: Doc,
    is_new: bool,
) -> Outcome<()> {
    let (namespace, name) = place(&doc);
    if api
        .objects()
        .try_get(group, resource, namespace, name)
        .is_err()
    {
        // It exists, and must not keep the server from starting.
        return Ok(());
    }
    let verb = if is_new { "create" } else { "update" };
    let own = Own::new(api, verb, (group, version, resource), place(&doc))?;
    let call = own.call(api)?;
    call.finish(&mut doc, &own.row().schema)?;
    let done = if is_new {
        call.create(doc, false).await.map(drop)
    } else {
        call.update(&Replace(doc)).await.map(drop)
    };
    match done {
        Err(status) if matches!(status.reason, "AlreadyExists" | "Conflict") => Ok(()),
        done => done,
    }
}

/// Deletes an object as the server itself. That it is gone already is fine.
async fn remove(
    api: &Arc<Api>,
    group: &str,
    version: &str,
    resource: &str,
    namespace: &str,
    name: &str,
) -> Outcome<()> {
    let of = (group, version, resource);
    let own = Own::new(api, "delete", of, (namespace, name))?;
    match own.call(api)?.delete(&DeleteOptions::default()).await {
        Err(status) if status.reason != "NotFound" => Err(status),
        _ => Ok(()),
    }
}

/// Namespace and name of an object.
fn place(doc: &Doc) -> (&str, &str) {
    let text = |key| api::metadata::text(doc, key);
    (text("namespace"), text("name"))
}

#[cfg(test)]
mod tests;
