//! The `node_collector_*` metrics. They end with the term, so that a former leader serves no stale gauges.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use seams::lock;
use seams::metrics::{labels, write_values};

use super::plan::zone_of;
use super::plan::zones::Count;
use crate::context::Context;
use crate::node::Node;

#[derive(Default)]
struct Zone {
    count: Count,
    evictions: u64,
}

impl Zone {
    fn size(&self) -> usize {
        self.count.ready + self.count.unready
    }

    fn health(&self) -> f64 {
        match self.size() {
            0 => 100.0,
            size => 100.0 * self.count.ready as f64 / size as f64,
        }
    }
}

#[derive(Default)]
pub(super) struct Metrics(Mutex<BTreeMap<String, Zone>>);

impl Metrics {
    /// Metrics that the process serves until they are dropped.
    pub(super) fn published(context: &Context) -> Arc<Self> {
        let metrics = Arc::<Self>::default();
        let served = Arc::downgrade(&metrics);
        client::metrics::metrics().add(context.name, move |out| {
            if let Some(metrics) = served.upgrade() {
                metrics.write(out);
            }
        });
        metrics
    }

    /// Keeps only the zones that have nodes, because a node chooses its own zone label.
    pub(super) fn update(&self, nodes: &[Arc<Node>], counts: &BTreeMap<String, Count>) {
        let mut zones = lock(&self.0);
        let before = std::mem::take(&mut *zones);
        for node in nodes {
            zones.entry(zone_of(node)).or_insert_with_key(|name| Zone {
                count: counts.get(name).copied().unwrap_or_default(),
                evictions: before.get(name).map_or(0, |zone| zone.evictions),
            });
        }
    }

    pub(super) fn evicted(&self, node: &Node) {
        lock(&self.0).entry(zone_of(node)).or_default().evictions += 1;
    }

    fn write(&self, out: &mut String) {
        let zones = lock(&self.0);
        let mut write = |name: &str, help: &str, value: fn(&Zone) -> f64| {
            let values = zones.iter();
            let values =
                values.map(|(key, zone)| (labels(&["zone"], &[key.as_str()]), value(zone)));
            write_values(out, name, help, values);
        };
        write(
            "node_collector_evictions_total",
            "Nodes that were tainted to evict their pods.",
            |zone| zone.evictions as f64,
        );
        write(
            "node_collector_unhealthy_nodes_in_zone",
            "Nodes that are not ready.",
            |zone| zone.count.unready as f64,
        );
        write(
            "node_collector_zone_health",
            "Ready nodes, in percent.",
            Zone::health,
        );
        write("node_collector_zone_size", "Nodes.", |zone| {
            zone.size() as f64
        });
    }
}

#[cfg(test)]
mod tests {
    use apiserver::testing::until;
    use serde_json::json;

    use super::super::NodeLifecycle;
    use crate::Row;
    use crate::node::ZONE_LABEL;
    use crate::testing::Cluster;

    /// Other tests share the page of the process, but not this zone or this controller's name.
    const ROW: Row = Row::of::<NodeLifecycle>("metered-nodes", "node-controller");

    fn served() -> Vec<String> {
        let mut page = String::new();
        client::metrics::metrics().write(&mut page);
        let lines = page.lines();
        let series = lines.filter_map(|line| line.split_once("{zone=\":\0:metered\"}"));
        series
            .map(|(name, value)| format!("{name}{value}"))
            .collect()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_zone_is_served_until_the_term_ends() {
        let cluster = Cluster::start().await;
        for (name, ready) in [("a", "True"), ("b", "False")] {
            let node = json!({"metadata": {"name": name, "labels": {ZONE_LABEL: "metered"}},
                "status": {"conditions": [{"type": "Ready", "status": ready}]}});
            cluster
                .server
                .create("/api/v1/nodes", &node.to_string())
                .await
                .ok();
        }
        cluster.run(&[ROW]);
        let expected = [
            "node_collector_evictions_total 1",
            "node_collector_unhealthy_nodes_in_zone 1",
            "node_collector_zone_health 50",
            "node_collector_zone_size 2",
        ];
        until("the zone is served", || async { served() == expected }).await;
        cluster.tasks.cancel();
        until("the zone is gone", || async { served().is_empty() }).await;
    }
}
