//! Evicts pods whose devices have a NoExecute taint, once they no longer tolerate it.

mod plan;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, Recorder, Subscription, View};
use k8s_openapi::api::resource::v1::DeviceTaint;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use seams::lock;
use serde::Deserialize;

use super::{Claim, claim_keys};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::note::{self, Note};
use crate::pod::Pod;
use crate::steady_clock::SteadyClock;
use crate::taint_eviction::evict;

/// The controller.
pub struct Taints {
    context: Context,
    recorder: Recorder,
    pods: Informer<Pod>,
    claims: Informer<Claim>,
    slices: Informer<Slice>,
    /// The clocks of pending evictions, by the pod's UID.
    planned: Mutex<BTreeMap<String, SteadyClock>>,
    _subscriptions: [Subscription; 3],
}

#[async_trait]
impl Controller for Taints {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let informers = &context.informers;
        let (pods, claims) = (informers.of::<Pod>(), informers.of::<Claim>());
        let slices = informers.of::<Slice>();
        Self {
            context: context.clone(),
            recorder: context.recorder("device-taint-eviction"),
            _subscriptions: [
                wake_by_pods(&pods, queue),
                wake_by_claims(&claims, &pods, queue),
                wake_by_slices(&slices, &claims, &pods, queue),
            ],
            pods,
            claims,
            slices,
            planned: Mutex::default(),
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(pod) = self.pods.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let names = claim_keys(&pod);
        let claims = names.iter().filter_map(|key| {
            let (namespace, name) = key.split_once('/')?;
            self.claims.get(namespace, name)
        });
        let claims: Vec<Arc<Claim>> = claims.collect();
        let pools = plan::pools(&self.slices.list());
        let Some(when) = plan::eviction(&pod, &claims, &pools) else {
            if lock(&self.planned).remove(pod.uid()).is_some() {
                self.say(&pod, "Cancelling deletion");
            }
            return Ok(Again::Done);
        };
        let clock = lock(&self.planned).get(pod.uid()).cloned();
        let clock = clock.unwrap_or_else(|| self.context.steady_clock());
        let wait = when.duration_since(clock.now());
        if let Some(wait) = Duration::try_from(wait).ok().filter(|wait| !wait.is_zero()) {
            lock(&self.planned).insert(pod.uid().into(), clock);
            return Ok(Again::After(wait));
        }
        self.evict(&pod).await?;
        lock(&self.planned).remove(pod.uid());
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        let mut pods = self.pods.list();
        pods.retain(|pod| !pod.spec.resource_claims.is_empty());
        pods.iter().map(|pod| Key::of(&**pod)).collect()
    }
}

impl Taints {
    fn say(&self, pod: &Pod, message: &str) {
        let note = Note::normal("DeviceTaintManagerEviction", message);
        note::tell(&self.recorder, pod, [note]);
    }

    async fn evict(&self, pod: &Pod) -> Result<(), Error> {
        let found = client::live::get(&self.context.client, pod.namespace(), pod.name()).await?;
        let is_meant = |found: &Pod| found.uid() == pod.uid() && !found.is_deleted();
        let Some(found) = found.filter(is_meant) else {
            return Ok(());
        };
        self.say(pod, "Marking for deletion");
        let why = "Device Taint manager: deleting due to NoExecute taint";
        evict(&self.context, &found, "DeletionByDeviceTaintManager", why).await
    }
}

fn wake_by_pods(pods: &Informer<Pod>, queue: &Queue<Key>) -> Subscription {
    pods.wake(queue, |_, new| {
        let pod = new.filter(|pod| !pod.spec.resource_claims.is_empty());
        pod.map(|pod| Key::of(&**pod))
    })
}

fn wake_by_claims(
    claims: &Informer<Claim>,
    pods: &Informer<Pod>,
    queue: &Queue<Key>,
) -> Subscription {
    let by_claim: Index<Pod> = pods.index("resource-claim", claim_keys);
    claims.enqueue(queue, move |queue, old, new| {
        if let Some(claim) = new.or(old) {
            wake_users(claim, &by_claim, queue);
        }
    })
}

/// A change of a slice is one of the pods that use devices of its pool, if there are taints.
fn wake_by_slices(
    slices: &Informer<Slice>,
    claims: &Informer<Claim>,
    pods: &Informer<Pod>,
    queue: &Queue<Key>,
) -> Subscription {
    let claims = claims.clone();
    let by_claim: Index<Pod> = pods.index("resource-claim", claim_keys);
    slices.enqueue(queue, move |queue, old, new| {
        let either = || old.into_iter().chain(new);
        if !either().any(|slice| slice.has_evicting_taints()) {
            return;
        }
        let Some(slice) = new.or(old) else {
            return;
        };
        for claim in claims.list() {
            let allocation = claim.status.allocation.iter();
            let mut devices = allocation.flat_map(|all| &all.devices.results);
            let is_its = devices.any(|device| {
                device.driver == slice.spec.driver && device.pool == slice.spec.pool.name
            });
            if is_its {
                wake_users(&claim, &by_claim, queue);
            }
        }
    })
}

fn wake_users(claim: &Claim, pods: &Index<Pod>, queue: &Queue<Key>) {
    let key = format!("{}/{}", claim.namespace(), claim.name());
    for pod in pods.get(&key) {
        queue.add(Key::of(&*pod));
    }
}

impl Slice {
    fn has_evicting_taints(&self) -> bool {
        let mut taints = self.spec.devices.iter().flat_map(|device| &device.taints);
        taints.any(|taint| taint.effect == plan::NO_EXECUTE)
    }
}

/// A ResourceSlice: devices of a pool.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Slice {
    /// Its metadata.
    pub metadata: ObjectMeta,
    /// What it has.
    pub spec: SliceSpec,
}

client::view!(Slice, k8s_openapi::api::resource::v1::ResourceSlice);

/// What a slice has.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct SliceSpec {
    /// Whose devices these are.
    pub driver: String,
    /// Of which pool.
    pub pool: Pool,
    /// The devices.
    pub devices: Vec<Device>,
}

/// A pool of devices.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Pool {
    /// Its name.
    pub name: String,
    /// Only slices of the newest generation count.
    pub generation: i64,
}

/// A device.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Device {
    /// Its name in the pool.
    pub name: String,
    /// What keeps claims away.
    pub taints: Vec<DeviceTaint>,
}
