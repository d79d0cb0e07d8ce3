//! Warns of pods that use one volume with different SELinux labels: on one node, only one of them gets it.
//!
//! It is for clusters whose nodes have SELinux, and off unless it is asked for.

mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, Recorder, Subscription, View};
use k8s_openapi::api::core::v1::SELinuxOptions;
use k8s_openapi::api::storage::v1::CSIDriver;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use seams::lock;
use serde::Deserialize;

use self::plan::{Use, Uses};
use super::{Claim, Volume, claim_of};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::note::{self, Note};
use crate::pod::{Phase, Volumes};

/// A pod as far as labels go.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: ObjectMeta,
    spec: Spec,
    status: Status,
}

client::view!(Pod, k8s_openapi::api::core::v1::Pod);

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    security_context: Security,
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    ephemeral_containers: Vec<Container>,
    volumes: Volumes,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: Phase,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Container {
    security_context: Security,
    volume_mounts: Vec<Mount>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Security {
    #[serde(rename = "seLinuxOptions")]
    options: Option<SELinuxOptions>,
    #[serde(rename = "seLinuxChangePolicy")]
    policy: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Mount {
    name: Box<str>,
}

impl Pod {
    fn is_over(&self) -> bool {
        matches!(self.status.phase, Phase::Succeeded | Phase::Failed)
    }

    /// The volumes that are mounted, by their names in the pod, each with the labels of its containers.
    fn mounted(&self) -> BTreeMap<&str, BTreeSet<String>> {
        let spec = &self.spec;
        let all = [
            &spec.init_containers,
            &spec.containers,
            &spec.ephemeral_containers,
        ];
        let mut mounted: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for container in all.into_iter().flatten() {
            let own = container.security_context.options.as_ref();
            let label = own.or(spec.security_context.options.as_ref()).map(label);
            for mount in &container.volume_mounts {
                mounted
                    .entry(&mount.name)
                    .or_default()
                    .extend(label.clone());
            }
        }
        mounted
    }

    /// `NAMESPACE/NAME` of its claims: an index.
    fn claims(&self) -> Vec<String> {
        let key = |volume| format!("{}/{}", self.namespace(), claim_of(self.name(), volume));
        self.spec.volumes.claims.iter().map(key).collect()
    }
}

/// `USER:ROLE:TYPE:LEVEL`; nothing if none of it is said.
fn label(options: &SELinuxOptions) -> String {
    let parts = [&options.user, &options.role, &options.type_, &options.level];
    let parts = parts.map(|part| part.as_deref().unwrap_or_default());
    match parts.concat().is_empty() {
        true => String::new(),
        false => parts.join(":"),
    }
}

fn keys(pods: Vec<Arc<Pod>>) -> Vec<Key> {
    pods.iter().map(|pod| Key::of(&**pod)).collect()
}

/// The controller. Keys are pods.
pub struct Warning {
    recorder: Recorder,
    pods: Informer<Pod>,
    claims: Informer<Claim>,
    volumes: Informer<Volume>,
    drivers: Informer<CSIDriver>,
    uses: Mutex<Uses>,
    _subscriptions: [Subscription; 4],
}

#[async_trait]
impl Controller for Warning {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let pods = context.informers.of::<Pod>();
        let claims = context.informers.of::<Claim>();
        let volumes = context.informers.of::<Volume>();
        let drivers = context.informers.of::<CSIDriver>();
        let by_claim: Index<Pod> = pods.index("claim", Pod::claims);
        let (of_claim, of_volume, all) = (by_claim.clone(), by_claim, pods.clone());
        let subscriptions = [
            // What matters of a pod never changes, until it is over.
            pods.wake(queue, |old, new| {
                let was_over = old.map(|pod| pod.is_over());
                let is_over = new.map(|pod| pod.is_over());
                let pod = new.or(old).filter(|_| was_over != is_over);
                pod.map(|pod| Key::of(&**pod))
            }),
            claims.wake(queue, move |old, new| {
                let volume = |claim: &Claim| claim.spec.volume_name.clone();
                let is_other = old.map(|old| volume(old)) != new.map(|new| volume(new));
                let claim = new.filter(|_| is_other);
                keys(claim.map_or_else(Vec::new, |claim| of_claim.get(&claim.key())))
            }),
            volumes.wake(queue, move |old, new| {
                let claim = |volume: &Volume| volume.spec.claim_ref.as_ref()?.uid.clone();
                let is_other = old.and_then(|old| claim(old)) != new.and_then(|new| claim(new));
                let claim = new.filter(|_| is_other).and_then(|new| new.claim_key());
                keys(claim.map_or_else(Vec::new, |claim| of_volume.get(&claim)))
            }),
            drivers.wake(queue, move |old, new| {
                let mounts = |driver: &CSIDriver| driver.spec.se_linux_mount == Some(true);
                let is_other =
                    old.is_some_and(|old| mounts(old)) != new.is_some_and(|new| mounts(new));
                keys(if is_other { all.list() } else { Vec::new() })
            }),
        ];
        Self {
            recorder: context.recorder("selinux_warning"),
            pods,
            claims,
            volumes,
            drivers,
            uses: Mutex::default(),
            _subscriptions: subscriptions,
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let pod = self.pods.get(&key.namespace, &key.name);
        let Some(pod) = pod.filter(|pod| !pod.is_over()) else {
            lock(&self.uses).set(key, BTreeMap::new());
            return Ok(Again::Done);
        };
        let mut uses = BTreeMap::new();
        for (name, labels) in pod.mounted() {
            if labels.len() > 1 {
                let message = format!(
                    "Volume {name:?} is mounted twice with different SELinux labels inside this pod"
                );
                let told = Note::warning("MultipleSELinuxLabels", message);
                note::tell(&self.recorder, &*pod, [told]);
            } else if let Some(volume) = self.shared(&pod, name) {
                let label = labels.first().map(String::as_str).unwrap_or_default();
                let policy = pod.spec.security_context.policy.as_deref();
                uses.insert(volume, Use::new(label, policy));
            }
        }
        let notes = lock(&self.uses).set(key, uses);
        for (key, told) in notes {
            if let Some(pod) = self.pods.get(&key.namespace, &key.name) {
                note::tell(&self.recorder, &*pod, [told]);
            }
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        // It only emits events, which a resync would repeat.
        Vec::new()
    }
}

impl Warning {
    /// What is behind a pod's claim, if that is mounted with a label: what cannot be has its files labelled one by
    /// one, for whoever comes.
    fn shared(&self, pod: &Pod, name: &str) -> Option<String> {
        let mut claims = pod.spec.volumes.claims.iter();
        let volume = claims.find(|volume| *volume.name == *name)?;
        let claim = claim_of(pod.name(), volume);
        let claim = self.claims.get(pod.namespace(), &claim)?;
        let volume = self.volumes.get("", &claim.spec.volume_name)?;
        if volume.spec.iscsi.is_some() || volume.spec.fc.is_some() {
            return Some(volume.name().to_owned());
        }
        let source = volume.in_driver()?;
        let driver = self.drivers.get("", &source.driver)?;
        let is_mounted_so = driver.spec.se_linux_mount == Some(true);
        is_mounted_so.then(|| format!("{}^{}", source.driver, source.volume_handle))
    }
}
