//! Makes half of the voters the only ones, while Raft runs. `docs/design/two-sites.md` says why that is safe.
//!
//! openraft only knows majorities. So this member acts as a leader outside it, under an ID that is no member's: it
//! gets the votes of all survivors and appends one membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use futures::future::try_join_all;
use futures::{SinkExt, StreamExt};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use thiserror::Error;
use tokio::time::sleep;
use tonic::Status;

use super::election::leading;
use super::history;
use super::raft::Consensus;
use super::replication::network::{append_to_pb, vote_request, vote_response};
use super::types::{
    Entry, LogId, Membership, Node, StoredMembership, Vote, log_id, log_id_from_pb, log_id_to_pb,
    millis, nodes_of, vote_from_wal, voters_to_pb,
};
use crate::LogPosition;
use crate::epoch::takeovers::{MAX as TAKEOVERS_MAX, has_missed};
use crate::pb::peer::{LogSummary, MembershipSummary, append_reply};

/// A takeover skips a random number of terms, so that an attempt at the other site hardly ever writes in the same one.
const TERM_SPREAD: u64 = 10_000;

/// Why an attempt ended. None of them harms the cluster.
#[derive(Debug, Error)]
pub(crate) enum Interruption {
    #[error("the cluster has changed since the plan")]
    Changed,
    #[error("member {0:x} failed: {1}")]
    Peer(u64, String),
    #[error("the surviving members did not agree in time")]
    Timeout,
    #[error("the member is stopping")]
    Stopped,
}

impl MembershipSummary {
    fn of(stored: &StoredMembership) -> Self {
        let membership = stored.membership();
        let voters = membership
            .voter_ids()
            .filter_map(|id| membership.get_node(&id));
        Self {
            id: stored.log_id().as_ref().map(log_id_to_pb),
            configs: voters_to_pb(membership),
            takeovers: history::takeovers(membership).to_vec(),
            arbiters: voters.map(|node| node.arbiter).collect(),
        }
    }

    /// The voters of all its sets.
    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> {
        self.configs.iter().flat_map(|set| set.ids.iter().copied())
    }

    /// Whether every quorum includes one of `members`.
    pub(crate) fn needs(&self, members: &BTreeSet<u64>) -> bool {
        self.shares(members)
            .all(|(present, all)| present * 2 >= all)
    }

    pub(crate) fn is_quorum(&self, members: &BTreeSet<u64>) -> bool {
        self.shares(members).all(|(present, all)| present * 2 > all)
    }

    fn shares(&self, members: &BTreeSet<u64>) -> impl Iterator<Item = (usize, usize)> {
        self.configs.iter().map(|set| {
            (
                set.ids.iter().filter(|id| members.contains(id)).count(),
                set.ids.len(),
            )
        })
    }
}

impl LogSummary {
    pub(crate) fn takeovers(&self) -> &[u64] {
        self.newest_membership
            .as_ref()
            .map_or(&[], |membership| &membership.takeovers)
    }

    pub(crate) fn committed_takeovers(&self) -> &[u64] {
        self.committed_membership
            .as_ref()
            .map_or(&[], |membership| &membership.takeovers)
    }
}

impl Consensus {
    pub(crate) fn log_summary(&self) -> LogSummary {
        let hears_quorum =
            self.leader().is_some() && leading::silence(self) < self.election_timeout();
        let last = self.log.wal.last().max(self.log.wal.purged());
        let timing = self.log.wal.timing();
        let sync = timing.busy_for().unwrap_or_default().max(timing.latest());
        self.view(|metrics| LogSummary {
            stall_millis: millis(self.contact.stall()),
            sync_millis: millis(sync),
            term: metrics.current_term,
            last: last.map(|last| log_id_to_pb(&log_id(last))),
            committed: metrics.local_committed.as_ref().map(log_id_to_pb),
            committed_membership: Some(MembershipSummary::of(&metrics.committed_membership_config)),
            newest_membership: Some(MembershipSummary::of(&metrics.membership_config)),
            hears_quorum,
            split: self.split.load(Ordering::Acquire),
        })
    }

    /// Whether a candidate lacks the takeover that displaced it. Its own abandoned attempt may make its log look newer.
    pub(super) fn has_missed_displacement(&self, candidate: u64, takeovers: &[u64]) -> bool {
        let last = self.log.wal.last().map(|last| last.index);
        self.view(|metrics| {
            let membership = possibly_committed(
                &metrics.committed_membership_config,
                &metrics.membership_config,
                last,
            );
            is_stale_non_voter(membership, candidate, takeovers)
        })
    }

    /// Appends the takeover `id` after `last`, and campaigns. `others` are the other survivors. The caller sets the
    /// deadline: this may be dropped at any point.
    pub(crate) async fn take_over(
        &self,
        id: u64,
        mut last: LogId,
        others: &BTreeMap<u64, LogSummary>,
    ) -> Result<(), Interruption> {
        let survivors: BTreeSet<u64> = others.keys().copied().chain([self.id]).collect();
        let state = self.inspect(|state| {
            (
                state.log_ids.last().copied(),
                state.membership_state.clone(),
            )
        });
        let (own_last, memberships) = state.await.map_err(|_| Interruption::Stopped)?;
        let newest = memberships.effective();
        let has_all_writes = [memberships.committed(), newest]
            .iter()
            .all(|stored| MembershipSummary::of(stored).needs(&survivors));
        if own_last != Some(last) || !has_all_writes || !self.may_campaign() {
            return Err(Interruption::Changed);
        }
        let takeovers = extend_history(newest.membership(), others, id);
        let next =
            displace(newest.membership(), &survivors, &takeovers).ok_or(Interruption::Changed)?;
        let nodes = nodes_of(&next);
        let term = others
            .values()
            .map(|other| other.term)
            .fold(self.term(), u64::max)
            + 1
            + id % TERM_SPREAD;

        let ballot = Vote::new(term, id);
        try_join_all(
            survivors
                .iter()
                .map(|voter| self.win_vote(*voter, &nodes[voter], ballot, last)),
        )
        .await?;

        let vote = Vote::new_committed(term, id);
        // openraft takes a membership for committed once another follows it.
        if memberships.committed().log_id() != newest.log_id() && !others.is_empty() {
            last = self.append_as(vote, last, None).await?;
            let copies = others
                .iter()
                .map(|(other, log)| self.copy_log(*other, &nodes[other], log, vote, last));
            try_join_all(copies).await?;
        }
        self.append_as(vote, last, Some(next)).await?;
        let campaign = self.raft.trigger().elect(false).await;
        campaign.map_err(|_| Interruption::Stopped)
    }

    /// Asks until the vote is granted: the lease of a leader without a quorum may still have to run out.
    async fn win_vote(
        &self,
        voter: u64,
        node: &Node,
        ballot: Vote,
        last: LogId,
    ) -> Result<(), Interruption> {
        #[cfg(feature = "mutants")]
        if self.mutants.takeover_ignores_logs && voter != self.id {
            return Ok(());
        }
        loop {
            let mut request = VoteRequest::new(ballot, Some(last));
            let response = if voter == self.id {
                let followed = self.log.wal.vote().filter(|_| self.is_stalled());
                request.leadership_transfer_from = followed.map(vote_from_wal);
                let response = self.raft.vote(request).await;
                response.map_err(|_| Interruption::Stopped)?
            } else {
                let mut request = vote_request(&self.peers, voter, &request);
                request.sender = Some(self.id);
                let reply = self.connections.client(voter, node).vote(request).await;
                let reply = reply.map_err(|status| peer_failed(voter, &status))?;
                vote_response(reply.into_inner())
            };
            if response.vote_granted {
                return Ok(());
            }
            if response.vote.leader_id().term >= ballot.leader_id().term
                || response.last_log_id > Some(last)
            {
                return Err(Interruption::Changed);
            }
            sleep(self.timings.heartbeat / 3).await;
        }
    }

    /// Appends a membership or a blank entry to this member's log, and waits for the sync.
    async fn append_as(
        &self,
        vote: Vote,
        last: LogId,
        membership: Option<Membership>,
    ) -> Result<LogId, Interruption> {
        let log_id = log_id(LogPosition {
            term: vote.leader_id().term,
            index: last.index + 1,
        });
        let payload = membership.map_or(EntryPayload::Blank, EntryPayload::Membership);
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: Some(last),
            entries: vec![Entry { log_id, payload }],
            leader_commit: None,
        };
        match self.raft.append_entries(request).await {
            Ok(Ok(_)) => Ok(log_id),
            Ok(Err(_)) => Err(Interruption::Changed),
            Err(_) => Err(Interruption::Stopped),
        }
    }

    /// Sends a survivor the entries from its commit index up to `last`.
    async fn copy_log(
        &self,
        target: u64,
        node: &Node,
        log: &LogSummary,
        vote: Vote,
        last: LogId,
    ) -> Result<(), Interruption> {
        let failed = |reason: &str| Interruption::Peer(target, reason.to_owned());
        let connection = self.peers.appends(target, node).await;
        let mut connection = connection.map_err(|status| peer_failed(target, &status))?;
        let committed = log_id_from_pb(&log.committed.unwrap_or_default());
        let mut sent = self
            .log
            .wal
            .purged()
            .map_or(committed, |purged| committed.max(log_id(purged)));
        while sent < last {
            let request = AppendEntriesRequest {
                vote,
                prev_log_id: Some(sent),
                entries: self
                    .log
                    .continuation(&vote, &sent)
                    .ok_or(Interruption::Changed)?,
                leader_commit: None,
            };
            sent = request.last_log_id().ok_or(Interruption::Changed)?;
            let written = connection
                .send(append_to_pb(&self.peers.history, request))
                .await;
            written.map_err(|error| failed(&error.to_string()))?;
            let result = loop {
                match connection.next().await {
                    Some(Ok(reply)) if reply.receiving => {}
                    Some(Ok(reply)) => break reply.result,
                    _ => return Err(failed("it closed the connection")),
                }
            };
            match result {
                Some(append_reply::Result::Matching(_)) => {}
                Some(append_reply::Result::Conflict(_)) => {
                    return Err(failed("it is too far behind"));
                }
                _ => return Err(Interruption::Changed),
            }
        }
        Ok(())
    }
}

pub(crate) fn peer_failed(id: u64, status: &Status) -> Interruption {
    Interruption::Peer(id, status.message().to_owned())
}

/// The newest membership whose takeovers may be committed, in a log that ends at the index `last`.
fn possibly_committed<'a>(
    committed: &'a StoredMembership,
    newest: &'a StoredMembership,
    last: Option<u64>,
) -> &'a Membership {
    // A takeover commits only with a later entry, which all survivors then have, although they may not know it.
    match newest.log_id().map(|id| id.index) < last {
        true => newest.membership(),
        false => committed.membership(),
    }
}

fn is_stale_non_voter(membership: &Membership, candidate: u64, takeovers: &[u64]) -> bool {
    membership.voter_ids().all(|voter| voter != candidate)
        && has_missed(takeovers, history::takeovers(membership))
}

/// The takeovers of the next membership. Those that other survivors began and abandoned are included, or these would
/// reject the next leader.
fn extend_history(
    membership: &Membership,
    others: &BTreeMap<u64, LogSummary>,
    id: u64,
) -> Vec<u64> {
    let mut takeovers = history::takeovers(membership).to_vec();
    for latest in others
        .values()
        .filter_map(|other| other.takeovers().last())
        .chain([&id])
    {
        if !takeovers.contains(latest) {
            takeovers.push(*latest);
        }
    }
    takeovers.split_off(takeovers.len().saturating_sub(TAKEOVERS_MAX))
}

/// The membership whose only quorum is all `survivors`; `None` if one of them is no member.
fn displace(
    membership: &Membership,
    survivors: &BTreeSet<u64>,
    takeovers: &[u64],
) -> Option<Membership> {
    // A voter that a joint membership was about to drop does not get its vote back.
    let voters = membership.get_joint_config().last()?;
    let mut nodes = nodes_of(membership);
    for (id, node) in &mut nodes {
        node.takeovers = takeovers.to_vec();
        if membership.voter_ids().any(|voter| voter == *id) {
            node.displaced = voters.contains(id) && !survivors.contains(id);
            node.promote = node.displaced;
        }
    }
    // A majority of three is not all of them. The next leader leaves this joint membership for its last set.
    let each = survivors
        .iter()
        .filter(|_| survivors.len() > 2)
        .map(|id| BTreeSet::from([*id]));
    Membership::new(each.chain([survivors.clone()]).collect(), nodes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_displaced_candidate_needs_a_takeover_that_may_be_committed() {
        let nodes: BTreeMap<u64, Node> = (1..=4).map(|id| (id, Node::default())).collect();
        let before = Membership::new(vec![BTreeSet::from([1, 2, 3, 4])], nodes).unwrap();
        let after = displace(&before, &BTreeSet::from([1, 2]), &[77]).unwrap();
        let at = |index| Some(log_id(LogPosition { term: 1, index }));
        let before = StoredMembership::new(at(1), before);
        let after = StoredMembership::new(at(5), after);
        for (case, committed, last, candidate, takeovers, is_denied) in [
            ("only appended", &before, 5, 3, vec![], false),
            ("followed by an entry", &before, 6, 3, vec![], true),
            ("committed", &after, 5, 3, vec![], true),
            ("another takeover", &after, 6, 3, vec![88], true),
            ("caught up", &after, 6, 3, vec![77], false),
            ("a survivor", &before, 6, 2, vec![], false),
        ] {
            let membership = possibly_committed(committed, &after, Some(last));
            let is_stale = is_stale_non_voter(membership, candidate, &takeovers);
            assert_eq!(is_stale, is_denied, "{case}");
        }
    }
}
