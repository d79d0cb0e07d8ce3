//! Changes of the membership, one at a time, each checked before it can cost the quorum.
//!
//! A new member joins as a learner: it has no vote until it holds the log. One that was asked for
//! as a voter is promoted by the leader once it has caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout, timeout_at};

use crate::consensus::control::ConfChange;
use crate::consensus::election::condition::Condition;
use crate::consensus::history;
use crate::consensus::types::{Membership, Node, decode_membership, members_of};
use crate::error::{Error, Result};
use crate::member::Member;
use crate::member::health::impairment::Impairment;
use crate::mvcc::Response;
use crate::pb::etcdserverpb::{
    Member as PbMember, MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, MoveLeaderRequest,
};
use crate::pb::log::{AllocateMemberId, command::Op};
use crate::pb::peer::{
    DescribeReply, DescribeRequest, MemberChange, MemberChangeReply, member_change::Change,
};

/// A member that answered a heartbeat within this time may still be there.
const HEARD: Duration = Duration::from_secs(5);
/// A member that is there answers a question within this time.
pub(in crate::member) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A learner may be promoted once it holds this share of the leader's log.
const PROMOTE_AT_PERCENT: u64 = 90;
/// A transfer of leadership goes to a voter at most this many entries behind.
const TRANSFER_LAG_MAX: u64 = 1024;
/// A transfer of leadership takes an election; more than this means that it failed.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// The syncs in sequence until this member knows its successor.
const TRANSFER_SYNCS: u32 = 5;

impl Member {
    /// The members of the cluster, as this member knows them or as they are by now. As it was applied: what
    /// the log says after that may yet be taken back.
    pub fn members(&self, linearizable: bool) -> BoxFuture<'_, Result<Vec<PbMember>>> {
        Box::pin(async move {
            if linearizable {
                self.read_barrier().await?;
            }
            let Some((_, membership)) = self.0.mvcc.membership() else {
                return Ok(Vec::new());
            };
            let membership = decode_membership(&membership);
            let membership = membership.map_err(|error| Error::Internal(error.to_string()))?;
            Ok(members_of(&membership))
        })
    }

    /// The members that this one works with: a change counts before it is committed.
    pub fn members_now(&self) -> Vec<PbMember> {
        members_of(&self.membership())
    }

    /// Adds a member. It is a learner until it has caught up; with `learner` it stays one.
    pub async fn member_add(
        &self,
        peer_urls: Vec<String>,
        learner: bool,
    ) -> Result<(PbMember, Vec<PbMember>)> {
        let reply = self
            .request_change(Change::Add(MemberAddRequest {
                peer_ur_ls: peer_urls,
                is_learner: learner,
            }))
            .await?;
        let added = reply.members.iter().find(|member| member.id == reply.id);
        let added = added.cloned().ok_or(Error::MemberNotFound)?;
        Ok((added, reply.members))
    }

    /// Removes a member. Refuses what would leave the cluster without a quorum.
    pub fn member_remove(&self, id: u64) -> BoxFuture<'_, Result<Vec<PbMember>>> {
        Box::pin(async move {
            let change = Change::Remove(MemberRemoveRequest { id });
            Ok(self.request_change(change).await?.members)
        })
    }

    /// Changes the URLs under which peers reach a member.
    pub async fn member_update(&self, id: u64, peer_urls: Vec<String>) -> Result<Vec<PbMember>> {
        let change = Change::Update(MemberUpdateRequest {
            id,
            peer_ur_ls: peer_urls,
        });
        Ok(self.request_change(change).await?.members)
    }

    /// Gives a learner that has caught up a vote.
    pub async fn member_promote(&self, id: u64) -> Result<Vec<PbMember>> {
        let change = Change::Promote(MemberPromoteRequest { id });
        Ok(self.request_change(change).await?.members)
    }

    /// Hands leadership to another voter. Only the leader does this, as in etcd. The target keeps it until the next
    /// election, or for ten minutes if leader regions prefer another voter.
    pub fn move_leader(&self, target: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if !self.is_leader() {
                return Err(Error::NotLeader);
            }
            self.pin_leader(target).await
        })
    }

    /// Has the leader carry out a change. Each of them is harmless to ask for twice: its number sees to
    /// that for `Add`, and for others that the leader is told.
    async fn request_change(&self, change: Change) -> Result<MemberChangeReply> {
        let change = MemberChange {
            arbiter: self
                .own_arbiter()
                .filter(|_| matches!(change, Change::Publish(_))),
            change: Some(change),
            request: self.seams().rng.next_u64().max(1),
            ..MemberChange::default()
        };
        let asked = AtomicBool::new(false);
        let attempt = || MemberChange {
            again: asked.swap(true, Ordering::Relaxed),
            ..change.clone()
        };
        self.on_leader(
            || self.change_membership(attempt()),
            |mut leader| {
                let change = attempt();
                async move { leader.change_members(change).await }
            },
        )
        .await
    }

    /// Tells the cluster this member's name and URLs: once in any case, since its name may have passed to
    /// another member while it was away, and when they are not known. Its peer URLs are told once: an
    /// operator may change them while it runs.
    pub(in crate::member) async fn publish(&self) -> Result<()> {
        let peer_urls_told = self.0.peer_urls_told.load(Ordering::Acquire);
        let wanted = PbMember {
            id: self.id(),
            name: self.0.config.name.clone(),
            peer_ur_ls: match peer_urls_told {
                true => Vec::new(),
                false => self.0.config.advertise_peer.clone(),
            },
            client_ur_ls: self.0.config.advertise_client.clone(),
            is_learner: false,
        };
        let published = self.members_now().into_iter().any(|member| {
            member.id == wanted.id
                && member.name == wanted.name
                && member.client_ur_ls == wanted.client_ur_ls
        });
        let recorded = self
            .membership()
            .get_node(&self.id())
            .map(|own| own.arbiter);
        let has_arbiter = self.own_arbiter().is_none_or(|own| recorded == Some(own));
        if !(published && has_arbiter && peer_urls_told) {
            match self.publish_new_peer_urls(&wanted).await {
                Some(outcome) => outcome?,
                None => drop(self.request_change(Change::Publish(wanted)).await?),
            }
            self.0.peer_urls_told.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Carries out a change on the leader.
    pub(in crate::member) async fn change_membership(
        &self,
        change: MemberChange,
    ) -> Result<MemberChangeReply> {
        let _one_at_a_time = self.0.membership_gate.lock().await;
        if !self.is_leader() {
            return Err(Error::LeaderChanged);
        }
        let (request, name, again) = (change.request, change.name, change.again);
        let (newest_level, arbiter) = (change.newest_level, change.arbiter);
        let change = change
            .change
            .ok_or_else(|| Error::InvalidArgument("an empty membership change".to_owned()))?;
        // Any other change would end a joint membership too, and keep the voter that it removes as a learner.
        let removed = match &change {
            Change::MoveLeader(_) => None,
            _ => self.leave_joint().await?,
        };
        let id = match change {
            Change::Remove(remove) if removed == Some(remove.id) => remove.id,
            Change::Add(add) => self.add(add, request, &name, newest_level).await?,
            Change::Remove(remove) => self.remove(remove.id, again).await?,
            Change::Update(update) => self.update(update).await?,
            Change::Promote(promote) => self.promote(promote.id, !again).await?,
            Change::Publish(member) => self.accept_publication(member, arbiter).await?,
            Change::MoveLeader(MoveLeaderRequest { target_id }) => {
                self.pin_leader(target_id).await?;
                target_id
            }
        };
        Ok(MemberChangeReply {
            id,
            members: self.members_now(),
        })
    }

    async fn add(
        &self,
        add: MemberAddRequest,
        request: u64,
        name: &str,
        newest_level: u32,
    ) -> Result<u64> {
        check_urls(&add.peer_ur_ls)?;
        // An earlier attempt was carried out, although its answer was lost.
        let membership = self.membership();
        let added = membership
            .nodes()
            .find(|(_, node)| node.added_by == request);
        if let Some((id, _)) = added.filter(|_| request != 0) {
            // Until its entry is committed, the next leader may drop it.
            let committed = self.members(true).await?;
            let is_committed = committed.iter().any(|member| member.id == *id);
            return is_committed.then_some(*id).ok_or(Error::Timeout);
        }
        check_urls_free(&membership, None, &add.peer_ur_ls)?;
        self.check_name_free(name, None).await?;
        // etcd's MemberAdd says nothing about the program, which is checked at its promotion.
        if !name.is_empty() {
            self.check_joiner_release(name, newest_level).await?;
        }
        let id = match self
            .propose(
                Op::AllocateMemberId(AllocateMemberId {}),
                bytes::Bytes::new(),
            )
            .await?
        {
            Response::MemberId(id) => id,
            other => return Err(Error::Internal(format!("unexpected answer: {other:?}"))),
        };
        let node = Node {
            peer_urls: add.peer_ur_ls,
            promote: !add.is_learner,
            added_by: request,
            takeovers: history::takeovers(&self.membership()).to_vec(),
            ..Node::default()
        };
        self.change(ConfChange::AddLearner(id, node)).await?;
        tracing::info!(member = %format_args!("{id:x}"), "added a member as a learner");
        Ok(id)
    }

    /// Removes a member. Asked `again`, one that is gone is left alone.
    async fn remove(&self, id: u64, again: bool) -> Result<u64> {
        let membership = self.membership();
        if membership.get_node(&id).is_none() {
            return match again {
                true => Ok(id),
                false => Err(Error::MemberNotFound),
            };
        }
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        if !voters.contains(&id) {
            self.change(ConfChange::RemoveLearner(id)).await?;
            return Ok(id);
        }
        let left: BTreeSet<u64> = voters
            .iter()
            .copied()
            .filter(|voter| *voter != id)
            .collect();
        self.check_quorum(&left).await?;
        self.check_not_only_witnesses(&left).await?;
        if id == self.id() {
            // A leader that removes itself hands over first; the next leader removes it.
            self.transfer_to_best().await?;
            return Err(Error::LeaderChanged);
        }
        self.change(ConfChange::RemoveVoter(id)).await?;
        tracing::info!(member = %format_args!("{id:x}"), "removed a member");
        Ok(id)
    }

    async fn update(&self, update: MemberUpdateRequest) -> Result<u64> {
        check_urls(&update.peer_ur_ls)?;
        let membership = self.membership();
        let node = membership
            .get_node(&update.id)
            .ok_or(Error::MemberNotFound)?;
        check_urls_free(&membership, Some(update.id), &update.peer_ur_ls)?;
        let node = Node {
            peer_urls: update.peer_ur_ls,
            ..node.clone()
        };
        self.set_node(update.id, node).await
    }

    async fn accept_publication(&self, member: PbMember, arbiter: Option<u64>) -> Result<u64> {
        let membership = self.membership();
        let node = membership
            .get_node(&member.id)
            .ok_or(Error::MemberNotFound)?;
        let peer_urls = if member.peer_ur_ls.is_empty() {
            node.peer_urls.clone()
        } else {
            member.peer_ur_ls
        };
        check_urls_free(&membership, Some(member.id), &peer_urls)?;
        if peer_urls != node.peer_urls {
            self.check_move(member.id, &peer_urls).await?;
        }
        self.check_name_free(&member.name, Some(member.id)).await?;
        let told = Node {
            name: member.name,
            client_urls: member.client_ur_ls,
            arbiter: arbiter.unwrap_or(node.arbiter),
            peer_urls,
            ..node.clone()
        };
        match told == *node {
            true => Ok(member.id),
            false => self.set_node(member.id, told).await,
        }
    }

    async fn set_node(&self, id: u64, node: Node) -> Result<u64> {
        self.change(ConfChange::Update(id, node)).await?;
        Ok(id)
    }

    /// Promotes a learner. Without `strict`, one that is a voter already is left alone.
    async fn promote(&self, id: u64, strict: bool) -> Result<u64> {
        let membership = self.membership();
        if membership.get_node(&id).is_none() {
            return Err(Error::MemberNotFound);
        }
        if membership.voter_ids().any(|voter| voter == id) {
            return if strict {
                Err(Error::MemberNotLearner)
            } else {
                Ok(id)
            };
        }
        if !self.caught_up(id) {
            return Err(Error::LearnerNotReady);
        }
        let voters: BTreeSet<u64> = membership.voter_ids().chain([id]).collect();
        if !self.check_quorum(&voters).await?.contains(&id) {
            return Err(Error::LearnerNotReady);
        }
        self.change(ConfChange::Promote(id)).await?;
        self.0.metrics.learner_promote_successes.inc();
        tracing::info!(member = %format_args!("{id:x}"), "promoted a learner to a voter");
        Ok(id)
    }

    /// Completes a half-done change of voters, and returns the one that it removes. The caller holds the membership gate.
    async fn leave_joint(&self) -> Result<Option<u64>> {
        let membership = self.membership();
        // A swap keeps its former voter as a learner; a removal must not.
        let removed = match membership.get_joint_config().as_slice() {
            [] | [_] => return Ok(None),
            [old, .., new] if new.is_subset(old) => old.difference(new).next().copied(),
            _ => None,
        };
        match removed {
            Some(id) => self.remove(id, true).await.map(Some),
            None => self.change(ConfChange::LeaveJoint).await.map(|()| None),
        }
    }

    /// Promotes the learners that wait for it, and completes a change that a former leader left
    /// half done.
    pub(in crate::member) async fn tend_membership(&self) -> Result<()> {
        let _one_at_a_time = self.0.membership_gate.lock().await;
        if !self.is_leader() {
            return Ok(());
        }
        self.leave_joint().await?;
        let membership = self.membership();
        // One that has not told its name may yet be refused for it.
        let waits = |node: &Node| node.promote && !node.name.is_empty();
        let waiting: Vec<u64> = membership
            .non_write_voter_ids()
            .filter(|id| membership.get_node(id).is_some_and(waits))
            .collect();
        // One that has caught up and then died must not keep the others waiting.
        let mut outcome = Ok(());
        for id in waiting {
            if self.caught_up(id) {
                outcome = outcome.and(self.promote(id, false).await.map(drop));
            }
        }
        outcome
    }

    /// Hands leadership over before a graceful stop, when somebody can take it.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.is_leader() {
                return;
            }
            match self.transfer_to_best().await {
                Ok(next) => {
                    tracing::info!(to = %format_args!("{next:x}"), "transferred leadership")
                }
                // Nobody to hand it to: this member is alone.
                Err(Error::Unhealthy) => {}
                Err(error) => tracing::warn!(%error, "leadership transfer failed"),
            }
        })
    }

    /// Hands leadership to the voter that holds most of the log, of those that answer.
    async fn transfer_to_best(&self) -> Result<u64> {
        self.transfer_to_first(self.successors()).await
    }

    /// Transfers leadership to the first of the voters that can take it.
    pub(in crate::member) async fn transfer_to_first(&self, voters: Vec<u64>) -> Result<u64> {
        for next in voters {
            match self.transfer_to(next).await {
                Ok(()) => return Ok(next),
                Err(Error::BadLeaderTransferee) => {}
                Err(error) => return Err(error),
            }
        }
        Err(Error::Unhealthy)
    }

    pub(in crate::member) async fn transfer_to(&self, target: u64) -> Result<()> {
        let membership = self.membership();
        if target == self.id() {
            return Ok(());
        }
        let able = membership.voter_ids().any(|voter| voter == target)
            && !self.progress().stalled.contains(&target)
            && self
                .consensus()
                .lag_of(target)
                .is_some_and(|lag| lag <= TRANSFER_LAG_MAX)
            && self
                .in_condition(Condition::Healthy, &[target].into())
                .await
                .contains(&target);
        // A transfer blocks reads and writes until the target leads: only one that can.
        if !able {
            return Err(Error::BadLeaderTransferee);
        }
        let round_trips = &self.consensus().peers.round_trips;
        let syncs = (self.0.wal.timing().latest() * TRANSFER_SYNCS)
            .min(self.config().timings.request_timeout);
        let deadline = Instant::now() + round_trips.deadline(TRANSFER_TIMEOUT) + syncs;
        self.consensus().transfer_leader(target).await?;
        let own = self.id();
        let mut leader = self.leader_watch();
        let moved = leader.wait_for(|leader| leader.is_some_and(|leader| leader != own));
        match timeout_at(deadline, moved).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::Timeout),
        }
    }

    pub(super) fn membership(&self) -> Membership {
        self.consensus().membership()
    }

    pub(in crate::member) async fn change(&self, change: ConfChange) -> Result<()> {
        // Raft refuses changes, with an error in the log, until the membership before them is committed.
        self.read_barrier().await?;
        if let ConfChange::Promote(learner) | ConfChange::Swap { learner, .. } = &change {
            self.check_learner_release(*learner).await?;
        }
        let deadline = self.consensus().deadline();
        let consensus = self.consensus().clone();
        // The change has two steps; a caller that goes away must not stop it between them.
        let task = self.tasks().spawn("membership change", async move {
            consensus.change(change, deadline).await
        });
        match timeout_at(deadline, task).await {
            Err(_) => Err(Error::Timeout),
            Ok(Err(_)) => Err(Error::Stopped),
            Ok(Ok(done)) => done,
        }
    }

    /// Whoever works under a name, as leaders of the control plane do, takes it for its own. One that is
    /// gone may be replaced under its name before it is removed. If it comes back after that, it has to go
    /// as soon as the others can do without its vote.
    async fn check_name_free(&self, name: &str, own: Option<u64>) -> Result<()> {
        let membership = self.membership();
        let namesakes = membership
            .nodes()
            .filter(|(id, node)| Some(**id) != own && !name.is_empty() && node.name == name)
            .map(|(id, _)| *id)
            .collect();
        if self
            .in_condition(Condition::Unreliable, &namesakes)
            .await
            .is_empty()
        {
            return Ok(());
        }
        let mut others: BTreeSet<u64> = membership.voter_ids().collect();
        let majority = others.len() / 2 + 1;
        others.retain(|id| Some(*id) != own);
        match self
            .in_condition(Condition::Unreliable, &others)
            .await
            .len()
            >= majority
        {
            true => Err(Error::MemberNameExists),
            false => Err(Error::NotEnoughStartedMembers),
        }
    }

    /// Those of `voters` that acknowledge entries. Fails where they are no majority: what such voters decide
    /// together would wait for one that is gone.
    pub(in crate::member) async fn check_quorum(
        &self,
        voters: &BTreeSet<u64>,
    ) -> Result<BTreeSet<u64>> {
        let majority = |ids: BTreeSet<u64>| match ids.len() > voters.len() / 2 {
            true => Ok(ids),
            false => Err(Error::NotEnoughStartedMembers),
        };
        let responding = majority(self.in_condition(Condition::Impaired, voters).await)?;
        majority(self.acknowledging_among(responding).await?)
    }

    /// Fails if all of `voters` are witnesses. They are asked, since one may have started after the last probe.
    pub(in crate::member) async fn check_not_only_witnesses(
        &self,
        voters: &BTreeSet<u64>,
    ) -> Result<()> {
        let placements = &self.0.placements;
        if voters.contains(&self.id()) && !placements.own.witness {
            return Ok(());
        }
        let replies = self.describe_all(voters).await;
        let is_witness = |id: &u64| match replies.get(id).and_then(|reply| reply.placement.as_ref())
        {
            Some(placement) => placement.witness,
            None => *id == self.id() || placements.is_witness(*id),
        };
        if voters.iter().all(is_witness) {
            let reason =
                "only a witness would be left, which serves no clients: add a master first";
            return Err(Error::InvalidArgument(reason.to_owned()));
        }
        Ok(())
    }

    /// Those of `ids` that respond now in this condition or a better one; this member counts in any. That they were
    /// heard of lately is not enough: they may have died since.
    pub(in crate::member) async fn in_condition(
        &self,
        least: Condition,
        ids: &BTreeSet<u64>,
    ) -> BTreeSet<u64> {
        let replies = self.describe_all(ids).await.into_iter();
        let active = replies.filter_map(|(id, reply)| (reply.condition() >= least).then_some(id));
        active.chain(ids.get(&self.id()).copied()).collect()
    }

    /// The replies of the other members among `ids`.
    pub(in crate::member) async fn describe_all(
        &self,
        ids: &BTreeSet<u64>,
    ) -> BTreeMap<u64, DescribeReply> {
        let asked = ids.iter().filter(|id| **id != self.id()).map(|id| async {
            let response = self.describe_peer(*id, PROBE_TIMEOUT).await?;
            Some((*id, response.into_inner()))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// A peer's response, if it comes within `limit` and the allowance for round trips.
    pub(in crate::member) async fn describe_peer(
        &self,
        id: u64,
        limit: Duration,
    ) -> Option<tonic::Response<DescribeReply>> {
        let membership = self.membership();
        let node = membership.get_node(&id)?;
        let peers = &self.consensus().peers;
        let mut client = match self.0.impairments.has(Impairment::Clock) {
            // Outside the validity of the certificates, only open connections work.
            true => self.consensus().connections.client(id, node),
            false => peers.client(id, node),
        };
        let limit = peers.round_trips.deadline(limit);
        let response = timeout(limit, client.describe(DescribeRequest::default())).await;
        let response = response.ok()?.ok()?;
        let reply = response.get_ref();
        // The address may have passed to another member, even of another cluster.
        let is_peer = (reply.cluster_id, reply.member_id) == (self.cluster_id(), id);
        is_peer.then_some(response)
    }

    /// Whether this leader heard of a member of the cluster lately.
    pub(in crate::member) fn is_around(&self, id: u64) -> bool {
        let heard = self.consensus().has_heard(id, HEARD);
        heard && self.membership().get_node(&id).is_some()
    }

    pub(in crate::member) fn caught_up(&self, id: u64) -> bool {
        let last = self.standing().last_log;
        match (self.consensus().lag_of(id), last) {
            (Some(lag), Some(last)) => {
                (last - lag.min(last)) * 100 >= last * PROMOTE_AT_PERCENT && lag <= TRANSFER_LAG_MAX
            }
            _ => false,
        }
    }

    /// The names of the other members that were not heard of for so long and two round trips, as the leader sees it; nobody
    /// else knows, and none are named then. A leader that hears no majority may be the one that is gone: it may
    /// have been frozen, or have just begun to lead. Names that have passed on to members that are there are left out.
    pub fn silent(&self, patience: Duration) -> Vec<String> {
        self.consensus().silent(patience + self.round_trip() * 2)
    }

    /// The other voters that were heard of lately: preferred ones first, then those that hold most of the log, witnesses last.
    pub(in crate::member) fn successors(&self) -> Vec<u64> {
        let membership = self.membership();
        let heard = |id: &u64| self.consensus().has_heard(*id, HEARD);
        let others = membership.voter_ids().filter(|id| *id != self.id());
        let mut by_lag: Vec<_> = others
            .filter(heard)
            .filter_map(|id| Some((self.consensus().lag_of(id)?, id)))
            .collect();
        by_lag.sort_by_cached_key(|(lag, id)| {
            let is_witness = self.0.placements.is_witness(*id);
            (is_witness, self.leader_rank(*id), *lag, *id)
        });
        by_lag.into_iter().map(|(_, id)| id).collect()
    }
}

fn check_urls(urls: &[String]) -> Result<()> {
    let well_formed = |url: &String| url.parse::<seams::Endpoint>().is_ok();
    if urls.is_empty() || !urls.iter().all(well_formed) {
        return Err(Error::MemberBadUrls);
    }
    Ok(())
}

fn check_urls_free(membership: &Membership, own: Option<u64>, urls: &[String]) -> Result<()> {
    let taken = membership
        .nodes()
        .filter(|(id, _)| Some(**id) != own)
        .any(|(_, node)| node.peer_urls.iter().any(|url| urls.contains(url)));
    if taken {
        return Err(Error::PeerUrlExists);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_are_checked() {
        for good in [
            "http://127.0.0.1:2380",
            "https://[::1]:2380",
            "https://a.b:1",
        ] {
            assert_eq!(check_urls(&[good.to_owned()]), Ok(()), "{good}");
        }
        for bad in [
            "127.0.0.1:2380",
            "http://a",
            "http://a:b",
            "http://a/x:1",
            "ftp://a:1",
        ] {
            assert_eq!(
                check_urls(&[bad.to_owned()]),
                Err(Error::MemberBadUrls),
                "{bad}"
            );
        }
        assert_eq!(check_urls(&[]), Err(Error::MemberBadUrls));
    }
}
