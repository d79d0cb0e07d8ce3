//! Volumes with the reclaim policy `Recycle`: a pod empties them for the next claim. The policy is deprecated;
//! as upstream, it is for directories of nodes and for exports of NFS.

use client::View;
use serde_json::{Value, json};

use crate::pod::{Phase, Pod};
use crate::volumes::Volume;

/// Where the pods run.
pub(super) const NAMESPACE: &str = "default";
/// Their names are this and the name of the volume.
const PREFIX: &str = "recycler-for-";

const IMAGE: &str = "registry.k8s.io/build-image/debian-base:bookworm-v1.0.6";
const EMPTY: &str =
    "test -e /scrub && find /scrub -mindepth 1 -delete && test -z \"$(ls -A /scrub)\" || exit 1";

/// Seconds that emptying may take: for each GiB, but never less than for a directory or an export.
const PER_GIB: i64 = 30;
const DIRECTORY_MIN: i64 = 60;
const EXPORT_MIN: i64 = 300;

/// What has become of the pod that empties a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Recycler {
    /// It is at work.
    Works,
    /// The volume is empty.
    Done,
    /// It could not, for this reason.
    Failed(String),
    /// It is not known who made it: another master that led before, or somebody who wants to have what
    /// is on the volume.
    Foreign,
}

impl Recycler {
    /// What a pod of the right name has come to.
    pub(super) fn of(pod: &Pod, is_ours: bool) -> Recycler {
        match pod.status.phase {
            _ if !is_ours => Recycler::Foreign,
            Phase::Succeeded => Recycler::Done,
            Phase::Failed => {
                let message = pod.status.message.as_deref();
                let unknown = "pod failed, pod.Status.Message unknown";
                Recycler::Failed(message.unwrap_or(unknown).to_owned())
            }
            _ => Recycler::Works,
        }
    }
}

/// The name of the pod for a volume.
pub(super) fn name(volume: &str) -> String {
    format!("{PREFIX}{volume}")
}

/// The volume for which a pod has ended.
pub(super) fn ended_for(pod: &Pod) -> Option<&str> {
    let is_over = matches!(pod.status.phase, Phase::Succeeded | Phase::Failed);
    let volume = pod.name().strip_prefix(PREFIX)?;
    (is_over && pod.namespace() == NAMESPACE).then_some(volume)
}

/// The pod that empties a volume; `None` if the volume is of a kind that none can.
pub(super) fn pod(volume: &Volume) -> Option<Value> {
    let (source, least) = match (&volume.spec.host_path, &volume.spec.nfs) {
        (Some(directory), _) => (json!({"hostPath": {"path": directory.path}}), DIRECTORY_MIN),
        (_, Some(export)) => {
            let source = json!({"nfs": {"server": export.server, "path": export.path}});
            (source, EXPORT_MIN)
        }
        _ => return None,
    };
    let mut mounted = source;
    mounted["name"] = "vol".into();
    let time = (volume.capacity().units() >> 30).saturating_mul(PER_GIB);
    Some(json!({
        "metadata": {"name": name(volume.name()), "namespace": NAMESPACE},
        "spec": {
            "activeDeadlineSeconds": time.max(least),
            "restartPolicy": "Never",
            "volumes": [mounted],
            "containers": [{
                "name": "pv-recycler",
                "image": IMAGE,
                "command": ["/bin/sh"],
                "args": ["-c", EMPTY],
                "volumeMounts": [{"name": "vol", "mountPath": "/scrub"}],
            }],
        },
    }))
}
