//! Gives nodes their blocks of pod addresses.

pub mod plan;
pub mod ranges;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard};

use api::values::ip::{CLUSTER_CIDR_ANNOTATION, Cidr};
use async_trait::async_trait;
use client::pod_encryption::MODE_ANNOTATION;
use client::{Informer, Queue, Recorder, Subscription, View, errors};
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams};
use seams::lock;
use serde_json::json;
use tokio::sync::OnceCell;

use self::plan::{Pool, PoolError};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, names_of};
use crate::node::Node;
use crate::note::{self, Note};

/// How often a write is tried before the block is given back.
const ATTEMPTS: usize = 3;

/// From which blocks nodes get theirs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Settings {
    /// The cluster's ranges in the order of their use, with the length of the nodes' prefixes; none: no
    /// addresses are given.
    pub cluster: Vec<(Cidr, u8)>,
    /// Blocks of Services, which are left out.
    pub services: Vec<Cidr>,
}

impl Settings {
    /// The pools.
    pub fn pools(&self) -> Result<Vec<Pool>, PoolError> {
        let pools = self.cluster.iter().map(|(cluster, bits)| {
            let mut pool = Pool::new(*cluster, *bits)?;
            for block in &self.services {
                // A block elsewhere is not in the way.
                let _ = pool.occupy(block);
            }
            Ok(pool)
        });
        let pools = pools.collect::<Result<Vec<Pool>, PoolError>>()?;
        plan::validate(&pools)?;
        Ok(pools)
    }
}

/// The controller. Keys are names of nodes.
pub struct NodeIpam {
    context: Context,
    recorder: Recorder,
    nodes: Informer<Node>,
    pools: Arc<Mutex<Vec<Pool>>>,
    /// The nodes that were given blocks which the cache does not show yet, by uid.
    given: Arc<Mutex<HashSet<String>>>,
    /// The nodes for which no block was left, by name. They are synced again when one is released.
    waiting: Arc<Mutex<HashSet<String>>>,
    is_filled: OnceCell<()>,
    _subscriptions: [Subscription; 2],
}

#[async_trait]
impl Controller for NodeIpam {
    type Key = String;

    fn start(context: &Context, queue: &Queue<String>) -> Self {
        let nodes = context.informers.of::<Node>();
        let pools = context.settings.node_ipam.pools().unwrap_or_else(|error| {
            tracing::error!(%error, "cannot allocate podCIDRs; check the cluster CIDR and node mask size");
            Vec::new()
        });
        let pools = Arc::new(Mutex::new(pools));
        let given = Arc::<Mutex<HashSet<String>>>::default();
        let waiting = Arc::<Mutex<HashSet<String>>>::default();
        let changes = nodes.wake(queue, |_, new| new.map(|node| node.name().to_owned()));
        // Never replayed: the range of a node that was deleted earlier may be in use again.
        let deletions = nodes.on_later_change({
            let waiting = waiting.clone();
            let (queue, pools, given) = (queue.clone(), pools.clone(), given.clone());
            move |old, new| {
                if let (Some(node), None) = (old, new) {
                    lock(&given).remove(node.uid());
                    let mut pools = lock(&pools);
                    if let Err(error) = plan::release(&mut pools, node.name(), &node.pod_cidrs()) {
                        tracing::debug!(error, "cannot release the node's podCIDR");
                    }
                    let mut waiting = lock(&waiting);
                    waiting.remove(node.name());
                    if !node.pod_cidrs().is_empty() {
                        waiting.iter().for_each(|name| queue.add(name.clone()));
                    }
                }
            }
        });
        Self {
            recorder: context.recorder("cidrAllocator"),
            context: context.clone(),
            nodes,
            pools,
            given,
            waiting,
            is_filled: OnceCell::new(),
            _subscriptions: [changes, deletions],
        }
    }

    async fn sync(&self, name: &String) -> Result<Again, Error> {
        let Some(node) = self.nodes.get("", name) else {
            return Ok(Again::Done);
        };
        if node.metadata.deletion_timestamp.is_some() || self.pools().is_empty() {
            return Ok(Again::Done);
        }
        let blocks = node.pod_cidrs();
        if blocks.is_empty() {
            self.is_filled.get_or_try_init(|| self.fill()).await?;
            // Another one for a node whose cache does not show the first yet would be missing elsewhere for a
            // while.
            let is_given = lock(&self.given).contains(node.uid());
            if !is_given && let Some(blocks) = self.allocate(&node) {
                self.give(&node, &blocks).await?;
                lock(&self.given).insert(node.uid().to_owned());
            }
        } else {
            lock(&self.given).remove(node.uid());
            // A podCIDR from outside the cluster CIDR is immutable, so a retry cannot help.
            if let Err(error) = plan::occupy(&mut self.pools(), name, &blocks) {
                tracing::debug!(node = name, error, "cannot reserve the node's podCIDR");
            }
            self.update_annotation(&node).await?;
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<String> {
        names_of(&self.nodes)
    }
}

impl NodeIpam {
    fn pools(&self) -> MutexGuard<'_, Vec<Pool>> {
        lock(&self.pools)
    }

    fn api(&self) -> Api<Node> {
        Api::all(self.context.client.clone())
    }

    /// Takes what nodes have, as the store knows it: the last leader may have given blocks that a cache
    /// does not show yet.
    async fn fill(&self) -> Result<(), Error> {
        let nodes = client::lenient::list(&self.api(), &ListParams::default()).await?;
        for node in &nodes.items {
            if let Err(error) = plan::occupy(&mut self.pools(), node.name(), &node.pod_cidrs()) {
                tracing::warn!(
                    node = node.name(),
                    error,
                    "cannot reserve the node's podCIDR"
                );
            }
        }
        Ok(())
    }

    /// Takes blocks for a node. If none are left it waits, with one event and no retries: thousands
    /// of hollow nodes may be in that state.
    fn allocate(&self, node: &Node) -> Option<Vec<Cidr>> {
        // Held until the node is on the list, so that a release in between is not missed.
        let mut pools = self.pools();
        let mut waiting = lock(&self.waiting);
        match plan::allocate(&mut pools) {
            Ok(blocks) => {
                waiting.remove(node.name());
                Some(blocks)
            }
            Err(error) => {
                if waiting.insert(node.name().to_owned()) {
                    self.tell(node, "CIDRNotAvailable");
                    if waiting.len() == 1 {
                        tracing::warn!(node = node.name(), %error, "the cluster CIDR is exhausted");
                    }
                }
                None
            }
        }
    }

    fn annotation(&self, node: &Node) -> String {
        let cluster = self.context.settings.node_ipam.cluster.iter();
        ranges::annotation(node, &Vec::from_iter(cluster.map(|(range, _)| *range)))
    }

    /// A node without the annotation does not get it: that could make a network it lives with count as an overlap.
    async fn update_annotation(&self, node: &Node) -> Result<(), Error> {
        let wanted = self.annotation(node);
        if node
            .annotation(CLUSTER_CIDR_ANNOTATION)
            .is_none_or(|it| it == wanted)
        {
            return Ok(());
        }
        let patch = Patch::Strategic(
            json!({"metadata": {"uid": node.uid(), "annotations": {CLUSTER_CIDR_ANNOTATION: wanted}}}),
        );
        match self
            .api()
            .patch(node.name(), &PatchParams::default(), &patch)
            .await
        {
            Err(error) if !errors::is_not_found(&error) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn give(&self, node: &Node, blocks: &[Cidr]) -> Result<(), Error> {
        let texts: Vec<_> = blocks.iter().map(Cidr::canonical).collect();
        let mut annotations = json!({CLUSTER_CIDR_ANNOTATION: self.annotation(node)});
        // In the same write, so that no pod of a new node sends plain text first.
        if let Some(mode) = self.context.settings.pod_encryption {
            annotations[MODE_ANNOTATION] = json!(mode);
        }
        // Refused if the node got one meanwhile: they never change.
        let patch = Patch::Strategic(json!({
            "metadata": {"annotations": annotations},
            "spec": {"podCIDR": texts.first(), "podCIDRs": texts},
        }));
        let (mut last, mut may_be_written) = (None, false);
        for _ in 0..ATTEMPTS {
            match self
                .api()
                .patch(node.name(), &PatchParams::default(), &patch)
                .await
            {
                Ok(_) => return Ok(()),
                Err(error) => {
                    let is_final = errors::is_not_found(&error) || errors::is_invalid(&error);
                    let is_unknown = errors::status(&error)
                        .is_none_or(|status| status.reason.ends_with("Timeout"));
                    may_be_written = !is_final && (may_be_written || is_unknown);
                    last = Some(error);
                    if is_final {
                        break;
                    }
                }
            }
        }
        let Some(error) = last else { return Ok(()) };
        self.tell(node, "CIDRAssignmentFailed");
        // If nobody knows whether it was written, the block stays taken until the node shows it.
        if !may_be_written {
            let texts: Vec<_> = texts.iter().map(String::as_str).collect();
            let _ = plan::release(&mut self.pools(), node.name(), &texts);
        }
        Err(error.into())
    }

    fn tell(&self, node: &Node, status: &'static str) {
        let message = format!("Node {} status is now: {status}", node.name());
        note::tell(&self.recorder, node, [Note::normal(status, message)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::Row;
    use crate::testing::{Cluster, ManualCluster, eventually};

    #[tokio::test]
    async fn nodes_are_listed_only_before_the_first_allocation() {
        let world = ManualCluster::start::<NodeIpam>("node-controller").await;
        for (name, block) in [
            ("a", Some("10.244.0.0/24")),
            ("b", Some("10.244.1.0/24")),
            ("c", None),
        ] {
            let node = json!({"metadata": {"name": name}, "spec": {"podCIDR": block}});
            world.create("/api/v1/nodes", node).await;
        }
        let mut settings = crate::Settings::default();
        settings.node_ipam.cluster = vec![(Cidr::parse("10.244.0.0/16").unwrap(), 24)];
        let ipam = world.controller::<NodeIpam>().await;
        *ipam.pools() = settings.node_ipam.pools().unwrap();
        ipam.sync(&"a".to_string()).await.unwrap();
        assert!(!ipam.is_filled.initialized());
        ipam.sync(&"c".to_string()).await.unwrap();
        let node = ipam.api().get("c").await.unwrap();
        assert_eq!(node.pod_cidrs(), ["10.244.2.0/24"]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_waits_for_a_block_until_one_is_released() {
        let cluster = Cluster::start().await;
        let mut settings = crate::Settings::default();
        settings.node_ipam.cluster = vec![(Cidr::parse("10.244.0.0/24").unwrap(), 24)];
        cluster.run_with(&[Row::of::<NodeIpam>("ipam", "node-controller")], settings);
        let server = &cluster.server;
        let create = async |name: &str| {
            let node = json!({"metadata": {"name": name}}).to_string();
            server.create("/api/v1/nodes", &node).await.ok();
        };
        let nodes: Api<Node> = Api::all(cluster.admin.clone());
        let block = async |name: &str| {
            eventually(name, async || nodes.get(name).await.unwrap().spec.pod_cidr).await
        };
        create("a").await;
        assert_eq!(block("a").await, "10.244.0.0/24");
        let node: k8s_openapi::api::core::v1::Node =
            Api::all(cluster.admin.clone()).get("a").await.unwrap();
        let annotations = node.metadata.annotations.unwrap();
        assert_eq!(annotations[CLUSTER_CIDR_ANNOTATION], "10.244.0.0/24");
        create("b").await;
        server
            .watch_until("/api/v1/events?watch=1", "CIDRNotAvailable")
            .await;
        server.ask("DELETE", "/api/v1/nodes/a", "").await.ok();
        assert_eq!(block("b").await, "10.244.0.0/24");
    }
}
