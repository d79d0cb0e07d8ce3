//! Image garbage collection: by disk usage and age every five minutes, and on demand under disk pressure.

use std::io;
use std::time::Duration;

use client::EventType;
use k8s_openapi::api::core::v1::ObjectReference;
use seams::{Duty, Evidence, lock};
use tokio::time::sleep;
use tracing::{info, warn};

use super::usage::{self, InUse};
use super::{Images, RETRY_DELAY};
use crate::runtime::{RuntimeError, cri};

const PERIOD: Duration = Duration::from_secs(300);
/// The time that the runtime gets to end a cancelled pull.
const CANCEL_DELAY: Duration = Duration::from_secs(2);
/// The removal of large images takes minutes.
pub(super) const COLLECTION: Duty = Duty::new("image-gc", "collect unused images")
    .every(PERIOD)
    .timeout(PERIOD.saturating_mul(3));
pub(super) const PRUNING: Duty =
    Duty::new("image-pull-records", "prune the image pull records").optional();

#[derive(Debug, thiserror::Error)]
enum GcError {
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("cannot measure the image filesystem: {0}")]
    Filesystem(io::Error),
    #[error(
        "Insufficient free disk space on the node's image filesystem: wanted to free {wanted} \
         bytes, but unused images held only {freed} bytes"
    )]
    Insufficient { wanted: u64, freed: u64 },
}

impl Images {
    /// Removes every image that is not needed.
    pub(crate) async fn remove_unused(&self) {
        if let Err(error) = self.free(u64::MAX).await {
            warn!(%error, "cannot remove unused images");
        }
    }

    pub(super) async fn run_gc(self, evidence: Evidence) {
        let name = &self.ctx.config.name;
        let node = ObjectReference {
            kind: Some("Node".into()),
            name: Some(name.clone()),
            uid: Some(name.clone()),
            ..Default::default()
        };
        evidence.succeeded();
        loop {
            let is_retry = evidence.is_failing();
            let period = if is_retry { RETRY_DELAY } else { PERIOD };
            sleep(self.ctx.seams.clock.until_tick(period)).await;
            let Err(error) = self.collect().await else {
                evidence.succeeded();
                continue;
            };
            let reason = if let GcError::Insufficient { .. } = error {
                // All unused images are gone. `DiskPressure` reports a disk that fills up further.
                evidence.succeeded();
                warn!(%error, "image garbage collection failed");
                "FreeDiskSpaceFailed"
            } else {
                evidence.failed(&error);
                if is_retry {
                    continue;
                }
                "ImageGCFailed"
            };
            let recorder = &self.ctx.recorder;
            recorder.event(&node, EventType::Warning, reason, error.to_string());
        }
    }

    /// Drops the intents of abandoned pulls ahead of the next collection, so that an image which
    /// is then imported under the same name counts as preloaded.
    pub(super) async fn prune_intents(self, evidence: Evidence) {
        evidence.succeeded();
        let slots = self.ctx.config.max_parallel_pulls as usize;
        let is_idle = || self.state.slots.available_permits() == slots;
        loop {
            let was_idle = is_idle();
            sleep(CANCEL_DELAY).await;
            if !was_idle || !is_idle() {
                continue;
            }
            match evidence.attempt(self.list_and_prune_records()).await {
                Ok(_) => self.state.new_intent.notified().await,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn collect(&self) -> Result<(), GcError> {
        let (capacity, available) = self.filesystem().await?;
        let config = &self.ctx.config;
        let (high, low) = (config.image_gc_high_percent, config.image_gc_low_percent);
        let wanted = usage::bytes_to_free(capacity, available, high, low);
        // This also runs with nothing to free, to note which images are in use.
        match self.free(wanted).await? {
            freed if freed < wanted => Err(GcError::Insufficient { wanted, freed }),
            _ => Ok(()),
        }
    }

    /// The capacity and the available bytes of the image filesystem.
    async fn filesystem(&self) -> Result<(u64, u64), GcError> {
        let filesystems = self.runtime.image_fs_info().await?.image_filesystems;
        let id = filesystems.into_iter().find_map(|usage| usage.fs_id);
        let id =
            id.ok_or_else(|| GcError::Filesystem(io::Error::other("the runtime names none")))?;
        let stat = self
            .ctx
            .tasks
            .blocking(|| rustix::fs::statvfs(id.mountpoint));
        let stat = stat
            .await
            .map_err(|error| GcError::Filesystem(error.into()))?;
        Ok((stat.f_blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize))
    }

    /// Removes expired images, and further unused ones until their sizes add up to `wanted`; returns that sum.
    pub(super) async fn free(&self, wanted: u64) -> Result<u64, RuntimeError> {
        let images = self.list_and_prune_records().await?;
        let in_use = self.in_use().await?;
        let removable = lock(&self.state.usage).removable(images, &in_use, self.now());
        let (mut freed, mut last_error) = (0, None);
        for image in removable {
            if freed >= wanted && !lock(&self.state.usage).is_expired(&image.id, self.now()) {
                break;
            }
            // A pod may have requested it while others were being removed.
            if !lock(&self.state.usage).is_idle(&image.id, self.now()) {
                continue;
            }
            match self.runtime.remove_image(&image.id).await {
                Ok(()) => {
                    info!(image = image.id, tags = ?image.repo_tags, "removed an unused image");
                    freed += image.size;
                }
                Err(error) => {
                    warn!(image = image.id, %error, "cannot remove an unused image");
                    last_error = Some(error);
                }
            }
        }
        last_error
            .filter(|_| freed == 0 && wanted > 0)
            .map_or(Ok(freed), Err)
    }

    async fn in_use(&self) -> Result<InUse, RuntimeError> {
        let mut in_use = InUse::default();
        // containerd 1.6 does not pin its sandbox image.
        if let Some(name) = self.capabilities.config["sandboxImage"].as_str() {
            in_use.add_name(name);
        }
        for container in self.runtime.list_containers(None).await? {
            in_use.add_container(&container);
        }
        for entry in self.pods.list().iter().filter(|entry| entry.is_active) {
            in_use.add_pod(&entry.pod);
        }
        Ok(in_use)
    }

    /// Lists the images. If no pull is in progress, it also drops the pull records of images that
    /// are gone, and holds all pull slots meanwhile so that the list stays complete.
    async fn list_and_prune_records(&self) -> Result<Vec<cri::Image>, RuntimeError> {
        let slots = self.ctx.config.max_parallel_pulls;
        let all_slots = self.state.slots.try_acquire_many(slots);
        let images = self.runtime.list_images().await?;
        lock(&self.state.usage).see(&images, self.now());
        if all_slots.is_ok() {
            let present = images.clone();
            let records = &self.state.records;
            let pruned = records.update(move |records| records.retain(&present));
            if let Err(error) = pruned.await {
                warn!(%error, "cannot prune the image pull records");
            }
        }
        Ok(images)
    }
}
