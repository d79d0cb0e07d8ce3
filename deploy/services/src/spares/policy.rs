//! Decides which voter and spare swap their roles. No IO.

#[cfg(test)]
mod tests;

use std::time::Duration;

use raft_store::member::Placement;

use super::liveness::State;
use super::record::Reason;

/// A spare that has just started may be in a crash loop, and may not have reported its zone yet.
const MIN_UPTIME: Duration = Duration::from_secs(3);

/// A member as the leader sees it.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) placement: Placement,
    pub(super) state: State,
    /// It is in the record, so it is a spare whenever it has no vote.
    pub(super) is_registered: bool,
    /// It has caught up and reports no fault.
    pub(super) is_healthy: bool,
    /// It has its role from a swap, not from the operator.
    pub(super) was_swapped: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    Follower,
    Witness,
    Learner,
}

pub(super) struct Plan<'a> {
    pub(super) voter: &'a Peer,
    pub(super) spare: &'a Peer,
    pub(super) reason: Reason,
}

/// The next swap, if one is due.
pub(super) fn plan(peers: &[Peer], timeout: Duration) -> Option<Plan<'_>> {
    if timeout.is_zero() {
        return None;
    }
    replace_dead_voter(peers, timeout).or_else(|| restore_spread(peers, timeout))
}

/// Any live voter is better than a dead one. Of the spares that keep the spread, the nearest changes the layout least.
fn replace_dead_voter(peers: &[Peer], timeout: Duration) -> Option<Plan<'_>> {
    let before = overlap(voters(peers));
    candidates(peers, Reason::DeadVoter)
        .filter(|plan| matches!(plan.voter.state, State::Down(time) if time >= timeout))
        .min_by_key(|plan| {
            let (old, new) = (&plan.voter.placement, &plan.spare.placement);
            let after = plan.overlap(peers);
            (
                after.max(before),
                old.region != new.region,
                old.zone != new.zone,
                after,
            )
        })
}

/// Only a former voter is promoted for this: a spare that the operator put in a distant region stays one. Each such
/// swap lowers the overlap, so they cannot cycle.
fn restore_spread(peers: &[Peer], timeout: Duration) -> Option<Plan<'_>> {
    if !voters(peers).all(|voter| voter.is_ready(MIN_UPTIME)) {
        return None;
    }
    let before = overlap(voters(peers));
    candidates(peers, Reason::Spread)
        .filter(|plan| plan.spare.was_swapped && plan.spare.is_ready(timeout))
        .filter(|plan| plan.voter.is_registered && plan.overlap(peers) < before)
        .min_by_key(|plan| (plan.overlap(peers), !plan.voter.was_swapped))
}

/// Every pair of a follower and a ready spare.
fn candidates(peers: &[Peer], reason: Reason) -> impl Iterator<Item = Plan<'_>> {
    let followers = peers.iter().filter(|peer| peer.role == Role::Follower);
    followers.flat_map(move |voter| {
        let spares = peers
            .iter()
            .filter(|peer| peer.role == Role::Learner && peer.is_registered);
        spares
            .filter(|spare| spare.is_ready(MIN_UPTIME))
            .map(move |spare| Plan {
                voter,
                spare,
                reason,
            })
    })
}

fn voters(peers: &[Peer]) -> impl Iterator<Item = &Peer> {
    peers.iter().filter(|peer| peer.role != Role::Learner)
}

/// How many pairs of voters may share a region, and a zone. A missing label may equal any other.
fn overlap<'a>(voters: impl Iterator<Item = &'a Peer>) -> (usize, usize) {
    let may_equal = |a: &Option<String>, b: &Option<String>| a.is_none() || b.is_none() || a == b;
    let places = Vec::from_iter(voters.map(|voter| &voter.placement));
    let (mut regions, mut zones) = (0, 0);
    for (at, a) in places.iter().enumerate() {
        for b in places[..at]
            .iter()
            .filter(|b| may_equal(&a.region, &b.region))
        {
            regions += 1;
            zones += usize::from(may_equal(&a.zone, &b.zone));
        }
    }
    (regions, zones)
}

impl Plan<'_> {
    /// The [`overlap`] after this swap.
    fn overlap(&self, peers: &[Peer]) -> (usize, usize) {
        overlap(
            voters(peers)
                .filter(|peer| peer.id != self.voter.id)
                .chain([self.spare]),
        )
    }
}

impl Peer {
    fn is_ready(&self, uptime: Duration) -> bool {
        self.is_healthy && matches!(self.state, State::Up(time) if time >= uptime)
    }
}
