//! The interpretation of a pod's volume specs, without IO.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use client::View;
use k8s_openapi::api::core::v1::{
    ConfigMapProjection, Container, DownwardAPIProjection, EmptyDirVolumeSource,
    HostPathVolumeSource, NFSVolumeSource, Pod, SecretProjection, Volume, VolumeProjection,
};
use node_base::context::Amounts;
use node_base::spec::PodExt;

use super::ledger::Pool;
use super::{Cause, csi};
use crate::allowance::memory_limit;
use crate::resources::amounts::{all_containers, amount, amount_of, requests};

/// The directory of the volumes in a pod's directory.
pub(super) const DIRECTORY: &str = "volumes";
/// The same for the links to raw block devices.
const DEVICE_DIRECTORY: &str = "volumeDevices";
const DEFAULT_FILE_MODE: i32 = 0o644;
/// The mounts of one pod. Each takes kernel memory, and by default a node can have 100 000 (`fs.mount-max`).
pub(super) const MAX_MOUNTS: usize = 800;

/// The work that a volume needs.
pub(super) enum Plan<'a> {
    EmptyDir(&'a EmptyDirVolumeSource),
    Projection(Projection),
    Nfs(&'a NFSVolumeSource),
    HostPath(&'a HostPathVolumeSource),
    Claim(Claim),
    Csi(Box<csi::Source>),
    Image,
}

/// A configMap, secret, downwardAPI or projected volume. The first three have a single source.
pub(super) struct Projection {
    pub(super) plugin: &'static str,
    pub(super) default_mode: i32,
    pub(super) sources: Vec<VolumeProjection>,
}

pub(super) struct Claim {
    pub(super) name: String,
    /// The name of the volume in the pod.
    pub(super) volume: String,
    pub(super) is_read_only: bool,
    /// A generic ephemeral volume: the pod must own the claim.
    pub(super) is_ephemeral: bool,
}

/// The storage behind a directory that the agent creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Medium {
    Disk,
    /// A size of 0 is the kernel's default.
    Memory {
        size: i64,
    },
    HugePages {
        page_size: i64,
    },
}

impl<'a> Plan<'a> {
    pub(super) fn of(pod: &Pod, volume: &'a Volume) -> Result<Self, Cause> {
        Ok(if let Some(source) = &volume.empty_dir {
            Self::EmptyDir(source)
        } else if let Some(projection) = Projection::of(volume) {
            Self::Projection(projection)
        } else if let Some(source) = &volume.nfs {
            Self::Nfs(source)
        } else if let Some(source) = &volume.host_path {
            Self::HostPath(source)
        } else if let Some(source) = &volume.persistent_volume_claim {
            Self::Claim(Claim {
                name: source.claim_name.clone(),
                volume: volume.name.clone(),
                is_read_only: source.read_only == Some(true),
                is_ephemeral: false,
            })
        } else if volume.ephemeral.is_some() {
            Self::Claim(Claim {
                name: format!("{}-{}", pod.name(), volume.name),
                volume: volume.name.clone(),
                is_read_only: false,
                is_ephemeral: true,
            })
        } else if volume.image.is_some() {
            Self::Image
        } else if let Some(source) = csi::Source::of_pod(pod, volume)? {
            Self::Csi(source.into())
        } else {
            return Err(unsupported(volume, &["name"]));
        })
    }
}

/// The error for a volume source: the first field of `spec` that is not one of `common`.
pub(super) fn unsupported(spec: &impl serde::Serialize, common: &[&str]) -> Cause {
    let spec = serde_json::to_value(spec).unwrap_or_default();
    let mut fields = spec.as_object().into_iter().flatten();
    let source = fields.find(|(name, value)| value.is_object() && !common.contains(&name.as_str()));
    match source {
        Some((name, _)) => Cause::Unsupported(format!("{name} volumes")),
        None => Cause::Invalid("the volume has no source".into()),
    }
}

impl Projection {
    pub(super) fn of(volume: &Volume) -> Option<Self> {
        let mut single = VolumeProjection::default();
        let (plugin, mode, sources) = if let Some(source) = &volume.projected {
            let sources = source.sources.clone().unwrap_or_default();
            ("projected", source.default_mode, sources)
        } else if let Some(source) = &volume.config_map {
            single.config_map = Some(ConfigMapProjection {
                items: source.items.clone(),
                name: source.name.clone(),
                optional: source.optional,
            });
            ("configmap", source.default_mode, vec![single])
        } else if let Some(source) = &volume.secret {
            single.secret = Some(SecretProjection {
                items: source.items.clone(),
                name: source.secret_name.clone().unwrap_or_default(),
                optional: source.optional,
            });
            ("secret", source.default_mode, vec![single])
        } else {
            let source = volume.downward_api.as_ref()?;
            let items = source.items.clone();
            single.downward_api = Some(DownwardAPIProjection { items });
            ("downward-api", source.default_mode, vec![single])
        };
        Some(Self {
            plugin,
            default_mode: mode.unwrap_or(DEFAULT_FILE_MODE),
            sources,
        })
    }

    pub(super) fn medium(&self, pod: &Pod, allocatable: &Amounts) -> Medium {
        match Pool::of(self.plugin) {
            Pool::Disk => Medium::Disk,
            Pool::Memory => memory(pod, allocatable, 0),
        }
    }
}

/// The directory of a volume plugin, whose subdirectories are the volumes.
pub(super) fn plugin_dir(pod_dir: &Path, plugin: &str) -> PathBuf {
    let name = format!("kubernetes.io~{plugin}");
    pod_dir.join(DIRECTORY).join(name)
}

/// The directory of a volume plugin's links to raw block devices.
pub(super) fn device_dir(pod_dir: &Path, plugin: &str) -> PathBuf {
    let name = format!("kubernetes.io~{plugin}");
    pod_dir.join(DEVICE_DIRECTORY).join(name)
}

/// Rejects a name that is not a single path component. Static pods bypass API validation.
pub(super) fn file_name(name: &str) -> Result<&str, Cause> {
    if name.is_empty() || name.starts_with('.') || name.contains('/') {
        return Err(Cause::Invalid(format!("invalid name {name:?}")));
    }
    Ok(name)
}

pub(super) fn has_backstep(path: &str) -> bool {
    path.split('/').any(|part| part == "..")
}

/// All containers. Ephemeral ones have only the fields that concern volumes.
fn containers(pod: &Pod) -> Vec<Container> {
    let ephemeral = pod.pod_spec().ephemeral_containers.iter().flatten();
    let ephemeral = ephemeral.map(|one| Container {
        env: one.env.clone(),
        security_context: one.security_context.clone(),
        volume_devices: one.volume_devices.clone(),
        volume_mounts: one.volume_mounts.clone(),
        ..Default::default()
    });
    all_containers(pod).cloned().chain(ephemeral).collect()
}

/// The volumes that a container uses. The others are not set up and cannot delay the pod.
pub(super) fn used_volumes(pod: &Pod) -> Vec<&Volume> {
    let containers = containers(pod);
    let mut used = BTreeSet::new();
    for container in &containers {
        let mounts = container.volume_mounts.iter().flatten();
        used.extend(mounts.map(|mount| &mount.name));
        let devices = container.volume_devices.iter().flatten();
        used.extend(devices.map(|device| &device.name));
        let variables = container.env.iter().flatten();
        let files = variables.filter_map(|one| one.value_from.as_ref()?.file_key_ref.as_ref());
        used.extend(files.map(|file| &file.volume_name));
    }
    let volumes = pod.pod_spec().volumes.iter().flatten();
    volumes.filter(|one| used.contains(&one.name)).collect()
}

/// An upper bound on the mounts that the agent makes for a pod.
pub(super) fn mount_count(pod: &Pod) -> usize {
    let mounts = all_containers(pod).flat_map(|one| one.volume_mounts.iter().flatten());
    let subpaths = mounts.flat_map(|one| one.sub_path.iter().chain(&one.sub_path_expr));
    used_volumes(pod).len() + subpaths.filter(|path| !path.is_empty()).count()
}

/// Rejects a block volume in `volumeMounts` and a file system in `volumeDevices`.
pub(super) fn check_mode(pod: &Pod, volume: &str, is_block: bool) -> Result<(), Cause> {
    let is_wrong = |container: &Container| {
        let mut mounts = container.volume_mounts.iter().flatten();
        let mut devices = container.volume_devices.iter().flatten();
        match is_block {
            true => mounts.any(|one| one.name == volume),
            false => devices.any(|one| one.name == volume),
        }
    };
    match containers(pod).iter().any(is_wrong) {
        true => Err(Cause::Invalid(wrong_mode(volume, is_block))),
        false => Ok(()),
    }
}

/// Clients match this text.
pub(super) fn wrong_mode(volume: &str, is_block: bool) -> String {
    let (mode, field) = match is_block {
        true => ("Block", "volumeMounts"),
        false => ("Filesystem", "volumeDevices"),
    };
    format!("volume {volume} has volumeMode {mode}, but is specified in {field}")
}

/// The pod's `fsGroup`.
pub(super) fn fs_group(pod: &Pod) -> Option<u32> {
    let context = pod.pod_spec().security_context.as_ref()?;
    id(context.fs_group?)
}

/// The user that all containers run as, if there is one.
pub(super) fn common_user(pod: &Pod) -> Option<u32> {
    let context = pod.pod_spec().security_context.as_ref();
    let default = context.and_then(|context| context.run_as_user);
    let mut users = containers(pod).into_iter().map(|container| {
        let context = container.security_context;
        context.and_then(|one| one.run_as_user).or(default)
    });
    let first = users.next()??;
    id(first).filter(|_| users.all(|user| user == Some(first)))
}

/// A user or group ID in the range that the API allows.
fn id(value: i64) -> Option<u32> {
    i32::try_from(value).ok()?.try_into().ok()
}

/// The mount points of other volumes inside a volume, relative to it. The runtime cannot create
/// them in a read-only mount.
pub(super) fn nested_mount_points(pod: &Pod, volume: &str) -> BTreeSet<PathBuf> {
    let mut nested = BTreeSet::new();
    for container in containers(pod) {
        let mounts = container.volume_mounts.iter().flatten();
        let mounts: BTreeMap<_, _> = mounts.map(|one| (clean(&one.mount_path), one)).collect();
        for path in mounts.keys() {
            let mut parents = path.ancestors().skip(1);
            let Some((parent, mount)) = parents.find_map(|one| mounts.get_key_value(one)) else {
                continue;
            };
            let subpaths = [&mount.sub_path, &mount.sub_path_expr];
            if mount.name == volume && subpaths.into_iter().flatten().all(String::is_empty) {
                nested.extend(path.strip_prefix(parent).map(PathBuf::from));
            }
        }
    }
    nested
}

/// A path relative to the root, without `.` and `..`.
pub(super) fn clean(path: &str) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => _ = clean.pop(),
            _ => {}
        }
    }
    clean
}

/// The medium of an emptyDir.
pub(super) fn medium(
    pod: &Pod,
    source: &EmptyDirVolumeSource,
    allocatable: &Amounts,
) -> Result<Medium, Cause> {
    let name = source.medium.as_deref().unwrap_or_default();
    match name {
        "" => Ok(Medium::Disk),
        "Memory" => {
            let limit = source.size_limit.as_ref();
            let limit = limit.map_or(0, |limit| amount("memory", &limit.0));
            Ok(memory(pod, allocatable, limit))
        }
        "HugePages" => huge_pages(pod, name, None),
        _ => match name.strip_prefix("HugePages-") {
            Some(size) => huge_pages(pod, name, Some(amount("memory", size))),
            None => Err(Cause::Invalid(format!("unknown storage medium {name:?}"))),
        },
    }
}

/// A tmpfs as large as the least of its own limit, the pod's and the node's allocatable memory.
fn memory(pod: &Pod, allocatable: &Amounts, size_limit: i64) -> Medium {
    let sizes = [size_limit, amount_of(allocatable, "memory")].into_iter();
    let size = sizes
        .chain(memory_limit(pod))
        .filter(|size| *size > 0)
        .min();
    let size = size.unwrap_or(0);
    Medium::Memory { size }
}

fn huge_pages(pod: &Pod, medium: &str, wanted: Option<i64>) -> Result<Medium, Cause> {
    let resources = all_containers(pod).map(|container| &container.resources);
    let resources = resources.chain([&pod.pod_spec().resources]);
    let names = resources.flat_map(|resources| requests(resources).into_keys());
    let sizes: BTreeSet<_> = names
        .filter_map(|name| Some(amount("memory", name.strip_prefix("hugepages-")?)))
        .filter(|size| wanted.is_none_or(|wanted| wanted == *size))
        .collect();
    match Vec::from_iter(sizes)[..] {
        [page_size] => Ok(Medium::HugePages { page_size }),
        [] => Err(Cause::Invalid(format!(
            "medium {medium}: hugePages storage requested, but there is no resource request for \
             huge pages"
        ))),
        _ => Err(Cause::Invalid(format!(
            "medium: {medium} can't be used if container requests multiple huge page sizes"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::volumes::tests::{object, pod};

    fn medium_of(source: Value, resources: &[Value]) -> Option<Medium> {
        let containers = resources.iter();
        let containers = containers.map(|one| json!({ "name": "c", "resources": one }));
        let pod = pod(json!({ "containers": Vec::from_iter(containers) }));
        medium(&pod, &object(source), &object(json!({ "memory": 900 }))).ok()
    }

    #[test]
    fn a_tmpfs_has_the_least_of_three_sizes() {
        let limited = || json!({ "limits": { "memory": "300" } });
        for (limit, resources, size) in [
            ("0", [limited(), json!({})], 900),
            ("0", [limited(), limited()], 600),
            ("100", [limited(), limited()], 100),
        ] {
            let source = json!({ "medium": "Memory", "sizeLimit": limit });
            assert_eq!(medium_of(source, &resources), Some(Medium::Memory { size }));
        }
    }

    #[test]
    fn the_huge_page_size_comes_from_the_requests() {
        let both =
            ["hugepages-2Mi", "hugepages-1Gi"].map(|name| json!({ "requests": { name: "1Gi" } }));
        let of = |medium, resources| medium_of(json!({ "medium": medium }), resources);
        let pages = |page_size| Some(Medium::HugePages { page_size });
        assert_eq!(of("HugePages", &both[..1]), pages(2 << 20));
        assert_eq!(of("HugePages-1Gi", &both), pages(1 << 30));
        assert_eq!(of("HugePages", &both), None);
        assert_eq!(of("HugePages-1Gi", &both[..1]), None);
    }

    #[test]
    fn only_directly_nested_mounts_need_a_mount_point() {
        let mounts = [
            ("v", "/a/"),
            ("x", "/a/b/c"),
            ("y", "/a/b/c/d"),
            ("z", "/ab"),
        ];
        let mounts = mounts.map(|(name, path)| json!({ "name": name, "mountPath": path }));
        let pod = pod(json!({ "containers": [{ "name": "c", "volumeMounts": mounts }] }));
        assert_eq!(nested_mount_points(&pod, "v"), ["b/c".into()].into());
    }

    #[test]
    fn the_common_user_is_that_of_every_container() {
        let with = |user: Value| {
            common_user(&pod(json!({
                "securityContext": { "runAsUser": 7 },
                "containers": [{ "name": "a" }, { "name": "b", "securityContext": { "runAsUser": user } }],
            })))
        };
        assert_eq!((with(Value::Null), with(json!(8))), (Some(7), None));
    }
}
