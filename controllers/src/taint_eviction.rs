//! Evicts pods from nodes whose taints they do not bear, or not any longer.

pub mod plan;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;
use client::{
    EventType, Index, Informer, Key, Queue, Recorder, Subscription, View, conditions, errors,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ObjectReference, Pod as WholePod};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};
use seams::lock;
use serde_json::json;

use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::node::Node;
use crate::pod::{ConditionType, Pod};
use crate::steady_clock::SteadyClock;

const NAME: &str = "taint-eviction-controller";
/// The delay before a taint's time is written again.
const DATE_RETRY: std::time::Duration = std::time::Duration::from_secs(2);

/// What is to be looked at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wake {
    /// A node by name: all pods on it.
    Node(String),
    /// A pod.
    Pod(Key),
}

/// A pending eviction.
struct Scheduled {
    uid: String,
    /// Started when the pod was first seen on the tainted node.
    clock: SteadyClock,
}

/// The controller.
pub struct TaintEviction {
    context: Context,
    recorder: Recorder,
    queue: Queue<Wake>,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    on_node: Index<Pod>,
    scheduled: Mutex<HashMap<Key, Scheduled>>,
    _subscriptions: [Subscription; 2],
}

#[async_trait]
impl Controller for TaintEviction {
    type Key = Wake;

    fn start(context: &Context, queue: &Queue<Wake>) -> Self {
        let nodes = context.informers.of::<Node>();
        let pods = context.informers.of::<Pod>();
        let subscriptions = [
            nodes.wake(queue, |old, new| {
                let taints = |node: &Arc<Node>| -> Vec<_> {
                    plan::evicting(&node.spec.taints).cloned().collect()
                };
                let (before, after) = (old.map(taints), new.map(taints));
                let is_other = before.unwrap_or_default() != after.unwrap_or_default();
                let node = new.or(old).filter(|_| is_other);
                node.map(|node| Wake::Node(node.name().to_owned()))
            }),
            pods.wake(queue, {
                let nodes = nodes.clone();
                move |old, new| {
                    let is_moved = old.zip(new).is_none_or(|(old, new)| {
                        old.spec.node_name != new.spec.node_name
                            || old.spec.tolerations != new.spec.tolerations
                            || old.uid() != new.uid()
                    });
                    let pod = new.or(old).filter(|_| is_moved)?;
                    let node = nodes.get("", &pod.spec.node_name);
                    let is_tainted =
                        node.is_some_and(|node| plan::evicting(&node.spec.taints).next().is_some());
                    (new.is_none() || is_tainted).then(|| Wake::Pod(Key::of(&**pod)))
                }
            }),
        ];
        Self {
            recorder: context.recorder(NAME),
            context: context.clone(),
            queue: queue.clone(),
            on_node: pods_on_nodes(&pods),
            nodes,
            pods,
            scheduled: Mutex::default(),
            _subscriptions: subscriptions,
        }
    }

    fn workers(&self) -> usize {
        8
    }

    async fn sync(&self, wake: &Wake) -> Result<Again, Error> {
        match wake {
            Wake::Node(name) => {
                for pod in self.on_node.get(name) {
                    self.queue.add(Wake::Pod(Key::of(&*pod)));
                }
                Ok(Again::Done)
            }
            Wake::Pod(key) => self.sync_pod(key).await,
        }
    }

    fn urgent_keys(&self) -> Vec<Wake> {
        self.resync_keys()
    }

    fn resync_keys(&self) -> Vec<Wake> {
        let mut nodes = self.nodes.list();
        nodes.retain(|node| plan::evicting(&node.spec.taints).next().is_some());
        nodes
            .iter()
            .map(|node| Wake::Node(node.name().to_owned()))
            .collect()
    }
}

/// An index of pods by their node.
pub(crate) fn pods_on_nodes(pods: &Informer<Pod>) -> Index<Pod> {
    pods.index("node", |pod| match pod.spec.node_name.as_str() {
        "" => Vec::new(),
        name => vec![name.to_owned()],
    })
}

impl TaintEviction {
    fn scheduled(&self) -> MutexGuard<'_, HashMap<Key, Scheduled>> {
        lock(&self.scheduled)
    }

    async fn sync_pod(&self, key: &Key) -> Result<Again, Error> {
        let pod = self.pods.get(&key.namespace, &key.name);
        let node = pod
            .as_ref()
            .and_then(|pod| self.nodes.get("", &pod.spec.node_name));
        let (Some(pod), Some(node)) = (pod, node) else {
            self.cancel(key);
            return Ok(Again::Done);
        };
        if plan::evicting(&node.spec.taints).next().is_none() {
            self.cancel(key);
            return Ok(Again::Done);
        }
        let clock = self
            .scheduled()
            .get(key)
            .filter(|scheduled| scheduled.uid == pod.uid())
            .map_or_else(
                || self.context.steady_clock(),
                |scheduled| scheduled.clock.clone(),
            );
        let (seen, now) = (clock.started(), clock.now());
        let started = pod.status.start_time.as_ref().map(|time| time.0);
        let bound = pod.transition_time(&ConditionType::PodScheduled);
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let arrived = started.or(bound).or(created);
        let tolerations = &pod.spec.tolerations;
        let Some(at) = plan::leaves_at(tolerations, &node.spec.taints, arrived, seen) else {
            self.cancel(key);
            return Ok(Again::Done);
        };
        self.scheduled().insert(
            key.clone(),
            Scheduled {
                uid: pod.uid().into(),
                clock,
            },
        );
        let wait = at.duration_since(now);
        if let Ok(wait) = std::time::Duration::try_from(wait)
            && !wait.is_zero()
        {
            self.date_taints(&node, self.context.now()).await;
            return Ok(Again::After(wait));
        }
        if !pod.is_deleted() {
            self.tell(key, format!("Marking for deletion Pod {key}"));
            let why = "Taint manager: deleting due to NoExecute taint";
            evict(&self.context, &pod, "DeletionByTaintManager", why).await?;
        }
        self.scheduled().remove(key);
        Ok(Again::Done)
    }

    /// Gives the evicting taints of a node that lack a `timeAdded` one, as `kubectl taint` does not, so
    /// that the next leader goes on with the same clock. Eviction does not depend on it.
    async fn date_taints(&self, node: &Node, now: Timestamp) {
        let Some(taints) = plan::dated(&node.spec.taints, now) else {
            return;
        };
        let metadata = json!({"resourceVersion": node.metadata.resource_version});
        let patch = Patch::Merge(json!({"metadata": metadata, "spec": {"taints": taints}}));
        let (api, params) = (
            Api::<Node>::all(self.context.client.clone()),
            PatchParams::default(),
        );
        match api.patch(node.name(), &params, &patch).await {
            Ok(_) => {}
            // Another pod's sync was first, or the node has changed: the next sync sees which.
            Err(error) => {
                tracing::debug!(node = node.name(), %error, "cannot record when a taint was added");
                self.queue
                    .add_after(Wake::Node(node.name().to_owned()), DATE_RETRY);
            }
        }
    }

    /// A pod need not leave after all.
    fn cancel(&self, key: &Key) {
        if self.scheduled().remove(key).is_some() {
            self.tell(key, format!("Cancelling deletion of Pod {key}"));
        }
    }

    fn tell(&self, key: &Key, message: String) {
        let reference = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(key.namespace.to_string()),
            name: Some(key.name.to_string()),
            ..ObjectReference::default()
        };
        self.recorder.event(
            &reference,
            EventType::Normal,
            "TaintManagerEviction",
            message,
        );
    }
}

/// Says on a pod why a taint makes it go, and deletes it, unless it is gone.
pub(crate) async fn evict(
    context: &Context,
    pod: &Pod,
    reason: &str,
    message: &str,
) -> Result<(), Error> {
    let api: Api<WholePod> = Api::namespaced(context.client.clone(), pod.namespace());
    let condition = json!({
        "type": "DisruptionTarget",
        "status": "True",
        "reason": reason,
        "message": message,
        "lastTransitionTime": context.now().to_string(),
        "observedGeneration": pod.metadata.generation,
    });
    let patch = Patch::Strategic(json!({
        "metadata": {"uid": pod.uid()},
        "status": conditions::patch(pod.condition_types(), vec![condition]),
    }));
    let params = PatchParams::default();
    let marked = api.patch_status(pod.name(), &params, &patch).await;
    if errors::if_unchanged(marked)?.is_some() {
        let params = DeleteParams::default().preconditions(pod.only_this());
        errors::if_unchanged(api.delete(pod.name(), &params).await)?;
    }
    Ok(())
}
