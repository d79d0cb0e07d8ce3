//! The entries that each peer has acknowledged to the leader.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};

use crate::consensus::types::{LogId, TypeConfig, Vote};

type Request = AppendEntriesRequest<TypeConfig>;
type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// Each peer's acknowledgement to this leadership, as its vote and the index.
///
/// A peer that denies it later has lost log entries that a majority may have been counted with.
/// openraft would take its answer for a bug and panic: it is told that the peer is unreachable,
/// and the peer, which finds out by itself, stops.
#[derive(Default)]
pub(in crate::consensus) struct Acknowledged(Mutex<BTreeMap<u64, (Vote, u64)>>);

impl Acknowledged {
    pub(in crate::consensus) fn note(&self, target: u64, vote: Vote, last: Option<&LogId>) {
        let Some(last) = last else { return };
        let mut peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = peers.entry(target).or_insert((vote, last.index));
        if peer.0 == vote {
            peer.1 = peer.1.max(last.index);
        } else {
            *peer = (vote, last.index);
        }
    }

    /// Whether a peer has acknowledged any entry to this leadership.
    pub(in crate::consensus) fn has_any(&self, target: u64, vote: Vote) -> bool {
        let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        peers.get(&target).is_some_and(|(to, _)| *to == vote)
    }

    /// Removes from a request the entries that the peer has acknowledged. After a donor's snapshot, openraft continues
    /// from the leader's own, which may be much older.
    pub(in crate::consensus) fn trim(&self, target: u64, mut request: Request) -> Request {
        let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let had = peers.get(&target).filter(|(to, _)| *to == request.vote);
        let had = had.map(|(_, index)| *index);
        let entries = &mut request.entries;
        let held = entries.partition_point(|entry| Some(entry.log_id.index) <= had);
        if let Some(last) = entries.drain(..held).next_back() {
            request.prev_log_id = Some(last.log_id);
        }
        request
    }

    /// Whether a peer has acknowledged all entries up to this one.
    pub(in crate::consensus) fn has(&self, target: u64, vote: Vote, last: Option<&LogId>) -> bool {
        let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let had = peers.get(&target).filter(|(to, _)| *to == vote);
        had.zip(last)
            .is_some_and(|((_, had), last)| last.index <= *had)
    }

    /// Passes an answer on, unless the peer denies what it had acknowledged.
    pub(in crate::consensus) fn check(
        &self,
        target: u64,
        vote: Vote,
        answer: AppendResult<TypeConfig>,
    ) -> Rpc<AppendResult<TypeConfig>> {
        match &answer {
            Ok(last) => self.note(target, vote, last.as_ref()),
            Err(AppendError::Conflict { log_id: at, .. }) => {
                let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
                let had = peers.get(&target).filter(|(to, _)| *to == vote);
                if let Some((_, had)) = had.filter(|(_, had)| *had >= at.index) {
                    let text = format!(
                        "it denies entry {} of the log, although it acknowledged all up to {had}",
                        at.index
                    );
                    return Err(RPCError::Unreachable(Unreachable::from_string(text)));
                }
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(answer)
    }
}
