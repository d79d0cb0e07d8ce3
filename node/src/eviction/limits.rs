//! A pod's own limits on local storage: `sizeLimit` of emptyDir volumes, and `ephemeral-storage`.

use k8s_openapi::api::core::v1::{Pod, Volume};
use node_base::spec::PodExt;

use super::cause::Cause;
use crate::machine::signed;
use crate::resources::amounts::{
    EPHEMERAL_STORAGE, all_containers, amount, amount_of, limits, pod_limits, quantity,
};
use crate::stats::storage::{Coverage, PodStorage};

fn volumes(pod: &Pod) -> &[Volume] {
    pod.pod_spec().volumes.as_deref().unwrap_or_default()
}

/// The size limit of an emptyDir, as written and in bytes.
fn size_limit(volume: &Volume) -> Option<(&str, i64)> {
    let text = &volume.empty_dir.as_ref()?.size_limit.as_ref()?.0;
    let bytes = amount(EPHEMERAL_STORAGE, text);
    (bytes > 0).then_some((text, bytes))
}

/// Whether a pod's storage needs to be measured at all.
pub(super) fn has_limits(pod: &Pod) -> bool {
    volumes(pod).iter().any(|one| size_limit(one).is_some())
        || all_containers(pod).any(|one| limits(&one.resources).contains_key(EPHEMERAL_STORAGE))
}

/// The first limit that a pod exceeds, and the eviction message.
pub(super) fn violation(
    pod: &Pod,
    used: &PodStorage,
    has_separate_layers: bool,
) -> Option<(Cause, String)> {
    let show = |limit| quantity(EPHEMERAL_STORAGE, limit).0;
    let of_volume = volumes(pod).iter().find_map(|volume| {
        let (name, (text, limit)) = (&volume.name, size_limit(volume)?);
        (signed(used.volumes.get(name)?.filesystem.used.bytes) > limit)
            .then(|| format!("Usage of EmptyDir volume {name:?} exceeds the limit {text:?}. "))
    });
    let of_pod = || {
        let limit = *pod_limits(pod).get(EPHEMERAL_STORAGE)?;
        let message = "Pod ephemeral local storage usage exceeds the total limit of containers";
        (signed(used.ephemeral().bytes) > limit).then(|| format!("{message} {}. ", show(limit)))
    };
    let of_container = || {
        all_containers(pod).find_map(|container| {
            let name = &container.name;
            let limit = amount_of(&limits(&container.resources), EPHEMERAL_STORAGE);
            let used = used.containers.get(name)?;
            let used = match has_separate_layers {
                true => used.logs?,
                false => used.total(),
            };
            (limit > 0 && signed(used.bytes) > limit).then(|| {
                let limit = show(limit);
                format!("Container {name} exceeded its local ephemeral storage limit {limit:?}. ")
            })
        })
    };
    of_volume
        .map(|message| (Cause::EmptyDirLimit, message))
        .or_else(|| Some((Cause::PodLimit, of_pod()?)))
        .or_else(|| Some((Cause::ContainerLimit, of_container()?)))
}

/// The worst coverage among the usages that a limit applies to, and that limit. `None` if all are complete.
pub(super) fn unverified(pod: &Pod, used: &PodStorage) -> Option<(Cause, Coverage)> {
    let limited = volumes(pod).iter().filter(|one| size_limit(one).is_some());
    let of_volumes = limited
        .filter_map(|one| used.volumes.get(&one.name))
        // The kernel enforces the size of a tmpfs.
        .filter(|one| one.is_ephemeral)
        .map(|one| (Cause::EmptyDirLimit, one.filesystem.used.coverage));
    let has_limit = pod_limits(pod).contains_key(EPHEMERAL_STORAGE);
    let of_pod = has_limit.then(|| (Cause::PodLimit, used.ephemeral().coverage));
    let worst = of_volumes
        .chain(of_pod)
        .max_by_key(|(_, coverage)| *coverage);
    worst.filter(|(_, coverage)| *coverage != Coverage::Complete)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::amounts::tests::{container, pod};
    use crate::stats::storage::{ContainerStorage, Filesystem, Usage, VolumeStorage};

    fn check(volume: u64, layer: u64) -> Option<String> {
        let limited = |name| container(name, json!({}), json!({ "ephemeral-storage": "2Ki" }));
        let spec = json!({
            "containers": [limited("a"), limited("b")],
            "volumes": [{ "name": "v", "emptyDir": { "sizeLimit": "3k" } }],
        });
        let usage = |bytes| Usage::new(bytes, 1);
        let volume = VolumeStorage {
            filesystem: Filesystem {
                used: usage(volume),
                ..Filesystem::default()
            },
            is_ephemeral: true,
        };
        let container = ContainerStorage {
            layer: Some(usage(layer)),
            logs: None,
        };
        let used = PodStorage {
            containers: [("b".into(), container)].into(),
            volumes: [("v".into(), volume)].into(),
            ..PodStorage::default()
        };
        violation(&pod("p", spec), &used, false).map(|(_, message)| message)
    }

    #[test]
    fn each_limit_has_its_message() {
        assert_eq!(check(2048, 2048), None);
        assert_eq!(
            check(3001, 0).unwrap(),
            "Usage of EmptyDir volume \"v\" exceeds the limit \"3k\". "
        );
        assert_eq!(
            check(3000, 2000).unwrap(),
            "Pod ephemeral local storage usage exceeds the total limit of containers 4Ki. "
        );
        assert_eq!(
            check(0, 2049).unwrap(),
            "Container b exceeded its local ephemeral storage limit \"2Ki\". "
        );
    }
}
