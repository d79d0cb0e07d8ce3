//! A member whose disk is full steps out of the cluster, so that it is no worse than a dead one.
//!
//! While the other voters have space and a quorum, it transfers leadership, rejects its clients and accepts no more
//! entries. It resumes when it has space again, or when the quorum needs it: it then raises NOSPACE, so that reads,
//! deletes and compactions still work.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::member::Member;
use crate::member::membership::changes::PROBE_TIMEOUT;
use crate::pb::peer::DescribeRequest;

/// Consecutive checks that must miss a peer before NOSPACE is raised: one lost probe must not stop all writes.
const MISSES_BEFORE_ALARM: u32 = 3;

/// The role of a member with regard to its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::member) enum Role {
    /// It has space.
    Normal,
    /// It is full, and the others can do without it.
    Dispensable,
    /// It is full, and the quorum needs it.
    Needed,
    /// As `Needed`, but only because peers have just failed to respond.
    Undecided,
}

/// Follows the role from one check to the next.
#[derive(Default)]
pub(in crate::member) struct Roles {
    misses: u32,
}

impl Roles {
    pub(in crate::member) async fn check(&mut self, member: &Member, is_full: bool) -> Role {
        if !is_full {
            self.misses = 0;
            return Role::Normal;
        }
        let mut others: BTreeSet<u64> = member.consensus().membership().voter_ids().collect();
        let voters = others.len();
        if !others.remove(&member.id()) {
            return Role::Dispensable;
        }
        let replies = member.describe_all(&others).await;
        let full = replies.values().filter(|reply| reply.disk_full).count();
        let with_space = replies.len() - full;
        // A peer may reach the voters that this member does not.
        if with_space <= voters / 2
            && others.len() - full > voters / 2
            && member.is_dispensable().await
        {
            self.misses = 0;
            return Role::Dispensable;
        }
        // An alarm could reach the leader only once the link is back, and would then be out of date.
        if with_space <= voters / 2 && member.is_cut_from_leader().await {
            return Role::Undecided;
        }
        self.next(voters, with_space, full)
    }

    /// The role of a full voter, by how many of the other voters reported space and a full disk.
    fn next(&mut self, voters: usize, with_space: usize, full: usize) -> Role {
        if with_space > voters / 2 {
            self.misses = 0;
            return Role::Dispensable;
        }
        self.misses = self.misses.saturating_add(1);
        let could_have_space = voters - 1 - full;
        match could_have_space > voters / 2 && self.misses < MISSES_BEFORE_ALARM {
            true => Role::Undecided,
            false => Role::Needed,
        }
    }
}

impl Member {
    /// Whether this member has stepped out because its disk is full.
    pub fn is_paused(&self) -> bool {
        self.0.paused.load(Ordering::Acquire)
    }

    pub(in crate::member) fn is_disk_short(&self) -> bool {
        self.0.disk_short.load(Ordering::Relaxed)
    }

    /// Tries the connection that carries proposals, which may work while new ones fail.
    async fn is_cut_from_leader(&self) -> bool {
        let Some((_, mut leader)) = self.consensus().leader_client() else {
            return false;
        };
        let limit = self.consensus().peers.round_trips.deadline(PROBE_TIMEOUT);
        let reply = timeout(limit, leader.describe(DescribeRequest::default())).await;
        !matches!(reply, Ok(Ok(_)))
    }

    /// Whether this voter sees a majority with space that can commit without the member `full`.
    pub(in crate::member) async fn can_do_without(&self, full: u64) -> bool {
        let voters = self.consensus().membership().voter_ids().collect();
        let others = self
            .describe_all(&voters)
            .await
            .values()
            .filter(|reply| !reply.disk_full)
            .count();
        let with_space = others + usize::from(!self.is_disk_short());
        voters.contains(&self.id())
            && with_space > voters.len() / 2
            && self.reaches_majority_without(full).await
    }

    /// Pauses this member. A leader that cannot transfer its leadership goes on, and tries again at the next check.
    pub(in crate::member) async fn pause(&self) {
        self.hand_over().await;
        if self.consensus().is_leader() {
            return self.resume();
        }
        if self.0.paused.swap(true, Ordering::AcqRel) {
            return;
        }
        tracing::error!("the disk is full: this member is paused, and the others serve without it");
        self.0.hub.suspend_with(Error::NoLeader);
        // Requests under way still need their entries to be applied here.
        sleep(self.election_timeout()).await;
        self.consensus().set_paused(true);
    }

    /// Ends a pause.
    pub(in crate::member) fn resume(&self) {
        if !self.0.paused.swap(false, Ordering::AcqRel) {
            return;
        }
        tracing::info!("this member takes part in the cluster again");
        self.consensus().set_paused(false);
        if !self.is_quarantined() {
            self.0.hub.resume();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_member_is_needed_only_without_a_quorum_of_others() {
        let role = |voters, with_space, full| Roles::default().next(voters, with_space, full);
        assert_eq!(role(1, 0, 0), Role::Needed);
        assert_eq!(role(2, 1, 0), Role::Needed);
        assert_eq!(role(3, 2, 0), Role::Dispensable);
        assert_eq!(role(3, 1, 1), Role::Needed);
        assert_eq!(role(5, 3, 1), Role::Dispensable);
        let mut roles = Roles::default();
        let missed = [(); 3].map(|()| roles.next(3, 1, 0));
        assert_eq!(missed, [Role::Undecided, Role::Undecided, Role::Needed]);
    }
}
