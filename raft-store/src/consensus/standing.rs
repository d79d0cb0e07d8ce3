//! What Raft says of itself and, where it leads, of its followers.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;

use super::raft::Consensus;
use super::types::{Membership, position, vote_to_wal};
use crate::position::LogPosition;

/// Where a member stands in consensus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// The highest term it knows.
    pub term: u64,
    /// Whom it voted for, or follows, in that term.
    pub voted_for: u64,
    /// Whether a quorum made it the leader of that term.
    pub leads: bool,
    /// The last entry of its log, durable or not.
    pub last_log: Option<u64>,
    /// What it knows to be committed of its own log.
    pub committed: Option<LogPosition>,
    /// What it has applied.
    pub applied: Option<LogPosition>,
    /// Whether it is between two memberships: as long as that lasts, majorities of both decide.
    pub is_joint: bool,
    /// Why Raft has stopped, if it has.
    pub failure: Option<String>,
}

/// Why Raft ended although nobody asked it to.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Breakdown {
    #[error("panicked")]
    Panicked,
    #[error("{0}")]
    Storage(String),
}

impl Consensus {
    /// What it says of itself, all of one instant.
    pub(crate) fn standing(&self) -> Standing {
        self.view(|metrics| Standing {
            term: metrics.current_term,
            voted_for: vote_to_wal(&metrics.vote).node,
            leads: metrics.state.is_leader(),
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.as_ref().map(position),
            applied: metrics.last_applied.as_ref().map(position),
            is_joint: metrics
                .membership_config
                .membership()
                .get_joint_config()
                .len()
                > 1,
            failure: metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string),
        })
    }

    /// The newest membership in the log, committed or not.
    pub(crate) fn membership(&self) -> Membership {
        self.view(|metrics| metrics.membership_config.membership().clone())
    }

    /// The newest membership that is known to be committed.
    pub(crate) fn committed_membership(&self) -> Membership {
        self.view(|metrics| metrics.committed_membership_config.membership().clone())
    }

    /// Whether this member has no vote.
    pub(crate) fn is_learner(&self) -> bool {
        self.view(|metrics| {
            let membership = metrics.membership_config.membership();
            !membership.voter_ids().any(|voter| voter == self.id)
        })
    }

    /// The last entry that a checkpoint covers.
    pub(crate) fn checkpointed(&self) -> Option<LogPosition> {
        self.view(|metrics| metrics.snapshot.as_ref().map(position))
    }

    /// Entries that a member lacks, as far as the leader knows.
    pub(crate) fn lag_of(&self, id: u64) -> Option<u64> {
        self.view(|metrics| {
            let matched = (*metrics.replication.as_ref()?.get(&id)?)?;
            let last = metrics.last_log_index?;
            Some(last.saturating_sub(matched.index))
        })
    }

    /// The last index that a member has acknowledged, if this one leads.
    pub(crate) fn matched_by(&self, id: u64) -> Option<u64> {
        self.view(|metrics| Some((*metrics.replication.as_ref()?.get(&id)?)?.index))
    }

    /// Whether this member leads, and another one answered it within that time.
    pub(crate) fn has_heard(&self, id: u64, within: Duration) -> bool {
        let silence =
            self.view(|metrics| Some(metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?.elapsed()));
        silence.is_some_and(|silence| silence < within)
    }

    /// See [`crate::member::Member::silent`].
    pub(crate) fn silent(&self, patience: Duration) -> Vec<String> {
        self.view(|metrics| {
            let Some(heartbeat) = &metrics.heartbeat else {
                return Vec::new();
            };
            let is_silent = |id: &u64| {
                let last = heartbeat.get(id).and_then(|at| at.as_ref());
                *id != self.id && last.is_none_or(|at| at.elapsed() >= patience)
            };
            let membership = metrics.membership_config.membership();
            let mut silent: Vec<u64> = membership.voter_ids().filter(is_silent).collect();
            if silent.len() * 2 >= membership.voter_ids().count() {
                return Vec::new();
            }
            silent.extend(membership.non_write_voter_ids().filter(is_silent));
            let names = silent
                .iter()
                .filter_map(|id| Some(membership.get_node(id)?.name.clone()));
            let is_there = |name: &String| {
                let mut nodes = membership.nodes();
                nodes.any(|(id, node)| node.name == *name && !is_silent(id))
            };
            let names = names.filter(|name| !name.is_empty() && !is_there(name));
            names.collect()
        })
    }

    /// Waits until Raft has ended, in good order or not.
    pub(crate) async fn ended(&self) -> Result<(), Breakdown> {
        // Changes less often than the whole metrics, and closes with them.
        let mut signs = self.raft.server_metrics();
        let mut closed = false;
        loop {
            match self.view(|metrics| metrics.running_state.clone()) {
                Ok(()) if !closed => closed = signs.changed().await.is_err(),
                // Or it ended without a word.
                Err(Fatal::Panicked) | Ok(()) => return Err(Breakdown::Panicked),
                Err(Fatal::Stopped) => return Ok(()),
                Err(fatal) => return Err(Breakdown::Storage(fatal.to_string())),
            }
        }
    }
}
