//! The `/metrics` and `/metrics/slis` pages.

use std::collections::BTreeMap;
use std::fmt::Display;

use raft_store::metrics::ProcessView;

use crate::instance::Api;
use crate::metrics::OBJECTS;
use crate::metrics::family::{head, line, write_labels};
use crate::storage::{Collection, keys};

/// The page, as Prometheus reads it.
pub(super) async fn page(api: &Api) -> String {
    let stored = api.storage.writer.stored_bytes().await;
    let mut out = String::with_capacity(64 << 10);
    api.metrics.write(&mut out);
    objects(api, &mut out);
    let name = "apiserver_storage_size_bytes";
    // The label that upstream gives the first of its stores, and there is one.
    let stored = stored.map(|bytes| ("storage_cluster_id=\"etcd-0\"", bytes));
    samples(
        &mut out,
        name,
        "gauge",
        "Bytes of the store's files.",
        stored,
    );
    process(api, &mut out);
    let tasks = tokio::runtime::Handle::current().metrics();
    let tasks = [("", tasks.num_alive_tasks())];
    let help = "Tasks that exist, under the name of those that programs in Go have.";
    samples(&mut out, "go_goroutines", "gauge", help, tasks);
    built(api, &mut out);
    api.authenticator.write_metrics(&mut out);
    api.tasks.panics().write_metrics(&mut out);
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

/// Which version runs, by which clusters are searched for old servers.
fn built(api: &Api, out: &mut String) {
    let labels = api.build.labels();
    let pairs = labels.iter().map(|(name, value)| (*name, &**value));
    let (names, values): (Vec<&str>, Vec<&str>) = pairs.unzip();
    let mut text = String::new();
    write_labels(&mut text, &names, &values);
    let name = "kubernetes_build_info";
    samples(out, name, "gauge", "What was built.", [(text, 1)]);
}

/// The metrics of the watch cache, grouped by metric as the format requires.
fn objects(api: &Api, out: &mut String) {
    let mut resources = BTreeMap::new();
    let rows = api.registry.rows();
    for row in &rows {
        if let Some(stored) = &row.stored {
            let of = row.resource();
            resources.insert((of.group, of.name), stored.collection.clone());
        }
    }
    let definitions = api.registry.definitions().all();
    for definition in definitions.iter().filter(|one| one.is_served) {
        let (group, plural) = (&*definition.group, &*definition.plural);
        if let Some(collection) = api.storage.cache.find(&keys::prefix(group, plural, true)) {
            resources.insert((group, plural), collection);
        }
    }
    let revision = api.storage.cache.applied();
    let labels_of = |names: &[&str], values: &[&str]| {
        let mut text = String::new();
        write_labels(&mut text, names, values);
        text
    };
    let stored = resources.iter().map(|((group, resource), collection)| {
        let dot = if group.is_empty() { "" } else { "." };
        let labels = labels_of(&["resource"], &[&format!("{resource}{dot}{group}")]);
        (labels, collection.tree().len())
    });
    let name = "apiserver_storage_objects";
    samples(out, name, "gauge", "Objects by resource.", stored);
    let labels = resources.keys();
    let labels = labels.map(|(group, resource)| labels_of(OBJECTS, &[group, resource]));
    let labels: Vec<String> = labels.collect();
    type Value<'a> = &'a dyn Fn(&Collection) -> u64;
    let as_number = |number: usize| number as u64;
    let metrics: [(&str, &str, &str, Value<'_>); 8] = [
        (
            "apiserver_resource_objects",
            "gauge",
            "Objects by resource.",
            &|one| as_number(one.tree().len()),
        ),
        (
            "apiserver_resource_size_estimate_bytes",
            "gauge",
            "Bytes of objects by resource.",
            &|one| as_number(one.bytes()),
        ),
        (
            "apiserver_watch_cache_resource_version",
            "gauge",
            "The revision up to which the watch cache has everything.",
            &|_| revision,
        ),
        (
            "apiserver_watch_cache_capacity",
            "gauge",
            "Events that watches can go on from.",
            &|one| as_number(one.history()),
        ),
        (
            "apiserver_storage_events_received_total",
            "counter",
            "Events that came from the store.",
            &Collection::received,
        ),
        (
            "apiserver_watch_cache_events_received_total",
            "counter",
            "Events that the watch cache took in.",
            &Collection::received,
        ),
        (
            "apiserver_watch_cache_events_dispatched_total",
            "counter",
            "Events that watchers were told of.",
            &Collection::received,
        ),
        (
            "apiserver_watch_cache_initializations_total",
            "counter",
            "How often the watch cache was filled from the store.",
            &Collection::fillings,
        ),
    ];
    for (name, kind, help, value) in metrics {
        let values = resources.values().map(|collection| value(collection));
        samples(out, name, kind, help, labels.iter().zip(values));
    }
}

/// Writes a metric of which only samples are known: their labels and values.
fn samples(
    out: &mut String,
    name: &str,
    kind: &str,
    help: &str,
    all: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
) {
    head(out, name, help, kind);
    for (labels, value) in all {
        line(out, name, labels.as_ref(), "", value);
    }
}

/// The process metrics.
fn process(api: &Api, out: &mut String) {
    let view = ProcessView::read(&*api.seams.disk);
    let name = "process_cpu_seconds_total";
    let used = [("", view.cpu_seconds)];
    samples(out, name, "counter", "CPU time used.", used);
    let gauges = [
        ("process_resident_memory_bytes", view.resident_bytes as f64),
        ("process_virtual_memory_bytes", view.virtual_bytes as f64),
        ("process_open_fds", view.open_files as f64),
        ("process_max_fds", view.max_files as f64),
        ("process_start_time_seconds", view.start_seconds),
        ("process_threads", view.threads as f64),
    ];
    for (name, value) in gauges {
        samples(out, name, "gauge", "As the kernel says.", [("", value)]);
    }
}
