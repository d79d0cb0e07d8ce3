//! Pod garbage collection: pods that no node and no controller will ever remove.

mod missing_nodes;
mod plan;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Queue, Subscription, View, conditions, errors};
use futures::StreamExt;
use futures::stream;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};
use seams::lock;
use serde_json::json;
use tokio::time::sleep;

use self::missing_nodes::MissingNodes;
use self::plan::{Quarantine, Reason};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::node::Node;
use crate::pod::{ConditionStatus, ConditionType, Pod, WrittenPod};
use crate::standby::Waits;
use crate::steady_clock::SteadyClock;

/// How often pods are looked at.
const PERIOD: Duration = Duration::from_secs(20);
/// Requests at a time.
const REQUESTS: usize = 16;

/// Keeps a long scan out of a term's first seconds. Nodes that are out of service do not wait for it.
fn scan_delay(pods: usize) -> Duration {
    match pods {
        ..10_000 => Duration::ZERO,
        _ => PERIOD / 4,
    }
}

/// Removes pods.
pub(crate) struct PodGc {
    context: Context,
    pods: Informer<Pod>,
    nodes: Informer<Node>,
    clock: SteadyClock,
    quarantine: Mutex<Quarantine>,
    missing: Arc<Waits<MissingNodes>>,
    _subscriptions: [Subscription; 2],
}

#[async_trait]
impl Controller for PodGc {
    /// There is one thing to do.
    type Key = ();

    fn start(context: &Context, queue: &Queue<()>) -> Self {
        let pods = context.informers.of::<Pod>();
        let nodes = context.informers.of::<Node>();
        // The replacement of a fenced node's StatefulSet pod should not wait for the period.
        let is_off = |node: &Arc<Node>| plan::is_out_of_service(node);
        let subscriptions = [
            nodes.wake(queue, move |old, new| {
                (new.is_some_and(is_off) && !old.is_some_and(is_off)).then_some(())
            }),
            pods.wake(queue, {
                let nodes = nodes.clone();
                move |old, new| {
                    let was_deleted = old.is_some_and(|pod| pod.is_deleted());
                    let pod = new.filter(|pod| pod.is_deleted() && !was_deleted)?;
                    is_off(&nodes.get("", &pod.spec.node_name)?).then_some(())
                }
            }),
        ];
        Self {
            context: context.clone(),
            pods,
            nodes,
            _subscriptions: subscriptions,
            clock: context.steady_clock(),
            quarantine: Mutex::default(),
            missing: Waits::shared(context, MissingNodes::new(&context.informers)),
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn background(&self, queue: &Queue<()>) {
        let delay = scan_delay(self.pods.len());
        loop {
            queue.add_after((), delay);
            sleep(PERIOD).await;
        }
    }

    async fn sync(&self, (): &()) -> Result<Again, Error> {
        let (pods, nodes) = (self.pods.list(), self.nodes.list());
        let now = self.clock.now();
        let ripe = {
            let mut quarantine = lock(&self.quarantine);
            quarantine.look(&pods, &nodes, now, |node| {
                let elapsed = self.missing.elapsed(&node.to_string()).remove(node);
                elapsed.map(|elapsed| self.clock.ago(elapsed))
            })
        };
        let mut gone = BTreeSet::new();
        let api = Api::<Node>::all(self.context.client.clone());
        for name in ripe {
            if api.get_metadata_opt(&name).await?.is_none() {
                gone.insert(name);
            }
        }
        let threshold = self.context.settings.terminated_pod_threshold;
        let removals = plan::removals(&pods, &nodes, &gone, threshold);
        let removed = stream::iter(removals).map(|(pod, reason)| self.remove(pod, reason));
        let failures: Vec<Error> = removed
            .buffer_unordered(REQUESTS)
            .filter_map(async |one| one.err())
            .collect()
            .await;
        failures.into_iter().next().map_or(Ok(Again::Done), Err)
    }

    fn resync_keys(&self) -> Vec<()> {
        // A timer syncs every key.
        Vec::new()
    }
}

impl PodGc {
    /// Says that a pod has failed, unless it has ended, and deletes it at once.
    async fn remove(&self, pod: Arc<Pod>, reason: Reason) -> Result<(), Error> {
        let (namespace, name) = (pod.namespace(), pod.name());
        tracing::info!(
            namespace,
            name,
            reason = reason.as_str(),
            "garbage collecting a pod"
        );
        let api = Api::<WrittenPod>::namespaced(self.context.client.clone(), namespace);
        let removed = async {
            if plan::is_to_fail(&pod) {
                let patch = Patch::Strategic(self.failure(&pod, reason));
                api.patch_status(name, &PatchParams::default(), &patch)
                    .await?;
            }
            let params = DeleteParams::default().grace_period(0);
            let params = params.preconditions(pod.only_this());
            api.delete(name, &params).await
        };
        errors::if_unchanged(removed.await)?;
        Ok(())
    }

    fn failure(&self, pod: &Pod, reason: Reason) -> serde_json::Value {
        let generation = pod.metadata.generation;
        let mut status = json!({});
        if reason == Reason::Orphaned {
            let known = pod.condition(&ConditionType::DisruptionTarget);
            let holds = known.is_some_and(|known| known.status == ConditionStatus::True);
            let mut condition = json!({
                "type": "DisruptionTarget",
                "status": "True",
                "reason": "DeletionByPodGC",
                "message": "PodGC: node no longer exists",
                "observedGeneration": generation,
            });
            if !holds {
                let now = self.context.now();
                condition["lastTransitionTime"] =
                    json!(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(now));
            }
            status = conditions::patch(pod.condition_types(), vec![condition]);
        }
        status["phase"] = json!("Failed");
        status["observedGeneration"] = json!(generation);
        json!({"metadata": {"uid": pod.uid()}, "status": status})
    }
}

#[cfg(test)]
mod tests;
