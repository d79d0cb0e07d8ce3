//! CSI volumes. Pods share volumes and their actions can be cancelled, so a pod only declares itself
//! a user and waits. One worker per volume makes the calls, one at a time.
//!
//! - Pure: `source` (a volume's spec), `plan` (its state and next steps), `messages` (requests).
//! - Per volume: `worker` schedules the `steps`; `attachment` is the handshake with the
//!   attach/detach controller; `waiting` reports delays to the pod.
//! - On disk: `record` (what needs an undo), `layout` (the kubelet's directories), `recovery`.
//! - `client` calls the driver, `secrets` fetches credentials, and `published` serves `expand`
//!   and `stats`.

mod attachment;
mod client;
mod error;
mod expand;
mod layout;
mod messages;
mod plan;
mod published;
mod record;
mod recovery;
mod secrets;
mod source;
mod stats;
mod steps;
#[cfg(test)]
mod tests;
mod waiting;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use ::client::View;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use seams::lock;
use tokio::sync::watch;

use super::state::ReadyVolume;
use super::{Cause, handles};
use crate::plugins::{CsiDrivers, csi_proto as proto};
pub(crate) use error::Failure;
use layout::Target;
pub(crate) use layout::root as staging_root;
use plan::{State, UserId};
use source::VolumeId;
pub(super) use source::{Source, translate};
use worker::Worker;

/// The state that a volume's worker and its users share.
type Volume = watch::Sender<State>;

/// The CSI volumes of the node. Clones share them.
#[derive(Clone)]
pub(super) struct Csi {
    ctx: Context,
    drivers: CsiDrivers,
    table: Arc<Mutex<Table>>,
}

/// Locked before a volume's state. Users are added and workers end only under this lock.
#[derive(Default)]
struct Table {
    volumes: BTreeMap<VolumeId, Volume>,
    /// The keys of the records that cannot be read.
    unreadable: BTreeSet<String>,
}

impl Csi {
    pub(super) fn new(ctx: &Context, drivers: CsiDrivers) -> Self {
        Self {
            ctx: ctx.clone(),
            drivers,
            table: Arc::default(),
        }
    }

    /// Takes over the volumes of an earlier process. It needs neither drivers nor the API server.
    pub(super) async fn recover(&self) -> io::Result<()> {
        let (config, disk) = (self.ctx.config.clone(), self.ctx.seams.disk.clone());
        let load = move || recovery::load(&config, &*disk);
        let mut found = self.ctx.tasks.blocking(load).await?;
        if seams::Mutant::AgentForgetsVolumes.is_planted() {
            found.records.clear();
        }
        let attached = found
            .records
            .values()
            .filter(|one| one.attachment.is_some());
        let names = attached.map(|one| one.volume.unique_name()).collect();
        self.ctx
            .volumes_in_use
            .load(names, found.unreadable.clone());
        let mut table = lock(&self.table);
        table.unreadable = found.unreadable;
        for (id, record) in found.records {
            table.volumes.insert(id, Worker::start(self, record.into()));
        }
        Ok(())
    }

    /// Waits until the volume is published for the pod. The work goes on after an error or a
    /// cancellation, until [`Self::release`].
    pub(super) async fn mount(&self, pod: Arc<Pod>, source: Source) -> Result<ReadyVolume, Cause> {
        source.validate()?;
        let (volume, id) = self.add_user(pod, &source)?;
        waiting::published(&self.ctx, &volume, &id).await?;
        let path = Target::new(&self.ctx.config, &id.pod, &source).pod_path;
        let inspected = path.clone();
        let is_mount = move || handles::is_mount_point(&inspected);
        Ok(ReadyVolume {
            path,
            is_mount: self.ctx.tasks.blocking(is_mount).await?,
            is_block: source.is_block,
            is_read_only: source.is_read_only,
            csi_driver: Some(source.csi.driver),
            ..Default::default()
        })
    }

    /// Resumes the use of a volume that was ready earlier in this boot. Returns false for a CSI
    /// volume that must be mounted again.
    pub(super) fn adopt(&self, pod: &Arc<Pod>, ready: &ReadyVolume) -> bool {
        match (self.user_at(pod.uid(), &ready.path), &ready.csi_driver) {
            (Some((volume, id)), Some(_)) => volume.send_if_modified(|state| state.adopt(&id, pod)),
            (None, None) => true,
            // A record is lost, or a release without CSI has rewritten the pod's.
            _ => false,
        }
    }

    /// Stages and publishes a volume again that has vanished from the pod's directory.
    pub(super) fn lose(&self, uid: &str, ready: &ReadyVolume) {
        if let Some((volume, id)) = self.user_at(uid, &ready.path) {
            volume.send_modify(|state| state.lose(&id, ready.is_mount));
        }
    }

    /// Waits until none of a stopped pod's volumes is published. Unstaging follows in the
    /// background, except during a shutdown of the machine, which stops the drivers next.
    pub(super) async fn release(&self, uid: &str) -> Result<(), Failure> {
        let users = self.users_of(uid);
        let releases = users
            .iter()
            .map(|(volume, id)| self.remove_user(volume, id));
        join_all(releases).await.into_iter().collect()
    }

    /// The pods that use a volume, or did so before a restart.
    pub(super) fn pod_uids(&self) -> Vec<String> {
        let mut uids = Vec::new();
        for volume in lock(&self.table).volumes.values() {
            uids.extend(volume.borrow().users.keys().map(|id| id.pod.clone()));
        }
        uids
    }

    fn add_user(&self, pod: Arc<Pod>, source: &Source) -> Result<(Volume, UserId), Cause> {
        let (mut table, volume) = (lock(&self.table), source.volume());
        if table.unreadable.contains(&record::key(&volume)) {
            let path = record::path(&self.ctx.config, &volume);
            let message = format!(
                "cannot read or rebuild {}; see the node's log",
                path.display()
            );
            return Err(Cause::Invalid(message));
        }
        let entry = table.volumes.entry(volume.clone());
        let volume = entry.or_insert_with(|| Worker::start(self, State::new(volume)));
        let id = UserId::new(pod.uid(), source);
        volume.send_modify(|state| state.join(pod, source.clone()));
        Ok((volume.clone(), id))
    }

    async fn remove_user(&self, volume: &Volume, id: &UserId) -> Result<(), Failure> {
        volume.send_modify(|state| state.leave(id));
        waiting::unpublished(&self.ctx, volume, id).await?;
        let is_shutting_down = *self.ctx.is_shutting_down.borrow();
        if is_shutting_down {
            waiting::detachable(&self.ctx, volume).await;
        }
        Ok(())
    }

    fn users_of(&self, uid: &str) -> Vec<(Volume, UserId)> {
        let mut users = Vec::new();
        for volume in lock(&self.table).volumes.values() {
            let state = volume.borrow();
            let own = state.users.keys().filter(|id| id.pod == uid);
            users.extend(own.map(|id| (volume.clone(), id.clone())));
        }
        users
    }

    fn user_at(&self, uid: &str, path: &Path) -> Option<(Volume, UserId)> {
        self.users_of(uid).into_iter().find(|(volume, id)| {
            let state = volume.borrow();
            let user = state.users.get(id);
            user.is_some_and(|one| Target::new(&self.ctx.config, uid, &one.source).pod_path == path)
        })
    }

    /// Drops a volume that has no users and nothing to undo, and lets the controller detach it.
    fn remove_if_unused(&self, volume: &Volume) -> bool {
        let mut table = lock(&self.table);
        volume.send_if_modified(|state| {
            state.is_removed = state.users.is_empty() && !state.needs_undo();
            if state.is_removed {
                table.volumes.remove(&state.volume);
                let name = state.volume.unique_name();
                self.ctx.volumes_in_use.set(&name, false);
            }
            state.is_removed
        })
    }
}
