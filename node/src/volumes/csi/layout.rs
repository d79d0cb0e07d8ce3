//! The kubelet's directories for CSI volumes, on which drivers and backup tools rely.
//!
//! Only the driver mounts and unmounts. Removal uses `rmdir` and `unlink` alone, so it fails on a
//! mount or on data, and cannot delete either.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use node_base::config::Config;
use node_base::files::{self, POD_DIR_MODE, if_exists};
use node_base::paths::sha256;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::io::Errno;
use seams::disk::parent;
use serde::{Deserialize, Serialize};

use super::error::StepError;
use super::source::{Source, VolumeId};
use crate::volumes::handles;
use crate::volumes::plan::{device_dir, plugin_dir};

pub(super) const DATA_FILE: &str = "vol_data.json";
/// Holds the block volumes, beside the directories of the drivers.
pub(super) const DEVICES: &str = "volumeDevices";

/// The contents of `vol_data.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeData {
    pub(super) driver_name: String,
    pub(super) volume_handle: String,
    #[serde(default, rename = "specVolID")]
    name: String,
    #[serde(default)]
    node_name: String,
    #[serde(default, rename = "attachmentID")]
    attachment_id: String,
    #[serde(default)]
    pub(super) volume_lifecycle_mode: String,
}

/// Where a volume is staged.
#[derive(Clone)]
pub(super) struct Staging {
    pub(super) path: PathBuf,
    is_block: bool,
}

/// Where a volume is published for a pod.
#[derive(Clone)]
pub(super) struct Target {
    /// The driver creates it.
    pub(super) path: PathBuf,
    /// The path in the pod's directory: the same, or for a block volume a link to it.
    pub(super) pod_path: PathBuf,
    pub(super) data_dir: PathBuf,
    is_block: bool,
}

pub(crate) fn root(config: &Config) -> PathBuf {
    config.plugins_dir().join("kubernetes.io/csi")
}

impl VolumeData {
    pub(super) fn new(config: &Config, source: &Source) -> Self {
        let volume = source.volume();
        Self {
            name: source.name.clone(),
            node_name: config.name.clone(),
            attachment_id: volume.attachment_name(&config.name),
            volume_lifecycle_mode: source.lifecycle_mode().into(),
            driver_name: volume.driver,
            volume_handle: volume.handle,
        }
    }

    fn write(&self, directory: &Path) -> io::Result<()> {
        files::create_dirs(directory, POD_DIR_MODE)?;
        files::write(
            &directory.join(DATA_FILE),
            &serde_json::to_vec(self)?,
            0o644,
        )
    }
}

impl Staging {
    /// `block` is the PersistentVolume's name for a block volume.
    pub(super) fn new(config: &Config, volume: &VolumeId, block: Option<&str>) -> Self {
        let (mut path, hash) = (root(config), sha256(&volume.handle));
        path.extend(match block {
            Some(name) => [DEVICES, "staging", name],
            None => [volume.driver.as_str(), &hash, "globalmount"],
        });
        let is_block = block.is_some();
        Self { path, is_block }
    }

    pub(super) fn create(&self, data: &VolumeData) -> io::Result<()> {
        match self.is_block {
            true => files::create_dirs(&parent(&self.path), POD_DIR_MODE)?,
            false => data.write(&parent(&self.path))?,
        }
        // No `stat`: the driver must get its chance to repair a mount that hangs or fails.
        match fs::create_dir(&self.path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            result => result.and_then(|()| files::set_mode(&self.path, POD_DIR_MODE)),
        }
    }

    /// Some drivers, such as Ceph RBD, mount on an entry of the directory.
    pub(super) fn is_mounted(&self) -> io::Result<bool> {
        if handles::is_mount_point(&self.path)? {
            return Ok(true);
        }
        // A symlink may lead into a file system that hangs.
        if !if_exists(self.path.symlink_metadata())?.is_some_and(|one| one.is_dir()) {
            return Ok(false);
        }
        let directory = handles::open(&self.path)?;
        for entry in self.path.read_dir()? {
            let name = entry?.file_name();
            if matches!(handles::entry(&directory, name.as_ref()), Err(Errno::XDEV)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        // Files that a driver leaves in an unmounted directory must not prevent the detach.
        if !remove_if_empty(&self.path)? && self.is_mounted()? {
            let message = format!("the driver has left a mount in {}", self.path.display());
            return Err(io::Error::new(ErrorKind::ResourceBusy, message));
        }
        if !self.is_block {
            let directory = parent(&self.path);
            remove(&directory.join(DATA_FILE))?;
            remove_if_empty(&directory)?;
        }
        Ok(())
    }
}

impl Target {
    pub(super) fn new(config: &Config, uid: &str, source: &Source) -> Self {
        let (pod_dir, name) = (config.pod_dir(uid), &source.name);
        if source.is_block {
            let devices = root(config).join(DEVICES);
            return Self {
                path: devices.join("publish").join(name).join(uid),
                pod_path: device_dir(&pod_dir, "csi").join(name),
                data_dir: devices.join(name).join("data"),
                is_block: true,
            };
        }
        let data_dir = plugin_dir(&pod_dir, "csi").join(name);
        Self {
            path: data_dir.join("mount"),
            pod_path: data_dir.join("mount"),
            data_dir,
            is_block: false,
        }
    }

    pub(super) fn create(&self, data: &VolumeData) -> io::Result<()> {
        data.write(&self.data_dir)?;
        if self.is_block {
            files::create_dirs(&parent(&self.path), POD_DIR_MODE)?;
            files::create_dirs(&parent(&self.pod_path), POD_DIR_MODE)?;
            remove(&self.pod_path)?;
            symlink(&self.path, &self.pod_path)?;
        }
        Ok(())
    }

    /// Checks the driver's work. The runtime would create a missing directory, and the pod would
    /// write to the node's disk. Some drivers of inline volumes rely on that.
    pub(super) fn check(self, needs_mount: bool, is_inline: bool) -> Result<(), StepError> {
        if needs_mount && !handles::is_mount_point(&self.path)? {
            Err(StepError::NotRestored(self.path))
        } else if !is_inline && !self.exists()? {
            Err(StepError::NoTarget(self.path))
        } else {
            Ok(())
        }
    }

    /// Does not wait for a file server.
    fn exists(&self) -> io::Result<bool> {
        let found = statx(
            CWD,
            &self.path,
            AtFlags::STATX_DONT_SYNC,
            StatxFlags::empty(),
        );
        Ok(if_exists(found.map_err(io::Error::from))?.is_some())
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        remove(&self.path)?;
        if !self.is_block {
            remove(&self.data_dir.join(DATA_FILE))?;
            return remove(&self.data_dir);
        }
        remove(&self.pod_path)?;
        let is_last = remove_if_empty(&parent(&self.path))?;
        if is_last {
            remove(&self.data_dir.join(DATA_FILE))?;
            remove_if_empty(&self.data_dir)?;
            remove_if_empty(&parent(&self.data_dir))?;
        }
        Ok(())
    }
}

/// Removes an empty directory, a file or a link, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    let result = match fs::remove_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotADirectory => fs::remove_file(path),
        result => result,
    };
    if_exists(result).map(drop).map_err(|error| {
        let message = match error.kind() {
            ErrorKind::ResourceBusy => format!("the driver has left {} mounted", path.display()),
            _ => format!("cannot remove {}: {error}", path.display()),
        };
        io::Error::new(error.kind(), message)
    })
}

/// Returns whether the directory is gone.
fn remove_if_empty(path: &Path) -> io::Result<bool> {
    match remove(path) {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(false),
        result => result.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::tests::{names, read};

    fn published(root: &Path, uid: &str, is_block: bool) -> Target {
        let config = Config {
            root_dir: root.into(),
            ..Config::new("node")
        };
        let source = Source {
            name: "pv".into(),
            is_block,
            ..Source::default()
        };
        let target = Target::new(&config, uid, &source);
        target.create(&VolumeData::new(&config, &source)).unwrap();
        assert!(!target.exists().unwrap());
        match is_block {
            true => fs::write(&target.path, uid).unwrap(),
            false => fs::create_dir(&target.path).unwrap(),
        }
        target
    }

    #[test]
    fn a_target_with_data_keeps_the_data_and_its_description() {
        let root = tempfile::tempdir().unwrap();
        let target = published(root.path(), "a", false);
        fs::write(target.path.join("table"), "rows").unwrap();
        target.remove().unwrap_err();
        let plugin = root.path().join("pods/a/volumes/kubernetes.io~csi");
        assert_eq!(names(plugin.join("pv")), ["mount", DATA_FILE]);
        fs::remove_file(target.path.join("table")).unwrap();
        target.remove().unwrap();
        target.remove().unwrap();
        assert!(names(plugin).is_empty());
    }

    #[test]
    fn the_last_user_of_a_block_volume_removes_its_description() {
        let root = tempfile::tempdir().unwrap();
        let [first, last] = ["a", "b"].map(|uid| published(root.path(), uid, true));
        let devices = root.path().join("plugins/kubernetes.io/csi/volumeDevices");
        first.remove().unwrap();
        assert_eq!(read(&last.pod_path), "b");
        assert_eq!(names(&devices), ["publish", "pv"]);
        last.remove().unwrap();
        assert_eq!(names(&devices), ["publish"]);
        assert!(!last.pod_path.is_symlink());
    }
}
