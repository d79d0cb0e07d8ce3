//! Who is acknowledging entries now? A reply to a heartbeat or a probe does not say: it needs no disk, and one packet.
//!
//! An idle log shows no `progress`, so a decision that relies on members first holds a roll call, with an entry of its own.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout_at};

use super::progress::STANDSTILL_MIN;
use crate::consensus::election::condition::Condition;
use crate::error::{Error, Result};
use crate::member::Member;
use crate::pb::log::{Command, LeaseCheckpoint, command::Op};
use crate::pb::peer::{DescribeReply, Nothing};
use crate::rpc::status;

/// Makes a Status call hold a roll call. The response has it once as `held`, and once with each healthy member's ID.
pub(crate) const ROLL_CALL_HEADER: &str = "trireme-roll-call";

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
            .deadline(STANDSTILL_MIN)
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
}
