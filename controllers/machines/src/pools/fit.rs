//! Asks the scheduler's filters how many nodes the pending pods need, and which nodes' pods fit elsewhere.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::View;
use controllers::apps::DaemonSet;
use scheduler::simulation::Simulation;
use scheduler::views::{Node, Pod};
use serde_json::{Value, json};

use super::blockers::belongs_to_node;
use super::plan::MAX_DRAINING;
use super::resource::NodeInfo;
use super::template::{HOSTNAME_LABEL, Template};
use super::tracker::Advice;

pub(super) const UNSCHEDULABLE: &str = "Unschedulable";
/// Pending pods per run.
const MAX_PODS: usize = 1000;
/// Underused nodes per pool and run.
const MAX_NODES: usize = 30;
/// Pods of a lower priority get no new node, as with cluster-autoscaler.
const PRIORITY_CUTOFF: i32 = -10;
/// The amount of every resource on a node of an unknown type.
const UNLIMITED: &str = "100Ti";

/// A pool.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Candidate {
    pub name: String,
    pub template: Template,
    /// `None` until a node of this type has joined.
    pub info: Option<NodeInfo>,
    pub machines: usize,
    /// How many machines it may add now.
    pub room: usize,
    /// How many it may remove.
    pub removable: usize,
    /// Machines whose nodes may not accept pods yet.
    pub upcoming: Vec<String>,
    pub underused: Vec<String>,
}

#[derive(Default)]
pub(super) struct Input {
    pub pools: Vec<Candidate>,
    pub pending: Vec<Arc<Pod>>,
    /// A pod of each DaemonSet.
    pub daemons: Vec<Pod>,
    /// Chooses the sample where there are too many pods or nodes, so that none is left out for good.
    pub seed: usize,
}

/// A pod of each DaemonSet. A quota limits pods but not templates, so a DaemonSet in a namespace of `with_quota` gets
/// the requests of its newest placed pod, and is left out if it has none.
pub(super) fn daemon_pods(
    sets: &[Arc<DaemonSet>],
    with_quota: &BTreeSet<&str>,
    simulation: &Simulation,
) -> Vec<Pod> {
    let mut admitted = Vec::from_iter(simulation.placed().filter(|pod| belongs_to_node(*pod)));
    admitted.sort_by_key(|pod| (&pod.metadata.creation_timestamp, pod.uid()));
    let by_owner = admitted
        .into_iter()
        .filter_map(|pod| Some(((pod.namespace(), pod.controller()?.uid.as_str()), pod)));
    let mut newest = BTreeMap::new();
    newest.extend(by_owner);
    let pods = sets.iter().filter_map(|set| {
        let mut pod = daemon_pod(set)?;
        if with_quota.contains(set.namespace()) {
            pod.requests = newest.get(&(set.namespace(), set.uid()))?.requests.clone();
        }
        Some(pod)
    });
    pods.collect()
}

fn daemon_pod(set: &DaemonSet) -> Option<Pod> {
    let mut pod = set.spec.template.value();
    // Limits become requests when a pod is created, not in its template.
    for path in ["/spec/containers", "/spec/initContainers"] {
        for container in pod
            .pointer_mut(path)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            let amounts = |kind: &str| {
                container["resources"][kind]
                    .as_object()
                    .cloned()
                    .unwrap_or_default()
            };
            let mut requests = amounts("limits");
            requests.extend(amounts("requests"));
            container["resources"] = json!({"requests": requests});
        }
    }
    pod["metadata"]["namespace"] = set.namespace().into();
    pod["metadata"]["uid"] = set.uid().into();
    client::from_value(pod).ok()
}

pub(super) fn advise(simulation: Simulation, mut input: Input) -> Advice {
    input.pending.retain(|pod| {
        let is_unschedulable = pod
            .scheduled
            .as_ref()
            .is_some_and(|one| one.reason == UNSCHEDULABLE);
        is_unschedulable
            && pod.priority >= PRIORITY_CUTOFF
            && !pod.is_terminating()
            && !belongs_to_node(&**pod)
    });
    input.pending = sample(&input.pending, MAX_PODS, input.seed);
    // First-fit decreasing, and the smallest type of node that helps.
    input
        .pending
        .sort_by_key(|pod| Reverse((pod.priority, pod.requests.cpu, pod.requests.memory)));
    input.pools.sort_by_cached_key(|pool| {
        let node = template_node(pool, "", &[]).map(|node| node.allocatable.clone());
        node.map(|has| {
            (
                has.scalars.iter().any(|(_, amount)| *amount > 0),
                has.cpu,
                has.memory,
            )
        })
    });
    let upcoming = input.pools.iter().flat_map(|pool| &pool.upcoming);
    let registered = Vec::from_iter(upcoming.filter_map(|name| simulation.node(name)));
    let mut run = Run {
        simulation,
        input: &input,
        needed: BTreeSet::new(),
    };
    let wanted = run.grow();
    let idle = if wanted.is_empty() {
        run.shrink(&registered)
    } else {
        BTreeSet::new()
    };
    Advice { wanted, idle }
}

fn sample<T: Clone>(items: &[T], limit: usize, seed: usize) -> Vec<T> {
    let (head, tail) = items.split_at(seed % items.len().max(1));
    tail.iter().chain(head).take(limit).cloned().collect()
}

/// A new node of the pool. What is unknown about it is assumed to suit the pending pods.
fn template_node(pool: &Candidate, name: &str, pending: &[Arc<Pod>]) -> Option<Arc<Node>> {
    let (mut labels, allocatable) = match &pool.info {
        Some(info) => (info.labels.clone(), json!(info.allocatable)),
        None => {
            let extended = pending
                .iter()
                .flat_map(|pod| &pod.requests.scalars)
                .map(|(name, _)| name.as_str());
            let resources = extended.chain(["cpu", "memory", "ephemeral-storage", "pods"]);
            let labels = BTreeMap::from([("kubernetes.io/os".to_string(), "linux".to_string())]);
            (
                labels,
                Value::from_iter(resources.map(|name| (name, UNLIMITED))),
            )
        }
    };
    labels.extend(pool.template.node_labels(&pool.name));
    labels.insert(HOSTNAME_LABEL.to_string(), name.to_string());
    let node = json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {"taints": pool.template.taints},
        "status": {"allocatable": allocatable},
    });
    client::from_value(node).ok().map(Arc::new)
}

struct Run<'a> {
    simulation: Simulation,
    input: &'a Input,
    /// The nodes that received a pod, and so must stay.
    needed: BTreeSet<String>,
}

impl Run<'_> {
    fn grow(&mut self) -> BTreeMap<String, usize> {
        let input = self.input;
        for pool in &input.pools {
            for name in &pool.upcoming {
                self.add_node(pool, name);
            }
        }
        let mut wanted = BTreeMap::new();
        for pod in &input.pending {
            if let Some(node) = self.simulation.place(pod, None) {
                self.needed.insert(node);
                continue;
            }
            for pool in &input.pools {
                let count: usize = wanted.get(&pool.name).copied().unwrap_or(pool.machines);
                if count >= pool.machines + pool.room {
                    continue;
                }
                // No real node can have this name.
                let name = format!("{}_{count}", pool.name);
                self.add_node(pool, &name);
                if self.simulation.place(pod, Some(&name)).is_some() {
                    wanted.insert(pool.name.clone(), count + 1);
                    break;
                }
                self.simulation.remove_node(&name);
            }
        }
        wanted
    }

    /// A node that has registered keeps its pods.
    fn add_node(&mut self, pool: &Candidate, name: &str) {
        let Some(node) = template_node(pool, name, &self.input.pending) else {
            return;
        };
        let is_new = self.simulation.node(name).is_none();
        self.simulation.set_node(&node);
        for daemon in self.input.daemons.iter().filter(|_| is_new) {
            let mut pod = daemon.clone();
            pod.metadata.uid = Some(format!("{}/{name}", daemon.uid()));
            self.simulation.place(&pod, Some(name));
        }
    }

    /// `registered` has the real nodes that `grow` replaced by their templates.
    fn shrink(&mut self, registered: &[Arc<Node>]) -> BTreeSet<String> {
        let input = self.input;
        // Running pods are not evicted for a node that may never work.
        for name in input.pools.iter().flat_map(|pool| &pool.upcoming) {
            if let Some(node) = self.simulation.node(name) {
                self.simulation.set_node(&Arc::new(Node {
                    pods: 0,
                    ..Node::clone(&node)
                }));
            }
        }
        for node in registered {
            self.simulation.set_node(node);
        }
        let mut idle = BTreeSet::new();
        for pool in &input.pools {
            let mut names = sample(&pool.underused, MAX_NODES, input.seed);
            names.sort_by_key(|name| self.simulation.pod_count(name));
            let emptied = names.into_iter().filter(|name| self.try_remove(name));
            idle.extend(emptied.take(pool.removable.min(MAX_DRAINING)));
        }
        idle
    }

    /// Removes a node if all its pods fit elsewhere, and otherwise changes nothing.
    fn try_remove(&mut self, name: &str) -> bool {
        let Some(node) = self
            .simulation
            .node(name)
            .filter(|_| !self.needed.contains(name))
        else {
            return false;
        };
        let pods = self.simulation.remove_node(name);
        let moving = pods
            .iter()
            .filter(|pod| !belongs_to_node(&***pod) && !pod.is_terminating());
        let targets: Option<Vec<String>> =
            moving.map(|pod| self.simulation.place(pod, None)).collect();
        let Some(targets) = targets else {
            self.simulation.set_node(&node);
            for pod in &pods {
                self.simulation.bind(pod, name);
            }
            return false;
        };
        self.needed.extend(targets);
        true
    }
}
