//! Finds the volumes of an earlier process: from their records, and from `vol_data.json` if a record
//! is damaged or a kubelet published the volume.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::io::ErrorKind::{NotADirectory, NotFound, UnexpectedEof};
use std::path::Path;

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, ObjectReference};
use node_base::config::Config;
use seams::Disk;

use super::layout::{self, DATA_FILE, DEVICES, Staging, Target, VolumeData};
use super::plan::State;
use super::record::{self, Publication, REMEDY, Record};
use super::source::{Source, VolumeId};
use crate::volumes::handles;
use crate::volumes::plan::plugin_dir;

#[derive(Default)]
pub(super) struct Found {
    pub(super) records: BTreeMap<VolumeId, Record>,
    /// The keys of the records that can be neither read nor rebuilt.
    pub(super) unreadable: BTreeSet<String>,
}

/// Fails only if the records cannot be listed. It enters no mount.
pub(super) fn load(config: &Config, disk: &dyn Disk) -> io::Result<Found> {
    let (mut found, directory) = (Found::default(), record::directory(config));
    for name in list(disk, &directory)? {
        let Some(key) = name.strip_suffix(".json") else {
            continue;
        };
        let path = directory.join(&name);
        match disk.read(&path).and_then(|bytes| Record::parse(&bytes)) {
            Ok(record) => _ = found.records.insert(record.volume.clone(), record),
            Err(error) => {
                tracing::warn!(?path, %error, "cannot read the record of a CSI volume");
                found.unreadable.insert(key.into());
            }
        }
    }
    let mut scan = Scan {
        config,
        disk,
        found: &found,
        rebuilt: BTreeMap::new(),
    };
    let results = [scan.stages(), scan.publications()];
    let rebuilt = scan.rebuilt;
    let keys: BTreeSet<_> = rebuilt.keys().map(record::key).collect();
    match results.into_iter().collect::<io::Result<()>>() {
        Ok(()) => {
            found.unreadable.retain(|key| !keys.contains(key));
            found.records.extend(rebuilt);
        }
        // With only some of its publications known, a volume could be unstaged under a pod.
        Err(error) => {
            tracing::error!(%error, "cannot identify a CSI mount; unmount it and restart the agent");
            found.unreadable.extend(keys);
        }
    }
    for key in &found.unreadable {
        tracing::error!(
            ?directory,
            key,
            "a CSI volume with an unreadable record stays in use; {REMEDY}"
        );
    }
    Ok(found)
}

/// The search for volumes without a readable record. An unknown mount does not end it.
struct Scan<'a> {
    config: &'a Config,
    disk: &'a dyn Disk,
    found: &'a Found,
    rebuilt: BTreeMap<VolumeId, Record>,
}

impl Scan<'_> {
    /// A kubelet may have stopped between the last unpublish and the unstage.
    fn stages(&mut self) -> io::Result<()> {
        let root = layout::root(self.config);
        for driver in list(self.disk, &root)? {
            for name in list(self.disk, &root.join(&driver))? {
                let (mut directory, is_block) = (root.join(&driver).join(&name), driver == DEVICES);
                if is_block {
                    directory.push("data");
                }
                // The file is missing after an unstage that left files. Pods have their own copy.
                let Ok(source) = self.read(&directory, &name, is_block) else {
                    continue;
                };
                let staging = Staging::new(
                    self.config,
                    &source.volume(),
                    is_block.then_some(name.as_str()),
                );
                if !matches!(staging.is_mounted(), Ok(false)) {
                    self.record_of(&source);
                }
            }
        }
        Ok(())
    }

    fn publications(&mut self) -> io::Result<()> {
        let mut result = Ok(());
        for uid in list(self.disk, &self.config.pods_dir())? {
            for name in list(self.disk, &plugin_dir(&self.config.pod_dir(&uid), "csi"))? {
                result = result.and(self.publication(&uid, &name, false));
            }
        }
        let devices = layout::root(self.config).join(DEVICES).join("publish");
        for name in list(self.disk, &devices)? {
            for uid in list(self.disk, &devices.join(&name))? {
                result = result.and(self.publication(&uid, &name, true));
            }
        }
        result
    }

    fn publication(&mut self, uid: &str, name: &str, is_block: bool) -> io::Result<()> {
        let mut known = self
            .found
            .records
            .values()
            .flat_map(|one| &one.publications);
        if known.any(|one| one.uid == uid && one.source.name == name) {
            return Ok(());
        }
        let place = Source {
            name: name.into(),
            is_block,
            ..Source::default()
        };
        let target = Target::new(self.config, uid, &place);
        match self.read(&target.data_dir, name, is_block) {
            Ok(source) => {
                if let Some(record) = self.record_of(&source) {
                    let (uid, pod) = (uid.into(), ObjectReference::default());
                    record.publications.push(Publication { uid, pod, source });
                }
            }
            // Left by a crash. No driver can be called for it, and it would keep its pod forever.
            Err(error)
                if matches!(error.kind(), NotFound | UnexpectedEof)
                    && !handles::is_mount_point(&target.path)? =>
            {
                if let Err(error) = target.remove() {
                    tracing::warn!(%error, "cannot remove the remains of a CSI volume");
                }
            }
            Err(error) => return Err(located(&target.data_dir.join(DATA_FILE), &error)),
        }
        Ok(())
    }

    fn read(&self, directory: &Path, name: &str, is_block: bool) -> io::Result<Source> {
        let data: VolumeData = client::from_slice(&self.disk.read(&directory.join(DATA_FILE))?)?;
        let source = Source {
            name: name.into(),
            csi: CSIPersistentVolumeSource {
                driver: data.driver_name,
                volume_handle: data.volume_handle,
                ..Default::default()
            },
            is_block,
            is_inline: data.volume_lifecycle_mode == "Ephemeral",
            is_partial: true,
            ..Source::default()
        };
        source.validate().map_err(io::Error::other)?;
        Ok(source)
    }

    /// Adds the volume, unless it has a readable record.
    fn record_of(&mut self, source: &Source) -> Option<&mut Record> {
        let volume = source.volume();
        if self.found.records.contains_key(&volume) {
            return None;
        }
        let entry = self.rebuilt.entry(volume.clone());
        let record = entry.or_insert_with(|| Record::of(&State::new(volume)));
        record.attachment = (!source.is_inline).then(String::new);
        record.may_be_staged = !source.is_inline;
        record.staged_block = source.is_block.then(|| source.name.clone());
        Some(record)
    }
}

fn list(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<String>> {
    match disk.read_dir(directory) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        result => result.map_err(|error| located(directory, &error)),
    }
}

fn located(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use seams::RealDisk;

    use super::*;

    #[test]
    fn a_damaged_record_is_rebuilt_only_if_all_publications_are_readable() {
        let root = tempfile::tempdir().unwrap();
        let config = Config {
            root_dir: root.path().into(),
            ..Config::new("node")
        };
        let write = |path: &Path, text: &str| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let data_file = |uid| {
            config
                .pod_dir(uid)
                .join("volumes/kubernetes.io~csi/pv/vol_data.json")
        };
        let volume = VolumeId {
            driver: "d".into(),
            handle: "h".into(),
        };
        let data = r#"{"driverName":"d","specVolID":"pv","volumeHandle":"h"}"#;
        write(&record::path(&config, &volume), "{");
        write(&data_file("a"), data);
        write(&data_file("b"), "damaged");
        let found = load(&config, &RealDisk).unwrap();
        assert!(found.records.is_empty());
        assert_eq!(found.unreadable, BTreeSet::from([record::key(&volume)]));

        write(&data_file("b"), data);
        let found = load(&config, &RealDisk).unwrap();
        let record = &found.records[&volume];
        assert!(found.unreadable.is_empty());
        assert!(record.may_be_staged && record.attachment.is_some());
        assert_eq!(record.publications.len(), 2);
    }
}
