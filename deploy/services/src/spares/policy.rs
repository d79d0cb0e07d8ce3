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

/// The region of each voter, sorted.
pub(super) type Regions = Vec<Option<String>>;

/// The next swap, if one is due. `home` has the regions that the operator gave the voters, if they are known. If the
/// plan's voter leads, it must hand over instead.
pub(super) fn plan<'a>(
    peers: &'a [Peer],
    home: Option<&Regions>,
    timeout: Duration,
) -> Option<Plan<'a>> {
    if timeout.is_zero() {
        return None;
    }
    replace_dead_voter(peers, timeout).or_else(|| restore_layout(peers, home, timeout))
}

/// Any live voter is better than a dead one. Of the spares that keep the spread, the nearest changes the layout least.
fn replace_dead_voter(peers: &[Peer], timeout: Duration) -> Option<Plan<'_>> {
    let before = overlap(voters(peers));
    candidates(peers, Reason::DeadVoter)
        .filter(|plan| matches!(plan.voter.state, State::Down(time) if time >= timeout))
        .filter(|plan| plan.voter.role == Role::Follower)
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

/// Returns the votes to their `home` regions, and then spreads them over zones. A spare that the operator put in a
/// distant region stays one. Each such swap lowers the cost, so they cannot cycle.
fn restore_layout<'a>(
    peers: &'a [Peer],
    home: Option<&Regions>,
    timeout: Duration,
) -> Option<Plan<'a>> {
    if !voters(peers).all(|voter| voter.is_ready(MIN_UPTIME)) {
        return None;
    }
    let before = (vacancies(home, voters(peers)), overlap(voters(peers)));
    let cost = |plan: &Plan<'a>| (vacancies(home, plan.voters(peers)), plan.overlap(peers));
    candidates(peers, Reason::Spread)
        .filter(|plan| plan.spare.is_ready(timeout) && plan.voter.is_registered)
        .filter(|plan| cost(plan) < before)
        // Any spare may fill a vacancy, since the machine that left it may have been replaced.
        .filter(|plan| plan.spare.was_swapped || cost(plan).0 < before.0)
        .min_by_key(|plan| {
            let leads = plan.voter.role == Role::Leader;
            (cost(plan), leads, !plan.voter.was_swapped)
        })
}

/// The regions of the present voters.
pub(super) fn regions(peers: &[Peer]) -> Regions {
    let mut regions = Vec::from_iter(voters(peers).map(|voter| voter.placement.region.clone()));
    regions.sort();
    regions
}

/// How many votes of `home` no voter has in the same region.
fn vacancies<'a>(home: Option<&Regions>, voters: impl Iterator<Item = &'a Peer>) -> usize {
    let mut vacant = Vec::from_iter(home.into_iter().flatten());
    for voter in voters {
        if let Some(at) = vacant
            .iter()
            .position(|region| **region == voter.placement.region)
        {
            vacant.swap_remove(at);
        }
    }
    vacant.len()
}

/// Every pair of a voting master and a ready spare.
fn candidates(peers: &[Peer], reason: Reason) -> impl Iterator<Item = Plan<'_>> {
    let masters = voters(peers).filter(|peer| peer.role != Role::Witness);
    masters.flat_map(move |voter| {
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

impl<'a> Plan<'a> {
    /// The voters after this swap.
    fn voters(&self, peers: &'a [Peer]) -> impl Iterator<Item = &'a Peer> {
        let others = voters(peers).filter(|peer| peer.id != self.voter.id);
        others.chain([self.spare])
    }

    /// The [`overlap`] after this swap.
    fn overlap(&self, peers: &'a [Peer]) -> (usize, usize) {
        overlap(self.voters(peers))
    }

    /// The follower that should lead, if the voter must hand over first.
    pub(super) fn successor(&self, peers: &'a [Peer]) -> Option<&'a Peer> {
        let followers = peers.iter().filter(|peer| peer.role == Role::Follower);
        followers.min_by_key(|peer| peer.placement.region != self.spare.placement.region)
    }
}

impl Peer {
    fn is_ready(&self, uptime: Duration) -> bool {
        self.is_healthy && matches!(self.state, State::Up(time) if time >= uptime)
    }
}
