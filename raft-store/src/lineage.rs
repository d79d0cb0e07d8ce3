//! The origin of a cluster that `recover` or a restore made: `lineage.json` in the data directory. Format 1.
//!
//! Members report their lineage to whoever asks, so that members of the cluster that was replaced can tell that they
//! must stop. A cluster that was founded empty has no such file. Older releases ignore it.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use seams::Disk;
use serde::{Deserialize, Serialize};

use crate::pb::peer::{self, DescribeReply};

/// The file's name.
pub(crate) const LINEAGE_FILE: &str = "lineage.json";
const FORMAT: u32 = 1;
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
    /// The peer URLs of each member that `recover` left out.
    pub(crate) former_peers: Vec<Vec<String>>,
    /// Set if the members agree on the first revision when they first start.
    pub(crate) deferred: Option<Deferred>,
    /// The cluster that `recover` made from this member's. The member never starts again.
    pub(crate) replaced_by: Option<u64>,
    /// The clusters that restores in place have replaced with this one, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) superseded: Vec<Superseded>,
}

/// A cluster that was restored in place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Superseded {
    pub(crate) cluster_id: u64,
    /// Of its members at that time.
    pub(crate) peer_urls: Vec<String>,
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

/// A cluster that has replaced this member's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Successor {
    /// Made by `recover`, which declares the old cluster lost.
    Recovered(u64),
    /// Restored from a backup, perhaps by mistake.
    Restored(u64),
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
    }

    /// A lineage whose former peers are the members of these clusters.
    pub(crate) fn superseding(superseded: Vec<Superseded>) -> Self {
        let urls: BTreeSet<_> = superseded.iter().flat_map(|old| &old.peer_urls).collect();
        Self {
            former_peers: urls.into_iter().map(|url| vec![url.clone()]).collect(),
            superseded,
            ..Self::default()
        }
    }

    /// Whether the member of cluster `own` at `own_urls` must join the cluster of `peer`: a restore in place made
    /// that one and names this member. Of two restores of the same cluster, the later one wins.
    pub(crate) fn must_follow(&self, own: u64, own_urls: &[String], peer: &DescribeReply) -> bool {
        let is_other = peer.cluster_id != own && !self.ancestors.contains(&peer.cluster_id);
        let Some(theirs) = peer.lineage.as_ref().filter(|_| is_other) else {
            return false;
        };
        let is_named =
            |old: &peer::Superseded| own_urls.iter().any(|url| old.peer_urls.contains(url));
        if let Some(old) = theirs.superseded.iter().find(|old| old.cluster_id == own) {
            return is_named(old);
        }
        let is_shared = |id| self.superseded.iter().any(|old| old.cluster_id == id);
        let mut superseded = theirs.superseded.iter();
        (theirs.began_at, peer.cluster_id) > (self.began_at, own)
            && superseded.any(|old| is_shared(old.cluster_id) && is_named(old))
    }

    /// Whether `peer` belongs to a cluster that has replaced `own`, whose lineage this is.
    pub(crate) fn successor(&self, own: u64, peer: &DescribeReply) -> Option<Successor> {
        let theirs = peer.lineage.as_ref().filter(|_| peer.cluster_id != own)?;
        if theirs.ancestors.contains(&own) {
            return Some(match theirs.recovered {
                true => Successor::Recovered(peer.cluster_id),
                false => Successor::Restored(peer.cluster_id),
            });
        }
        let is_later = self.shares_ancestor(peer) && theirs.began_at > self.began_at;
        is_later.then_some(Successor::Restored(peer.cluster_id))
    }

    /// Whether `peer` belongs to a cluster that `own`, whose lineage this is, has replaced.
    pub(crate) fn has_replaced(&self, own: u64, peer: &DescribeReply) -> bool {
        let is_related = self.ancestors.contains(&peer.cluster_id) || self.shares_ancestor(peer);
        peer.cluster_id != own && is_related && self.successor(own, peer).is_none()
    }

    fn shares_ancestor(&self, peer: &DescribeReply) -> bool {
        let mut theirs = peer.lineage.iter().flat_map(|lineage| &lineage.ancestors);
        theirs.any(|id| self.ancestors.contains(id))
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

    fn peer(cluster_id: u64, lineage: &Lineage) -> DescribeReply {
        DescribeReply {
            cluster_id,
            lineage: Some(lineage.to_pb()),
            ..DescribeReply::default()
        }
    }

    #[test]
    fn only_named_members_follow_and_only_a_later_restore_in_place() {
        let in_place = |clusters: &[u64], began_at| {
            let superseded = clusters.iter().map(|id| Superseded {
                cluster_id: *id,
                peer_urls: vec!["a".into(), "b".into()],
            });
            Lineage {
                superseded: superseded.collect(),
                ..made(clusters, true, began_at)
            }
        };
        let (named, removed) = (["b".to_owned()], ["c".to_owned()]);
        let (old, first, rival) = (Lineage::default(), in_place(&[1], 10), in_place(&[1], 20));
        let second = Lineage::inherited(&peer(4, &in_place(&[1, 2], 5)));
        assert!(old.must_follow(1, &named, &peer(2, &first)));
        assert!(old.must_follow(1, &named, &peer(4, &second)));
        assert!(!old.must_follow(1, &removed, &peer(2, &first)));
        assert!(!old.must_follow(9, &named, &peer(2, &first)));
        assert!(!old.must_follow(1, &named, &peer(2, &made(&[1], true, 10))));
        assert!(!old.must_follow(1, &named, &peer(2, &made(&[1], false, 10))));
        assert!(first.must_follow(2, &named, &peer(3, &rival)));
        assert!(!rival.must_follow(3, &named, &peer(2, &first)));
        // Descent counts before the clocks.
        assert!(first.must_follow(2, &named, &peer(4, &second)));
        assert!(!second.must_follow(4, &named, &peer(2, &first)));
    }

    #[test]
    fn of_two_related_clusters_only_the_earlier_one_is_replaced() {
        let (founded, recovered) = (Lineage::default(), made(&[1], true, 10));
        let (restored, unrelated) = (made(&[1], false, 20), made(&[9], true, 30));
        let found = founded.successor(1, &peer(2, &recovered));
        assert_eq!(found, Some(Successor::Recovered(2)));
        let found = founded.successor(1, &peer(3, &restored));
        assert_eq!(found, Some(Successor::Restored(3)));
        let found = recovered.successor(2, &peer(3, &restored));
        assert_eq!(found, Some(Successor::Restored(3)));
        for other in [peer(1, &founded), peer(2, &recovered)] {
            assert_eq!(restored.successor(3, &other), None);
            assert!(restored.has_replaced(3, &other));
        }
        for other in [peer(3, &restored), peer(4, &unrelated)] {
            assert_eq!(restored.successor(3, &other), None);
            assert!(!restored.has_replaced(3, &other));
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
