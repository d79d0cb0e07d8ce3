//! Binds claims and volumes to each other, asks provisioners for volumes, and reclaims those whose
//! claims are gone.

mod edit;
mod matching;
mod plan;
mod plugins;
mod recycler;
#[cfg(test)]
mod stories;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, Recorder, Subscription, View, errors};
use k8s_openapi::api::core::v1::{self as core, PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, DeleteParams, PostParams};
use seams::lock;
use serde_json::Value;

use self::plan::{ClaimWorld, Step, VolumeWorld};
use self::plugins::Deleter;
use self::recycler::Recycler;
use super::{Claim, Class, Volume, claim_keys, is_pod_terminated};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};
use crate::fresh;
use crate::note;
use crate::pod::Pod;

/// How often volumes, and claims that are not bound, are looked at again: upstream's
/// `--pvclaimbinder-sync-period`.
const INTERVAL: Duration = Duration::from_secs(15);

/// What is to be looked at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wake {
    /// A claim.
    Claim(Key),
    /// A volume, by its name.
    Volume(Arc<str>),
}

/// The controller.
pub struct Binder {
    context: Context,
    recorder: Recorder,
    queue: Queue<Wake>,
    claims: Informer<Claim>,
    volumes: Informer<Volume>,
    classes: Informer<Class>,
    pods: Informer<Pod>,
    /// The pods that use a claim.
    users: Index<Pod>,
    /// The volumes that refer to a claim.
    referring: Index<Volume>,
    /// The free volumes of a class.
    free: Index<Volume>,
    /// By the names of volumes, the ids of the pods that this process started to empty them.
    recyclers: Mutex<HashMap<String, String>>,
    _subscriptions: [Subscription; 4],
}

#[async_trait]
impl Controller for Binder {
    type Key = Wake;

    fn start(context: &Context, queue: &Queue<Wake>) -> Self {
        let informers = &context.informers;
        let (claims, volumes) = (informers.of::<Claim>(), informers.of::<Volume>());
        let (classes, pods) = (informers.of::<Class>(), informers.of::<Pod>());
        Self {
            context: context.clone(),
            recorder: context.recorder("persistentvolume-controller"),
            queue: queue.clone(),
            _subscriptions: [
                wake_by_claims(&claims, &volumes, queue),
                wake_by_volumes(&volumes, &claims, queue),
                wake_by_classes(&classes, &claims, queue),
                wake_by_pods(&pods, &volumes, queue),
            ],
            users: pods.index("claim", claim_keys),
            referring: volumes_by_claim(&volumes),
            free: volumes.index("free class", |volume| {
                Vec::from_iter(matching::is_free(volume).then(|| volume.class().to_string()))
            }),
            pods,
            recyclers: Mutex::default(),
            claims,
            volumes,
            classes,
        }
    }

    async fn sync(&self, wake: &Wake) -> Result<Again, Error> {
        match wake {
            Wake::Claim(name) => self.sync_claim(name).await,
            Wake::Volume(name) => self.sync_volume(name).await,
        }
    }

    fn resync_keys(&self) -> Vec<Wake> {
        // Volumes, and claims that are not bound, have a timer too.
        keys_of(&self.claims).into_iter().map(Wake::Claim).collect()
    }
}

fn volumes_by_claim(volumes: &Informer<Volume>) -> Index<Volume> {
    volumes.index("claim", |volume| Vec::from_iter(volume.claim_key()))
}

/// A binding begins at the volume: it may refer to a claim that does not name it yet, and never will.
fn wake_by_claims(
    claims: &Informer<Claim>,
    volumes: &Informer<Volume>,
    queue: &Queue<Wake>,
) -> Subscription {
    let referring = volumes_by_claim(volumes);
    claims.enqueue(queue, move |queue, old, new| {
        if let Some(claim) = new {
            queue.add(Wake::Claim(Key::of(&**claim)));
        }
        for volume in old.into_iter().flat_map(|old| referring.get(&old.key())) {
            queue.add(Wake::Volume(volume.name().into()));
        }
    })
}

fn wake_by_volumes(
    volumes: &Informer<Volume>,
    claims: &Informer<Claim>,
    queue: &Queue<Wake>,
) -> Subscription {
    let by_volume = claims.index("volume", |claim| {
        let name = Some(&claim.spec.volume_name).filter(|name| !name.is_empty());
        name.cloned().into_iter().collect()
    });
    let unbound = claims.index("unbound class", |claim| {
        let is_unbound = claim.spec.volume_name.is_empty();
        is_unbound
            .then(|| claim.class().to_string())
            .into_iter()
            .collect()
    });
    volumes.enqueue(queue, move |queue, old, new| {
        if let Some(volume) = new {
            queue.add(Wake::Volume(volume.name().into()));
        }
        let naming = new.or(old).map(|volume| by_volume.get(volume.name()));
        let waiting = new
            .filter(|volume| matching::is_free(volume))
            .map(|volume| unbound.get(volume.class()));
        for claim in naming.into_iter().chain(waiting).flatten() {
            queue.add(Wake::Claim(Key::of(&*claim)));
        }
        // A claim learns at once that its volume is there, has changed or is gone.
        for volume in old.into_iter().chain(new) {
            if let Some(reference) = &volume.spec.claim_ref {
                let namespace = reference.namespace.as_deref().unwrap_or_default();
                let name = reference.name.as_deref().unwrap_or_default();
                queue.add(Wake::Claim(Key::new(namespace, name)));
            }
        }
    })
}

/// A new default class is for the claims that have none yet.
fn wake_by_classes(
    classes: &Informer<Class>,
    claims: &Informer<Claim>,
    queue: &Queue<Wake>,
) -> Subscription {
    let claims = claims.clone();
    classes.enqueue(queue, move |queue, _, new| {
        let Some(class) = new else {
            return;
        };
        for claim in claims.list() {
            let waits = claim.status.phase == "Pending";
            let may_take = class.is_default() && !claim.has_class();
            if waits && (may_take || claim.class() == class.name()) {
                queue.add(Wake::Claim(Key::of(&*claim)));
            }
        }
    })
}

/// What a claim says of the pods it waits for follows the pods, and a volume is free once one has emptied it,
/// or once the last one that used it has ended.
fn wake_by_pods(
    pods: &Informer<Pod>,
    volumes: &Informer<Volume>,
    queue: &Queue<Wake>,
) -> Subscription {
    let referring = volumes_by_claim(volumes);
    pods.enqueue(queue, move |queue, old, new| {
        if let Some(volume) = new.and_then(|pod| recycler::ended_for(pod)) {
            queue.add(Wake::Volume(volume.into()));
        }
        let ended = old.filter(|_| new.is_none_or(|new| is_pod_terminated(new)));
        for claim in ended.into_iter().flat_map(|pod| claim_keys(pod)) {
            for volume in referring.get(&claim) {
                queue.add(Wake::Volume(volume.name().into()));
            }
        }
        let Some(pod) = new.filter(|_| old.is_none()) else {
            return;
        };
        if pod.spec.node_name.is_empty() {
            for volume in &pod.spec.volumes.claims {
                let name = super::claim_name(pod, volume);
                queue.add(Wake::Claim(Key::new(pod.namespace(), &name)));
            }
        }
    })
}

/// The objects as the steps before left them.
#[derive(Default)]
struct Written {
    claim: Option<PersistentVolumeClaim>,
    volume: Option<PersistentVolume>,
}

/// The objects as they were judged.
#[derive(Clone, Default)]
struct Judged {
    claim: Option<Arc<Claim>>,
    volume: Option<Arc<Volume>>,
}

impl Binder {
    async fn sync_claim(&self, key: &Key) -> Result<Again, Error> {
        let Some(claim) = self.claims.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let class = self.classes.get("", claim.class());
        let volume = match claim.spec.volume_name.as_str() {
            "" if claim.annotation(super::BIND_COMPLETED).is_some() => None,
            "" => plan::chosen(
                &claim,
                class.as_deref(),
                &self.candidates(&claim, class.as_deref()),
            ),
            name => self.volume(name).await?,
        };
        let world = ClaimWorld {
            waiting_pods: self.waiting_pods(&claim),
            default_class: self.default_class(),
            claim: claim.clone(),
            volume: volume.clone(),
            class,
        };
        let judged = Judged {
            claim: Some(claim.clone()),
            volume,
        };
        self.apply(plan::claim(&world), &judged).await?;
        Ok(match claim.status.phase.as_str() {
            "Bound" => Again::Done,
            _ => Again::After(INTERVAL),
        })
    }

    /// The only volumes that can be chosen for a claim. Those of other claims and classes are never looked at.
    fn candidates(&self, claim: &Claim, class: Option<&Class>) -> Vec<Arc<Volume>> {
        let mut volumes = Vec::new();
        if plan::is_delayed(claim, class) == Ok(false) {
            volumes = self.free.get(claim.class());
        }
        // Second, so that a volume which is reserved for the claim meanwhile is in one of them.
        volumes.extend(self.referring.get(&claim.key()));
        volumes
    }

    /// A volume; a claim is not given up as lost before the API server itself says so.
    async fn volume(&self, name: &str) -> Result<Option<Arc<Volume>>, Error> {
        if let Some(found) = self.volumes.get("", name) {
            return Ok(Some(found));
        }
        let volumes: Api<Volume> = Api::all(self.context.client.clone());
        Ok(client::path::get_opt(&volumes, name).await?.map(Arc::new))
    }

    fn waiting_pods(&self, claim: &Claim) -> Vec<String> {
        let pods = self.users.get(&claim.key());
        let waits = |pod: &&Arc<Pod>| !is_pod_terminated(pod) && pod.spec.node_name.is_empty();
        let pods = pods.iter().filter(waits);
        pods.map(|pod| pod.name().to_string()).collect()
    }

    /// The newest of the default classes.
    fn default_class(&self) -> Option<String> {
        let classes = self.classes.list();
        let defaults = classes.iter().filter(|class| class.is_default());
        let newest = defaults.min_by(|a, b| {
            let by_age = b
                .metadata
                .creation_timestamp
                .cmp(&a.metadata.creation_timestamp);
            by_age.then_with(|| a.name().cmp(b.name()))
        });
        newest.map(|class| class.name().to_string())
    }

    async fn sync_volume(&self, name: &str) -> Result<Again, Error> {
        let Some(volume) = self.volumes.get("", name) else {
            return Ok(Again::Done);
        };
        let namesake = self.namesake(&volume).await?;
        let reference = volume.spec.claim_ref.as_ref();
        let uid = reference.and_then(|reference| reference.uid.as_deref());
        let claim = namesake.clone().filter(|claim| uid == Some(claim.uid()));
        let world = VolumeWorld {
            using_pods: self.using_pods(&volume),
            has_namesake: namesake.is_some(),
            recycler: self.recycler(name),
            volume: volume.clone(),
            claim: claim.clone(),
        };
        let judged = Judged {
            claim,
            volume: Some(volume),
        };
        self.apply(plan::volume(&world), &judged).await?;
        Ok(Again::After(INTERVAL))
    }

    /// The claim of the name that a volume refers to. Where there is none, or another one, and that
    /// would be the end of the volume, the API server itself is asked.
    async fn namesake(&self, volume: &Volume) -> Result<Option<Arc<Claim>>, Error> {
        let Some(reference) = &volume.spec.claim_ref else {
            return Ok(None);
        };
        let uid = reference.uid.as_deref().unwrap_or_default();
        let namespace = reference.namespace.as_deref().unwrap_or_default();
        let name = reference.name.as_deref().unwrap_or_default();
        let known = self.claims.get(namespace, name);
        let is_over = matches!(&*volume.status.phase, "Released" | "Failed");
        let is_certain = match &known {
            Some(claim) => claim.uid() == uid,
            None => is_over,
        };
        if is_certain || uid.is_empty() {
            return Ok(known);
        }
        let claims: Api<Claim> = Api::namespaced(self.context.client.clone(), namespace);
        Ok(client::path::get_opt(&claims, name).await?.map(Arc::new))
    }

    fn using_pods(&self, volume: &Volume) -> Vec<String> {
        let key = volume.claim_key().unwrap_or_default();
        let pods = self.users.get(&key);
        let pods = pods.iter().filter(|pod| !is_pod_terminated(pod));
        pods.map(|pod| format!("{}/{}", pod.namespace(), pod.name()))
            .collect()
    }

    /// What has become of the pod that empties a volume.
    fn recycler(&self, volume: &str) -> Option<Recycler> {
        let pod = self
            .pods
            .get(recycler::NAMESPACE, &recycler::name(volume))?;
        let is_ours = lock(&self.recyclers).get(volume).map(String::as_str) == Some(pod.uid());
        Some(Recycler::of(&pod, is_ours))
    }

    /// Carries steps out, one after the other.
    async fn apply(&self, steps: Vec<Step>, judged: &Judged) -> Result<(), Error> {
        let mut written = Written::default();
        for step in steps {
            self.step(step, judged, &mut written).await?;
        }
        Ok(())
    }

    async fn step(&self, step: Step, judged: &Judged, written: &mut Written) -> Result<(), Error> {
        let params = PostParams::default();
        match step {
            Step::Volume(edit) => {
                let (volumes, mut volume) = self.take_volume(judged, written).await?;
                edit::volume(&mut volume, &edit);
                let name = volume.name().to_string();
                written.volume = Some(volumes.replace(&name, &params, &volume).await?);
            }
            Step::VolumePhase(phase, message) => {
                let (volumes, mut volume) = self.take_volume(judged, written).await?;
                let status = volume.status.get_or_insert_default();
                status.phase = Some(phase.into());
                status.message = Some(message).filter(|message| !message.is_empty());
                let name = volume.name().to_string();
                written.volume = Some(volumes.replace_status(&name, &params, &volume).await?);
            }
            Step::Claim(edit) => {
                let (claims, mut claim) = self.take_claim(judged, written).await?;
                edit::claim(&mut claim, &edit);
                let name = claim.name().to_string();
                written.claim = Some(claims.replace(&name, &params, &claim).await?);
            }
            Step::ClaimStatus(edit) => {
                let (claims, mut claim) = self.take_claim(judged, written).await?;
                edit::claim_status(&mut claim, &edit);
                let name = claim.name().to_string();
                written.claim = Some(claims.replace_status(&name, &params, &claim).await?);
            }
            Step::NoteClaim(note) => {
                if let Some(claim) = &judged.claim {
                    note::tell(&self.recorder, &**claim, [note]);
                }
            }
            Step::NoteVolume(note) => {
                if let Some(volume) = &judged.volume {
                    note::tell(&self.recorder, &**volume, [note]);
                }
            }
            Step::SyncClaim => {
                if let Some(claim) = &judged.claim {
                    self.queue.add(Wake::Claim(Key::of(&**claim)));
                }
            }
            Step::Delete(deleter) => self.delete(deleter, judged, written).await?,
            Step::Recycle(pod) => {
                if let Some(volume) = &judged.volume {
                    // Fails if the cached volume is stale: it may have been rebound, or set to `Retain`.
                    written.volume = Some(self.take_volume(judged, written).await?.1);
                    self.recycle(volume.name(), *pod).await?;
                }
            }
            Step::EndRecycler => {
                if let Some(volume) = &judged.volume {
                    let pods = self.recycler_pods();
                    let name = recycler::name(volume.name());
                    errors::if_found(pods.delete(&name, &DeleteParams::default()).await)?;
                    lock(&self.recyclers).remove(volume.name());
                }
            }
            Step::Fail(why) => return Err(Error::other(why)),
        }
        Ok(())
    }

    fn recycler_pods(&self) -> Api<core::Pod> {
        Api::namespaced(self.context.client.clone(), recycler::NAMESPACE)
    }

    /// Starts the pod that empties a volume.
    async fn recycle(&self, volume: &str, pod: Value) -> Result<(), Error> {
        let pod = client::from_value(pod).map_err(|error| Error::other(error.to_string()))?;
        let pods = self.recycler_pods();
        match pods.create(&PostParams::default(), &pod).await {
            Ok(made) => {
                let uid = made.metadata.uid.unwrap_or_default();
                lock(&self.recyclers).insert(volume.to_owned(), uid);
                Ok(())
            }
            // The informer has yet to hear of it.
            Err(error) if errors::is_already_exists(&error) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn take_volume(
        &self,
        judged: &Judged,
        written: &mut Written,
    ) -> Result<(Api<PersistentVolume>, PersistentVolume), Error> {
        let volumes = Api::all(self.context.client.clone());
        if let Some(volume) = written.volume.take() {
            return Ok((volumes, volume));
        }
        let seen = judged.volume.as_ref();
        let seen = seen.ok_or_else(|| Error::other("there is no volume to change"))?;
        let volume = fresh::fetch(&volumes, &seen.metadata).await?;
        Ok((volumes, volume))
    }

    async fn take_claim(
        &self,
        judged: &Judged,
        written: &mut Written,
    ) -> Result<(Api<PersistentVolumeClaim>, PersistentVolumeClaim), Error> {
        let seen = judged.claim.as_ref();
        let seen = seen.ok_or_else(|| Error::other("there is no claim to change"))?;
        let claims = Api::namespaced(self.context.client.clone(), seen.namespace());
        if let Some(claim) = written.claim.take() {
            return Ok((claims, claim));
        }
        let claim = fresh::fetch(&claims, &seen.metadata).await?;
        Ok((claims, claim))
    }

    /// Removes what is behind a volume, and the volume.
    async fn delete(
        &self,
        deleter: Deleter,
        judged: &Judged,
        written: &mut Written,
    ) -> Result<(), Error> {
        let Deleter::HostPath(path) = deleter else {
            return Ok(());
        };
        let (volumes, mut volume) = self.take_volume(judged, written).await?;
        let disk = self.context.seams.disk.clone();
        let removed = self.context.tasks.blocking(move || {
            let path = std::path::Path::new(&path);
            match disk.exists(path)? {
                true => check_below_tmp(path).and_then(|()| disk.remove_dir_all(path)),
                false => Ok(()),
            }
        });
        if let Err(why) = removed.await {
            let note = crate::note::Note::warning("VolumeFailedDelete", why.to_string());
            written.volume = Some(volume);
            let phase = Step::VolumePhase("Failed", note.message.clone());
            Box::pin(self.step(phase, judged, written)).await?;
            return Box::pin(self.step(Step::NoteVolume(note), judged, written)).await;
        }
        let name = volume.name().to_string();
        if let Some(finalizers) = &mut volume.metadata.finalizers
            && finalizers
                .iter()
                .any(|name| name == plugins::IN_TREE_FINALIZER)
        {
            finalizers.retain(|name| name != plugins::IN_TREE_FINALIZER);
            volumes
                .replace(&name, &PostParams::default(), &volume)
                .await?;
        }
        let this = DeleteParams::default().preconditions(volume.only_this());
        errors::if_unchanged(volumes.delete(&name, &this).await)?;
        Ok(())
    }
}

/// Anybody on the machine can create links in /tmp.
fn check_below_tmp(path: &std::path::Path) -> std::io::Result<()> {
    let (target, tmp) = (
        path.canonicalize()?,
        std::path::Path::new("/tmp").canonicalize()?,
    );
    match target
        .parent()
        .is_some_and(|parent| parent.starts_with(tmp))
    {
        true => Ok(()),
        false => Err(std::io::Error::other(format!(
            "{} is a link to {}, which is not below /tmp",
            path.display(),
            target.display()
        ))),
    }
}
