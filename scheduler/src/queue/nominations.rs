//! Pods that are nominated for nodes: they made room there, or are about to be bound there.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::views::Pod;

/// Pods by the node they are nominated for.
#[derive(Debug, Default)]
pub struct Nominations {
    /// By uid.
    nodes: HashMap<String, String>,
    pods: BTreeMap<String, Vec<Arc<Pod>>>,
}

impl Nominations {
    /// Nominates a pod: for the node given, or for the one that its status names. Returns the one that
    /// it was nominated for.
    pub fn add(&mut self, pod: &Arc<Pod>, node: Option<&str>) -> Option<String> {
        let before = self.remove(pod.uid());
        let node = node.unwrap_or(&pod.nominated_node);
        if node.is_empty() || pod.is_assigned() {
            return before;
        }
        self.nodes.insert(pod.uid().to_string(), node.to_string());
        self.pods
            .entry(node.to_string())
            .or_default()
            .push(Arc::clone(pod));
        before
    }

    /// A pod that has changed. A nomination that is not in its status yet is kept.
    pub fn update(&mut self, old: &Pod, new: &Arc<Pod>) {
        let node = match old.nominated_node.is_empty() && new.nominated_node.is_empty() {
            true => self.nodes.get(old.uid()).cloned(),
            false => None,
        };
        self.add(new, node.as_deref());
    }

    /// A pod that is nominated no more. Returns the node that it was nominated for.
    pub fn remove(&mut self, uid: &str) -> Option<String> {
        let node = self.nodes.remove(uid)?;
        if let Some(pods) = self.pods.get_mut(&node) {
            pods.retain(|pod| pod.uid() != uid);
            if pods.is_empty() {
                self.pods.remove(&node);
            }
        }
        Some(node)
    }

    /// All nominations: the node and the pod.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<Pod>)> {
        let pods = self.pods.iter();
        pods.flat_map(|(node, pods)| pods.iter().map(move |pod| (&**node, pod)))
    }

    /// The pods nominated for a node.
    pub fn of(&self, node: &str) -> &[Arc<Pod>] {
        self.pods.get(node).map_or(&[], Vec::as_slice)
    }

    /// The node that a pod is nominated for.
    pub fn node_of(&self, uid: &str) -> Option<&str> {
        self.nodes.get(uid).map(String::as_str)
    }

    /// Whether a pod has a nomination that its status does not show yet.
    pub fn is_unconfirmed(&self, uid: &str) -> bool {
        self.node_of(uid).is_some_and(|node| {
            let mut pods = self.of(node).iter();
            pods.any(|pod| pod.uid() == uid && pod.nominated_node != node)
        })
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }
}
