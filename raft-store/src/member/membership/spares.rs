//! The swap of a voter and a learner, and the leader's evidence for it. The caller decides when to swap.

use std::collections::BTreeSet;

use futures::future::BoxFuture;

use crate::consensus::control::ConfChange;
use crate::consensus::election::condition::Condition;
use crate::consensus::types::Node;
use crate::error::{Error, Result};
use crate::member::Member;

impl Member {
    /// Whether this member has yet to get its first membership, or the vote that it was added with.
    pub fn is_joining(&self) -> bool {
        let membership = self.consensus().membership();
        let is_voter = membership.voter_ids().any(|id| id == self.id());
        !is_voter
            && membership
                .get_node(&self.id())
                .is_none_or(|own| own.promote)
    }

    /// Whether this member rejects the requests that etcd's learners reject.
    pub(crate) fn is_restricted_learner(&self) -> bool {
        // A founder has no membership in the moment after it begins to listen, and its requests wait for the leader.
        let is_founding = || !self.0.identity.founders.is_empty() && self.members_now().is_empty();
        self.is_learner()
            && (!self.config().serve_as_learner || self.is_joining())
            && !is_founding()
    }

    /// On the leader: whether a member has recently responded to a heartbeat or a probe, and has not stopped
    /// acknowledging entries.
    pub fn is_responding(&self, id: u64) -> bool {
        let responds = id == self.id() || self.is_around(id) || self.0.placements.is_connected(id);
        // It acknowledges nothing while it receives a snapshot.
        let is_catching_up = self.consensus().matched_by(id).map_or(0, |index| index + 1)
            < self.log_start()
            && !self.0.impairments.is_reported_by(id);
        responds && (is_catching_up || !self.progress().stalled.contains(&id))
    }

    /// On the leader: the peers among `ids` that report no fault, have caught up and acknowledge entries now.
    pub fn healthy_peers<'a>(&'a self, ids: &'a BTreeSet<u64>) -> BoxFuture<'a, BTreeSet<u64>> {
        Box::pin(async move {
            let ready = self.ready_peers(ids).await;
            if ready.is_empty() {
                return ready;
            }
            self.acknowledging_among(ready).await.unwrap_or_default()
        })
    }

    async fn ready_peers(&self, ids: &BTreeSet<u64>) -> BTreeSet<u64> {
        let mut healthy = self.in_condition(Condition::Healthy, ids).await;
        healthy.retain(|id| *id != self.id() && self.caught_up(*id));
        healthy
    }

    /// On the leader: promotes a healthy learner and demotes another voter, which stays a learner. It is one joint
    /// change: after a failure the next leader, of any release, completes both halves or has neither.
    ///
    /// # Errors
    ///
    /// If the two do not have these roles, or too few members respond. After a timeout or a change of leaders the
    /// outcome is unknown.
    pub fn swap_voter(&self, voter: u64, learner: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let _gate = self.0.membership_gate.lock().await;
            if !self.is_leader() {
                return Err(Error::NotLeader);
            }
            let membership = self.consensus().membership();
            if membership.get_joint_config().len() > 1 {
                return Err(Error::Unhealthy);
            }
            let node = membership.get_node(&voter).ok_or(Error::MemberNotFound)?;
            let mut voters: BTreeSet<u64> = membership.voter_ids().collect();
            if !voters.insert(learner) {
                return Err(Error::MemberNotLearner);
            }
            if voter == self.id() || voter == learner || !voters.remove(&voter) {
                return Err(Error::InvalidArgument(
                    "only a follower can be demoted".to_owned(),
                ));
            }
            let acknowledging = self.check_quorum(&voters).await?;
            self.check_not_only_witnesses(&voters).await?;
            if self
                .ready_peers(&[learner].into())
                .await
                .is_disjoint(&acknowledging)
            {
                return Err(Error::LearnerNotReady);
            }
            // Another member may have led during the probes.
            if self.consensus().membership() != membership {
                return Err(Error::LeaderChanged);
            }
            let node = Node {
                promote: false,
                ..node.clone()
            };
            self.change(ConfChange::Swap {
                voter,
                node,
                learner,
            })
            .await?;
            self.0.metrics.learner_promote_successes.inc();
            Ok(())
        })
    }
}
