//! Evicts pods whose devices have a NoExecute taint, once they no longer tolerate it. The taint is in a ResourceSlice or
//! a DeviceTaintRule. `plan` decides when, and `rules` reports the progress of each rule.

mod plan;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, Recorder, Subscription, View};
use k8s_openapi::api::resource::v1::{DeviceTaint, DeviceTaintRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use seams::lock;
use serde::Deserialize;

use super::{Claim, claim_keys};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, names_of};
use crate::note::{self, Note};
use crate::pod::Pod;
use crate::steady_clock::SteadyClock;
use crate::taint_eviction::evict;

/// A key of the queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// A pod that may have to be evicted.
    Pod(Key),
    /// A DeviceTaintRule whose status may be outdated.
    Rule(String),
}

/// The controller.
pub struct Taints {
    context: Context,
    recorder: Recorder,
    pods: Informer<Pod>,
    claims: Informer<Claim>,
    slices: Informer<Slice>,
    rules: Informer<DeviceTaintRule>,
    pods_by_claim: Index<Pod>,
    queue: Queue<Work>,
    /// The number of pods that each rule has evicted in this term, by the rule's UID.
    evicted: Mutex<BTreeMap<String, usize>>,
    /// The clocks of pending evictions, by the pod's UID.
    planned: Mutex<BTreeMap<String, SteadyClock>>,
    _subscriptions: [Subscription; 4],
}

#[async_trait]
impl Controller for Taints {
    type Key = Work;

    fn start(context: &Context, queue: &Queue<Work>) -> Self {
        let informers = &context.informers;
        let (pods, claims) = (informers.of::<Pod>(), informers.of::<Claim>());
        let slices = informers.of::<Slice>();
        let rules = informers.of::<DeviceTaintRule>();
        Self {
            context: context.clone(),
            recorder: context.recorder("device-taint-eviction"),
            _subscriptions: [
                wake_by_pods(&pods, queue),
                wake_by_claims(&claims, &pods, queue),
                wake_by_slices(&slices, &claims, &pods, queue),
                wake_by_rules(&rules, &claims, &pods, queue),
            ],
            pods_by_claim: pods.index("resource-claim", claim_keys),
            pods,
            claims,
            slices,
            rules,
            queue: queue.clone(),
            evicted: Mutex::default(),
            planned: Mutex::default(),
        }
    }

    async fn sync(&self, work: &Work) -> Result<Again, Error> {
        match work {
            Work::Pod(key) => self.sync_pod(key).await,
            Work::Rule(name) => self.sync_rule(name).await,
        }
    }

    fn resync_keys(&self) -> Vec<Work> {
        let mut pods = self.pods.list();
        pods.retain(|pod| !pod.spec.resource_claims.is_empty());
        let pods = pods.iter().map(|pod| Work::Pod(Key::of(&**pod)));
        pods.chain(names_of(&self.rules).into_iter().map(Work::Rule))
            .collect()
    }
}

impl Taints {
    async fn sync_pod(&self, key: &Key) -> Result<Again, Error> {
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
        let mut rules = self.rules.list();
        rules.retain(|rule| plan::is_evicted_by(&pod, &claims, rule));
        let Some(when) = plan::eviction(&pod, &claims, &pools, &rules) else {
            if lock(&self.planned).remove(pod.uid()).is_some() {
                self.say(&pod, "Cancelling deletion");
            }
            return Ok(Again::Done);
        };
        self.report_soon(&rules);
        let clock = lock(&self.planned).get(pod.uid()).cloned();
        let clock = clock.unwrap_or_else(|| self.context.steady_clock());
        let wait = when.duration_since(clock.now());
        if let Some(wait) = Duration::try_from(wait).ok().filter(|wait| !wait.is_zero()) {
            lock(&self.planned).insert(pod.uid().into(), clock);
            return Ok(Again::After(wait));
        }
        self.evict(&pod, &rules).await?;
        lock(&self.planned).remove(pod.uid());
        Ok(Again::Done)
    }

    fn say(&self, pod: &Pod, message: &str) {
        let note = Note::normal("DeviceTaintManagerEviction", message);
        note::tell(&self.recorder, pod, [note]);
    }

    async fn evict(&self, pod: &Pod, rules: &[Arc<DeviceTaintRule>]) -> Result<(), Error> {
        let found = client::live::get(&self.context.client, pod.namespace(), pod.name()).await?;
        let is_meant = |found: &Pod| found.uid() == pod.uid() && !found.is_deleted();
        let Some(found) = found.filter(is_meant) else {
            return Ok(());
        };
        self.say(pod, "Marking for deletion");
        let why = "Device Taint manager: deleting due to NoExecute taint";
        evict(&self.context, &found, "DeletionByDeviceTaintManager", why).await?;
        for rule in rules {
            *lock(&self.evicted).entry(rule.uid().into()).or_default() += 1;
        }
        self.report_soon(rules);
        Ok(())
    }
}

fn wake_by_pods(pods: &Informer<Pod>, queue: &Queue<Work>) -> Subscription {
    pods.wake(queue, |_, new| {
        let pod = new.filter(|pod| !pod.spec.resource_claims.is_empty());
        pod.map(|pod| Work::Pod(Key::of(&**pod)))
    })
}

fn wake_by_claims(
    claims: &Informer<Claim>,
    pods: &Informer<Pod>,
    queue: &Queue<Work>,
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
    queue: &Queue<Work>,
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

fn wake_by_rules(
    rules: &Informer<DeviceTaintRule>,
    claims: &Informer<Claim>,
    pods: &Informer<Pod>,
    queue: &Queue<Work>,
) -> Subscription {
    let claims = claims.clone();
    let by_claim: Index<Pod> = pods.index("resource-claim", claim_keys);
    rules.enqueue(queue, move |queue, old, new| {
        if old.zip(new).is_some_and(|(old, new)| {
            old.uid() == new.uid() && old.metadata.generation == new.metadata.generation
        }) {
            return;
        }
        for rule in old.into_iter().chain(new) {
            queue.add(Work::Rule(rule.name().into()));
            for claim in claims.list() {
                if plan::selected_devices(&claim, rule) > 0 {
                    wake_users(&claim, &by_claim, queue);
                }
            }
        }
    })
}

fn wake_users(claim: &Claim, pods: &Index<Pod>, queue: &Queue<Work>) {
    let key = format!("{}/{}", claim.namespace(), claim.name());
    for pod in pods.get(&key) {
        queue.add(Work::Pod(Key::of(&*pod)));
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
