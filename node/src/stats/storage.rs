//! The local storage that pods use: writable layers, logs and volumes.

use std::collections::BTreeMap;
use std::iter::Sum;
use std::ops::Add;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Volume};
use node_base::config::Config;
use node_base::spec::{PodExt, terminated_ids};

use super::disk::Walker;
use super::layers::Layers;
use super::sample::{container_id, statuses};
use super::{disk, readable};
use crate::resources::amounts::all_containers;
use crate::runtime::cri;
use crate::volumes::handles;

/// Used bytes and inodes.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    pub(crate) inodes: u64,
    pub(crate) coverage: Coverage,
}

/// Whether a usage is exact or a lower bound. A sum has the greatest of its parts'.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Coverage {
    #[default]
    Complete,
    /// The disk failed or stalled, which is not the pod's doing.
    Unreadable,
    /// The tree is too deep, or has too many entries for the time given.
    TooLarge,
}

impl Usage {
    pub(crate) fn new(bytes: u64, inodes: u64) -> Self {
        Self {
            bytes,
            inodes,
            coverage: Coverage::Complete,
        }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_add(other.bytes),
            inodes: self.inodes.saturating_add(other.inodes),
            coverage: self.coverage.max(other.coverage),
        }
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

impl From<&cri::FilesystemUsage> for Usage {
    fn from(usage: &cri::FilesystemUsage) -> Self {
        Self {
            bytes: usage.used_bytes.map_or(0, |one| one.value),
            inodes: usage.inodes_used.map_or(0, |one| one.value),
            coverage: Coverage::Complete,
        }
    }
}

/// A file system, with the use of all of it or of a part.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Filesystem {
    pub(crate) capacity: u64,
    pub(crate) available: u64,
    pub(crate) inodes: u64,
    pub(crate) inodes_free: u64,
    pub(crate) used: Usage,
}

impl Filesystem {
    pub(super) fn with(self, used: Usage) -> Self {
        Self { used, ..self }
    }
}

/// Where the runtime keeps images and writable layers, and what it uses there.
#[derive(Debug)]
pub(super) struct RuntimeFilesystems {
    pub(super) images: PathBuf,
    images_used: Usage,
    pub(super) containers: PathBuf,
    containers_used: Usage,
}

impl RuntimeFilesystems {
    pub(super) fn of(response: &cri::ImageFsInfoResponse) -> Option<Self> {
        let images = response.image_filesystems.first()?;
        let containers = response.container_filesystems.first().unwrap_or(images);
        Some(Self {
            images: images.fs_id.as_ref()?.mountpoint.as_str().into(),
            images_used: images.into(),
            containers: containers.fs_id.as_ref()?.mountpoint.as_str().into(),
            containers_used: containers.into(),
        })
    }
}

/// The storage of the node and of pods by UID.
#[derive(Debug, Clone, Default)]
pub(crate) struct Storage {
    pub(crate) time: Timestamp,
    pub(crate) node_fs: Option<Filesystem>,
    pub(crate) image_fs: Option<Filesystem>,
    pub(crate) container_fs: Option<Filesystem>,
    /// Whether writable layers are on another file system than logs and volumes.
    pub(crate) has_separate_layers: bool,
    pub(crate) pods: BTreeMap<String, PodStorage>,
}

impl Storage {
    /// Blocks.
    pub(super) fn new(
        config: &Config,
        runtime: Option<&RuntimeFilesystems>,
        pods: BTreeMap<String, PodStorage>,
        time: Timestamp,
    ) -> Self {
        let part = |path, used| Some(readable(disk::filesystem(path))?.with(used));
        let device = |path: &Path| Some(readable(path.metadata())?.dev());
        let devices = runtime.and_then(|one| device(&one.containers).zip(device(&config.root_dir)));
        Self {
            time,
            node_fs: readable(disk::filesystem(&config.root_dir)),
            image_fs: runtime.and_then(|one| part(&one.images, one.images_used)),
            container_fs: runtime.and_then(|one| part(&one.containers, one.containers_used)),
            has_separate_layers: devices.is_some_and(|(layers, node)| layers != node),
            pods,
        }
    }
}

/// The storage of one container.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ContainerStorage {
    pub(crate) layer: Option<Usage>,
    /// The logs of all its runs.
    pub(crate) logs: Option<Usage>,
}

impl ContainerStorage {
    pub(crate) fn total(&self) -> Usage {
        self.layer.into_iter().chain(self.logs).sum()
    }
}

/// The storage of one volume.
#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeStorage {
    pub(crate) filesystem: Filesystem,
    /// Whether it counts as the pod's ephemeral storage.
    pub(crate) is_ephemeral: bool,
}

/// The usage of a volume whose storage is not the agent's: its whole file system or device.
pub(crate) struct ExternalVolume {
    pub(crate) pod: Arc<Pod>,
    pub(crate) name: String,
    pub(crate) claim: Option<String>,
    pub(crate) time: Timestamp,
    pub(crate) filesystem: Filesystem,
}

/// Whether `Volumes::usage` measures a volume. Such storage can hang, so it is not touched here.
pub(crate) fn is_external(volume: &Volume) -> bool {
    volume.empty_dir.is_none()
        && volume.config_map.is_none()
        && volume.secret.is_none()
        && volume.downward_api.is_none()
        && volume.projected.is_none()
        && volume.host_path.is_none()
        && volume.image.is_none()
}

/// The storage of one pod, by container and volume name.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodStorage {
    pub(crate) containers: BTreeMap<String, ContainerStorage>,
    pub(crate) volumes: BTreeMap<String, VolumeStorage>,
    /// The managed `/etc/hosts`, to which containers can write.
    pub(crate) hosts_file: Option<Usage>,
    pub(crate) termination_logs: Option<Usage>,
    /// The writable layers of earlier runs, which count against no limit.
    pub(crate) earlier_layers: Usage,
}

impl PodStorage {
    /// Blocks.
    pub(super) fn measure(
        config: &Config,
        pod: &Pod,
        volume_paths: &BTreeMap<String, PathBuf>,
        layers: &Layers<'_>,
        walker: &Walker,
    ) -> Self {
        let logs = config.pod_log_dir(pod);
        let containers = statuses(pod).map(|status| {
            let storage = ContainerStorage {
                layer: container_id(status).and_then(|id| layers.usage(id, walker)),
                logs: readable(walker.usage(&logs.join(&status.name))),
            };
            (status.name.clone(), storage)
        });
        let volumes = pod
            .pod_spec()
            .volumes
            .iter()
            .flatten()
            .filter_map(|volume| {
                // After a restart, the volumes of a pod are not listed until it has been set up again.
                let empty_dir = volume
                    .empty_dir
                    .as_ref()
                    .map(|_| config.empty_dirs(pod.uid()).join(&volume.name));
                let path = volume_paths.get(&volume.name).or(empty_dir.as_ref())?;
                let storage = measure_volume(pod, volume, path, walker)?;
                Some((volume.name.clone(), storage))
            });
        let earlier = terminated_ids(pod)
            .filter(|id| statuses(pod).all(|one| container_id(one) != Some(*id)));
        Self {
            containers: containers.collect(),
            volumes: volumes.collect(),
            hosts_file: readable(walker.usage(&config.hosts_file(pod.uid()))),
            termination_logs: readable(walker.usage(&config.termination_logs(pod.uid()))),
            earlier_layers: earlier.filter_map(|id| layers.usage(id, walker)).sum(),
        }
    }

    /// The usage of writable layers.
    pub(crate) fn layers(&self) -> Usage {
        self.containers.values().filter_map(|one| one.layer).sum()
    }

    /// The ephemeral storage outside writable layers.
    pub(crate) fn logs_and_volumes(&self) -> Usage {
        let logs = self.containers.values().filter_map(|one| one.logs);
        let volumes = self.volumes.values().filter(|one| one.is_ephemeral);
        let volumes = volumes.map(|one| one.filesystem.used);
        logs.chain(volumes)
            .chain(self.hosts_file)
            .chain(self.termination_logs)
            .sum()
    }

    /// The usage that counts against `ephemeral-storage`.
    pub(crate) fn ephemeral(&self) -> Usage {
        self.layers() + self.logs_and_volumes()
    }
}

/// The files of a volume that the agent has created.
fn measure_volume(
    pod: &Pod,
    volume: &Volume,
    path: &Path,
    walker: &Walker,
) -> Option<VolumeStorage> {
    if volume.host_path.is_some() || volume.image.is_some() || is_external(volume) {
        return None;
    }
    let empty_dir = volume.empty_dir.as_ref();
    let is_on_disk = empty_dir.is_some_and(|one| one.medium.as_ref().is_none_or(String::is_empty));
    let is_ephemeral = is_on_disk || volume.config_map.is_some();
    // A privileged sidecar can mount remote storage over the volume.
    let mut mounts = all_containers(pod).flat_map(|one| one.volume_mounts.iter().flatten());
    let is_shared = mounts.any(|one| {
        one.name == volume.name && one.mount_propagation.as_deref() == Some("Bidirectional")
    });
    if (is_ephemeral || is_shared) && readable(handles::is_mount_point(path))? {
        return None;
    }
    Some(VolumeStorage {
        filesystem: readable(disk::filesystem(path))?.with(readable(walker.usage(path))?),
        is_ephemeral,
    })
}
