//! The `/metrics` and `/metrics/slis` pages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apiserver_protocol::metrics::OBJECTS;
use apiserver_storage::{Collection, keys};
use seams::metrics::{labels, write_values};

use super::write_process_metrics;
use crate::instance::Api;

/// A scrape renews older results of the inspections, and the next one shows them.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(25);

/// The page, as Prometheus reads it.
pub(super) async fn page(api: &Arc<Api>) -> String {
    let stored = api.storage.writer.stored_bytes().await;
    let mut out = String::with_capacity(64 << 10);
    api.metrics.write(&mut out);
    objects(api, &mut out);
    let name = "apiserver_storage_size_bytes";
    // The label that upstream gives the first of its stores, and there is one.
    let cluster = labels(&["storage_cluster_id"], &["etcd-0"]);
    let stored = stored.map(|bytes| (cluster, bytes as f64));
    write_values(&mut out, name, "Bytes of the store's files.", stored);
    write_process_metrics(&mut out, &*api.seams.disk, &api.build);
    api.aggregator.write_metrics(&mut out);
    api.authenticator.write_metrics(&mut out);
    let inspected = api.inspections.last_findings(api, INSPECTION_INTERVAL);
    api.tasks.write_metrics(&inspected, &mut out);
    (api.more_metrics)(&mut out);
    out
}
/// The `/metrics/slis` page: the results of health checks.
pub(super) fn indicators(api: &Api) -> String {
    let mut out = String::new();
    api.metrics.health.write(&mut out);
    api.metrics.healths.write(&mut out);
    out
}

/// The cached objects by group and resource.
pub(super) fn collections(api: &Api) -> BTreeMap<(String, String), Arc<Collection>> {
    let mut resources = BTreeMap::new();
    let rows = api.registry.rows();
    for row in &rows {
        if let Some(stored) = &row.stored {
            let of = row.resource();
            resources.insert((of.group.into(), of.name.into()), stored.collection.clone());
        }
    }
    let definitions = api.registry.definitions().all();
    for definition in definitions.iter().filter(|one| one.is_served) {
        let (group, plural) = (&*definition.group, &*definition.plural);
        if let Some(collection) = api.storage.cache.find(&keys::prefix(group, plural, true)) {
            resources.insert((group.into(), plural.into()), collection);
        }
    }
    resources
}

pub(super) fn qualified(group: &str, resource: &str) -> String {
    let dot = if group.is_empty() { "" } else { "." };
    format!("{resource}{dot}{group}")
}

/// The metrics of the watch cache, grouped by metric as the format requires.
fn objects(api: &Api, out: &mut String) {
    let resources = collections(api);
    let revision = api.storage.cache.applied();
    let stored = resources.iter().map(|((group, resource), collection)| {
        let labels = labels(&["resource"], &[&qualified(group, resource)]);
        (labels, collection.tree().len() as f64)
    });
    let name = "apiserver_storage_objects";
    write_values(out, name, "Objects by resource.", stored);
    let keys = resources.keys();
    let series = keys.map(|(group, resource)| labels(OBJECTS, &[group, resource]));
    type Value<'a> = &'a dyn Fn(&Collection) -> u64;
    let as_number = |number: usize| number as u64;
    let metrics: [(&str, &str, Value<'_>); 8] = [
        (
            "apiserver_resource_objects",
            "Objects by resource.",
            &|one| as_number(one.tree().len()),
        ),
        (
            "apiserver_resource_size_estimate_bytes",
            "Bytes of objects by resource.",
            &|one| as_number(one.bytes()),
        ),
        (
            "apiserver_watch_cache_resource_version",
            "The revision up to which the watch cache has everything.",
            &|_| revision,
        ),
        (
            "apiserver_watch_cache_capacity",
            "Events that watches can go on from.",
            &|one| as_number(one.history()),
        ),
        (
            "apiserver_storage_events_received_total",
            "Events that came from the store.",
            &Collection::received,
        ),
        (
            "apiserver_watch_cache_events_received_total",
            "Events that the watch cache took in.",
            &Collection::received,
        ),
        (
            "apiserver_watch_cache_events_dispatched_total",
            "Events that watchers were told of.",
            &Collection::received,
        ),
        (
            "apiserver_watch_cache_initializations_total",
            "How often the watch cache was filled from the store.",
            &Collection::fillings,
        ),
    ];
    for (name, help, value) in metrics {
        let values = resources
            .values()
            .map(|collection| value(collection) as f64);
        write_values(out, name, help, series.clone().zip(values));
    }
}
