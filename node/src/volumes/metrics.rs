//! The metrics of volumes: the usage of claims, the number of volumes, and the time to mount them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{Pod, Volume};
use seams::lock;
use seams::metrics::{Labels, labels, write_values};
use tokio::time::{Instant, sleep};

use super::Volumes;
use super::plan::{self, Plan};
use super::set_up::CONCURRENCY;
use super::state::{PodState, ReadyVolume};
use crate::metrics::VOLUME_OPERATIONS;
use crate::stats::disk;
use crate::stats::storage::Filesystem;

/// A claim on a hung file system is left out, and does not fail the scrape.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);

type Figure = fn(&Filesystem) -> u64;

const CLAIM_GAUGES: [(&str, &str, Figure); 6] = [
    ("capacity_bytes", "Size", |one| one.capacity),
    ("available_bytes", "Available space", |one| one.available),
    ("used_bytes", "Used space", |one| one.used.bytes),
    ("inodes", "Inodes", |one| one.inodes),
    ("inodes_free", "Free inodes", |one| one.inodes_free),
    ("inodes_used", "Used inodes", |one| one.used.inodes),
];

impl Volumes {
    /// The volumes' part of `/metrics`. It takes one `statvfs` per claim, and walks no directory.
    pub(crate) async fn metrics(&self) -> String {
        let mut states: Vec<Arc<PodState>> = lock(&self.pods).values().cloned().collect();
        // During a tear-down, a claim's path can be a bare mount point on another file system.
        states.retain(|state| !state.closed.is_cancelled());
        // Pods that hang since an earlier scrape go last, or they could take all slots.
        states.sort_by_cached_key(|state| state.measuring.try_lock().is_err());
        let (mut page, help) = (String::new(), "Wanted and mounted volumes.");
        write_values(
            &mut page,
            "volume_manager_total_volumes",
            help,
            counts(&states),
        );

        let pods: Vec<_> = states
            .iter()
            .map(|state| self.measure_claims(state))
            .collect();
        let measured = stream::iter(pods).buffer_unordered(CONCURRENCY);
        let measured: Vec<_> = measured.take_until(sleep(MEASURE_TIMEOUT)).collect().await;
        // Pods can share a claim.
        let claims: BTreeMap<Labels, Filesystem> = measured.into_iter().flatten().collect();
        for (suffix, subject, figure) in CLAIM_GAUGES {
            let name = format!("kubelet_volume_stats_{suffix}");
            let help = format!("{subject} of the file system that holds a claim.");
            let values = claims
                .iter()
                .map(|(claim, usage)| (claim.clone(), figure(usage) as f64));
            write_values(&mut page, &name, &help, values);
        }
        page
    }

    async fn measure_claims(&self, state: &PodState) -> Vec<(Labels, Filesystem)> {
        let (pod, ready) = (state.pod(), state.volumes());
        let mut paths = Vec::new();
        for volume in plan::used_volumes(&pod) {
            if let Some(ready) = ready.get(&volume.name)
                && let Ok(Plan::Claim(claim)) = Plan::of(&pod, volume)
            {
                let names = ["namespace", "persistentvolumeclaim"];
                paths.push((
                    labels(&names, &[pod.namespace(), &claim.name]),
                    ready.path.clone(),
                ));
            }
        }
        if paths.is_empty() {
            return Vec::new();
        }
        let guard = state.measuring.clone().lock_owned().await;
        let measure = move || {
            let _guard = guard;
            let paths = paths.into_iter();
            paths
                .filter_map(|(claim, path)| Some((claim, disk::filesystem(&path).ok()?)))
                .collect()
        };
        self.ctx.tasks.blocking(measure).await
    }
}

/// Records a `volume_mount` or `volume_unmount` that has just ended.
pub(super) fn observe(operation: &str, plugin: &str, started: Instant, has_succeeded: bool) {
    let status = if has_succeeded {
        "success"
    } else {
        "fail-unknown"
    };
    let histogram = VOLUME_OPERATIONS.of(&["false", operation, status, plugin]);
    histogram.observe(started.elapsed().as_secs_f64());
}

/// The plugin of each volume that a pod uses, and whether the volume is ready. The runtime mounts images.
pub(super) fn plugins(state: &PodState) -> Vec<(String, bool)> {
    let (pod, ready) = (state.pod(), state.volumes());
    let volumes = plan::used_volumes(&pod).into_iter();
    let plugins = volumes
        .filter(|volume| volume.image.is_none())
        .map(|volume| {
            let ready = ready.get(&volume.name);
            (plugin(&pod, volume, ready), ready.is_some())
        });
    plugins.collect()
}

/// The kubelet's name for a volume's plugin. That of a claim is known only once it is mounted.
pub(super) fn plugin(pod: &Pod, volume: &Volume, ready: Option<&ReadyVolume>) -> String {
    let name = match (Plan::of(pod, volume), ready) {
        (Ok(Plan::EmptyDir(_)), _) => "empty-dir",
        (Ok(Plan::Projection(projection)), _) => projection.plugin,
        (Ok(Plan::Image), _) => "image",
        (Ok(Plan::Claim(_)), Some(ready)) if ready.is_managed => "local-volume",
        (Ok(Plan::Claim(_)), Some(_)) | (Ok(Plan::HostPath(_)), _) => "host-path",
        (Ok(Plan::Claim(_)), None) | (Err(_), _) => return "N/A".into(),
    };
    format!("kubernetes.io/{name}")
}

fn counts(states: &[Arc<PodState>]) -> BTreeMap<Labels, f64> {
    let mut counts = BTreeMap::<Labels, f64>::new();
    for (plugin, is_ready) in states.iter().flat_map(|state| plugins(state)) {
        for (state, is_in) in [
            ("desired_state_of_world", true),
            ("actual_state_of_world", is_ready),
        ] {
            let series = labels(&["plugin_name", "state"], &[&plugin, state]);
            *counts.entry(series).or_default() += f64::from(is_in);
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::json;

    use super::*;
    use crate::context::Amounts;
    use crate::objects::Objects;
    use crate::volumes::tests::{offline, pod};

    fn add_pod(volumes: &Volumes, claim: &str, path: &Path) -> Arc<PodState> {
        let pod = Arc::new(pod(json!({
            "containers": [{ "name": "c", "volumeMounts": [{ "name": "v", "mountPath": "/v" }] }],
            "volumes": [{ "name": "v", "persistentVolumeClaim": { "claimName": claim } }],
        })));
        let state = Arc::new(PodState::new(&volumes.ctx, &pod, None));
        let ready = ReadyVolume {
            path: path.into(),
            ..ReadyVolume::default()
        };
        lock(&state.record).volumes.insert("v".into(), ready);
        lock(&volumes.pods).insert(claim.into(), state.clone());
        state
    }

    #[tokio::test]
    async fn hung_and_closed_claims_are_left_out_and_hide_no_others() {
        let directory = tempfile::tempdir().unwrap();
        let ctx = offline(directory.path());
        let volumes = Volumes::new(&ctx, Objects::new(&ctx), Arc::default(), Amounts::new());
        let add = |claim: &str| add_pod(&volumes, claim, directory.path());
        let mut hung = Vec::new();
        for index in 0..4 * CONCURRENCY {
            add(&format!("healthy-{index}"));
            let state = add(&format!("hung-{index}"));
            hung.push(state.measuring.clone().lock_owned().await);
        }
        add("closed").closed.cancel();

        let page = volumes.metrics().await;
        let samples = page
            .lines()
            .filter(|line| line.starts_with("kubelet_volume_stats_inodes{"));
        let are_healthy: Vec<_> = samples.map(|line| line.contains("healthy-")).collect();
        assert_eq!(are_healthy, vec![true; hung.len()], "{page}");
    }
}
