//! Finalizers that keep what is used: volumes, claims and VolumeAttributesClasses.

mod plan;

use std::sync::Arc;

use api::minor::Minor;
use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, ServedMinor, Subscription, View};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::VolumeAttributesClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, ListParams, PostParams};

use self::plan::{ATTRIBUTES_FINALIZER, CLAIM_FINALIZER, VOLUME_FINALIZER};
use super::{Claim, Volume, claim_keys, claim_name, is_pod_terminated};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};
use crate::fresh;
use crate::pod::Pod;

const UNUSED_GATE: &str = "PersistentVolumeClaimUnusedSinceTime";

/// Fetches an object as it was seen, and puts a finalizer on it or takes it off.
async fn change<K>(
    api: &Api<K>,
    seen: &impl View,
    finalizer: &str,
    change: plan::Change,
) -> Result<Again, Error>
where
    K: View<Meta = ObjectMeta> + Clone + std::fmt::Debug + serde::Serialize,
{
    let mut object = fresh::fetch(api, seen.meta()).await?;
    let finalizers = plan::changed(object.meta(), finalizer, change);
    object.meta_mut().finalizers = Some(finalizers);
    api.replace(seen.name(), &PostParams::default(), &object)
        .await?;
    Ok(Again::Done)
}

/// Wakes objects that lack the finalizer, or are going and have it.
fn wake_interesting<V: View<Meta = ObjectMeta>>(
    objects: &Informer<V>,
    queue: &Queue<Key>,
    finalizer: &'static str,
) -> Subscription {
    objects.wake(queue, move |_, new| {
        let object = new.filter(|object| plan::is_interesting(object.meta(), finalizer));
        object.map(|object| Key::of(&**object))
    })
}

/// Protects volumes while they are bound.
pub struct Volumes {
    client: kube::Client,
    volumes: Informer<Volume>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for Volumes {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let volumes = context.informers.of::<Volume>();
        Self {
            client: context.client.clone(),
            _subscription: wake_interesting(&volumes, queue, VOLUME_FINALIZER),
            volumes,
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(volume) = self.volumes.get("", &key.name) else {
            return Ok(Again::Done);
        };
        let is_used = volume.status.phase == "Bound";
        match plan::plan(&volume.metadata, VOLUME_FINALIZER, is_used) {
            None => Ok(Again::Done),
            Some(what) => {
                let api: Api<PersistentVolume> = Api::all(self.client.clone());
                change(&api, &*volume, VOLUME_FINALIZER, what).await
            }
        }
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.volumes)
    }
}

/// Protects claims while pods on nodes use them, and maintains their `Unused` condition.
pub struct Claims {
    context: Context,
    minor: ServedMinor,
    claims: Informer<Claim>,
    pods: Index<Pod>,
    _subscriptions: [Subscription; 2],
}

#[async_trait]
impl Controller for Claims {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let (claims, pods) = (
            context.informers.of::<Claim>(),
            context.informers.of::<Pod>(),
        );
        let subscriptions = [
            claims.wake(queue, |_, new| new.map(|claim| Key::of(&**claim))),
            pods.enqueue(queue, move |queue, old, new| {
                let is_replaced = |old: &&Arc<Pod>| new.is_none_or(|new| new.uid() != old.uid());
                let gone = old.filter(is_replaced);
                let changed = new.filter(|pod| old.is_none() || gone.is_some() || is_idle(pod));
                for pod in gone.into_iter().chain(changed) {
                    for volume in &pod.spec.volumes.claims {
                        queue.add(Key::new(pod.namespace(), &claim_name(pod, volume)));
                    }
                }
            }),
        ];
        Self {
            context: context.clone(),
            minor: context.informers.minor(),
            claims,
            pods: pods.index("claim", claim_keys),
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(claim) = self.claims.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let is_used =
            plan::may_go(&claim.metadata, CLAIM_FINALIZER) && self.is_used(&claim).await?;
        match plan::plan(&claim.metadata, CLAIM_FINALIZER, is_used) {
            None if self.minor.is_on(UNUSED_GATE) => self.sync_condition(&claim).await,
            None => Ok(Again::Done),
            Some(what) => change(&self.api(&claim), &*claim, CLAIM_FINALIZER, what).await,
        }
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.claims)
    }

    async fn background(&self, queue: &Queue<Key>) {
        if !self.minor.is_on(UNUSED_GATE) {
            self.minor.wait_for(Minor::V1_37).await;
            queue
                .sweep(self.resync_keys(), &self.context.sweep_budget)
                .await;
        }
    }
}

/// Whether a pod may have stopped using its claims.
fn is_idle(pod: &Pod) -> bool {
    is_pod_terminated(pod) || pod.spec.node_name.is_empty()
}

impl Claims {
    fn api(&self, claim: &Claim) -> Api<PersistentVolumeClaim> {
        Api::namespaced(self.context.client.clone(), claim.namespace())
    }

    async fn sync_condition(&self, claim: &Claim) -> Result<Again, Error> {
        // The informer suffices: if it lags, the pod's event corrects the condition.
        let known = self.pods.get(&claim.key());
        let is_used = known.iter().any(|pod| plan::needs_claim(pod, claim));
        if plan::is_condition_stale(claim, is_used) {
            let api = self.api(claim);
            let mut object = fresh::fetch(&api, claim.meta()).await?;
            plan::set_condition(&mut object, is_used, self.context.now());
            api.replace_status(claim.name(), &PostParams::default(), &object)
                .await?;
        }
        Ok(Again::Done)
    }

    /// Asks the API server itself before saying no: a pod may have come just now.
    async fn is_used(&self, claim: &Claim) -> Result<bool, Error> {
        let known = self.pods.get(&claim.key());
        if known.iter().any(|pod| plan::uses_claim(pod, claim)) {
            return Ok(true);
        }
        let all = ListParams::default();
        let pods =
            client::live::list::<Pod>(&self.context.client, Some(claim.namespace()), &all).await?;
        Ok(pods.items.iter().any(|pod| plan::uses_claim(pod, claim)))
    }
}

/// Protects VolumeAttributesClasses while claims and volumes have them.
pub struct Attributes {
    client: kube::Client,
    classes: Informer<VolumeAttributesClass>,
    claims: Index<Claim>,
    volumes: Index<Volume>,
    _subscriptions: [Subscription; 3],
}

#[async_trait]
impl Controller for Attributes {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let classes = context.informers.of::<VolumeAttributesClass>();
        let (claims, volumes) = (
            context.informers.of::<Claim>(),
            context.informers.of::<Volume>(),
        );
        let subscriptions = [
            wake_interesting(&classes, queue, ATTRIBUTES_FINALIZER),
            wake_dropped(&claims, queue, plan::classes_of_claim),
            wake_dropped(&volumes, queue, plan::classes_of_volume),
        ];
        Self {
            client: context.client.clone(),
            claims: claims.index("attributes", plan::classes_of_claim),
            volumes: volumes.index("attributes", plan::classes_of_volume),
            classes,
            _subscriptions: subscriptions,
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(class) = self.classes.get("", &key.name) else {
            return Ok(Again::Done);
        };
        let is_used = self.claims.count(&key.name) + self.volumes.count(&key.name) > 0;
        match plan::plan(&class.metadata, ATTRIBUTES_FINALIZER, is_used) {
            None => Ok(Again::Done),
            Some(what) => {
                let api: Api<VolumeAttributesClass> = Api::all(self.client.clone());
                change(&api, &*class, ATTRIBUTES_FINALIZER, what).await
            }
        }
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.classes)
    }
}

/// Wakes the classes that an object has no more.
fn wake_dropped<V: View>(
    objects: &Informer<V>,
    queue: &Queue<Key>,
    classes: fn(&V) -> Vec<String>,
) -> Subscription {
    objects.wake(queue, move |old, new| {
        let names = |object: Option<&Arc<V>>| object.map_or_else(Vec::new, |one| classes(one));
        let (mut dropped, kept) = (names(old), names(new));
        dropped.retain(|name| !kept.contains(name));
        dropped.into_iter().map(|name| Key::new("", &name))
    })
}
