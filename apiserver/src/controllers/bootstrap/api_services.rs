//! An APIService for each version of a group that this server serves itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::doc::{Doc, New};
use api::metadata;
use apiserver_protocol::catalog::priority;
use apiserver_protocol::error::Outcome;
use apiserver_strategies::validation::At;
use futures::FutureExt;

use crate::controllers::bootstrap::{concurrently, object, remove, write};
use crate::instance::Api;

pub(crate) const GROUP: &str = "apiregistration.k8s.io";
pub(crate) const RESOURCE: &str = "apiservices";
/// The label of those that servers keep: `onstart` for built-in versions, `true` for those of CRDs.
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

/// Makes what is missing or different. Those of versions that are served no more go when a server starts, and
/// only then: while masters are upgraded, some serve what others do not know.
pub(super) async fn keep(api: &Arc<Api>, is_start: bool) -> Outcome<()> {
    // Upstream has none of the group of APIServices themselves.
    let built_in = api.registry.enabled().filter(|one| one.group != GROUP);
    let versions = built_in.map(|one| (one.group, one.version));
    sync(api, versions.collect(), "onstart", is_start).await
}

/// The same for the groups and versions of CRDs; others go at once.
pub(crate) async fn keep_custom(api: &Arc<Api>, versions: BTreeSet<(&str, &str)>) -> Outcome<()> {
    sync(api, versions, "true", true).await
}

async fn sync(
    api: &Arc<Api>,
    versions: BTreeSet<(&str, &str)>,
    mode: &str,
    prunes: bool,
) -> Outcome<()> {
    let is_managed = |doc: &Doc| doc.root().text(&["metadata", "labels", MANAGED]) == mode;
    let live = api.objects().list(GROUP, RESOURCE, "");
    let live = live.iter().map(|object| object.doc());
    let mut live: BTreeMap<String, Doc> = live
        .map(|doc| (metadata::text(&doc, "name").to_string(), doc))
        .collect();
    let mut writes = Vec::new();
    for (group, version) in versions {
        let name = format!("{version}.{group}");
        let doc = local(&name, (group, version), mode);
        match live.remove(&name) {
            None => writes.push(write(api, GROUP, "v1", RESOURCE, doc, true).boxed()),
            Some(mut found) if is_managed(&found) && spec(&found) != spec(&doc) => {
                api::edit::keep(&mut found, &doc, &["spec"]);
                writes.push(write(api, GROUP, "v1", RESOURCE, found, false).boxed());
            }
            Some(_) => {}
        }
    }
    concurrently(writes).await?;
    for (name, _) in live.iter().filter(|(_, doc)| prunes && is_managed(doc)) {
        remove(api, GROUP, "v1", RESOURCE, "", name).await?;
    }
    Ok(())
}

/// What matters of a specification, whatever order its fields have.
fn spec(doc: &Doc) -> [Option<String>; 5] {
    let spec = At::root(doc).get("spec");
    [
        "group",
        "version",
        "groupPriorityMinimum",
        "versionPriority",
        "service",
    ]
    .map(|key| spec.get(key).node().map(|node| node.to_string()))
}

fn local(name: &str, (group, version): (&str, &str), mode: &str) -> Doc {
    let priority = priority(group, version);
    let mut doc = object(&format!("{GROUP}/v1"), "APIService", "", name);
    doc.set_path(&["metadata", "labels", MANAGED], mode);
    let spec = doc.set_path(&["spec"], New::Object);
    if !group.is_empty() {
        doc.set(spec, "group", group);
    }
    doc.set(spec, "version", version);
    doc.set(spec, "groupPriorityMinimum", i64::from(priority.group));
    doc.set(spec, "versionPriority", i64::from(priority.version));
    doc
}
