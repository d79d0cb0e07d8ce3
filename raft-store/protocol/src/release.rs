//! The cluster's format level, and the release that each member runs.
//!
//! The level is one key in the store. It says which formats may be written, and never falls. Raising it is left to
//! the operator's tools; `member::release` reports releases and marks the data directory. A new store has no keys, and
//! its level is the [`marked_level`].

use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::pb::etcdserverpb::RangeRequest;
use crate::pb::mvccpb::KeyValue;
use crate::store::Store;

/// The key that holds the level, as decimal text.
pub const KEY: &str = "/trireme/format-level";
/// The level at which a cluster runs if the key is absent, or holds 1 or 2.
pub const OLDEST: u32 = 3;
/// The newest level that this program reads.
pub const NEWEST: u32 = 6;
/// The newest level that the previous release, 0.3.0, reads. No older one reads it.
pub const PREVIOUS: u32 = 4;
/// The level from which masters confine tenants by default. It is the one level that lacks an earlier one: it keeps the
/// Kubernetes minor of level 3, for clusters that are held there.
pub const CONFINED: u32 = 5;

/// gRPC metadata with JSON: a member's own release in the peers' Describe, and all releases in etcd's Status, if the
/// request has this key too. etcd and older members ignore it.
pub const METADATA: &str = "trireme-release-bin";

/// The program that a member runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The member's ID.
    pub member: u64,
    /// The version; `None` for a release that reports none.
    pub version: Option<String>,
    /// The newest format level that the program reads.
    pub newest_level: u32,
    /// The level that its data directory is marked with. Programs that read only lower levels reject the directory.
    pub directory_level: u32,
    /// See `raft_store::member::Countersigning`.
    #[serde(default)]
    pub issues_only_countersigned_tokens: bool,
}

/// Why the format level is unknown.
#[derive(Debug, Error)]
pub enum LevelError {
    /// The store did not answer.
    #[error("cannot read the cluster's format level")]
    Store(#[from] crate::Error),
    /// The key was overwritten.
    #[error("the store's key {KEY} holds {0:?}, which is not a format level")]
    Malformed(String),
}

/// What has a format level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// A running cluster.
    Cluster,
    /// A backup.
    Backup,
    /// A member's data directory.
    Directory,
}

/// A format level above [`NEWEST`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooNew {
    subject: Subject,
    level: u32,
}

impl fmt::Display for TooNew {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = self.level;
        match self.subject {
            Subject::Cluster => write!(out, "the cluster has format level {level}, and")?,
            Subject::Backup => write!(out, "the backup has format level {level}, and")?,
            Subject::Directory => write!(out, "the data directory has format {level},")?,
        }
        write!(
            out,
            " this program reads up to {NEWEST}: use a newer trireme"
        )
    }
}

impl std::error::Error for TooNew {}

/// Checks that this program reads a format level.
///
/// # Errors
///
/// If the level is above [`NEWEST`].
pub fn check_readable(subject: Subject, level: u32) -> Result<(), TooNew> {
    if level > NEWEST {
        return Err(TooNew { subject, level });
    }
    Ok(())
}

/// Whether `level` has all that `earlier` has. A cluster moves only to such a level.
pub fn includes(level: u32, earlier: u32) -> bool {
    level >= earlier && (level, earlier) != (CONFINED, CONFINED - 1)
}

impl Release {
    /// A member that responds but reports no release.
    pub fn unreported(member: u64) -> Release {
        Release {
            member,
            version: None,
            newest_level: OLDEST,
            directory_level: OLDEST,
            issues_only_countersigned_tokens: false,
        }
    }
}

/// Reads the cluster's format level, linearizably.
///
/// # Errors
///
/// If the store fails, or the key holds no level.
pub async fn level(store: &dyn Store) -> Result<u32, LevelError> {
    let request = RangeRequest {
        key: Bytes::from_static(KEY.as_bytes()),
        ..RangeRequest::default()
    };
    level_in(&store.range(request).await?.kvs)
}

/// The level in the result of a read of [`KEY`].
///
/// # Errors
///
/// If the key holds no level.
pub fn level_in(found: &[KeyValue]) -> Result<u32, LevelError> {
    let stored = found.first();
    let level = stored.map_or(Ok(OLDEST), |stored| parse_level(&stored.value))?;
    Ok(level.max(OLDEST))
}

/// The level that the data directories of all `members` are known to have. None of them can roll back below it.
pub fn marked_level(members: impl IntoIterator<Item = u64>, releases: &[Release]) -> u32 {
    let level_of = |id: u64| {
        let release = releases.iter().find(|release| release.member == id);
        release.map_or(OLDEST, |release| release.directory_level.max(OLDEST))
    };
    members.into_iter().map(level_of).min().unwrap_or(OLDEST)
}

/// Decodes the value of [`KEY`], which may be below [`OLDEST`].
///
/// # Errors
///
/// If it is not a level.
pub fn parse_level(value: &[u8]) -> Result<u32, LevelError> {
    const QUOTED_BYTES_MAX: usize = 32;
    let level = str::from_utf8(value)
        .ok()
        .and_then(|text| text.parse().ok());
    level.filter(|level| *level > 0).ok_or_else(|| {
        let start = &value[..value.len().min(QUOTED_BYTES_MAX)];
        LevelError::Malformed(String::from_utf8_lossy(start).into_owned())
    })
}

/// Puts a value into the metadata, under [`METADATA`].
pub fn attach(metadata: &mut MetadataMap, value: &impl Serialize) {
    // Plain fields always serialize.
    let json = serde_json::to_vec(value).unwrap_or_default();
    metadata.insert_bin(METADATA, MetadataValue::from_bytes(&json));
}

/// The value that [`attach`] put there.
pub fn attached<T: DeserializeOwned>(metadata: &MetadataMap) -> Option<T> {
    serde_json::from_slice(&metadata.get_bin(METADATA)?.to_bytes().ok()?).ok()
}
