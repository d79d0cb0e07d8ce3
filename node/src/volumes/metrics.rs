//! The metrics of volumes: the usage of claims, the number of volumes, and the time to mount them.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::View;
use k8s_openapi::api::core::v1::{Pod, Volume};
use node_base::metrics::VOLUME_OPERATIONS;
use seams::lock;
use seams::metrics::{Labels, labels, write_values};
use tokio::time::Instant;

use super::Volumes;
use super::plan::{self, Plan};
use super::state::{PodState, ReadyVolume};
use crate::stats::storage::Filesystem;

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
    /// The volumes' part of `/metrics`.
    pub(crate) async fn metrics(&self) -> String {
        let mut states: Vec<Arc<PodState>> = lock(&self.pods).values().cloned().collect();
        states.retain(|state| !state.closed.is_cancelled());
        let (mut page, help) = (String::new(), "Wanted and mounted volumes.");
        write_values(
            &mut page,
            "volume_manager_total_volumes",
            help,
            counts(&states),
        );

        let claims = self.usage().await.into_iter().filter_map(|volume| {
            let values = [volume.pod.namespace(), volume.claim.as_deref()?];
            Some((
                labels(&["namespace", "persistentvolumeclaim"], &values),
                volume.filesystem,
            ))
        });
        // Pods can share a claim.
        let claims: BTreeMap<Labels, Filesystem> = claims.collect();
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
    if let Some(driver) = ready.and_then(|ready| ready.csi_driver.as_ref()) {
        return format!("kubernetes.io/csi:{driver}");
    }
    let name = match (Plan::of(pod, volume), ready) {
        (Ok(Plan::Csi(_)), _) => "csi",
        (Ok(Plan::EmptyDir(_)), _) => "empty-dir",
        (Ok(Plan::Projection(projection)), _) => projection.plugin,
        (Ok(Plan::Image), _) => "image",
        (Ok(Plan::Nfs(_)), _) => "nfs",
        (Ok(Plan::Claim(_)), Some(ready)) if ready.is_managed || ready.is_block => "local-volume",
        (Ok(Plan::Claim(_)), Some(ready)) if ready.is_mount => "nfs",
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

    use node_base::context::Amounts;
    use serde_json::json;

    use super::*;
    use crate::objects::Objects;
    use crate::plugins::CsiDrivers;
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
    async fn unreadable_and_closed_claims_are_left_out_and_hide_no_others() {
        let directory = tempfile::tempdir().unwrap();
        let ctx = offline(directory.path());
        let volumes = Volumes::new(
            &ctx,
            Objects::new(&ctx),
            Arc::default(),
            Amounts::new(),
            CsiDrivers::new(&ctx),
        );
        let add = |claim: &str| add_pod(&volumes, claim, directory.path());
        add("healthy-1");
        add_pod(&volumes, "unreadable", &directory.path().join("missing"));
        add("closed").closed.cancel();

        let page = volumes.metrics().await;
        let samples = page
            .lines()
            .filter(|line| line.starts_with("kubelet_volume_stats_inodes{"));
        let are_healthy: Vec<_> = samples.map(|line| line.contains("healthy-")).collect();
        assert_eq!(are_healthy, [true], "{page}");
    }
}
