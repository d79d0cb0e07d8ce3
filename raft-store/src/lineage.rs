//! A member's epoch, but for the takeovers in its log, and what it knows of others: `lineage.json` in the data
//! directory. Format 1, to which fields are only added.
//!
//! A standalone store that was founded empty, and has met no other epoch, has no such file.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use seams::Disk;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::epoch::{Epoch, Superseded, View};
use crate::pb::peer::{self, DescribeReply};

/// The file's name.
pub(crate) const LINEAGE_FILE: &str = "lineage.json";
const FORMAT: u32 = 1;
/// Bounds the probes of former peers, whatever a backup names.
const FORMER_PEERS_MAX: usize = 64;
/// A clock that shows an earlier time (2020) was never set.
const CLOCK_MIN: Duration = Duration::from_secs(1_600_000_000);

/// The contents of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lineage {
    /// The IDs of the clusters that the data comes from.
    pub(crate) ancestors: Vec<u64>,
    /// Whether `recover` made the cluster.
    pub(crate) recovered: bool,
    /// When the cluster began, in microseconds since 1970.
    pub(crate) began_at: i64,
    /// The peer URLs of each member that a recovery or restore left out, the latest first.
    pub(crate) former_peers: Vec<Vec<String>>,
    /// Set if the members agree on the first revision when they first start.
    pub(crate) deferred: Option<Deferred>,
    /// The cluster that `recover` made after it had read this member's directory. The member never starts again.
    pub(crate) replaced_by: Option<u64>,
    /// The clusters that restores in place have replaced with this one, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) superseded: Vec<Superseded>,
    /// The name of the cluster's log of epochs, which is in the store. A restore in place keeps it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) log_name: Option<String>,
    /// A time at which the member had read all of that log, in microseconds since 1970.
    pub(crate) checked_at: i64,
    /// See [`Epoch::outlived`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) outlived: BTreeSet<u64>,
    /// See [`View::rivals`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) rivals: Vec<Epoch>,
}

/// The first revision of members that were restored one by one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deferred {
    /// The cluster ID that the restore wrote.
    pub(crate) provisional_id: u64,
    /// The revision that the restore wrote.
    pub(crate) provisional_revision: i64,
    /// The revision of the backup.
    pub(crate) backup_revision: i64,
    /// The revision that the members agreed on.
    pub(crate) agreed: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    /// A file that names another member is left over from before a recovery.
    member_id: u64,
    lineage: Lineage,
}

impl Lineage {
    /// The lineage of a member; empty if it has none.
    pub(crate) fn load(disk: &dyn Disk, data_dir: &Path, member_id: u64) -> io::Result<Self> {
        let bytes = match disk.read(&data_dir.join(LINEAGE_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            read => read?,
        };
        let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let stored: Stored =
            serde_json::from_slice(&bytes).map_err(|error| invalid(error.to_string()))?;
        if stored.format > FORMAT {
            return Err(invalid(format!(
                "it has format {}, and this program reads format {FORMAT}: use a newer trireme",
                stored.format
            )));
        }
        Ok(match stored.member_id == member_id {
            true => stored.lineage,
            false => Self::default(),
        })
    }

    pub(crate) fn save(&self, disk: &dyn Disk, data_dir: &Path, member_id: u64) -> io::Result<()> {
        let stored = Stored {
            format: FORMAT,
            member_id,
            lineage: self.clone(),
        };
        let bytes = serde_json::to_vec_pretty(&stored)?;
        disk.write_atomic(&data_dir.join(LINEAGE_FILE), &bytes)
    }

    pub(crate) fn to_pb(&self) -> peer::Lineage {
        let superseded = self.superseded.iter().map(|old| peer::Superseded {
            cluster_id: old.cluster_id,
            peer_urls: old.peer_urls.clone(),
        });
        peer::Lineage {
            superseded: superseded.collect(),
            former_peer_urls: self.former_peers.concat(),
            ancestors: self.ancestors.clone(),
            recovered: self.recovered,
            began_at: self.began_at,
            provisional_id: self.deferred.map_or(0, |start| start.provisional_id),
            agreed_revision: self.deferred.and_then(|start| start.agreed).unwrap_or(0),
        }
    }

    /// The lineage of a member that joins the cluster of `peer`.
    pub(crate) fn inherited(peer: &DescribeReply) -> Self {
        let told = peer.lineage.clone().unwrap_or_default();
        let superseded = told.superseded.into_iter().map(|old| Superseded {
            cluster_id: old.cluster_id,
            peer_urls: old.peer_urls,
        });
        Self {
            ancestors: told.ancestors,
            recovered: told.recovered,
            began_at: told.began_at,
            ..Self::superseding(superseded.collect())
        }
        .probing(told.former_peer_urls)
    }

    /// A lineage whose former peers are the members of these clusters.
    pub(crate) fn superseding(superseded: Vec<Superseded>) -> Self {
        let urls = superseded.iter().rev().flat_map(|old| &old.peer_urls);
        let urls = Vec::from_iter(urls.cloned());
        Self {
            superseded,
            ..Self::default()
        }
        .probing(urls)
    }

    /// Adds former peers.
    pub(crate) fn probing(mut self, urls: impl IntoIterator<Item = String>) -> Self {
        for url in urls {
            let is_new = !self
                .former_peers
                .iter()
                .flatten()
                .any(|known| *known == url);
            if is_new && self.former_peers.len() < FORMER_PEERS_MAX {
                self.former_peers.push(vec![url]);
            }
        }
        self
    }

    /// The view of a member of `cluster` with these committed takeovers.
    pub(crate) fn view(&self, cluster: u64, takeovers: &[u64]) -> View {
        let own = Epoch {
            cluster,
            family: self
                .log_name
                .as_ref()
                .map_or(0, |name| xxh3_64(name.as_bytes())),
            began_at: self.began_at,
            ancestors: self.ancestors.clone(),
            superseded: self.superseded.clone(),
            takeovers: takeovers.to_vec(),
            grant: None,
            outlived: self.outlived.clone(),
        };
        View {
            own,
            rivals: self.rivals.clone(),
        }
    }
}

/// The time in microseconds since 1970.
pub(crate) fn micros(now: SystemTime) -> i64 {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

/// The first revision of a cluster that begins now with data at `revision`: the time in microseconds. No cluster
/// commits a million revisions a second, so it is above all that earlier restores of any backup have issued. It stays
/// below 2^53, which JSON tools represent exactly. `None` if the clock is wrong.
pub(crate) fn revision_by_clock(now: SystemTime, revision: i64) -> Option<i64> {
    let is_set = now >= UNIX_EPOCH + CLOCK_MIN;
    Some(micros(now)).filter(|first| is_set && *first > revision)
}

#[cfg(test)]
mod tests {
    use seams::FaultDisk;

    use super::*;

    fn made(ancestors: &[u64], recovered: bool, began_at: i64) -> Lineage {
        Lineage {
            ancestors: ancestors.to_vec(),
            recovered,
            began_at,
            ..Lineage::default()
        }
    }

    #[test]
    fn a_damaged_or_newer_file_is_not_a_missing_one() {
        let (disk, dir) = (FaultDisk::new(1), Path::new("/data"));
        disk.create_dir_all(dir).unwrap();
        assert_eq!(Lineage::load(&disk, dir, 7).unwrap(), Lineage::default());
        let first = br#"{"format":1,"member_id":7,"lineage":{"ancestors":[1],"recovered":true,"began_at":10}}"#;
        disk.write_atomic(&dir.join(LINEAGE_FILE), first).unwrap();
        assert_eq!(Lineage::load(&disk, dir, 7).unwrap(), made(&[1], true, 10));
        assert_eq!(Lineage::load(&disk, dir, 8).unwrap(), Lineage::default());
        for text in ["{", r#"{"format":2,"member_id":7,"lineage":{}}"#] {
            let path = dir.join(LINEAGE_FILE);
            disk.write_atomic(&path, text.as_bytes()).unwrap();
            assert!(Lineage::load(&disk, dir, 7).is_err(), "{text}");
        }
    }

    #[test]
    fn a_wrong_clock_gives_no_revision() {
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let first = 1_800_000_000_000_000;
        assert_eq!(revision_by_clock(now, first - 1), Some(first));
        assert_eq!(revision_by_clock(now, first), None);
        assert_eq!(revision_by_clock(UNIX_EPOCH + CLOCK_MIN / 9, 5), None);
    }
}
