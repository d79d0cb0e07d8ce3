//! The write-ahead record of a volume, `checkpoints/csi/HASH.json`: the calls that may have reached
//! the driver and have not been undone. It is synced before such a call, and never claims that one
//! succeeded, so it is true after a crash and after a reboot.

use std::io;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::ObjectReference;
use node_base::config::Config;
use node_base::files::{self, if_exists};
use node_base::paths::sha256;
use seams::Disk;
use serde::{Deserialize, Serialize};

use super::plan::{Progress, State, User, UserId};
use super::source::{Source, VolumeId};

const VERSION: u32 = 1;
/// For a record that can be neither read nor rebuilt.
pub(super) const REMEDY: &str =
    "make sure that the volume is not mounted, remove the file and restart the agent";

/// The fields are those of [`State`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    version: u32,
    pub(super) volume: VolumeId,
    pub(super) attachment: Option<String>,
    pub(super) may_be_staged: bool,
    pub(super) staged_block: Option<String>,
    pub(super) publications: Vec<Publication>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Publication {
    pub(super) uid: String,
    pub(super) pod: ObjectReference,
    pub(super) source: Source,
}

pub(super) fn directory(config: &Config) -> PathBuf {
    config.checkpoints_dir().join("csi")
}

/// The file's stem, which identifies the entry of `volumesInUse` even if the file is unreadable.
pub(super) fn key(volume: &VolumeId) -> String {
    sha256(&volume.unique_name())
}

pub(super) fn path(config: &Config, volume: &VolumeId) -> PathBuf {
    directory(config).join(format!("{}.json", key(volume)))
}

impl Record {
    pub(super) fn of(state: &State) -> Self {
        let users = state.users.iter().filter(|(_, user)| user.needs_undo());
        let publications = users.map(|(id, user)| Publication {
            uid: id.pod.clone(),
            pod: user.subject.clone(),
            source: user.source.clone(),
        });
        Self {
            version: VERSION,
            volume: state.volume.clone(),
            attachment: state.attachment.clone(),
            may_be_staged: state.stage != Progress::Absent,
            staged_block: state.staged_block.clone(),
            publications: publications.collect(),
        }
    }

    pub(super) fn parse(bytes: &[u8]) -> io::Result<Self> {
        let record: Self = client::from_slice(bytes)?;
        match record.version {
            VERSION => Ok(record),
            other => Err(io::Error::other(format!("unknown format version {other}"))),
        }
    }

    /// Writes the file durably, or removes it if nothing needs an undo.
    pub(super) fn save(&self, config: &Config, disk: &dyn Disk) -> io::Result<()> {
        let (directory, path) = (directory(config), path(config, &self.volume));
        if !self.may_be_staged && self.publications.is_empty() {
            let removed = if_exists(disk.remove_file(&path))?;
            return removed.map_or(Ok(()), |()| disk.sync_dir(&directory));
        }
        if !disk.exists(&directory)? {
            files::create_dirs(&directory, 0o700)?;
            disk.sync_dir(&config.checkpoints_dir())?;
            disk.sync_dir(&config.root_dir)?;
        }
        disk.write_atomic(&path, &serde_json::to_vec(self)?)
    }
}

impl From<Record> for State {
    fn from(record: Record) -> Self {
        let users = record.publications.into_iter().map(|one| {
            let id = UserId::new(&one.uid, &one.source);
            let user = User {
                subject: one.pod,
                source: one.source,
                progress: Progress::Uncertain,
                ..User::default()
            };
            (id, user)
        });
        Self {
            attachment: record.attachment,
            stage: match record.may_be_staged {
                true => Progress::Uncertain,
                false => Progress::Absent,
            },
            staged_block: record.staged_block,
            users: users.collect(),
            ..Self::new(record.volume)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const VERSION_1: &str = r#"{
        "version": 1, "volume": {"driver": "d", "handle": "h"}, "attachment": "a",
        "may_be_staged": true, "staged_block": "pv",
        "publications": [{
            "uid": "1", "pod": {"kind": "Pod", "namespace": "web", "name": "app", "uid": "1"},
            "source": {
                "name": "pv", "claim": "data", "csi": {"driver": "d", "volumeHandle": "h"},
                "access_modes": ["ReadWriteOnce"], "mount_options": [], "is_block": true,
                "is_read_only": false, "is_inline": false, "is_migrated": false, "is_partial": false
            }
        }]
    }"#;

    #[test]
    fn version_1_is_read_and_written_unchanged() {
        let state = State::from(Record::parse(VERSION_1.as_bytes()).unwrap());
        assert_eq!(state.stage, Progress::Uncertain);
        let stored: Value = client::from_slice(VERSION_1.as_bytes()).unwrap();
        assert_eq!(json!(Record::of(&state)), stored);
    }

    #[test]
    fn another_version_is_unreadable() {
        let newer = VERSION_1.replace(r#""version": 1"#, r#""version": 2"#);
        let error = Record::parse(newer.as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), "unknown format version 2");
    }
}
