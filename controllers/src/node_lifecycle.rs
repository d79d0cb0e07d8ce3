//! The node lifecycle controller: marks silent nodes as Unknown, taints nodes by their conditions, and adds the
//! `NoExecute` taints at a limited rate per zone.

mod metrics;
mod observer;
pub mod plan;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use client::{
    EventType, Index, Informer, Key, Queue, Recorder, Subscription, View, conditions, errors,
};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ObjectReference, Pod as WholePod};
use kube::Api;
use kube::api::{Patch, PatchParams};
use seams::lock;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};

use self::metrics::Metrics;
use self::observer::Observer;
use self::plan::health::{self, Health, Ready};
use self::plan::zones::{Count, Verdict, Zones};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, names_of};
use crate::node::Node;
use crate::note::{self, Note};
use crate::pod::{ConditionStatus, ConditionType, Pod};
use crate::steady_clock::SteadyClock;
use crate::taint::{self, NO_EXECUTE, NOT_READY, UNREACHABLE, taint as bare, taint_since};
use crate::taint_eviction::pods_on_nodes;

/// How often all nodes are looked at.
const MONITOR_PERIOD: Duration = Duration::from_secs(5);
/// How often nodes may be taken out of the queues of their zones.
const TAINT_PERIOD: Duration = Duration::from_millis(100);
/// Nodes that are looked at, and pods that are written, at a time.
const PARALLEL: usize = 8;
/// A new leader that finds more nodes than this records no `RegisteredNode` events for them.
const REGISTRATIONS_MAX: usize = 100;
/// The label of nodes whose trouble does not count for their zone.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";

/// What is to be looked at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wake {
    /// Taints and labels of a node.
    Node(String),
    /// A pod that was bound to a node.
    Pod(Key),
}

#[derive(Default)]
struct State {
    /// The nodes that were told as registered, by name, with their uid.
    known: BTreeMap<String, String>,
    /// Nodes whose pods still have to be marked as not ready.
    unmarked: HashSet<String>,
    zones: Zones,
}

/// The controller.
pub struct NodeLifecycle {
    context: Context,
    recorder: Recorder,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    observer: Arc<Observer>,
    /// For the zones' rate limits.
    clock: SteadyClock,
    on_node: Index<Pod>,
    state: Mutex<State>,
    /// There are nodes in the queues of zones.
    queued: Notify,
    metrics: Arc<Metrics>,
    _subscriptions: [Subscription; 2],
}

/// The taint of a node that is not ready, and the one that it no longer is.
fn taints(ready: Ready) -> Option<(&'static str, &'static str)> {
    match ready {
        Ready::True => None,
        Ready::False => Some((NOT_READY, UNREACHABLE)),
        Ready::Unknown => Some((UNREACHABLE, NOT_READY)),
    }
}

#[async_trait]
impl Controller for NodeLifecycle {
    type Key = Wake;

    fn start(context: &Context, queue: &Queue<Wake>) -> Self {
        let nodes = context.informers.of::<Node>();
        let pods = context.informers.of::<Pod>();
        let subscriptions = [
            nodes.wake(queue, |_, new| {
                new.map(|node| Wake::Node(node.name().to_owned()))
            }),
            pods.wake(queue, {
                let nodes = nodes.clone();
                move |old, new| {
                    let before = old.map_or("", |pod| pod.spec.node_name.as_str());
                    let bound =
                        new.filter(|pod| !["", before].contains(&pod.spec.node_name.as_str()));
                    let pod = bound?;
                    let node = nodes.get("", &pod.spec.node_name);
                    let is_ready = node.is_some_and(|node| Ready::of(&node) == Some(Ready::True));
                    (!is_ready).then(|| Wake::Pod(Key::of(&**pod)))
                }
            }),
        ];
        let state = State {
            zones: Zones::new(context.settings.eviction_rates),
            ..State::default()
        };
        Self {
            recorder: context.recorder("node-controller"),
            observer: Observer::shared(context),
            clock: context.steady_clock(),
            context: context.clone(),
            on_node: pods_on_nodes(&pods),
            nodes,
            pods,
            state: Mutex::new(state),
            queued: Notify::new(),
            metrics: Metrics::published(context),
            _subscriptions: subscriptions,
        }
    }

    fn workers(&self) -> usize {
        PARALLEL
    }

    async fn sync(&self, wake: &Wake) -> Result<Again, Error> {
        match wake {
            Wake::Node(name) => self.sync_node(name).await?,
            Wake::Pod(key) => self.sync_pod(key).await?,
        }
        Ok(Again::Done)
    }

    async fn background(&self, _: &Queue<Wake>) {
        let ticks = |period| {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        };
        let monitor = async {
            let mut ticks = ticks(MONITOR_PERIOD);
            loop {
                ticks.tick().await;
                self.monitor().await;
            }
        };
        let taint = async {
            let mut ticks = ticks(TAINT_PERIOD);
            loop {
                // Nodes come into the queues where all are looked at.
                if self.state().zones.is_idle() {
                    self.queued.notified().await;
                }
                ticks.tick().await;
                self.taint_due().await;
            }
        };
        tokio::join!(monitor, taint);
    }

    fn urgent_keys(&self) -> Vec<Wake> {
        let mut nodes = self.nodes.list();
        nodes.retain(|node| Ready::of(node) != Some(Ready::True));
        let pods = nodes.iter().flat_map(|node| self.on_node.get(node.name()));
        let ready = pods.filter(|pod| pod.is_ready());
        ready.map(|pod| Wake::Pod(Key::of(&*pod))).collect()
    }

    fn resync_keys(&self) -> Vec<Wake> {
        names_of(&self.nodes).into_iter().map(Wake::Node).collect()
    }
}

impl NodeLifecycle {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn api(&self) -> Api<Node> {
        Api::all(self.context.client.clone())
    }

    /// Brings taints and labels of a node to what its conditions and labels mean.
    async fn sync_node(&self, name: &str) -> Result<(), Error> {
        let Some(node) = self.nodes.get("", name) else {
            return Ok(());
        };
        let now = self.context.now();
        let (mut add, remove) = plan::no_schedule(&node);
        for one in &mut add {
            *one = taint_since(&one.key, &one.effect, now);
        }
        taint::change(&self.api(), &node, &add, &remove).await?;
        let labels = plan::stale_labels(&node);
        if !labels.is_empty() {
            let patch = Patch::Merge(json!({"metadata": {"labels": labels}}));
            let params = PatchParams::default();
            errors::if_found(self.api().patch(name, &params, &patch).await)?;
        }
        Ok(())
    }

    /// A pod that was bound to a node that is not ready is not ready either.
    async fn sync_pod(&self, key: &Key) -> Result<(), Error> {
        let Some(pod) = self.pods.get(&key.namespace, &key.name) else {
            return Ok(());
        };
        let node = self.nodes.get("", &pod.spec.node_name);
        let is_unready =
            node.is_some_and(|node| Ready::of(&node).is_some_and(|r| r != Ready::True));
        if is_unready {
            self.mark_unready(pod).await?;
        }
        Ok(())
    }

    /// Checks all nodes.
    async fn monitor(&self) {
        let nodes = self.nodes.list();
        let now = self.clock.now();
        self.register(&nodes, now);
        self.observer.refresh(&nodes).await;
        let checks = stream::iter(nodes.clone())
            .map(|node| {
                self.context
                    .tasks
                    .isolate(self.context.name, self.check(node))
            })
            .buffer_unordered(PARALLEL);
        let mut counts = BTreeMap::<String, Count>::new();
        let checked: Vec<_> = checks.collect().await;
        for (node, ready) in checked.into_iter().flatten().flatten() {
            if !node.has_label(EXCLUDED) {
                let count = counts.entry(plan::zone_of(&node)).or_default();
                match ready {
                    Some(Ready::True) => count.ready += 1,
                    _ => count.unready += 1,
                }
            }
        }
        self.metrics.update(&nodes, &counts);
        let verdict = self.state().zones.update(&counts, self.clock.now());
        match verdict {
            Verdict::Nothing => {}
            Verdict::EveryoneIsLost => {
                tracing::warn!("no node is ready; suspending pod eviction");
                let all = stream::iter(nodes);
                all.for_each_concurrent(PARALLEL, |node| self.mark_reachable(node))
                    .await;
            }
            Verdict::SomeoneIsBack => {
                tracing::info!("some nodes are ready again; resuming pod eviction");
                self.observer.reset();
            }
        }
    }

    /// Tells of nodes that came and went.
    fn register(&self, nodes: &[Arc<Node>], now: Timestamp) {
        let present: BTreeSet<&str> = nodes.iter().map(|node| node.name()).collect();
        let mut state = self.state();
        let is_quiet = state.known.is_empty() && nodes.len() > REGISTRATIONS_MAX;
        for node in nodes {
            state.zones.see(&plan::zone_of(node), now);
            let uid = node.uid().to_owned();
            if state.known.insert(node.name().to_owned(), uid).is_none() && !is_quiet {
                let name = node.name();
                self.tell(
                    name,
                    node.uid(),
                    "RegisteredNode",
                    format!("Registered Node {name} in Controller"),
                );
            }
        }
        let gone: Vec<_> = state
            .known
            .keys()
            .filter(|name| !present.contains(name.as_str()))
            .cloned()
            .collect();
        for name in gone {
            let uid = state.known.remove(&name).unwrap_or_default();
            state.unmarked.remove(&name);
            state.zones.unqueue(&name);
            self.tell(
                &name,
                &uid,
                "RemovingNode",
                format!("Removing Node {name} from Controller"),
            );
        }
    }

    fn tell(&self, name: &str, uid: &str, reason: &str, event: String) {
        let reference = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Node".to_owned()),
            name: Some(name.to_owned()),
            uid: Some(uid.to_owned()),
            ..ObjectReference::default()
        };
        let message = format!("Node {name} event: {event}");
        self.recorder
            .event(&reference, EventType::Normal, reason, message);
    }

    /// Checks a node; none if its conditions could not be written, so that it does not count.
    async fn check(&self, node: Arc<Node>) -> Option<(Arc<Node>, Option<Ready>)> {
        let name = node.name();
        let is_silent =
            Ready::of(&node) == Some(Ready::Unknown) || self.observer.is_silent(&node).await;
        let now = self.context.now();
        let health = health::check(&node, is_silent, now);
        if let Some(conditions) = &health.write {
            let conditions = conditions.iter().map(|one| json!(one)).collect();
            let patch = Patch::Strategic(json!({
                "metadata": {"resourceVersion": node.metadata.resource_version},
                "status": conditions::patch(node.condition_types(), conditions),
            }));
            // A node that was written meanwhile is alive, or looked at again soon.
            if let Err(error) = self
                .api()
                .patch_status(name, &PatchParams::default(), &patch)
                .await
            {
                tracing::debug!(node = name, %error, "cannot update the node's conditions");
                return None;
            }
        }
        self.follow(&node, &health, now).await;
        Some((node, health.current))
    }

    /// Does what a node's health means for its taints and pods.
    async fn follow(&self, node: &Arc<Node>, health: &Health, now: Timestamp) {
        let Some(current) = health.current else {
            return;
        };
        let name = node.name();
        let Some((wanted, other)) = taints(current) else {
            return self.recovered(node).await;
        };
        if node.has_taint(other, NO_EXECUTE) {
            // Its pods are leaving already: only the reason changes.
            let mut taints = node.spec.taints.iter();
            let old = taints.find(|one| one.key == other && one.effect == NO_EXECUTE);
            let since = old
                .and_then(|old| old.time_added.as_ref())
                .map_or(now, |time| time.0);
            let add = [taint_since(wanted, NO_EXECUTE, since)];
            self.swap(node, &add, &[bare(other, NO_EXECUTE)]).await;
        } else if !node.has_taint(wanted, NO_EXECUTE) {
            self.state()
                .zones
                .queue(&plan::zone_of(node), name, self.clock.now());
            self.queued.notify_one();
        }
        let is_new = health.observed == Ready::True;
        if is_new {
            let message = format!("Node {name} status is now: NodeNotReady");
            let note = Note::normal("NodeNotReady", message);
            note::tell(&self.recorder, &**node, [note]);
        }
        // Fencing marks a node as not ready before this controller does.
        let is_off = current == Ready::Unknown && node.has_taint(taint::OUT_OF_SERVICE, NO_EXECUTE);
        if is_new || is_off || self.state().unmarked.contains(name) {
            let pods = stream::iter(self.on_node.get(name));
            let marked = pods.map(|pod| self.mark_unready(pod));
            let marked: Vec<_> = marked.buffer_unordered(PARALLEL).collect().await;
            if marked.iter().all(Result::is_ok) {
                self.state().unmarked.remove(name);
            } else {
                self.state().unmarked.insert(name.to_owned());
            }
        }
    }

    async fn recovered(&self, node: &Arc<Node>) {
        self.state().unmarked.remove(node.name());
        self.mark_reachable(node.clone()).await;
    }

    async fn mark_reachable(&self, node: Arc<Node>) {
        self.state().zones.unqueue(node.name());
        let taints = [bare(UNREACHABLE, NO_EXECUTE), bare(NOT_READY, NO_EXECUTE)];
        self.swap(&node, &[], &taints).await;
    }

    async fn swap(
        &self,
        node: &Node,
        add: &[k8s_openapi::api::core::v1::Taint],
        remove: &[k8s_openapi::api::core::v1::Taint],
    ) -> bool {
        let done = taint::change(&self.api(), node, add, remove).await;
        if let Err(error) = &done {
            tracing::warn!(node = node.name(), %error, "cannot update the node's taints");
        }
        done.is_ok()
    }

    /// Taints the nodes whose turn it is.
    async fn taint_due(&self) {
        let now = self.context.now();
        // A node that seems ready stays in its queue: the informer may not have seen yet what was just
        // written. One that is ready again, or gone, is taken out where all are looked at.
        let due = self.state().zones.due(self.clock.now(), |name| {
            let node = self.nodes.get("", name)?;
            let taints = taints(Ready::of(&node)?)?;
            Some((node, taints))
        });
        for (node, (wanted, other)) in due {
            let add = [taint_since(wanted, NO_EXECUTE, now)];
            if self.swap(&node, &add, &[bare(other, NO_EXECUTE)]).await {
                self.metrics.evicted(&node);
                self.state().zones.unqueue(node.name());
            }
        }
    }

    /// Takes back a pod's word that it is ready.
    async fn mark_unready(&self, pod: Arc<Pod>) -> Result<(), kube::Error> {
        let ready = pod.condition(&ConditionType::Ready);
        if ready.is_none_or(|ready| ready.status == ConditionStatus::False) {
            return Ok(());
        }
        let api: Api<WholePod> = Api::namespaced(self.context.client.clone(), pod.namespace());
        let condition = json!({
            "type": "Ready",
            "status": "False",
            "lastTransitionTime": self.context.now().to_string(),
        });
        let patch = Patch::Strategic(json!({
            "metadata": {"uid": pod.metadata.uid},
            "status": conditions::patch(pod.condition_types(), vec![condition]),
        }));
        let marked = api
            .patch_status(pod.name(), &PatchParams::default(), &patch)
            .await;
        if marked.as_ref().is_err_and(errors::is_not_found) {
            return Ok(());
        }
        let note = Note::warning("NodeNotReady", "Node is not ready");
        note::tell(&self.recorder, &*pod, [note]);
        marked.map(|_| ())
    }
}

#[cfg(test)]
mod clock_tests;
#[cfg(test)]
mod tests;
