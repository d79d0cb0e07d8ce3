//! An APIService for each built-in version of a group.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::doc::{Doc, New};
use api::metadata;

use crate::catalog::{Catalog, priority};
use crate::controllers::bootstrap::{object, remove, write};
use crate::error::Outcome;
use crate::instance::Api;
use crate::validation::At;

const GROUP: &str = "apiregistration.k8s.io";
const RESOURCE: &str = "apiservices";
/// The label of those that servers keep, and what it says.
const MANAGED: (&str, &str) = ("kube-aggregator.kubernetes.io/automanaged", "onstart");

/// Makes what is missing or different. Those of versions that are served no more go when a server starts, and
/// only then: while masters are upgraded, some serve what others do not know.
pub(super) async fn keep(api: &Arc<Api>, is_start: bool) -> Outcome<()> {
    let wanted = wanted(&Catalog::builtin());
    let live = api.objects().list(GROUP, RESOURCE, "");
    let live = live.iter().map(|object| object.doc());
    let mut live: BTreeMap<String, Doc> = live
        .map(|doc| (metadata::text(&doc, "name").to_string(), doc))
        .collect();
    for (name, doc) in wanted {
        match live.remove(&name) {
            None => write(api, GROUP, "v1", RESOURCE, doc, true).await?,
            Some(mut found) if is_managed(&found) && spec(&found) != spec(&doc) => {
                api::edit::keep(&mut found, &doc, &["spec"]);
                write(api, GROUP, "v1", RESOURCE, found, false).await?;
            }
            Some(_) => {}
        }
    }
    for (name, _) in live.iter().filter(|(_, doc)| is_start && is_managed(doc)) {
        remove(api, GROUP, "v1", RESOURCE, "", name).await?;
    }
    Ok(())
}

fn is_managed(doc: &Doc) -> bool {
    let labels = At::root(doc).path(&["metadata", "labels"]);
    let said = labels.entry(MANAGED.0);
    said.is_some_and(|said| said.str() == MANAGED.1)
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

/// One per version, by name; upstream has none of the group of APIServices themselves.
fn wanted(catalog: &Catalog) -> Vec<(String, Doc)> {
    let groups = catalog.groups().iter().filter(|group| group.name != GROUP);
    let versions = groups.flat_map(|group| group.versions.iter().map(move |of| (group, of)));
    let made = versions.map(|(group, version)| {
        let name = format!("{}.{}", version.name, group.name);
        let priority = priority(&group.name, &version.name);
        let mut doc = object(&format!("{GROUP}/v1"), "APIService", "", &name);
        doc.set_path(&["metadata", "labels", MANAGED.0], MANAGED.1);
        let spec = doc.set_path(&["spec"], New::Object);
        if !group.name.is_empty() {
            doc.set(spec, "group", &*group.name);
        }
        doc.set(spec, "version", &*version.name);
        doc.set(spec, "groupPriorityMinimum", i64::from(priority.group));
        doc.set(spec, "versionPriority", i64::from(priority.version));
        (name, doc)
    });
    made.collect()
}
