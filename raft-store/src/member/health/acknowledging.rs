//! Who is acknowledging entries now? A reply to a heartbeat or a probe does not say: it needs no disk, and one packet.
//!
//! The leader follows each member's acknowledgements as entries commit. An idle log shows nothing, so a decision that
//! relies on members first holds a roll call, with an entry of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use seams::lock;
use tokio::time::{Instant, sleep, timeout_at};

use super::backlog::Backlog;
use crate::consensus::election::condition::Condition;
use crate::consensus::election::leading;
use crate::error::{Error, Result};
use crate::member::Member;
use crate::pb::log::{Command, LeaseCheckpoint, command::Op};
use crate::pb::peer::{DescribeReply, Nothing};
use crate::rpc::status;

/// Makes a Status call hold a roll call. The response has it once as `held`, and once with each healthy member's ID.
pub(crate) const ROLL_CALL_HEADER: &str = "trireme-roll-call";

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The least time without progress that counts as a stall.
const STALL_MIN: Duration = Duration::from_secs(1);
/// A follower gets longer than the leader: a wrong verdict moves the control plane's Leases.
const FOLLOWER_STALL_FACTOR: u32 = 3;
/// More than a jumbo frame.
const ROLL_CALL_BYTES: usize = 9216;
const ROLL_CALL_POLL: Duration = Duration::from_millis(5);

impl Member {
    /// The members that sync a new entry promptly and report no damage. It costs a log entry, but no revision.
    ///
    /// # Errors
    /// Without a leader or a quorum.
    pub fn acknowledging(&self) -> BoxFuture<'_, Result<BTreeSet<u64>>> {
        Box::pin(async move {
            let consensus = self.consensus();
            let Some((_, mut leader)) = consensus.leader_client() else {
                return self.roll_call().await;
            };
            match timeout_at(consensus.deadline(), leader.roll_call(Nothing {})).await {
                Ok(Ok(reply)) => Ok(reply.into_inner().ids.into_iter().collect()),
                Ok(Err(status)) => Err(status::error(&status)),
                Err(_) => Err(Error::Timeout),
            }
        })
    }

    /// Those of [`Member::acknowledging`] that report no fault at all.
    pub(crate) async fn healthy_members(&self) -> Result<BTreeSet<u64>> {
        let acknowledging = self.acknowledging().await?;
        let mut healthy = self.in_condition(Condition::Healthy, &acknowledging).await;
        let mut own = DescribeReply::default();
        self.complete_description(&mut own);
        if own.condition() < Condition::Healthy {
            healthy.remove(&self.id());
        }
        Ok(healthy)
    }

    /// [`Member::acknowledging`], on the leader.
    pub(in crate::member) async fn roll_call(&self) -> Result<BTreeSet<u64>> {
        let all = self.members_now().into_iter().map(|one| one.id).collect();
        self.acknowledging_among(self.in_condition(Condition::Impaired, &all).await)
            .await
    }

    /// On the leader: commits an entry that changes nothing, and returns those of `ids` that acknowledge it.
    pub(in crate::member) async fn acknowledging_among(
        &self,
        mut ids: BTreeSet<u64>,
    ) -> Result<BTreeSet<u64>> {
        let consensus = self.consensus();
        // Random, so that compression does not shrink it.
        let padding =
            (0..ROLL_CALL_BYTES / 8).flat_map(|_| self.seams().rng.next_u64().to_le_bytes());
        let command = self.encode(Command {
            metadata: padding.collect(),
            ..Op::LeaseCheckpoint(LeaseCheckpoint::default()).into()
        })?;
        let started = Instant::now();
        let index = consensus
            .propose_here(command, consensus.deadline())
            .await?
            .index;
        let grace = consensus
            .peers
            .round_trips
            .deadline(STALL_MIN)
            .max(started.elapsed());
        let deadline = Instant::now() + grace;
        let has_entry = |id: &u64| consensus.matched_by(*id) >= Some(index);
        while !ids.iter().all(has_entry) && Instant::now() < deadline {
            sleep(ROLL_CALL_POLL).await;
        }
        ids.retain(has_entry);
        self.must_lead()?;
        Ok(ids)
    }

    /// On the leader: the members that have stopped acknowledging what a majority commits.
    pub(in crate::member) fn stalled(&self) -> BTreeSet<u64> {
        lock(&self.0.stalled).clone()
    }
}

/// Runs until it is dropped.
pub(in crate::member) async fn run(member: Member) {
    loop {
        let change = member.consensus().next_change();
        follow_progress(&member).await;
        lock(&member.0.stalled).clear();
        change.await;
    }
}

/// Returns when the member does not lead.
async fn follow_progress(member: &Member) {
    let consensus = member.consensus();
    let mut own = Backlog::default();
    let mut discounted = Instant::now();
    let mut followers = BTreeMap::<u64, Backlog>::new();
    while consensus.is_leader() {
        let now = Instant::now();
        let limit = STALL_MIN.max(consensus.stall_threshold() * 2);
        let last = member.0.wal.last().map_or(0, |at| at.index);
        let stall = Some(own.stall(member.applied_index(), last, now)).filter(|age| *age >= limit);
        let silence =
            Some(leading::silence(consensus)).filter(|age| *age >= member.election_timeout());
        let quarantine = member.is_quarantined().then_some(POLL_INTERVAL);
        // Nobody can renew a lease meanwhile.
        if let Some(outage) = stall.max(silence).max(quarantine) {
            member.0.lessor.discount(outage.min(now - discounted));
            discounted = now;
        }
        let membership = consensus.membership();
        followers.retain(|id, _| membership.get_node(id).is_some());
        let others = membership
            .nodes()
            .map(|(id, _)| *id)
            .filter(|id| *id != member.id());
        let stalled = others.filter(|id| {
            let matched = consensus.matched_by(*id).unwrap_or(0);
            followers
                .entry(*id)
                .or_default()
                .stall(matched, member.committed_index(), now)
                >= limit * FOLLOWER_STALL_FACTOR
        });
        *lock(&member.0.stalled) = stalled.collect();
        sleep(member.seams().clock.until_tick(POLL_INTERVAL)).await;
    }
}
