//! What-if placement for autoscalers: the filters of a cycle, on a private copy of the cluster. There is no scoring,
//! no preemption and no extender, and volumes and devices are not reserved.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::cache::Cache;
use crate::config::Config;
use crate::cycle::{WhatIf, look};
use crate::explain::fill;
use crate::snapshot::NodeInfo;
use crate::views::{Node, Pod};

/// A copy of the cluster in which nodes and pods can be added and removed.
#[derive(Debug, Default)]
pub struct Simulation {
    config: Config,
    cache: Cache,
    pending: Vec<Arc<Pod>>,
}

impl Simulation {
    /// Lists everything that a cycle reads. A nominated pod counts on its node.
    ///
    /// # Errors
    /// If a list fails or has an unreadable object.
    pub fn load(client: &kube::Client, config: Config) -> BoxFuture<'_, Result<Self, kube::Error>> {
        Box::pin(async move {
            let mut cache = Cache::default();
            let (surroundings, pending) = fill(client, &mut cache, "").await?;
            let mut simulation = Self {
                config,
                cache,
                pending,
            };
            for pod in surroundings.nominated {
                simulation.bind(&pod, &pod.nominated_node);
            }
            Ok(simulation)
        })
    }

    /// The pods that had neither a node nor a nomination when the cluster was read.
    pub fn pending(&self) -> &[Arc<Pod>] {
        &self.pending
    }

    /// The pods that are on a node, in no particular order.
    pub fn placed(&self) -> impl Iterator<Item = &Pod> {
        self.cache.pods()
    }

    /// A node by its name.
    pub fn node(&self, name: &str) -> Option<Arc<Node>> {
        let info = self.cache.snapshot().node_named(name)?;
        Some(info.node.clone())
    }

    /// The number of pods on a node.
    pub fn pod_count(&self, node: &str) -> usize {
        self.cache
            .snapshot()
            .node_named(node)
            .map_or(0, |info| info.pods.len())
    }

    /// Adds or replaces a node.
    pub fn set_node(&mut self, node: &Arc<Node>) {
        self.cache.set_node(node);
    }

    /// Removes a node with its pods, and returns those.
    pub fn remove_node(&mut self, name: &str) -> Vec<Arc<Pod>> {
        let info = self.cache.snapshot().node_named(name);
        let placed = info.into_iter().flat_map(|info| info.pods.iter());
        let pods = Vec::from_iter(placed.map(|placed| placed.pod.clone()));
        for pod in &pods {
            self.cache.remove_pod(pod.uid());
        }
        self.cache.remove_node(name);
        pods
    }

    /// Moves a pod to a node without any check.
    pub fn bind(&mut self, pod: &Pod, node: &str) {
        self.cache.set_pod(&with_node(pod, node));
    }

    /// Puts a pod that is on no node of the simulation on the first that passes the filters, and returns its name.
    /// A pod of another scheduler fits nowhere.
    pub fn place(&mut self, pod: &Pod, only_on: Option<&str>) -> Option<String> {
        let profile = self.config.profile(&pod.scheduler_name)?;
        let info = self.cache.prepare(&with_node(pod, ""), &profile.defaults);
        let node = {
            let snapshot = self.cache.snapshot();
            let state = look(snapshot, &info, profile).ok()?;
            let fits = |node: &&NodeInfo| state.filter(node, &WhatIf::default()).is_ok();
            let found = match only_on {
                Some(name) => snapshot.node_named(name).filter(fits),
                None => snapshot
                    .order()
                    .iter()
                    .map(|id| snapshot.node(*id))
                    .find(fits),
            };
            found?.node.name().to_string()
        };
        self.cache.assume(&info, &node);
        Some(node)
    }
}

fn with_node(pod: &Pod, node: &str) -> Arc<Pod> {
    let mut pod = pod.clone();
    pod.node_name = node.to_string();
    Arc::new(pod)
}
