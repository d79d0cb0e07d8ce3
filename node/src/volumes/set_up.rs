//! One attempt to make all of a pod's volumes ready.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use client::View;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{Pod, Volume};
use seams::lock;
use tokio::time::Instant;

use super::nfs::Export;
use super::plan::{self, Medium, Plan};
use super::state::{PodState, ReadyVolume};
use super::{Cause, VolumeError, Volumes, directory, host_path, metrics};

/// The number of one pod's volumes that are set up or refreshed at a time.
pub(super) const CONCURRENCY: usize = 8;

impl Volumes {
    /// Sets up the volumes that are not ready, or adopts them after a restart of the agent, and
    /// from then on keeps projected files fresh. Returns the error of the first volume that fails.
    /// Idempotent and cancel-safe.
    pub(crate) async fn set_up(&self, pod: &Arc<Pod>) -> Result<(), VolumeError> {
        self.objects.register(pod);
        let state = self.open(pod);
        state.adopt().await.map_err(VolumeError::Record)?;
        lock(&state.record)
            .volumes
            .retain(|_, volume| self.csi.adopt(pod, volume));
        let ready = state.volumes();
        let mut attempts = Vec::new();
        for volume in plan::used_volumes(pod) {
            if !ready.contains_key(&volume.name) {
                attempts.push(self.set_up_volume(&state, pod, volume));
            }
        }
        let has_work = !attempts.is_empty();
        if has_work && plan::mount_count(pod) > plan::MAX_MOUNTS {
            return Err(VolumeError::TooManyMounts);
        }
        let mut results: Vec<_> = stream::iter(attempts).buffered(CONCURRENCY).collect().await;
        // An earlier attempt may have been cancelled just before it saved its work.
        if has_work || !state.is_refreshing.load(Ordering::Relaxed) {
            state.save().await.map_err(VolumeError::Record)?;
        }
        if !state.is_refreshing.swap(true, Ordering::Relaxed) {
            let refresh = self.clone().keep_fresh(state.clone());
            let refresh = state.closed.clone().run_until_cancelled_owned(refresh);
            self.ctx.tasks.spawn("volume refresh", refresh);
        }
        // A source may have changed while its volume was not yet ready for a refresh.
        if has_work {
            state.changed.notify_one();
        }
        results.sort_by_key(|one| !matches!(one, Err(VolumeError::Csi(error)) if error.is_fatal()));
        results.into_iter().collect()
    }

    /// Makes a volume on external storage unready if its mount has vanished, as when a FUSE driver
    /// restarts. A new container would get the empty directory below it.
    pub(super) async fn verify(&self, uid: &str, name: &str) -> Result<(), VolumeError> {
        let Some(state) = self.state(uid) else {
            return Ok(());
        };
        let Some(volume) = state.volumes().remove(name).filter(ReadyVolume::can_vanish) else {
            return Ok(());
        };
        let inspected = volume.clone();
        let exists = self.ctx.tasks.blocking(move || inspected.exists()).await;
        if !exists
            .map_err(Cause::from)
            .map_err(VolumeError::set_up(name))?
        {
            tracing::warn!(path = ?volume.path, "a volume has vanished; mounting it again");
            self.csi.lose(uid, &volume);
            lock(&state.record).volumes.remove(name);
        }
        Ok(())
    }

    fn open(&self, pod: &Arc<Pod>) -> Arc<PodState> {
        let mut pods = lock(&self.pods);
        match pods.get(pod.uid()) {
            Some(state) if !state.closed.is_cancelled() => {
                state.update(pod);
                state.clone()
            }
            previous => {
                let state = Arc::new(PodState::new(&self.ctx, pod, previous.map(Arc::as_ref)));
                pods.insert(pod.uid().into(), state.clone());
                state
            }
        }
    }

    async fn set_up_volume(
        &self,
        state: &Arc<PodState>,
        pod: &Pod,
        volume: &Volume,
    ) -> Result<(), VolumeError> {
        let name = &volume.name;
        let started = Instant::now();
        let ready = self.prepare(state, pod, volume).await;
        let plugin = metrics::plugin(pod, volume, ready.as_ref().ok().and_then(Option::as_ref));
        metrics::observe("volume_mount", &plugin, started, ready.is_ok());
        if let Some(ready) = ready.map_err(VolumeError::set_up(name))? {
            lock(&state.record).volumes.insert(name.clone(), ready);
        }
        Ok(())
    }

    /// `None` for an image, which is mounted only after it has been pulled.
    async fn prepare(
        &self,
        state: &Arc<PodState>,
        pod: &Pod,
        volume: &Volume,
    ) -> Result<Option<ReadyVolume>, Cause> {
        let name = &volume.name;
        Ok(Some(match Plan::of(pod, volume)? {
            Plan::EmptyDir(source) => {
                let medium = plan::medium(pod, source, &self.allocatable)?;
                let path = self.volume_path(pod, "empty-dir", name)?;
                create_directory(state, pod, path, medium).await?
            }
            Plan::Projection(projection) => {
                let sources = self.collect(state, pod, name, &projection).await?;
                let medium = projection.medium(pod, &self.allocatable);
                let path = self.volume_path(pod, projection.plugin, name)?;
                let mut ready = create_directory(state, pod, path, medium).await?;
                self.publish(state, name, &ready, &projection, sources)
                    .await?;
                ready.is_read_only = true;
                ready
            }
            Plan::Nfs(source) => {
                let export = Export::new(source, &[])?;
                ReadyVolume {
                    path: self.mount_nfs(state, pod, name, &export).await?,
                    is_mount: true,
                    is_read_only: export.is_read_only,
                    ..Default::default()
                }
            }
            Plan::HostPath(source) => {
                let (path, source) = (source.path.clone().into(), source.clone());
                state.on_disk(move || host_path::prepare(&source)).await?;
                ReadyVolume {
                    path,
                    ..Default::default()
                }
            }
            Plan::Claim(claim) => self.mount_claim(state, pod, &claim).await?,
            Plan::Csi(source) => self.csi.mount(state.pod(), *source).await?,
            Plan::Image => {
                self.check_image_support()?;
                return Ok(None);
            }
        }))
    }

    pub(super) fn volume_path(
        &self,
        pod: &Pod,
        plugin: &str,
        name: &str,
    ) -> Result<PathBuf, Cause> {
        let directory = plan::plugin_dir(&self.ctx.config.pod_dir(pod.uid()), plugin);
        Ok(directory.join(plan::file_name(name)?))
    }
}

async fn create_directory(
    state: &PodState,
    pod: &Pod,
    path: PathBuf,
    medium: Medium,
) -> Result<ReadyVolume, Cause> {
    let ready = ReadyVolume {
        path: path.clone(),
        is_mount: medium != Medium::Disk,
        is_managed: true,
        ..Default::default()
    };
    let fs_group = plan::fs_group(pod);
    let create = move || directory::create(&path, medium, fs_group);
    state.on_disk(create).await.map(|()| ready)
}
