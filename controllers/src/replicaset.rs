//! ReplicaSets and ReplicationControllers: so many pods of one template.

mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, Subscription, View as _};
use k8s_openapi::api::apps::v1::ReplicaSetStatus;
use serde_json::json;

use crate::adoption::{self, Owned, Selects};
use crate::apps::{ReplicaSet, ReplicaSetSpec, ReplicationController};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of, keys_where};
use crate::expectations::UNSEEN;
use crate::node::Node;
use crate::pace::Pace;
use crate::pod::Pod;
use crate::pod_control::{PodControl, pod_of, slow_start};
use crate::service_endpoints::is_withdrawal;
use crate::status;
use plan::Scale;

/// A kind that keeps so many pods.
pub trait Replicated: Owned + Selects {
    /// The source of its events.
    const COMPONENT: &'static str;
    /// Whether its status tells how many pods are on their way out.
    const COUNTS_TERMINATING: bool;
    /// What is wanted.
    fn spec(&self) -> &ReplicaSetSpec;
    /// What is.
    fn status(&self) -> &ReplicaSetStatus;
}

impl Replicated for ReplicaSet {
    const COMPONENT: &'static str = "replicaset-controller";
    const COUNTS_TERMINATING: bool = true;

    fn spec(&self) -> &ReplicaSetSpec {
        &self.spec
    }

    fn status(&self) -> &ReplicaSetStatus {
        &self.status
    }
}

impl Replicated for ReplicationController {
    const COMPONENT: &'static str = "replication-controller";
    const COUNTS_TERMINATING: bool = false;

    fn spec(&self) -> &ReplicaSetSpec {
        &self.spec
    }

    fn status(&self) -> &ReplicaSetStatus {
        &self.status
    }
}

/// Keeps the pods of all sets of a kind.
pub struct Replication<S> {
    context: Context,
    control: PodControl,
    sets: Informer<S>,
    /// Sets by their own controller.
    siblings: Index<S>,
    pods: Informer<Pod>,
    by_controller: Index<Pod>,
    /// Read only when scaling down, so their changes wake nothing.
    nodes: Informer<Node>,
    pace: Arc<Pace>,
    _subscriptions: [Subscription; 4],
}

#[async_trait]
impl<S: Replicated> Controller for Replication<S> {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let control = PodControl::new(context, S::COMPONENT);
        let sets = context.informers.of::<S>();
        let pods = context.informers.of::<Pod>();
        let (saw, forget) = (control.expectations.clone(), control.expectations.clone());
        let pace = Arc::new(Pace::default());
        let subscriptions = [
            control.watch_losses::<S>(&pods, |_| ""),
            adoption::wake_changed(&sets, queue, move |set| forget.forget(set.uid())),
            adoption::wake_owners(&pods, &sets, queue, move |pod| saw.saw(pod)),
            expedite_losses(&pods, sets.clone(), pace.clone(), queue),
        ];
        Self {
            context: context.clone(),
            control,
            siblings: adoption::index_by_controller(&sets),
            by_controller: adoption::index_by_controller(&pods),
            nodes: context.informers.of(),
            sets,
            pods,
            pace,
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        if let Some(pause) = self.pace.remaining(key) {
            return Ok(Again::Deferred(pause));
        }
        let Some(set) = self.sets.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let is_hasty = seams::Mutant::CreateWithoutExpectation.is_planted();
        let is_current = is_hasty || self.control.is_seen(&*set, &self.pods);
        let candidates = adoption::candidates(&self.by_controller, &*set);
        let is_match = |pod: &Pod| set.selector().matches(pod.metadata.labels.as_ref());
        let is_leaving = |pod: &Pod| {
            pod.is_terminating() && adoption::is_controlled_by(pod, &*set) && is_match(pod)
        };
        let leaving = candidates.iter().filter(|pod| is_leaving(pod)).count();
        let active = candidates.into_iter().filter(|pod| pod.is_active());
        let active = adoption::claim_all(&self.context.client, &*set, active, is_match).await?;
        self.pace.record(key, active.len());
        let mut managed = Ok(());
        let is_short =
            usize::try_from(set.spec().replicas).is_ok_and(|wanted| active.len() < wanted);
        let wait = match is_current {
            true => self.control.backoff(&*set, "").filter(|_| is_short),
            false => Some(UNSEEN),
        };
        if wait.is_none() && !set.is_deleted() {
            managed = self.manage(&set, &active).await;
            // The status write below would give the informer time to catch up.
            if is_hasty && is_short && managed.is_ok() {
                return Ok(Again::After(std::time::Duration::ZERO));
            }
        }
        let now = self.context.now();
        let status = plan::status(
            set.spec(),
            set.status(),
            set.meta().generation.unwrap_or(0),
            &active,
            S::COUNTS_TERMINATING.then_some(leaving),
            managed.as_ref().err().map(Error::message),
            now,
        );
        status::write(
            &self.context.client,
            &*set,
            set.status(),
            &status,
            json!({}),
        )
        .await?;
        managed?;
        let next = plan::next_check(set.spec(), &status, &active, now);
        Ok(next.map_or(Again::Done, Again::after).or_after(wait))
    }

    async fn background(&self, _: &Queue<Key>) {
        self.control.prune_backoffs().await;
    }

    fn urgent_keys(&self) -> Vec<Key> {
        keys_where(&self.sets, |set| {
            set.status().observed_generation != set.meta().generation
                || set.status().replicas != set.spec().replicas
        })
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.sets)
    }

    fn creates_in(key: &Key) -> Option<&str> {
        Some(&key.namespace)
    }
}

/// Syncs a set at once when it loses a ready pod, since a rollout goes by its count of available
/// pods. The deletions of a set that is scaling down stay batched.
fn expedite_losses<S: Replicated>(
    pods: &Informer<Pod>,
    sets: Informer<S>,
    pace: Arc<Pace>,
    queue: &Queue<Key>,
) -> Subscription {
    pods.wake(queue, move |old, new| -> Option<Key> {
        let pod: &Pod = old?.as_ref();
        if !is_withdrawal(Some(pod), new.map(|new| &**new)) {
            return None;
        }
        let set = sets.get(pod.namespace(), &pod.controller()?.name)?;
        if set.status().replicas > set.spec().replicas {
            return None;
        }
        let key = Key::of(&*set);
        pace.expedite(&key);
        Some(key)
    })
}

impl<S: Replicated> Replication<S> {
    /// Puts the number of pods right.
    async fn manage(&self, set: &S, active: &[Arc<Pod>]) -> Result<(), Error> {
        let related = || self.related(set);
        let node = |name: &str| self.nodes.get("", name);
        match plan::scale(set.spec(), active, related, node, self.context.now()) {
            Scale::Keep => Ok(()),
            Scale::Create(count) => {
                let body = pod_of(&set.spec().template, set).to_string();
                let create = |_| self.control.create(set, body.as_bytes());
                slow_start(count, create).await.1
            }
            Scale::Delete(pods) => {
                let deleted = pods.iter().map(|pod| self.control.delete(set, pod));
                let deleted = futures::future::join_all(deleted).await;
                deleted.into_iter().collect()
            }
        }
    }

    /// The pods of all sets of the set's own controller.
    fn related(&self, set: &S) -> Vec<Arc<Pod>> {
        let Some(owner) = set.controller() else {
            return Vec::new();
        };
        let siblings = self.siblings.get(&owner.uid).into_iter();
        siblings
            .flat_map(|set| self.by_controller.get(set.uid()))
            .collect()
    }
}
