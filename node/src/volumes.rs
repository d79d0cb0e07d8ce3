//! Pod volumes: set-up, refresh of projected files, container mounts and clean-up.
//!
//! Volumes live in `pods/UID/volumes/PLUGIN/NAME`, as the kubelet's do. A record in `run_dir` lists
//! those that are ready, so a restarted agent adopts them without the API server. It is lost with
//! the mounts at a reboot. Clean-up works from the directories alone, except for `csi`, which has
//! durable records of its own.
//!
//! `projection` fills projected volumes from `tokens`, `certificates` and `trust_bundles`. The last two use a `lazy_watch`.

mod atomic_writer;
mod certificates;
mod claims;
pub(crate) mod cleanup;
pub(crate) mod csi;
mod directory;
mod error;
mod exclusive;
pub(crate) mod handles;
mod host_path;
mod image;
mod lazy_watch;
mod ledger;
mod local;
mod metrics;
mod mount_command;
mod mount_table;
mod mounts;
mod nfs;
mod ownership;
mod payload;
mod plan;
mod projection;
pub(crate) mod requests;
pub(crate) mod root;
mod set_up;
mod state;
mod subpath;
pub(crate) mod tokens;
mod trust_bundles;
mod unmount;
mod usage;
mod walk;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use client::{Selection, View};
use k8s_openapi::api::core::v1::Pod;
use node_base::context::{Amounts, Context};
use seams::lock;
use tokio::time::Instant;

use crate::objects::Objects;
use crate::plugins::CsiDrivers;
use crate::runtime::Capabilities;
use certificates::Requester;
use csi::Csi;
pub(crate) use directory::has_noswap;
pub(crate) use error::Cause;
pub(crate) use error::VolumeError;
pub(crate) use image::image_volumes;
use lazy_watch::LazyWatch;
pub(crate) use root::prepare_root;
use state::PodState;
use trust_bundles::Bundle;

/// The volumes of all pods. Clones share them. Calls for one pod must not overlap, except for
/// `mounts` and the methods that are not async.
#[derive(Clone)]
pub(crate) struct Volumes {
    ctx: Context,
    objects: Objects,
    trust_bundles: Arc<LazyWatch<Bundle>>,
    requester: Arc<Requester>,
    csi: Csi,
    capabilities: Arc<Capabilities>,
    allocatable: Arc<Amounts>,
    pods: Arc<Mutex<HashMap<String, Arc<PodState>>>>,
}

impl Volumes {
    pub(crate) fn new(
        ctx: &Context,
        objects: Objects,
        capabilities: Arc<Capabilities>,
        allocatable: Amounts,
        drivers: CsiDrivers,
    ) -> Self {
        let pods = Arc::<Mutex<HashMap<String, Arc<PodState>>>>::default();
        let listening = pods.clone();
        objects.on_change(move |uid| {
            if let Some(state) = lock(&listening).get(uid) {
                state.changed.notify_one();
            }
        });
        Self {
            ctx: ctx.clone(),
            objects,
            trust_bundles: Arc::new(LazyWatch::new(ctx, Selection::default())),
            requester: Arc::new(Requester::new(ctx)),
            csi: Csi::new(ctx, drivers),
            capabilities,
            allocatable: Arc::new(allocatable),
            pods,
        }
    }

    /// Takes over the CSI volumes of an earlier process. It must precede the first pod.
    pub(crate) async fn recover(&self) -> io::Result<()> {
        self.csi.recover().await
    }

    /// The pods that need a tear-down even if they have no directory.
    pub(crate) fn pod_uids(&self) -> Vec<String> {
        self.csi.pod_uids()
    }

    /// Refreshes the downward API files after a change of labels, annotations or resources.
    pub(crate) fn update(&self, pod: &Arc<Pod>) {
        if let Some(state) = self.state(pod.uid()) {
            state.update(pod);
        }
    }

    /// The groups that the pod's PersistentVolumes ask for by annotation.
    pub(crate) fn supplemental_groups(&self, uid: &str) -> Vec<i64> {
        let ready = self.state(uid).map(|state| state.volumes());
        let ready = ready.unwrap_or_default().into_values();
        let mut groups: Vec<_> = ready.filter_map(|volume| volume.group).collect();
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// The ready volumes by name, without host paths and images.
    pub(crate) fn local_paths(&self, uid: &str) -> BTreeMap<String, PathBuf> {
        let ready = self.state(uid).map(|state| state.volumes());
        let ready = ready.unwrap_or_default().into_iter();
        let managed = ready.filter(|(_, volume)| volume.is_managed);
        managed.map(|(name, volume)| (name, volume.path)).collect()
    }

    /// Unmounts and removes a pod's volumes. Its containers must have stopped. Idempotent.
    pub(crate) async fn tear_down(&self, uid: &str) -> Result<(), VolumeError> {
        self.tear_down_with(uid, async {}).await
    }

    /// `on_freed` runs once only CSI volumes are left, however long their drivers take.
    pub(crate) async fn tear_down_with(
        &self,
        uid: &str,
        on_freed: impl Future<Output = ()>,
    ) -> Result<(), VolumeError> {
        let plugins = self.state(uid).map(|state| metrics::plugins(&state));
        let started = Instant::now();
        let result = self.remove_volumes(uid, on_freed).await;
        for (plugin, _) in plugins.unwrap_or_default() {
            metrics::observe("volume_unmount", &plugin, started, result.is_ok());
        }
        result
    }

    async fn remove_volumes(
        &self,
        uid: &str,
        on_freed: impl Future<Output = ()>,
    ) -> Result<(), VolumeError> {
        // An empty UID would name the directory of all pods.
        plan::file_name(uid).map_err(|cause| VolumeError::TearDown(io::Error::other(cause)))?;
        let disk = match self.state(uid) {
            Some(state) => Some(state.close().await),
            None => None,
        };
        let config = &self.ctx.config;
        let (pod_dir, record) = (config.pod_dir(uid), state::record_path(config, uid));
        let directory = pod_dir.clone();
        let first = move || {
            let result =
                cleanup::remove(&record).and_then(|()| cleanup::remove_subpaths(&directory));
            result.map(|()| disk)
        };
        let disk = self.ctx.tasks.blocking(first).await;
        let disk = disk.map_err(VolumeError::TearDown)?;
        self.release_images(uid).await;
        let directory = pod_dir.clone();
        let remove = move || cleanup::remove_all_but_csi(&directory).map(|()| disk);
        let free = async {
            let disk = self.ctx.tasks.blocking(remove).await?;
            on_freed.await;
            io::Result::Ok(disk)
        };
        let (disk, unpublished) = tokio::join!(free, self.csi.release(uid));
        let disk = disk.map_err(VolumeError::TearDown)?;
        unpublished.map_err(VolumeError::Csi)?;
        let rest = move || {
            let _disk = disk;
            cleanup::remove_empty_volume_dirs(&pod_dir)
        };
        let removed = self.ctx.tasks.blocking(rest).await;
        removed.map_err(VolumeError::TearDown)?;
        lock(&self.pods).remove(uid);
        Ok(())
    }

    /// Tears the volumes down and removes the rest of the pod's directory.
    pub(crate) async fn remove_pod_dir(&self, uid: &str) -> Result<(), VolumeError> {
        self.tear_down(uid).await?;
        let pod_dir = self.ctx.config.pod_dir(uid);
        let removed = self.ctx.tasks.blocking(move || cleanup::remove(&pod_dir));
        removed.await.map_err(VolumeError::TearDown)
    }

    fn state(&self, uid: &str) -> Option<Arc<PodState>> {
        lock(&self.pods).get(uid).cloned()
    }
}

#[cfg(test)]
pub(crate) mod tests;
