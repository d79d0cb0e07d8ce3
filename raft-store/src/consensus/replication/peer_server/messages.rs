//! Appends and their replies, between the wire and Raft.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tonic::Status;

use crate::consensus::types::{
    TypeConfig, entry_from_pb, log_id_from_pb, log_id_to_pb, position, vote_from_pb, vote_to_pb,
};
use crate::pb::peer::{self, append_reply};

#[allow(clippy::result_large_err, reason = "tonic's error type")]
pub(super) fn append_from_pb(
    request: peer::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let entries: std::io::Result<Vec<_>> = request.entries.into_iter().map(entry_from_pb).collect();
    let request = AppendEntriesRequest {
        vote: vote_from_pb(request.vote),
        prev_log_id: request.prev.as_ref().map(log_id_from_pb),
        entries: entries.map_err(|error| Status::invalid_argument(error.to_string()))?,
        leader_commit: request.committed.as_ref().map(log_id_from_pb),
    };
    match is_in_order(&request) {
        true => Ok(request),
        false => Err(Status::invalid_argument(
            "the entries of an append are out of order",
        )),
    }
}

/// Whether the entries follow each other and what comes before them. Raft takes that for granted: a leader that
/// cannot read its log would leave a hole in this one.
fn is_in_order(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let mut before = request.prev_log_id.as_ref().map(position);
    request.entries.iter().all(|entry| {
        let at = position(&entry.log_id);
        let follows = match before {
            Some(before) => before.index.checked_add(1) == Some(at.index) && before.term <= at.term,
            None => at.index == 0,
        };
        before = Some(at);
        follows
    })
}

pub(super) fn append_to_pb(result: AppendResult<TypeConfig>) -> peer::AppendReply {
    use append_reply::Result as Reply;
    let result = match result {
        Ok(last) => Reply::Matching(peer::Matching {
            last: last.as_ref().map(log_id_to_pb),
        }),
        Err(AppendError::Conflict { log_id, .. }) => Reply::Conflict(log_id_to_pb(&log_id)),
        Err(AppendError::HigherVote(vote)) => Reply::HigherVote(vote_to_pb(&vote)),
    };
    peer::AppendReply {
        result: Some(result),
        ..peer::AppendReply::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_follow_each_other() {
        let id = |(term, index)| peer::LogId { term, index };
        let entry = |at| peer::Entry {
            id: Some(id(at)),
            ..peer::Entry::default()
        };
        let takes = |prev: Option<(u64, u64)>, entries: &[(u64, u64)]| {
            let request = peer::AppendRequest {
                prev: prev.map(id),
                entries: entries.iter().copied().map(entry).collect(),
                ..peer::AppendRequest::default()
            };
            append_from_pb(request).is_ok()
        };
        assert!(takes(None, &[(0, 0), (1, 1)]));
        assert!(takes(Some((1, 4)), &[(1, 5), (3, 6)]));
        assert!(takes(Some((1, 4)), &[]));
        assert!(!takes(None, &[(1, 5)]), "a hole at the beginning");
        assert!(!takes(Some((1, 4)), &[(1, 6)]));
        assert!(!takes(Some((1, 4)), &[(1, 5), (1, 7)]));
        assert!(!takes(Some((2, 4)), &[(1, 5)]), "an earlier term");
        assert!(!takes(Some((2, u64::MAX)), &[(2, 0)]));
    }
}
