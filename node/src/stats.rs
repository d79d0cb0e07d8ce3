//! Resource statistics, read from cgroup files on demand: `/stats/summary`, `/metrics/resource`,
//! `/metrics/cadvisor`, and the measurements behind eviction.
//!
//! Nothing is sampled in the background. The runtime is asked only about writable layers and its
//! file systems. A value that cannot be read is left out, never reported as 0.

mod cadvisor;
pub(crate) mod disk;
mod exposition;
mod network;
mod resource_metrics;
pub(crate) mod sample;
pub(crate) mod signals;
pub(crate) mod storage;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use rustix::process::Pid;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use sample::{Sample, Target};
use signals::Observations;
use storage::{Layers, PodStorage, RuntimeFilesystems, Storage, Usage};

use crate::context::Context;
use crate::machine::Machine;
use crate::pod_table::{PodEntry, PodTable};
use crate::resources::cgroups::Cgroups;
use crate::resources::thresholds::Signal;
use crate::runtime::{Runtime, RuntimeError};

/// How long cgroup counters are served from the cache.
const SAMPLE_MAX_AGE: Duration = Duration::from_secs(10);
/// The same for disk usage, which takes a walk of directories.
const STORAGE_MAX_AGE: Duration = Duration::from_secs(60);
/// The window of CPU rates when no recent sample exists.
const RATE_WINDOW: Duration = Duration::from_millis(250);
/// A hung runtime must not hold up eviction or a scrape.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(5);

/// The mounted volumes of a pod by name, given its UID.
pub(crate) type VolumePaths = Arc<dyn Fn(&str) -> BTreeMap<String, PathBuf> + Send + Sync>;

/// The source of statistics. Clones share the caches.
#[derive(Clone)]
pub(crate) struct Stats {
    inner: Arc<Inner>,
}

struct Inner {
    ctx: Context,
    machine: Machine,
    cgroups: Cgroups,
    runtime: Arc<dyn Runtime>,
    pods: PodTable,
    volume_paths: VolumePaths,
    sample: Cache<Sample>,
    storage: Cache<Storage>,
    layers: Cache<Layers>,
    filesystems: Cache<RuntimeFilesystems>,
}

/// A value with the time it was read. Concurrent readers wait for one refresh.
type Cache<T> = Mutex<Option<(Instant, Arc<T>)>>;

fn fresh<T>(cached: &Option<(Instant, Arc<T>)>, max_age: Duration) -> Option<Arc<T>> {
    let (read_at, value) = cached.as_ref()?;
    (read_at.elapsed() < max_age).then(|| value.clone())
}

fn store<T>(cached: &mut Option<(Instant, Arc<T>)>, value: T) -> Arc<T> {
    cached.insert((Instant::now(), Arc::new(value))).1.clone()
}

impl Stats {
    pub(crate) fn new(
        ctx: &Context,
        machine: Machine,
        cgroups: Cgroups,
        runtime: Arc<dyn Runtime>,
        pods: PodTable,
        volume_paths: VolumePaths,
    ) -> Self {
        let inner = Arc::new(Inner {
            ctx: ctx.clone(),
            machine,
            cgroups,
            runtime,
            pods,
            volume_paths,
            sample: Cache::default(),
            storage: Cache::default(),
            layers: Cache::default(),
            filesystems: Cache::default(),
        });
        Self { inner }
    }

    /// The JSON of `/stats/summary`.
    pub(crate) async fn summary(&self, only_cpu_and_memory: bool) -> Vec<u8> {
        let mut sample = self.sample(SAMPLE_MAX_AGE).await;
        if !sample.has_baseline {
            sleep(RATE_WINDOW).await;
            sample = self.sample(RATE_WINDOW).await;
        }
        let storage = match only_cpu_and_memory {
            true => None,
            false => Some(self.storage().await),
        };
        self.blocking(move |inner| {
            let name = &inner.ctx.config.name;
            summary::render(
                name,
                &inner.machine,
                &sample,
                storage.as_deref(),
                inner.ctx.now(),
            )
        })
        .await
    }

    /// The text of `/metrics/resource`.
    pub(crate) async fn resource_metrics(&self) -> String {
        resource_metrics::render(&*self.sample(SAMPLE_MAX_AGE).await)
    }

    /// The text of `/metrics/cadvisor`. It bypasses the cached sample: the page reads further counters,
    /// and Prometheus drops a value that changes under the same timestamp.
    pub(crate) async fn cadvisor_metrics(&self) -> String {
        let storage = self.storage().await;
        self.blocking(move |inner| {
            cadvisor::render(&inner.machine, &inner.read_sample(None), &storage)
        })
        .await
    }

    /// The counters of the node and its active pods, no older than `max_age`.
    pub(crate) async fn sample(&self, max_age: Duration) -> Arc<Sample> {
        let mut cached = self.inner.sample.lock().await;
        if let Some(sample) = fresh(&cached, max_age) {
            return sample;
        }
        let previous = cached.as_ref().map(|(_, sample)| sample.clone());
        let sample = self.blocking(move |inner| inner.read_sample(previous.as_deref()));
        store(&mut cached, sample.await)
    }

    /// The current values of the signals that have a threshold; a few node-level files.
    pub(crate) async fn observe(&self) -> Observations {
        let signals = self.inner.machine.thresholds.keys();
        let signals: Vec<Signal> = signals.copied().collect();
        let filesystems = self.filesystems().await;
        self.blocking(move |inner| {
            let sources = signals::Sources {
                machine: &inner.machine,
                all_pods: &inner.cgroups.all_pods(),
                node_fs: &inner.ctx.config.root_dir,
                image_fs: filesystems.as_ref().map(|one| one.images.as_path()),
            };
            sources.observe(&signals)
        })
        .await
    }

    /// The current disk usage of some pods. Writable layers may be a minute old.
    pub(crate) async fn measure_storage(&self, pods: Vec<PodEntry>) -> Storage {
        let (layers, filesystems) = tokio::join!(self.layers(), self.filesystems());
        self.blocking(move |inner| {
            let config = &inner.ctx.config;
            let measure = |entry: &PodEntry| {
                let (pod, uid) = (&entry.pod, entry.pod.uid());
                let volumes = (inner.volume_paths)(uid);
                let storage = PodStorage::measure(config, pod, &volumes, layers.as_deref());
                (uid.to_string(), storage)
            };
            let pods = pods.iter().map(measure).collect();
            Storage::new(config, filesystems.as_deref(), pods, inner.ctx.now())
        })
        .await
    }

    /// The processes of some pods, by UID.
    pub(crate) async fn processes(&self, pods: Vec<PodEntry>) -> BTreeMap<String, Vec<Pid>> {
        self.blocking(move |inner| {
            let list = |PodEntry { pod, .. }: PodEntry| {
                let pids = inner
                    .machine
                    .hierarchy
                    .all_processes(&inner.cgroups.parent(&pod));
                Some((pod.uid().to_string(), readable(pids)?))
            };
            pods.into_iter().filter_map(list).collect()
        })
        .await
    }

    /// A directory on the runtime's image file system.
    pub(crate) async fn image_dir(&self) -> Option<PathBuf> {
        Some(self.filesystems().await?.images.clone())
    }

    /// Whether a pod still has its cgroup, which is removed after its volumes.
    pub(crate) async fn holds_resources(&self, uid: &str) -> bool {
        let uids = self.inner.cgroups.pod_uids().await;
        uids.iter().any(|one| one == uid)
    }

    async fn storage(&self) -> Arc<Storage> {
        let mut cached = self.inner.storage.lock().await;
        let pods = self.inner.active_pods();
        let is_complete = |storage: &Arc<Storage>| {
            let mut uids = pods.iter().map(|entry| entry.pod.uid());
            uids.all(|uid| storage.pods.contains_key(uid))
        };
        match fresh(&cached, STORAGE_MAX_AGE).filter(is_complete) {
            Some(storage) => storage,
            None => store(&mut cached, self.measure_storage(pods).await),
        }
    }

    async fn layers(&self) -> Option<Arc<Layers>> {
        let list = async {
            let all = self.inner.runtime.list_container_stats().await?.into_iter();
            let layers = all.filter_map(|stats| {
                let usage = Usage::from(stats.writable_layer.as_ref()?);
                Some((stats.attributes?.id, usage))
            });
            Ok(Some(layers.collect()))
        };
        from_runtime(&self.inner.layers, "writable layers", list).await
    }

    async fn filesystems(&self) -> Option<Arc<RuntimeFilesystems>> {
        let get = async {
            let response = self.inner.runtime.image_fs_info().await?;
            Ok(RuntimeFilesystems::of(&response))
        };
        from_runtime(&self.inner.filesystems, "image file system", get).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> T + Send + 'static,
    ) -> T {
        let inner = self.inner.clone();
        self.inner.ctx.tasks.blocking(move || work(&inner)).await
    }
}

impl Inner {
    /// Blocks.
    fn read_sample(&self, previous: Option<&Sample>) -> Sample {
        let target = |entry: PodEntry| Target {
            cgroup: self.cgroups.parent(&entry.pod),
            entry,
        };
        let targets = self.active_pods().into_iter().map(target).collect();
        let (all_pods, now) = (self.cgroups.all_pods(), self.ctx.now());
        Sample::read(&self.machine, &all_pods, targets, previous, now)
    }

    fn active_pods(&self) -> Vec<PodEntry> {
        let mut pods = self.pods.list();
        pods.retain(|entry| entry.is_active);
        pods
    }
}

/// A cached response of the runtime. While the runtime fails, the last one stands.
async fn from_runtime<T>(
    cache: &Cache<T>,
    subject: &str,
    call: impl Future<Output = Result<Option<T>, RuntimeError>>,
) -> Option<Arc<T>> {
    let mut cached = cache.lock().await;
    if let Some(value) = fresh(&cached, STORAGE_MAX_AGE) {
        return Some(value);
    }
    match timeout(RUNTIME_TIMEOUT, call).await {
        Ok(Ok(value)) => return value.map(|value| store(&mut cached, value)),
        Ok(Err(error)) => {
            tracing::debug!(subject, %error, "cannot get statistics from the runtime")
        }
        Err(_) => tracing::warn!(subject, "timed out getting statistics from the runtime"),
    }
    cached.as_ref().map(|(_, value)| value.clone())
}

/// The value, or `None` and a log entry. Files vanish whenever a container exits.
fn readable<T>(result: std::io::Result<T>) -> Option<T> {
    let log = |error: &std::io::Error| tracing::debug!(%error, "cannot read statistics");
    result.inspect_err(log).ok()
}
