//! Regions, zones and the witness role of members, and the topology that a member reports.
//!
//! A member's placement comes from its own settings, and its peers learn it from their probes. It is not part of the
//! membership, since no safety property depends on it. Each member saves what it has learned, so that it can still
//! place a peer that is down.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use seams::{Disk, lock};
use serde::{Deserialize, Serialize};

use crate::member::Member;
use crate::pb::peer;

/// In the data directory; written only once a peer has a placement.
pub(in crate::member) const FILE: &str = "placements.json";
const FORMAT: u32 = 1;

/// Where a member runs, and whether it is a witness.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// Its region.
    pub region: Option<String>,
    /// Its zone.
    pub zone: Option<String>,
    /// A witness campaigns last, and transfers leadership as soon as another voter can take it.
    pub witness: bool,
}

/// The cluster as one member sees it; the body of `GET /topology`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Topology {
    /// The ID of the reporting member, as 16 hexadecimal digits.
    pub id: String,
    /// Its election timeout in effect.
    pub election_timeout_millis: u64,
    /// All members, itself included.
    pub members: Vec<TopologyMember>,
}

/// One member in a [`Topology`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TopologyMember {
    /// Its ID, as 16 hexadecimal digits.
    pub id: String,
    /// Its name; empty until it has started.
    pub name: String,
    /// False for learners.
    pub voter: bool,
    /// The last placement that it reported.
    pub placement: Placement,
    /// Whether it responded to the latest probe.
    pub connected: bool,
    /// The shortest recent round trip to it, which excludes queueing.
    pub round_trip_micros: Option<u64>,
    /// Its setting `leader-regions`, as last reported.
    pub leader_regions: Vec<String>,
    /// The impairments that it reports, such as `disk`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub impairments: Vec<String>,
}

/// The placements that one member knows.
pub(in crate::member) struct Placements {
    pub(in crate::member) own: Placement,
    peers: Mutex<Peers>,
}

#[derive(Default)]
struct Peers {
    /// Default placements are left out.
    placements: BTreeMap<u64, Placement>,
    connected: BTreeSet<u64>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    peers: BTreeMap<u64, Placement>,
}

impl Placement {
    pub(in crate::member) fn to_pb(&self) -> peer::Placement {
        peer::Placement {
            region: self.region.clone().unwrap_or_default(),
            zone: self.zone.clone().unwrap_or_default(),
            witness: self.witness,
        }
    }

    fn from_pb(placement: peer::Placement) -> Self {
        let label = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            region: label(placement.region),
            zone: label(placement.zone),
            witness: placement.witness,
        }
    }
}

impl Placements {
    /// An unreadable file does not stop the member: its peers report their placements again.
    pub(in crate::member) fn load(own: Placement, disk: &dyn Disk, data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let saved = disk
            .exists(&path)
            .unwrap_or(true)
            .then(|| decode(&disk.read(&path)?));
        let placements = saved.transpose().unwrap_or_else(|error| {
            let path = path.display();
            tracing::warn!(%error, %path, "the regions of peers are unknown until they respond");
            None
        });
        let peers = Peers {
            placements: placements.unwrap_or_default(),
            connected: BTreeSet::new(),
        };
        Self {
            own,
            peers: Mutex::new(peers),
        }
    }

    /// Whether a peer responded to the latest probe.
    pub(in crate::member) fn is_connected(&self, id: u64) -> bool {
        lock(&self.peers).connected.contains(&id)
    }

    /// The last region that a peer reported.
    pub(in crate::member) fn region(&self, id: u64) -> Option<String> {
        lock(&self.peers).placements.get(&id)?.region.clone()
    }

    /// Whether a peer is known to be a witness.
    pub(in crate::member) fn is_witness(&self, id: u64) -> bool {
        let peers = lock(&self.peers);
        peers.placements.get(&id).is_some_and(|peer| peer.witness)
    }
}

impl Peers {
    /// Applies one round of probes; returns whether a placement changed.
    fn update(
        &mut self,
        replies: BTreeMap<u64, peer::Placement>,
        is_member: impl Fn(u64) -> bool,
    ) -> bool {
        self.connected = replies.keys().copied().collect();
        let before = self.placements.clone();
        let reported = replies
            .into_iter()
            .map(|(id, placement)| (id, Placement::from_pb(placement)));
        self.placements.extend(reported);
        self.placements
            .retain(|id, placement| is_member(*id) && *placement != Placement::default());
        self.placements != before
    }
}

impl Member {
    /// The members with their placements and distances, as far as this one knows. It needs no quorum.
    pub fn topology(&self) -> Topology {
        let consensus = self.consensus();
        let members = self.members_now();
        let mut leader_regions = self.0.leader_placement.settings(self.id());
        let peers = lock(&self.0.placements.peers);
        let members = members.into_iter().map(|member| {
            let is_self = member.id == self.id();
            let placement = match is_self {
                true => Some(&self.0.placements.own),
                false => peers.placements.get(&member.id),
            };
            TopologyMember {
                id: format!("{:016x}", member.id),
                name: member.name,
                voter: !member.is_learner,
                placement: placement.cloned().unwrap_or_default(),
                connected: is_self || peers.connected.contains(&member.id),
                round_trip_micros: consensus.peers.round_trips.shortest(member.id).map(micros),
                leader_regions: leader_regions.remove(&member.id).unwrap_or_default(),
                impairments: match is_self {
                    true => self.0.impairments.labels(),
                    false => self.0.impairments.of_peer(member.id),
                },
            }
        });
        Topology {
            id: format!("{:016x}", self.id()),
            election_timeout_millis: micros(consensus.election_timeout()) / 1000,
            members: members.collect(),
        }
    }

    /// Records which peers responded to a round of probes, and what they reported.
    pub(in crate::member) async fn record_placements(
        &self,
        replies: BTreeMap<u64, peer::Placement>,
    ) {
        let membership = self.consensus().membership();
        let stored = {
            let mut peers = lock(&self.0.placements.peers);
            if !peers.update(replies, |id| membership.get_node(&id).is_some()) {
                return;
            }
            Stored {
                format: FORMAT,
                peers: peers.placements.clone(),
            }
        };
        let (disk, path) = (self.seams().disk.clone(), self.config().data_dir.join(FILE));
        let save = move || disk.write_atomic(&path, &serde_json::to_vec_pretty(&stored)?);
        if let Err(error) = self.tasks().blocking(save).await {
            tracing::warn!(%error, "cannot save the regions of peers");
        }
    }
}

fn decode(bytes: &[u8]) -> io::Result<BTreeMap<u64, Placement>> {
    let stored: Stored = serde_json::from_slice(bytes)?;
    match stored.format {
        FORMAT => Ok(stored.peers),
        other => Err(io::Error::other(format!(
            "it has format {other}, and this program reads format {FORMAT}"
        ))),
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(name: &str) -> Placement {
        Placement {
            region: Some(name.into()),
            ..Placement::default()
        }
    }

    #[test]
    fn a_placement_stays_until_its_member_changes_it_or_is_removed() {
        let mut peers = Peers::default();
        let reply = |placement: Placement| placement.to_pb();
        let first = [(1, reply(region("a"))), (2, reply(region("b")))];
        assert!(peers.update(first.into(), |_| true));
        // Member 2 is down.
        assert!(!peers.update([(1, reply(region("a")))].into(), |_| true));
        assert_eq!(peers.placements.len(), 2);
        assert_eq!(peers.connected, [1].into());
        assert!(peers.update([(1, reply(Placement::default()))].into(), |_| true));
        assert_eq!(peers.placements, [(2, region("b"))].into());
        assert!(peers.update(BTreeMap::new(), |id| id != 2));
        assert!(peers.placements.is_empty());
    }

    #[test]
    fn format_1_is_read_and_others_are_rejected() {
        let file = br#"{"format":1,"peers":{"7":{"region":"a","zone":null,"witness":false}}}"#;
        assert_eq!(decode(file).unwrap(), [(7, region("a"))].into());
        assert!(decode(br#"{"format":2,"peers":{}}"#).is_err());
        assert!(decode(b"").is_err());
    }
}
