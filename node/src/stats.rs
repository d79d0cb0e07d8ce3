//! Resource statistics, read from cgroup files on demand: `/stats/summary`, `/metrics/resource`,
//! `/metrics/cadvisor`, and the measurements behind eviction.
//!
//! Nothing is sampled in the background. The runtime is asked only about writable layers and its
//! file systems. A value that cannot be read is left out, never reported as 0.

mod cadvisor;
pub(crate) mod disk;
mod exposition;
mod layers;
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
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::pod_table::{PodEntry, PodTable};
use node_base::spec::terminated_ids;
use rustix::process::Pid;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::machine::Machine;
use crate::resources::cgroups::Cgroups;
use crate::resources::thresholds::Signal;
use crate::runtime::{Runtime, RuntimeError};
use disk::Walker;
use layers::{Directories, Layers, Report, Reports};
use sample::{Sample, Target, container_id, statuses};
use signals::Observations;
use storage::{ExternalVolume, PodStorage, RuntimeFilesystems, Storage, Usage};

/// How long cgroup counters are served from the cache.
const SAMPLE_MAX_AGE: Duration = Duration::from_secs(10);
/// The same for disk usage, which takes a walk of directories.
const STORAGE_MAX_AGE: Duration = Duration::from_secs(60);
/// The window of CPU rates when no recent sample exists.
const RATE_WINDOW: Duration = Duration::from_millis(250);
/// A hung runtime must not hold up eviction or a scrape.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(5);
/// containerd measures writable layers every 10 s by default.
const LAYER_REPORT_TIMEOUT: Duration = Duration::from_secs(25);
const LAYER_REPORT_POLL_INTERVAL: Duration = Duration::from_secs(2);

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
    layers: Cache<Reports>,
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
    pub(crate) async fn summary(
        &self,
        only_cpu_and_memory: bool,
        external: Vec<ExternalVolume>,
    ) -> Vec<u8> {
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
                inner.ctx.informers.minor().get(),
                &sample,
                storage.as_deref(),
                &external,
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

    /// The current values of some signals; a few node-level files.
    pub(crate) async fn observe(&self, signals: Vec<Signal>) -> (Observations, Result<(), String>) {
        let needs_runtime =
            |one: &Signal| matches!(one, Signal::ImageFsBytes | Signal::ImageFsInodes);
        let filesystems = match signals.iter().any(needs_runtime) {
            true => self.filesystems().await,
            false => None,
        };
        self.blocking(move |inner| {
            let sources = signals::Sources {
                minor: inner.ctx.informers.minor().get(),
                machine: &inner.machine,
                all_pods: &inner.cgroups.all_pods(),
                node_fs: &inner.ctx.config.root_dir,
                image_fs: filesystems.as_ref().map(|one| one.images.as_path()),
            };
            sources.observe(&signals)
        })
        .await
    }

    /// The current disk usage of some pods. Writable layers that are not mounted overlays may be a minute old.
    pub(crate) async fn measure_storage(&self, pods: Vec<PodEntry>) -> Storage {
        self.measure_with(pods, Walker::default()).await
    }

    /// Like `measure_storage`, with another timeout for each tree.
    pub(crate) async fn measure_with(&self, pods: Vec<PodEntry>, walker: Walker) -> Storage {
        self.measure(pods, self.mounted_layers().await, walker)
            .await
    }

    /// Like `measure_storage`, but it waits for current figures of all layers, and returns whether it got them.
    pub(crate) async fn measure_for_ranking(&self, pods: Vec<PodEntry>) -> (Storage, bool) {
        // Listed once: the directory of a container that exits meanwhile can still be measured.
        let mounted = self.mounted_layers().await;
        let is_complete = self.refresh_layers(&pods, &mounted).await;
        (
            self.measure(pods, mounted, Walker::default()).await,
            is_complete,
        )
    }

    async fn measure(
        &self,
        pods: Vec<PodEntry>,
        directories: Directories,
        walker: Walker,
    ) -> Storage {
        let (reports, filesystems) = tokio::join!(self.layer_reports(), self.filesystems());
        self.blocking(move |inner| {
            let config = &inner.ctx.config;
            let layers = Layers {
                reports: reports.as_deref(),
                directories,
            };
            let measure = |entry: &PodEntry| {
                let (pod, uid) = (&entry.pod, entry.pod.uid());
                let volumes = (inner.volume_paths)(uid);
                let storage = PodStorage::measure(config, pod, &volumes, &layers, &walker);
                (uid.to_string(), storage)
            };
            let pods = pods.iter().map(measure).collect();
            Storage::new(config, filesystems.as_deref(), pods, inner.ctx.now())
        })
        .await
    }

    /// Waits until the runtime has measured again those writable layers of some pods that only it can measure.
    /// Returns whether it has.
    async fn refresh_layers(&self, pods: &[PodEntry], mounted: &Directories) -> bool {
        let mut ids = Vec::new();
        for PodEntry { pod, .. } in pods {
            ids.extend(
                statuses(pod)
                    .filter_map(container_id)
                    .chain(terminated_ids(pod)),
            );
        }
        ids.retain(|id| !mounted.contains_key(*id));
        let refreshed = async {
            let first = self.list_layers().await.ok()?;
            let mut latest = first.clone();
            loop {
                let time = |all: &Reports, id: &str| all.get(id).map(|one| one.timestamp);
                let is_old = ids
                    .iter()
                    .any(|id| latest.contains_key(*id) && time(&latest, id) == time(&first, id));
                store(&mut *self.inner.layers.lock().await, latest);
                if !is_old {
                    return Some(());
                }
                sleep(LAYER_REPORT_POLL_INTERVAL).await;
                latest = self.list_layers().await.ok()?;
            }
        };
        ids.is_empty() || matches!(timeout(LAYER_REPORT_TIMEOUT, refreshed).await, Ok(Some(())))
    }

    /// The directories of a pod's mounted writable layers.
    pub(crate) async fn layer_dirs(&self, pod: &Pod) -> Vec<PathBuf> {
        let mut mounted = self.mounted_layers().await;
        statuses(pod)
            .filter_map(|one| mounted.remove(container_id(one)?))
            .collect()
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

    /// The UIDs of the pods that have a cgroup.
    pub(crate) async fn pods_with_cgroup(&self) -> Vec<String> {
        self.inner.cgroups.pod_uids().await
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

    async fn mounted_layers(&self) -> Directories {
        let Some(filesystems) = self.filesystems().await else {
            return Directories::new();
        };
        self.blocking(move |_| layers::directories(&filesystems.containers))
            .await
    }

    async fn list_layers(&self) -> Result<Reports, RuntimeError> {
        let all = self.inner.runtime.list_container_stats().await?.into_iter();
        let reports = all.filter_map(|stats| {
            let layer = stats.writable_layer.as_ref()?;
            let report = Report {
                usage: Usage::from(layer),
                timestamp: layer.timestamp,
            };
            Some((stats.attributes?.id, report))
        });
        Ok(reports.collect())
    }

    async fn layer_reports(&self) -> Option<Arc<Reports>> {
        let list = async { self.list_layers().await.map(Some) };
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
pub(crate) fn readable<T>(result: std::io::Result<T>) -> Option<T> {
    let log = |error: &std::io::Error| tracing::debug!(%error, "cannot read statistics");
    result.inspect_err(log).ok()
}
