//! The built-in local-path provisioner: each volume is a directory on one node.
//!
//! Nodes may neither list nor write PersistentVolumes, so directories are created and removed through
//! annotations on the Node (`request`). `plan` decides the next step for a volume, `class` creates
//! the StorageClass, and `retention` publishes how long deleted volumes are kept.
//! `docs/workloads/storage.md` describes it for users.

mod class;
mod plan;
mod request;
mod retention;
#[cfg(test)]
mod tests;

use std::time::Duration;

use async_trait::async_trait;
use client::local_path::{PROVISIONER, RETENTION_MAP, RETENTION_NAMESPACE};
use client::{Index, Informer, Queue, Recorder, Selection, Subscription, View, errors};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::plan::{Observed, Step};
use super::{Claim, Class, SELECTED_NODE, Volume};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, require_readable};
use crate::node::Node;
use crate::note;

/// The interval of syncs, and of reminding events, while a volume waits.
const RECHECK: Duration = Duration::from_secs(30);

/// The keys of the work queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// The default StorageClass, and whether a class of its name that was just deleted was the default.
    Class { was_default: bool },
    /// The ConfigMap with the retention of deleted volumes.
    Retention,
    /// A volume by name, whether it exists or not.
    Volume(String),
}

/// The controller.
pub(crate) struct Provisioner {
    client: kube::Client,
    recorder: Recorder,
    /// Unbound claims of this provisioner, by the name of their future volume.
    claims: Index<Claim>,
    claims_by_name: Informer<Claim>,
    volumes: Informer<Volume>,
    classes: Informer<Class>,
    nodes: Informer<Node>,
    /// Nodes by the volumes that they have requests for.
    requested: Index<Node>,
    retention: Duration,
    retention_maps: Informer<ConfigMap>,
    started: Instant,
    _subscriptions: [Subscription; 5],
}

#[async_trait]
impl Controller for Provisioner {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let claims = context.informers.of::<Claim>();
        let volumes = context.informers.of::<Volume>();
        let nodes = context.informers.of::<Node>();
        let classes = context.informers.of::<Class>();
        let retention_maps = context.informers.selected::<ConfigMap>(Selection {
            namespace: Some(RETENTION_NAMESPACE.into()),
            fields: Some(format!("metadata.name={RETENTION_MAP}")),
            ..Selection::default()
        });
        queue.add(Key::Class { was_default: false });
        queue.add(Key::Retention);
        let delayed = queue.clone();
        let subscriptions = [
            retention_maps.wake(queue, |_, _| Some(Key::Retention)),
            classes.on_change(move |old, new| {
                if let Some(old) = old.filter(|old| new.is_none() && old.name() == class::NAME) {
                    let was_default = old.is_default();
                    delayed.add_after(Key::Class { was_default }, class::recreate_delay(old));
                }
            }),
            claims.wake(queue, |old, new| {
                let both = old.into_iter().chain(new);
                let names = both.filter_map(|claim| plan::pending_volume(claim));
                names.map(Key::Volume).collect::<Vec<_>>()
            }),
            volumes.wake(queue, |old, new| {
                let volume = new.or(old).filter(|volume| plan::is_ours(volume));
                volume.map(|volume| Key::Volume(volume.name().into()))
            }),
            nodes.wake(queue, |old, new| {
                let changed = request::changed(old.map(|old| &**old), new.map(|new| &**new));
                changed.into_iter().map(Key::Volume)
            }),
        ];
        Self {
            client: context.client.clone(),
            recorder: context.recorder(PROVISIONER),
            claims: claims.index("local-path", |claim| {
                plan::pending_volume(claim).into_iter().collect()
            }),
            claims_by_name: claims,
            volumes,
            classes,
            requested: nodes.index("local-path", |node| {
                request::all(node)
                    .map(|(volume, _)| volume.into())
                    .collect()
            }),
            nodes,
            retention: context.settings.deleted_volume_retention,
            retention_maps,
            started: Instant::now(),
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        match key {
            Key::Volume(name) => self.sync_volume(name).await,
            Key::Retention => {
                let current = self.retention_maps.get(RETENTION_NAMESPACE, RETENTION_MAP);
                let (wanted, term) = (self.retention, self.started.elapsed());
                Ok(retention::publish(&self.client, current.as_deref(), wanted, term).await?)
            }
            Key::Class { was_default } => {
                let is_default = class::becomes_default(
                    &self.classes.list(),
                    &self.volumes.list(),
                    *was_default,
                );
                class::create_once(&self.client, is_default).await?;
                Ok(Again::Done)
            }
        }
    }

    fn resync_keys(&self) -> Vec<Key> {
        let claims = self.claims_by_name.list();
        let pending = claims
            .iter()
            .filter_map(|claim| plan::pending_volume(claim));
        let volumes = self.volumes.list();
        let ours = volumes.iter().filter(|volume| plan::is_ours(volume));
        let ours = ours.map(|volume| volume.name().to_string());
        pending.chain(ours).map(Key::Volume).collect()
    }
}

impl Provisioner {
    async fn sync_volume(&self, name: &str) -> Result<Again, Error> {
        let claim = self.claims.get(name).pop();
        let class = claim
            .as_ref()
            .and_then(|claim| self.classes.get("", claim.class()));
        let volume = self.volumes.get("", name);
        let node = plan::node_name(claim.as_deref(), volume.as_deref());
        require_readable(&self.volumes, &client::Key::new("", name))?;
        require_readable(&self.nodes, &client::Key::new("", node.unwrap_or_default()))?;
        let node = node.and_then(|node| self.nodes.get("", node));
        let observed = Observed {
            name,
            claim: claim.as_deref(),
            class: class.as_deref(),
            volume: volume.as_deref(),
            node: node.as_deref(),
            requested: &self.requested.get(name),
        };
        let mut again = Again::Done;
        for step in plan::plan(&observed) {
            if matches!(step, Step::Recheck) {
                again = Again::After(RECHECK);
            }
            self.apply(name, step).await?;
        }
        Ok(again)
    }

    async fn apply(&self, name: &str, step: Step<'_>) -> Result<(), Error> {
        let params = PatchParams::default();
        let volumes = Api::<PersistentVolume>::all(self.client.clone());
        match step {
            Step::Request(node, value) => {
                let patch = annotation_patch(&request::key(name), value);
                let nodes = Api::<Node>::all(self.client.clone());
                errors::if_found(nodes.patch(node, &params, &patch).await)?;
            }
            Step::Reschedule(claim) => {
                let patch = annotation_patch(SELECTED_NODE, None);
                let claims = Api::<Claim>::namespaced(self.client.clone(), claim.namespace());
                errors::if_found(claims.patch(claim.name(), &params, &patch).await)?;
            }
            Step::Create(volume) => match volumes.create(&PostParams::default(), &volume).await {
                Err(error) if !errors::is_already_exists(&error) => return Err(error.into()),
                _ => {}
            },
            Step::Delete(volume) => {
                // A restore may have bound it again.
                let mut unchanged = volume.only_this();
                unchanged.resource_version = volume.metadata.resource_version.clone();
                let params = DeleteParams::default().preconditions(unchanged);
                errors::if_unchanged(volumes.delete(name, &params).await)?;
            }
            Step::RemoveFinalizer(volume) => {
                let mut finalizers = volume.metadata.finalizers.clone().unwrap_or_default();
                finalizers.retain(|finalizer| finalizer != PROVISIONER);
                let version = &volume.metadata.resource_version;
                let patch =
                    json!({"metadata": {"finalizers": finalizers, "resourceVersion": version}});
                errors::if_found(volumes.patch(name, &params, &Patch::Merge(patch)).await)?;
            }
            Step::NoteClaim(claim, note) => note::tell(&self.recorder, claim, [note]),
            Step::NoteVolume(volume, note) => note::tell(&self.recorder, volume, [note]),
            Step::Recheck => {}
        }
        Ok(())
    }
}

fn annotation_patch(key: &str, value: Option<&str>) -> Patch<Value> {
    Patch::Merge(json!({"metadata": {"annotations": {key: value}}}))
}
