//! Finds a follower's position in one round trip.
//!
//! A new leader's openraft bisects each follower's log, a round trip per step, and commits nothing meanwhile. The
//! transport instead takes the follower's last entry from its vote, sends it the entries after that one, and answers
//! the probes from the acknowledgement. These local answers never confirm a read (`followers`).

use std::collections::BTreeMap;
use std::sync::Mutex;

use openraft::raft::{AppendEntriesRequest, AppendResult};
use seams::lock;

use crate::consensus::types::{LogId, TypeConfig, conflict};

type Request = AppendEntriesRequest<TypeConfig>;

/// The last entry that each peer reported in a vote, with the term of that vote.
#[derive(Default)]
pub(in crate::consensus) struct Hints(Mutex<BTreeMap<u64, (u64, Option<LogId>)>>);

impl Hints {
    pub(in crate::consensus) fn note(&self, peer: u64, term: u64, last: Option<LogId>) {
        lock(&self.0).insert(peer, (term, last));
    }

    /// The peer's last entry, if it voted in this term. A hint is used once.
    pub(in crate::consensus) fn take(&self, peer: u64, term: u64) -> Option<Option<LogId>> {
        let (of, last) = lock(&self.0).remove(&peer)?;
        (of == term).then_some(last)
    }
}

/// The end of a follower's log, which matches the leader's up to there.
#[derive(Debug, Clone, Copy)]
pub(in crate::consensus) struct Position {
    /// `None` for an empty log.
    pub(in crate::consensus) end: Option<LogId>,
    /// The commit that the follower was sent.
    pub(in crate::consensus) committed: Option<LogId>,
}

impl Position {
    /// The follower's answer to a probe; `None` if the probe has to be sent.
    pub(in crate::consensus) fn answer(&self, probe: &Request) -> Option<AppendResult<TypeConfig>> {
        let index = |id: Option<LogId>| id.map(|id| id.index);
        let (prev, end) = (index(probe.prev_log_id), index(self.end));
        if prev > end {
            return Some(Err(conflict(probe.prev_log_id?)));
        }
        let Some(last) = probe.entries.last().map(|entry| entry.log_id) else {
            // A new commit between two probes must not end the search. The last probe delivers it.
            return (prev < end).then_some(Ok(probe.prev_log_id));
        };
        // No request may follow this one, so it has to deliver a newer commit.
        let is_last_with_news = Some(last.index) == end && probe.leader_commit != self.committed;
        if prev == end || is_last_with_news {
            return None;
        }
        Some(Ok(match Some(last.index) <= end {
            true => Some(last),
            false => self.end,
        }))
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::consensus::types::{Entry, log_id, vote_from_pb};
    use crate::position::LogPosition;

    fn id(index: u64) -> LogId {
        log_id(LogPosition { term: 1, index })
    }

    fn probe(prev: u64, last: u64, commit: u64) -> Request {
        let entry = |index| Entry {
            log_id: id(index),
            payload: EntryPayload::Blank,
        };
        Request {
            vote: vote_from_pb(None),
            prev_log_id: Some(id(prev)),
            entries: (prev + 1..=last).map(entry).collect(),
            leader_commit: Some(id(commit)),
        }
    }

    #[test]
    fn only_probes_with_a_known_answer_stay_local() {
        let position = Position {
            end: Some(id(20)),
            committed: Some(id(3)),
        };
        let answer = |prev, last, commit| position.answer(&probe(prev, last, commit));
        assert_eq!(answer(5, 10, 4), Some(Ok(Some(id(10)))));
        assert_eq!(answer(15, 20, 3), Some(Ok(Some(id(20)))));
        assert_eq!(answer(15, 25, 3), Some(Ok(Some(id(20)))), "never beyond");
        let conflict = conflict(id(21));
        assert_eq!(answer(21, 25, 3), Some(Err(conflict)));
        assert_eq!(answer(20, 25, 3), None, "new entries");
        assert_eq!(answer(15, 20, 4), None, "a new commit");
        assert_eq!(answer(15, 15, 4), Some(Ok(Some(id(15)))), "only a commit");
        assert_eq!(answer(20, 20, 4), None, "only a commit, at the end");
    }
}
