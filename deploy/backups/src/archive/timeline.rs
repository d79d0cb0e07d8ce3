//! A timeline: the folder of a target that holds one cluster's backups and segments.
//!
//! ```text
//! TARGET/CLUSTER-SUFFIX/backups/TIME-REVISION.backup    a backup file, or `.sealed` if encrypted as a whole
//! TARGET/CLUSTER-SUFFIX/backups/TIME-REVISION.json      its record, written after the test restore
//! TARGET/CLUSTER-SUFFIX/segments/NUMBER.segment
//! TARGET/CLUSTER-SUFFIX/retention/MEMBER.json           a master's retention settings
//! TARGET/CLUSTER-SUFFIX/previous/CLUSTER-SUFFIX         the sealed secret of an earlier timeline
//! ```

use std::collections::{BTreeMap, BTreeSet};

use deploy::config::values::text;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::retention::Retention;
use super::segment::{HEADER_BYTES, Header};
use super::{ArchiveError, Result, Target};

/// The format of records. Fields are only added.
pub(super) const RECORD_FORMAT: u32 = 1;
const RECORD_BYTES_MAX: usize = 64 << 10;
const BACKUPS: &str = "backups";

/// The description of a backup that passed its test restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The format of the record.
    pub format: u32,
    /// The name of the backup file, which is beside the record.
    pub file: String,
    /// The original name of the timeline; its folder may have been renamed.
    pub timeline: String,
    /// The master that took the backup.
    pub master: String,
    /// The revision of the backup.
    pub revision: i64,
    /// When it was taken.
    #[serde(with = "text")]
    pub time: Timestamp,
    /// The size of the file.
    pub bytes: u64,
    /// The number of keys.
    pub keys: u64,
    /// The SHA-256 of the keys and values, which the test restore reproduced.
    pub content_hash: String,
    /// The SHA-256 that ends the backup file.
    pub file_hash: String,
    /// The ID of the secret.
    pub secret_id: String,
    /// No segment below this number holds a later revision.
    pub segment: u64,
    /// The time on the timeline's monotonic clock. Earlier releases write none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_millis: Option<u64>,
    /// The settings under which it was taken. Earlier releases write none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Whether the store's authentication was on. Earlier releases do not say.
    #[serde(default)]
    pub requires_login: bool,
}

/// The contents of a timeline's backup folder.
#[derive(Default)]
pub(super) struct Backups {
    /// Oldest first.
    pub(super) good: Vec<Record>,
    /// The errors of backups whose record is unreadable, or whose file is missing or has the wrong size.
    pub(super) broken: Vec<ArchiveError>,
    /// Files without a record: those being tested or deleted, and those that a crash left.
    pub(super) unrecorded: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Timeline {
    pub(super) root: Target,
    pub(super) backups: Target,
    pub(super) segments: Target,
}

impl Timeline {
    pub(super) fn new(root: Target) -> Self {
        Self {
            backups: root.child(BACKUPS),
            segments: root.child("segments"),
            root,
        }
    }

    /// The timelines of a target, or the target itself if it is one.
    pub(super) async fn all(target: &Target) -> Result<Vec<Self>> {
        let mut folders = target.folders().await?;
        folders.sort();
        let timelines = folders.iter().filter(|name| is_timeline_name(name));
        let timelines: Vec<_> = timelines
            .map(|name| Self::new(target.child(name)))
            .collect();
        match timelines.is_empty() && folders.iter().any(|name| name == BACKUPS) {
            true => Ok(vec![Self::new(target.clone())]),
            false => Ok(timelines),
        }
    }

    pub(super) async fn read_backups(&self) -> Result<Backups> {
        let listed = self
            .backups
            .list(|name, size| Some((name.to_string(), size)));
        let sizes = BTreeMap::from_iter(listed.await?);
        let mut backups = Backups::default();
        // A listing may be incomplete, so the other half of each backup is asked for by name.
        let ours = sizes
            .keys()
            .filter(|name| name.ends_with(".json") || is_backup_name(name));
        let records = BTreeSet::from_iter(ours.map(|name| record_name(name)));
        for name in &records {
            match self.read_record(name, &sizes).await {
                Ok(record) => backups.good.push(record),
                Err(ArchiveError::Missing(path)) if path == self.backups.path(name) => {
                    let is_file =
                        |file: &&String| is_backup_name(file) && record_name(file) == *name;
                    backups
                        .unrecorded
                        .extend(sizes.keys().filter(is_file).cloned());
                }
                Err(error @ (ArchiveError::Missing(_) | ArchiveError::Damaged { .. })) => {
                    backups.broken.push(error);
                }
                Err(error) => return Err(error),
            }
        }
        backups.good.sort_by_key(|one| (one.revision, one.time));
        Ok(backups)
    }

    async fn read_record(&self, name: &str, sizes: &BTreeMap<String, u64>) -> Result<Record> {
        let bytes = self.backups.get(name, RECORD_BYTES_MAX).await?;
        let record = serde_json::from_slice::<Record>(&bytes);
        let record = record.map_err(|error| self.backups.damaged(name, error))?;
        if record.format != RECORD_FORMAT {
            let reason = format!(
                "it has format {}, and this release reads format {RECORD_FORMAT}",
                record.format
            );
            return Err(self.backups.damaged(name, reason));
        }
        if record_name(&record.file) != name {
            return Err(self.backups.damaged(name, "it names another backup"));
        }
        let size = match sizes.get(&record.file) {
            Some(size) => Some(*size),
            None => self.backups.size(&record.file).await?,
        };
        match size {
            None => Err(ArchiveError::Missing(self.backups.path(&record.file))),
            Some(size) if size == record.bytes => Ok(record),
            Some(size) => {
                let reason = format!("it has {size} bytes instead of {}", record.bytes);
                Err(self.backups.damaged(&record.file, reason))
            }
        }
    }

    /// The numbers of all segments, ascending.
    pub(super) async fn segment_numbers(&self) -> Result<Vec<u64>> {
        let number = |name: &str, _| {
            let number = name.strip_suffix(".segment")?.parse().ok()?;
            (name == segment_name(number) && number < u64::MAX / 2).then_some(number)
        };
        let mut numbers = self.segments.list(number).await?;
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// The header of a segment; `Missing` or `Damaged` if it has none.
    pub(super) async fn read_header(&self, number: u64) -> Result<Header> {
        let name = segment_name(number);
        let bytes = match self.segments.size(&name).await? {
            None => return Err(ArchiveError::Missing(self.segments.path(&name))),
            Some(size) if size < HEADER_BYTES as u64 => Default::default(),
            Some(_) => {
                self.segments
                    .get_range(&name, 0..HEADER_BYTES as u64)
                    .await?
            }
        };
        Header::decode(number, &bytes).map_err(|reason| self.segments.damaged(&name, reason))
    }
}

/// The name of a cluster's timeline. The suffix separates clusters that were founded with the same ID, and
/// masters with different secrets.
pub(super) fn timeline_name(cluster_id: u64, archive_id: &[u8], secret_id: &str) -> String {
    let input = [archive_id, secret_id.as_bytes()].concat();
    let digest = ring::digest::digest(&ring::digest::SHA256, &input);
    format!("{cluster_id:016x}-{}", hex::encode(&digest.as_ref()[..4]))
}

fn is_timeline_name(name: &str) -> bool {
    let is_hex = |part: &str, length| part.len() == length && hex::decode(part).is_ok();
    name.split_once('-')
        .is_some_and(|(cluster, suffix)| is_hex(cluster, 16) && is_hex(suffix, 8))
}

pub(super) fn segment_name(number: u64) -> String {
    format!("{number:012}.segment")
}

/// Names sort by time. The milliseconds keep two masters from using the same one.
pub(super) fn backup_name(time: Timestamp, revision: i64, is_sealed: bool) -> String {
    let extension = if is_sealed { "sealed" } else { "backup" };
    let time = time.strftime("%Y%m%dT%H%M%S%3fZ");
    format!("{time}-{revision}.{extension}")
}

pub(super) fn record_name(file: &str) -> String {
    let stem = file.rsplit_once('.').map_or(file, |(stem, _)| stem);
    format!("{stem}.json")
}

/// Whether a master wrote an object of this name.
pub(super) fn is_backup_name(name: &str) -> bool {
    let is_ours = |(stem, extension): (&str, &str)| {
        let is_allowed = |c: char| c.is_ascii_digit() || "TZ-".contains(c);
        ["backup", "sealed", "json"].contains(&extension)
            && stem.contains("Z-")
            && stem.chars().all(is_allowed)
    };
    name.split_once('.').is_some_and(is_ours)
}
