//! Fills configMap, secret, downwardAPI and projected volumes, and refreshes them when a source
//! changes or a token is due. A failed refresh keeps the old files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, View};
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};
use node_base::files;
use node_base::spec::PodExt;
use seams::{Backoff, lock};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::ledger::{OverLimit, Pool};
use super::payload::{Payload, Source};
use super::plan::{self, Projection};
use super::set_up::CONCURRENCY;
use super::state::{PodState, ReadyVolume};
use super::{Cause, VolumeError, Volumes, atomic_writer, certificates, tokens};
use crate::allowance;
use crate::clock::uptime;
use crate::objects::{Data, require};

const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Timers stop while the machine is suspended and tokens age on, so long waits are split.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(300);
/// Only one of a pod's volumes at a time collects more than this.
const LARGE_SOURCES_BYTES: usize = 1 << 20;

/// The sources of one volume.
#[derive(Default)]
pub(super) struct Sources {
    list: Vec<Source>,
    /// The size of the ConfigMaps, Secrets and certificates among them.
    bytes: usize,
    turn: Option<OwnedMutexGuard<()>>,
}

impl Sources {
    /// Reduces an object to the keys that the volume lists.
    async fn select<K: Data>(
        &mut self,
        state: &PodState,
        projection: &Projection,
        object: Option<Arc<K>>,
    ) -> Result<Option<Arc<K>>, OverLimit> {
        let Some(mut object) = object else {
            return Ok(None);
        };
        if let Some(keys) = listed_keys(projection, object.name()) {
            Arc::make_mut(&mut object).retain_keys(|key| keys.contains(key));
        }
        self.reserve(state, object.bytes()).await?;
        Ok(Some(object))
    }

    async fn add_pem(
        &mut self,
        state: &PodState,
        path: &str,
        text: String,
    ) -> Result<(), OverLimit> {
        self.reserve(state, text.len()).await?;
        let path = path.into();
        self.list.push(Source::Private { path, text });
        Ok(())
    }

    /// Fails if the earlier sources have used up the allowance.
    async fn reserve(&mut self, state: &PodState, bytes: usize) -> Result<(), OverLimit> {
        let allowance = allowance::bytes(&state.pod());
        if self.bytes > allowance {
            return Err(OverLimit::Memory(allowance as u64));
        }
        if self.bytes > LARGE_SOURCES_BYTES && self.turn.is_none() {
            self.turn = Some(state.large_sources.clone().lock_owned().await);
        }
        self.bytes += bytes;
        Ok(())
    }
}

/// The keys that a volume takes from the objects of a name; `None` for all.
fn listed_keys<'a>(projection: &'a Projection, name: &str) -> Option<BTreeSet<&'a str>> {
    let mut keys = BTreeSet::new();
    for source in &projection.sources {
        let config_map = source.config_map.iter().map(|one| (&one.name, &one.items));
        let secret = source.secret.iter().map(|one| (&one.name, &one.items));
        for (_, items) in config_map.chain(secret).filter(|(one, _)| *one == name) {
            let items = items.as_ref().filter(|items| !items.is_empty())?;
            keys.extend(items.iter().map(|item| item.key.as_str()));
        }
    }
    Some(keys)
}

impl Volumes {
    /// The current sources of a volume's files.
    pub(super) async fn collect(
        &self,
        state: &Arc<PodState>,
        pod: &Pod,
        name: &str,
        projection: &Projection,
    ) -> Result<Sources, Cause> {
        // All requests start at once, and are not held up by a source that fails.
        for (index, source) in projection.sources.iter().enumerate() {
            if let Some(from) = &source.pod_certificate {
                self.track_certificate(state, name, index, from)?;
            }
        }
        // Each lookup of a large object would load another copy.
        let mut config_maps = BTreeMap::new();
        let mut secrets = BTreeMap::new();
        let mut sources = Sources::default();
        for (index, source) in projection.sources.iter().enumerate() {
            if let Some(from) = &source.config_map {
                let found = match config_maps.remove(&from.name) {
                    Some(found) => found,
                    None => {
                        let whole = self.objects.config_map(pod.namespace(), &from.name).await?;
                        sources.select(state, projection, whole).await?
                    }
                };
                config_maps.insert(&from.name, found.clone());
                let found = require(found, &from.name, from.optional == Some(true))?;
                sources
                    .list
                    .extend(found.map(|one| Source::ConfigMap(one, from.clone())));
            } else if let Some(from) = &source.secret {
                let found = match secrets.remove(&from.name) {
                    Some(found) => found,
                    None => {
                        let whole = self.objects.secret(pod.namespace(), &from.name).await?;
                        sources.select(state, projection, whole).await?
                    }
                };
                secrets.insert(&from.name, found.clone());
                let found = require(found, &from.name, from.optional == Some(true))?;
                sources
                    .list
                    .extend(found.map(|one| Source::Secret(one, from.clone())));
            } else if let Some(from) = &source.downward_api {
                sources
                    .list
                    .push(Source::Downward(from.items.clone().unwrap_or_default()));
            } else if let Some(from) = &source.service_account_token {
                sources.list.push(Source::Private {
                    path: from.path.clone(),
                    text: self.token(state, pod, from).await?,
                });
            } else if let Some(from) = &source.cluster_trust_bundle {
                let anchors = self.trust_anchors(state, from).await?;
                sources.add_pem(state, &from.path, anchors).await?;
            } else if let Some(from) = &source.pod_certificate {
                let latest = self.track_certificate(state, name, index, from)?;
                for (path, text) in certificates::current(latest).await?.files(from) {
                    sources.add_pem(state, path, text).await?;
                }
            }
        }
        Ok(sources)
    }

    /// Writes the files if they fit. They are built under the disk lock, so a pod has one payload at a time.
    pub(super) async fn publish(
        &self,
        state: &Arc<PodState>,
        name: &str,
        volume: &ReadyVolume,
        projection: &Projection,
        sources: Sources,
    ) -> Result<(), Cause> {
        let pod = state.pod();
        let mount_points = plan::nested_mount_points(&pod, name);
        let pod_dir = self.ctx.config.pod_dir(pod.uid());
        let path = volume.path.clone();
        let pool = Pool::of(projection.plugin);
        let default_mode = projection.default_mode;
        let allocatable = self.allocatable.clone();
        let now = self.ctx.now();
        let owner = state.clone();
        let write = move || -> Result<(), Cause> {
            let _turn = sources.turn;
            let mut ledger = lock(&owner.ledger);
            let room = ledger.room(&pod, &pod_dir, pool, &path)?;
            let mut payload = Payload::new(default_mode, room.after_creating(&path, &mount_points));
            payload.add_all(&sources.list, &pod, &allocatable)?;
            for mount_point in mount_points {
                // The container that needs it fails to start; the files must still be refreshed.
                if let Err(error) = files::create_dirs(&path.join(&mount_point), 0o755) {
                    tracing::warn!(?path, ?mount_point, %error, "cannot create a mount point");
                }
            }
            let written = atomic_writer::write(&path, &payload, plan::fs_group(&pod), now);
            ledger.measure(pool, &path)?;
            Ok(written?)
        };
        state.on_disk(write).await
    }

    /// The current token. If its renewal fails, the old one serves until the next attempt.
    async fn token(
        &self,
        state: &Arc<PodState>,
        pod: &Pod,
        source: &ServiceAccountTokenProjection,
    ) -> Result<String, Cause> {
        let key = tokens::key(source);
        let old = lock(&state.record).tokens.get(&key).cloned();
        if let Some(token) = old.as_ref().filter(|token| token.is_fresh(&self.ctx)) {
            return Ok(token.value.clone());
        }
        match (tokens::request(&self.ctx, pod, source).await, old) {
            (Ok(token), old) => {
                lock(&state.record).tokens.insert(key, token.clone());
                // The first token is saved at the end of the set-up.
                if old.is_some() {
                    state.save().await?;
                }
                Ok(token.value)
            }
            (Err(error), Some(old)) => {
                let pod = client::Key::of(pod);
                tracing::warn!(%pod, %error, "cannot renew a service account token");
                Ok(old.value)
            }
            (Err(error), None) => Err(error),
        }
    }

    /// Runs until it is dropped. It starts with a refresh, since adopted volumes may be stale.
    pub(super) async fn keep_fresh(self, state: Arc<PodState>) {
        let mut backoff = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
        loop {
            let rotated = self.ctx.config.key_updates.changed();
            let is_fresh = self.refresh(&state).await;
            let wait = match self.until_renewal(&state) {
                wait if is_fresh && !wait.is_zero() => {
                    backoff.reset();
                    wait
                }
                _ => backoff.next(&*self.ctx.seams.rng),
            };
            tokio::select! {
                _ = timeout(wait, state.changed.notified()) => {}
                () = rotated => {}
            }
        }
    }

    fn until_renewal(&self, state: &PodState) -> Duration {
        let now = self.ctx.now().as_second();
        let generation = self.ctx.config.keys().generation;
        let record = lock(&state.record);
        let waits = record
            .tokens
            .values()
            .map(|token| match token.generation == generation {
                true => token.until_renewal(now, uptime()),
                false => Duration::ZERO,
            });
        waits.fold(MAX_WAIT, Duration::min)
    }

    /// Refreshes the projected volumes that are ready. Returns whether all succeeded.
    async fn refresh(&self, state: &Arc<PodState>) -> bool {
        let (pod, ready) = (&*state.pod(), state.volumes());
        let mut refreshes = Vec::new();
        for volume in pod.pod_spec().volumes.iter().flatten() {
            let name = &volume.name;
            if let (Some(ready), Some(projection)) = (ready.get(name), Projection::of(volume)) {
                refreshes.push(async move {
                    let refresh = async {
                        let sources = self.collect(state, pod, name, &projection).await?;
                        self.publish(state, name, ready, &projection, sources).await
                    };
                    refresh.await.map_err(VolumeError::set_up(name))
                });
            }
        }
        let results = stream::iter(refreshes).buffer_unordered(CONCURRENCY);
        let results: Vec<_> = results.collect().await;
        let Some(error) = results.into_iter().find_map(Result::err) else {
            return true;
        };
        if !state.closed.is_cancelled() {
            let (subject, message) = (pod.reference(), error.to_string());
            (self.ctx.recorder).event(&subject, EventType::Warning, "FailedMount", message);
        }
        false
    }
}
