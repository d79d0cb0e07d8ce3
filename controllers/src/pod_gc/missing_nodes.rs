//! The nodes that pods name but that do not exist, as every candidate observes them.

use std::sync::Arc;

use client::{Index, Informer, Informers, Queue, Subscription, View as _};

use crate::node::Node;
use crate::pod::Pod;
use crate::standby::Source;
use crate::taint_eviction::pods_on_nodes;

pub(super) struct MissingNodes {
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    pods_by_node: Index<Pod>,
}

impl MissingNodes {
    pub(super) fn new(informers: &Informers) -> Self {
        let pods = informers.of();
        Self {
            nodes: informers.of(),
            pods_by_node: pods_on_nodes(&pods),
            pods,
        }
    }
}

impl Source for MissingNodes {
    type Key = String;
    const NAME: &'static str = "missing-nodes";

    fn subscribe(&self, queue: &Queue<String>) -> Vec<Subscription> {
        let nodes = self.nodes.clone();
        vec![
            self.nodes.wake(queue, |old, new| {
                let is_other = old.map(|old| old.uid()) != new.map(|new| new.uid());
                new.or(old)
                    .filter(|_| is_other)
                    .map(|node| node.name().to_string())
            }),
            self.pods.wake(queue, move |old, new| {
                let missing = |pod: Option<&Arc<Pod>>| {
                    let name = pod?.spec.node_name.as_str();
                    (!name.is_empty() && nodes.get("", name).is_none()).then(|| name.to_string())
                };
                missing(old).into_iter().chain(missing(new))
            }),
        ]
    }

    fn waiting(&self, node: &String) -> Vec<String> {
        let is_missing = self.nodes.get("", node).is_none() && !self.nodes.is_unreadable("", node);
        Vec::from_iter(
            (is_missing && !self.pods_by_node.get(node).is_empty()).then(|| node.clone()),
        )
    }
}
