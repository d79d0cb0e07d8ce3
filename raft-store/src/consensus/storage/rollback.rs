//! Detects disks that were rolled back, for example to a snapshot of a virtual machine.
//!
//! Raft assumes that synced entries stay. A member that lost some can help elect a leader that lacks an acknowledged
//! write. So peers remember how far each log was synced and committed, and remind its member in probes and votes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use openraft::raft::AppendEntriesRequest;
use seams::lock;

use crate::consensus::raft::Consensus;
use crate::consensus::types::{TypeConfig, position};

/// The highest durable index that each peer has reported since this member started. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Reported(Arc<Mutex<BTreeMap<u64, u64>>>);

impl Reported {
    pub(crate) fn record(&self, peer: u64, index: u64) {
        let mut peers = lock(&self.0);
        let highest = peers.entry(peer).or_default();
        *highest = index.max(*highest);
    }

    pub(crate) fn by(&self, peer: u64) -> u64 {
        lock(&self.0).get(&peer).copied().unwrap_or_default()
    }

    pub(in crate::consensus) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        lock(&self.0).retain(|id, _| is_member(*id));
    }
}

impl Consensus {
    /// Whether this member lacks an entry that it once reported as durable, and does not know that.
    pub(in crate::consensus) fn has_lost(&self, reported: u64) -> bool {
        let held = self.log.wal.last().max(self.mvcc.applied());
        held.map_or(0, |at| at.index) < reported && self.log.wal.floor().is_none()
    }

    /// The index of a committed entry that the current leader has replaced. Only a voter that lost entries can have
    /// elected such a leader.
    pub(in crate::consensus) fn replaced_entry(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<u64> {
        let committed = self.log.wal.committed()?;
        let entries = request.entries.iter().map(|entry| &entry.log_id);
        let positions = request.prev_log_id.iter().chain(entries).map(position);
        let replaced = positions
            .take_while(|at| at.index <= committed.index)
            .find(|at| at.term > committed.term)?;
        // A deposed leader may hold entries that were never committed.
        (!self.log.is_outvoted(&request.vote)).then_some(replaced.index)
    }
}
