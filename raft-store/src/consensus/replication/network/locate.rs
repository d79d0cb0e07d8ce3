//! The calls that locate the end of a follower's log; `probing` explains the shortcut.

use std::sync::Arc;

use futures::{StreamExt, stream};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::{EntryPayload, RPCTypes};

use super::{Link, Rpc, append_to_pb, unreachable};
use crate::consensus::replication::probing::Position;
use crate::consensus::trace::Replication;
use crate::consensus::transport::connections::SETUP_TIMEOUT;
use crate::consensus::types::{LogId, TypeConfig, log_id_from_pb};
use crate::pb::peer;

type Request = AppendEntriesRequest<TypeConfig>;

/// A larger probe is not sent before the follower's position is known: a new member would discard it.
const BLIND_BYTES_MAX: usize = 64 << 10;

fn payload_bytes(request: &Request) -> usize {
    let sizes = request.entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Normal(command) => command.0.len(),
        _ => 0,
    });
    sizes.sum()
}

/// The progress of the search on one link.
#[derive(Clone, Copy)]
pub(super) enum Search {
    Pending,
    Found(Position),
    /// Requests go to the follower.
    Over,
}

impl Link {
    /// Answers the first request of a stream locally, as long as openraft searches for a known position.
    pub(super) async fn answer_probe(
        &mut self,
        probe: &Request,
    ) -> Rpc<Option<AppendResult<TypeConfig>>> {
        if matches!(self.search, Search::Pending) {
            if probe.entries.is_empty() {
                return Ok(None);
            }
            self.search = self
                .locate(probe)
                .await?
                .map_or(Search::Over, Search::Found);
        }
        let answer = match self.search {
            Search::Found(position) => position.answer(probe),
            Search::Pending | Search::Over => None,
        };
        // A snapshot, sent on another link, may have moved the follower past the position. An entry that it has
        // acknowledged must never be denied.
        let (acknowledged, prev) = (&self.network.acknowledged, probe.prev_log_id.as_ref());
        let is_held = acknowledged.has(self.target, probe.vote, prev);
        let answer = answer.filter(|answer| answer.is_ok() || !is_held);
        if answer.is_none() {
            self.search = Search::Over;
        }
        Ok(answer)
    }

    /// The follower's position; `None` leaves the search to openraft, as for a log that has diverged.
    async fn locate(&self, probe: &Request) -> Rpc<Option<Position>> {
        let (network, vote) = (&self.network, probe.vote);
        if network.acknowledged.has_any(self.target, vote) {
            return Ok(None);
        }
        let Some(probed) = probe.entries.last().map(|entry| entry.log_id) else {
            return Ok(None);
        };
        let last = match network.hints.take(self.target, vote.leader_id().term) {
            Some(last) => last,
            // This probe is likely to be the only one.
            None if network.log.ends_with(&probed) && payload_bytes(probe) <= BLIND_BYTES_MAX => {
                return Ok(None);
            }
            None => self.ask_for_last().await?,
        };
        let committed = probe.leader_commit;
        let Some(last) = last else {
            let end = None;
            return Ok(Some(Position { end, committed }));
        };
        let Some(entries) = network.log.continuation(&vote, &last) else {
            return Ok(None);
        };
        let request = append_to_pb(
            &network.peers.history,
            Request {
                vote,
                prev_log_id: Some(last),
                entries,
                leader_commit: committed,
            },
        );
        let requests = stream::iter([request]).boxed();
        let answers = self
            .append(vote, requests, Arc::default(), Replication::default())
            .await?;
        let Some((answer, rest)) = answers.next().await else {
            return Err(unreachable("it closed the connection for appends"));
        };
        if let Some(rest) = rest {
            // The end of the stream keeps the connection for the next one.
            rest.next().await;
        }
        Ok(answer?.ok().map(|end| Position { end, committed }))
    }

    /// A pre-vote for term 0 changes nothing, and members of every release reply with their last entry.
    async fn ask_for_last(&self) -> Rpc<Option<LogId>> {
        let mut client = self.client.clone();
        let call = client.pre_vote(peer::VoteRequest::default());
        let limit = self.network.peers.round_trips.deadline(SETUP_TIMEOUT);
        let reply = self.within(RPCTypes::Vote, limit, call).await?;
        Ok(reply.last.as_ref().map(log_id_from_pb))
    }
}
