//! The record of spare masters in the store. The first spare creates it; without it the feature is off.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use raft_store::Store;
use raft_store::pb::etcdserverpb::{Member, RangeResponse};
use serde::{Deserialize, Serialize};

use super::policy::Regions;
use crate::{records, store_key};

pub(super) const KEY: &str = "/trireme/spares";
const FORMAT: u32 = 1;
const HISTORY_MAX: usize = 10;

/// The masters that may vote, and the latest swaps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// By member ID, each with its `dead-voter-timeout` in seconds. A master adds only itself.
    pub masters: BTreeMap<u64, u64>,
    /// The oldest first.
    pub swaps: Vec<Swap>,
    /// A swap whose outcome is not recorded yet.
    pub(super) pending: Option<Swap>,
    /// The voters' regions before a swap changed them. It is empty while they are as the operator left them, and absent
    /// until this release has replaced a voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    home: Option<Regions>,
}

/// An exchange of roles between a voter and a spare.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swap {
    /// By the leader's wall clock, in RFC 3339; only for display.
    pub time: String,
    /// The former spare.
    pub promoted: Named,
    /// The former voter.
    pub demoted: Named,
    /// Why.
    pub reason: Reason,
}

/// A member, which may have been removed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// Its ID.
    pub id: u64,
    /// Its name.
    pub name: String,
}

/// The reason for a swap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The voter was silent for the timeout.
    DeadVoter,
    /// A vote returns to its region, or a replaced voter improves the spread over zones.
    Spread,
}

impl Record {
    /// Reads a member's copy, which needs no quorum. It is empty if the cluster has never had a spare.
    pub async fn read(store: &dyn Store) -> Result<Record> {
        let range = store.range(store_key::local_read(KEY)).await;
        let range = range.context("cannot read the spare masters")?;
        Record::decode(
            &range,
            range.header.as_ref().map_or(0, |header| header.cluster_id),
        )
    }

    /// Whether a member is a spare now.
    pub fn is_spare(&self, member: &Member) -> bool {
        member.is_learner && self.masters.contains_key(&member.id)
    }

    /// Empty after a restore or recovery, since members get new IDs.
    pub(super) fn decode(range: &RangeResponse, cluster: u64) -> Result<Record> {
        Ok(records::decode(FORMAT, cluster, range.kvs.first())?.unwrap_or_default())
    }

    pub(super) fn encode(&self, cluster: u64) -> Result<Vec<u8>> {
        records::encode(FORMAT, cluster, self)
    }

    /// Drops removed masters, and moves the pending swap into the history if it took effect. `members` must be
    /// committed, not joint, and no older than the record.
    pub(super) fn reconcile(&mut self, members: &[Member]) {
        let find = |id: u64| members.iter().find(|member| member.id == id);
        let votes = |id: u64| find(id).is_some_and(|member| !member.is_learner);
        self.masters.retain(|id, _| find(*id).is_some());
        let pending = self.pending.take();
        self.swaps
            .extend(pending.filter(|swap| votes(swap.promoted.id) && !votes(swap.demoted.id)));
        self.swaps
            .drain(..self.swaps.len().saturating_sub(HISTORY_MAX));
    }

    /// The regions that the operator gave the voters, which are in the `present` ones now.
    pub(super) fn home(&mut self, present: &Regions) -> Option<Regions> {
        let home = self.home.as_mut()?;
        // Swaps keep the number of voters, so another number is the operator's new layout.
        if home == present || home.len() != present.len() {
            home.clear();
            return Some(present.clone());
        }
        Some(home.clone())
    }

    /// Notes a swap before it begins. `home` has the regions to which the votes return.
    pub(super) fn begin(&mut self, swap: &Swap, home: Regions) {
        if swap.reason == Reason::DeadVoter {
            self.home = Some(home);
        }
        self.pending = Some(swap.clone());
    }

    /// Whether a member has taken part in a recorded swap.
    pub(super) fn was_swapped(&self, id: u64) -> bool {
        self.swaps
            .iter()
            .any(|swap| swap.promoted.id == id || swap.demoted.id == id)
    }
}

#[cfg(test)]
mod tests {
    use raft_store::pb::mvccpb::KeyValue;

    use super::*;

    const STORED: &str = r#"{"format":1,"cluster":7,"value":{"masters":{"1":300,"2":300,"3":0},"swaps":[],"pending":{"time":"2026-12-28T11:00:00Z","promoted":{"id":2,"name":"s"},"demoted":{"id":1,"name":"m"},"reason":"DeadVoter"}}}"#;

    fn decode(text: &str, cluster: u64) -> Result<Record> {
        let pair = KeyValue {
            value: text.to_string().into(),
            ..KeyValue::default()
        };
        Record::decode(
            &RangeResponse {
                kvs: vec![pair],
                ..RangeResponse::default()
            },
            cluster,
        )
    }

    #[test]
    fn only_format_1_of_the_own_cluster_counts() {
        assert_eq!(
            decode(STORED, 7).unwrap().encode(7).unwrap(),
            STORED.as_bytes()
        );
        assert_eq!(decode(STORED, 8).unwrap(), Record::default());
        assert!(decode(&STORED.replacen('1', "2", 1), 7).is_err());
        assert!(decode("{", 7).is_err());
    }

    #[test]
    fn the_home_regions_last_until_they_are_restored_or_the_operator_changes_the_voters() {
        let regions = |text: &str| Vec::from_iter(text.chars().map(|one| Some(one.to_string())));
        for end in ["aabb", "abbcc"] {
            let mut record = decode(STORED, 7).unwrap();
            assert_eq!(record.home(&regions("abbc")), None);
            record.begin(&record.pending.clone().unwrap(), regions("aabb"));
            let stored = String::from_utf8(record.encode(7).unwrap()).unwrap();
            let mut record = decode(&stored, 7).unwrap();
            for (present, home) in [("abbc", "aabb"), (end, end), ("abbc", "abbc")] {
                assert_eq!(record.home(&regions(present)), Some(regions(home)));
            }
        }
    }

    #[test]
    fn the_membership_decides_the_outcome_of_an_interrupted_swap() {
        for (learner, swaps) in [(1, 1), (2, 0)] {
            let members = [1, 2].map(|id| Member {
                id,
                is_learner: id == learner,
                ..Member::default()
            });
            let mut record = decode(STORED, 7).unwrap();
            record.reconcile(&members);
            assert_eq!((record.swaps.len(), record.pending), (swaps, None));
            assert_eq!(Vec::from_iter(record.masters.into_keys()), [1, 2]);
        }
    }
}
