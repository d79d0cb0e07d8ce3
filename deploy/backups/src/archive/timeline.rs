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

use bytes::Bytes;
use deploy::backup::Secret;
use deploy::config::values::text;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

use super::retention::Retention;
use super::segment::{HEADER_BYTES, Header};
use super::supersession::Claim;
use super::{ArchiveError, Position, Result, Target, tag};

/// The format of records. Fields are only added.
pub(super) const RECORD_FORMAT: u32 = 1;
const RECORD_BYTES_MAX: usize = 64 << 10;
const BACKUPS: &str = "backups";
/// The number of timelines that one cluster can have with one secret.
pub(super) const GENERATIONS: u32 = 4096;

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
    /// The store's chained hash at the revision. Earlier releases write none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_hash: Option<u64>,
    /// The timelines that this one supersedes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) supersedes: Vec<Claim>,
    /// Whether the stored record has a tag. That was verified if the timeline's secret is known.
    #[serde(skip)]
    pub is_authenticated: bool,
}

/// The contents of a timeline's backup folder.
#[derive(Default)]
pub(super) struct Backups {
    /// Those whose record has a tag, oldest first.
    pub(super) good: Vec<Record>,
    /// The others, oldest first. Masters do not act on them.
    pub(super) unauthenticated: Vec<Record>,
    /// The positions in the names of all records, readable or not.
    pub(super) named: Vec<Position>,
    /// The stored records of `good`, by the names of their files.
    pub(super) texts: BTreeMap<String, Bytes>,
    /// The errors of backups whose record is unreadable, or whose file is missing or has the wrong size.
    pub(super) broken: Vec<ArchiveError>,
    /// Files without a record: those being tested or deleted, and those that a crash left.
    pub(super) unrecorded: Vec<String>,
}

impl Backups {
    /// Moves the good backups to the broken ones unless a holder of `secret` wrote them for the timeline of this name.
    pub(super) fn authenticate(&mut self, folder: &Target, timeline: &str, secret: &Secret) {
        self.good.retain(|record| {
            let name = record_name(&record.file);
            let text = self.texts.get(&record.file);
            let reason = if !text.is_some_and(|text| tag::is_valid(text, &name, secret)) {
                "it fails authentication with the backup secret"
            } else if record.timeline != timeline {
                "it was copied from another folder"
            } else {
                return true;
            };
            self.broken.push(folder.damaged(&name, reason));
            false
        });
    }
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
        let timelines = folders.iter().filter(|name| parse_name(name).is_some());
        let timelines: Vec<_> = timelines
            .map(|name| Self::new(target.child(name)))
            .collect();
        match timelines.is_empty() && folders.iter().any(|name| name == BACKUPS) {
            true => Ok(vec![Self::new(target.clone())]),
            false => Ok(timelines),
        }
    }

    /// Lists the backups. Their tags are not verified: see [`Backups::authenticate`].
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
                Ok((record, text)) if record.is_authenticated => {
                    backups.texts.insert(record.file.clone(), text);
                    backups.good.push(record);
                }
                Ok((record, _)) => backups.unauthenticated.push(record),
                Err(ArchiveError::Missing(path)) if path == self.backups.path(name) => {
                    let is_file =
                        |file: &&String| is_backup_name(file) && record_name(file) == *name;
                    backups
                        .unrecorded
                        .extend(sizes.keys().filter(is_file).cloned());
                    continue;
                }
                Err(error) if error.is_unreadable() => backups.broken.push(error),
                Err(error) => return Err(error),
            }
            backups.named.extend(position_in(name));
        }
        for records in [&mut backups.good, &mut backups.unauthenticated] {
            records.sort_by_key(|one| (one.revision, one.time));
        }
        Ok(backups)
    }

    /// The stored text of a backup's record.
    pub(super) async fn get_record(&self, file: &str) -> Result<Bytes> {
        self.backups.get(&record_name(file), RECORD_BYTES_MAX).await
    }

    async fn read_record(
        &self,
        name: &str,
        sizes: &BTreeMap<String, u64>,
    ) -> Result<(Record, Bytes)> {
        let bytes = self.get_record(name).await?;
        let record = serde_json::from_slice::<Record>(&bytes);
        let mut record = record.map_err(|error| self.backups.damaged(name, error))?;
        record.is_authenticated = tag::is_present(&bytes);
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
            Some(size) if size == record.bytes => Ok((record, bytes)),
            Some(size) => {
                let reason = format!("it has {size} bytes instead of {}", record.bytes);
                Err(self.backups.damaged(&record.file, reason))
            }
        }
    }

    /// Deletes a backup. No record outlives its file.
    pub(super) async fn delete_backup(&self, file: String) -> Result<()> {
        for name in [record_name(&file), file] {
            self.backups.delete(std::iter::once(name)).await?;
        }
        Ok(())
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

    /// The header of a segment, which is not authenticated; `Missing` or `Damaged` if it has none.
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

/// The names of one cluster's timelines under one secret. Their suffix separates clusters that were founded with the
/// same ID, and masters with different secrets. Each generation adds one to it.
#[derive(Clone, Copy)]
pub(super) struct Names {
    cluster_id: u64,
    first_suffix: u32,
}

impl Names {
    pub(super) fn new(cluster_id: u64, archive_id: &[u8], secret_id: &str) -> Self {
        let input = [archive_id, secret_id.as_bytes()].concat();
        let digest = ring::digest::digest(&ring::digest::SHA256, &input);
        let first_suffix = u32::from_be_bytes(std::array::from_fn(|at| digest.as_ref()[at]));
        Self {
            cluster_id,
            first_suffix,
        }
    }

    pub(super) fn name(self, generation: u32) -> String {
        let suffix = self.first_suffix.wrapping_add(generation);
        format!("{:016x}-{suffix:08x}", self.cluster_id)
    }

    /// The generation of a name, if it is one of these.
    pub(super) fn generation(self, name: &str) -> Option<u32> {
        let generation = parse_name(name)?.1.wrapping_sub(self.first_suffix);
        (generation < GENERATIONS && self.name(generation) == name).then_some(generation)
    }
}

/// The cluster ID in a timeline's name.
pub(super) fn cluster_in(name: &str) -> Option<u64> {
    parse_name(name).map(|(cluster_id, _)| cluster_id)
}

fn parse_name(name: &str) -> Option<(u64, u32)> {
    let (cluster, suffix) = name.split_once('-')?;
    let (mut cluster_bytes, mut suffix_bytes) = ([0; 8], [0; 4]);
    hex::decode_to_slice(cluster, &mut cluster_bytes).ok()?;
    hex::decode_to_slice(suffix, &mut suffix_bytes).ok()?;
    Some((
        u64::from_be_bytes(cluster_bytes),
        u32::from_be_bytes(suffix_bytes),
    ))
}

/// The time is rounded down to milliseconds.
fn position_in(record_name: &str) -> Option<Position> {
    let (time, revision) = record_name.strip_suffix(".json")?.split_once("Z-")?;
    let time = DateTime::strptime("%Y%m%dT%H%M%S%f", time).ok()?;
    Some(Position {
        revision: revision.parse().ok()?,
        time: Offset::UTC.to_timestamp(time).ok()?,
    })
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
