//! Moves leadership to the voter that `leader_preference` chooses, and lets preferred voters campaign first.
//!
//! Members exchange the inputs in their replies to probes. These include each member's recent hand-overs, since the
//! leader that must wait longer is often not the one that handed over. Nothing is stored.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use seams::lock;
use tokio::time::{Instant, sleep};

use super::leader_preference::{
    Candidates, HISTORY, HandOver, LASTING, Preference, Voter, quorum_latency, required_wait,
};
use crate::consensus::election::condition::Condition;
use crate::consensus::election::pace::Precedence;
use crate::error::{Error, Result};
use crate::member::Member;
use crate::pb::peer;

const TICK: Duration = Duration::from_secs(1);
/// A problem with `leader-regions` is logged once it has lasted this long: peers may still be starting.
const WARNING_DELAY: Duration = Duration::from_secs(10);

/// One member's setting, and the state that it shares with its peers.
pub(in crate::member) struct LeaderPlacement {
    pub(in crate::member) regions: Vec<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The latest report of each peer.
    reports: BTreeMap<u64, Report>,
    /// This member's hand-overs: when it made them, the term that they began, and whether they were returns.
    hand_overs: Vec<(Instant, u64, bool)>,
    /// The latest choice of an operator that this member carried out.
    pin: Option<peer::LeaderPin>,
}

struct Report {
    received: Instant,
    voter: Voter,
    /// `None` in release 0.3.0, and while the peer is stranded: it cannot tell whose fault that is.
    unreached: Option<BTreeSet<u64>>,
    /// Whether it is healthy, and yet cut off from the leader.
    is_stranded: bool,
    hand_overs: Vec<peer::HandOver>,
    pin: Option<peer::LeaderPin>,
}

impl LeaderPlacement {
    pub(in crate::member) fn new(regions: Vec<String>) -> Self {
        let state = Mutex::default();
        Self { regions, state }
    }

    /// The `leader-regions` of this member and of the peers that have reported, by ID.
    pub(in crate::member) fn settings(&self, own: u64) -> BTreeMap<u64, Vec<String>> {
        let state = lock(&self.state);
        let reported = state.reports.iter();
        let reported = reported.map(|(id, report)| (*id, report.voter.leader_regions.clone()));
        reported.chain([(own, self.regions.clone())]).collect()
    }

    /// Records a peer's reply to a probe.
    pub(in crate::member) fn record(&self, id: u64, reply: &peer::DescribeReply) {
        let reports = &mut lock(&self.state).reports;
        let (Some(candidacy), Some(placement)) = (reply.candidacy.clone(), &reply.placement) else {
            reports.remove(&id);
            return;
        };
        let is_unfit = reply.disk_full || reply.paused || reply.is_damaged();
        let voter = Voter {
            id,
            region: Some(placement.region.clone()).filter(|region| !region.is_empty()),
            leader_regions: candidacy.leader_regions,
            quorum_latency: candidacy.quorum_latency_micros.map(Duration::from_micros),
            unreached: None,
            is_eligible: !placement.witness && !is_unfit,
        };
        let report = Report {
            received: Instant::now(),
            voter,
            unreached: candidacy
                .unreached
                .filter(|_| !reply.stranded)
                .map(|all| all.ids.into_iter().collect()),
            is_stranded: reply.stranded && reply.condition() == Condition::Healthy,
            hand_overs: candidacy.hand_overs,
            pin: candidacy.pin,
        };
        reports.insert(id, report);
    }
}

impl State {
    /// The hand-overs of all members, also of those that are down.
    fn history(&self) -> Vec<HandOver> {
        let reported = self.reports.values().flat_map(|report| {
            report.hand_overs.iter().map(|one| HandOver {
                term: one.term,
                age: Duration::from_millis(one.age_millis) + report.received.elapsed(),
                is_return: one.is_return,
            })
        });
        self.own_history().chain(reported).collect()
    }

    fn own_history(&self) -> impl Iterator<Item = HandOver> {
        let own = self.hand_overs.iter();
        own.map(|&(at, term, is_return)| HandOver {
            term,
            age: at.elapsed(),
            is_return,
        })
    }

    /// Forgets the hand-overs that are old or have lasted.
    fn expire(&mut self, current_term: u64) {
        self.hand_overs.retain(|(at, term, _)| {
            let limit = match *term == current_term {
                true => LASTING,
                false => HISTORY,
            };
            at.elapsed() <= limit
        });
    }

    fn peers(&self, matches: impl Fn(&Report) -> bool) -> impl Iterator<Item = u64> {
        let reports = self.reports.iter();
        reports.filter_map(move |(id, report)| matches(report).then_some(*id))
    }

    /// The peers that have reported that they cannot reach this member.
    fn not_reaching(&self, id: u64) -> impl Iterator<Item = u64> {
        self.peers(move |report| report.unreached.iter().flatten().any(|other| *other == id))
    }

    fn has_pin(&self, pin: peer::LeaderPin) -> bool {
        let reported = self.reports.values().map(|report| report.pin);
        reported.chain([self.pin]).any(|known| known == Some(pin))
    }
}

impl Member {
    /// This member's part of a reply to a probe.
    pub(in crate::member) fn candidacy(&self) -> peer::Candidacy {
        // Without a latency, leaders of any release do not prefer it.
        let latency = self.quorum_latency().filter(|_| !self.is_impaired());
        let latency = latency.map(|time| time.as_micros());
        let ids = self.unreached();
        let state = lock(&self.0.leader_placement.state);
        let hand_overs = state.own_history().map(|one| peer::HandOver {
            term: one.term,
            age_millis: u64::try_from(one.age.as_millis()).unwrap_or(u64::MAX),
            is_return: one.is_return,
        });
        peer::Candidacy {
            leader_regions: self.0.leader_placement.regions.clone(),
            quorum_latency_micros: latency.and_then(|micros| micros.try_into().ok()),
            hand_overs: hand_overs.collect(),
            pin: state.pin,
            unreached: Some(peer::Unreached { ids }),
        }
    }

    /// Transfers leadership at an operator's request, which the preference does not undo at once.
    pub(in crate::member) async fn pin_leader(&self, target: u64) -> Result<()> {
        let state = &self.0.leader_placement.state;
        // Set beforehand: the target probes this member as soon as it leads.
        let earlier = lock(state).pin.replace(peer::LeaderPin {
            term: self.term() + u64::from(target != self.id()),
            leader: target,
        });
        let moved = self.transfer_to(target).await;
        if moved == Err(Error::BadLeaderTransferee) {
            lock(state).pin = earlier;
        }
        moved
    }

    /// The number of voters that should lead rather than this one.
    pub(in crate::member) fn leader_rank(&self, id: u64) -> usize {
        let voters = self.responding_voters();
        Preference::agreed(&voters).map_or(0, |preference| preference.better_than(id).len())
    }

    fn quorum_latency(&self) -> Option<Duration> {
        let consensus = self.consensus();
        let voters: Vec<u64> = consensus.membership().voter_ids().collect();
        let peers = voters.iter().copied();
        let connected = peers.filter(|id| self.0.placements.is_connected(*id));
        let times = connected.filter_map(|id| consensus.peers.round_trips.shortest(id));
        quorum_latency(times.collect(), voters.len())
    }

    fn unreached(&self) -> Vec<u64> {
        let membership = self.consensus().membership();
        let others = membership.nodes().map(|(id, _)| *id);
        // The leader may not have heard of a bad network, and would take this member's luck for a better link.
        let is_reached =
            |id: u64| self.0.placements.is_connected(id) && !self.0.impairments.has_bad_network(id);
        others
            .filter(|id| *id != self.id() && !is_reached(*id))
            .collect()
    }

    /// Includes this member, if it votes.
    fn responding_voters(&self) -> Vec<Voter> {
        let placements = &self.0.placements;
        let own = Voter {
            id: self.id(),
            region: placements.own.region.clone(),
            leader_regions: self.0.leader_placement.regions.clone(),
            quorum_latency: self.quorum_latency(),
            unreached: None,
            is_eligible: !placements.own.witness,
        };
        let membership = self.consensus().membership();
        let mut unreached = BTreeSet::from_iter(self.unreached());
        let state = lock(&self.0.leader_placement.state);
        if self.consensus().is_leader() {
            // Probes are small, so they miss some broken links.
            unreached.extend(state.peers(|report| report.is_stranded));
        }
        let count = |id: u64, mut ids: BTreeSet<u64>| {
            // A link must work in both directions.
            ids.extend(
                state
                    .not_reaching(id)
                    .filter(|id| placements.is_connected(*id)),
            );
            ids.retain(|id| !self.0.impairments.has_bad_network(*id));
            let masters = ids.into_iter().filter(|id| !placements.is_witness(*id));
            let (voters, learners): (Vec<_>, Vec<_>) =
                masters.partition(|id| membership.voter_ids().any(|voter| voter == *id));
            (voters.len(), learners.len())
        };
        let voter = |id: u64| {
            let (voter, unreached) = match id == own.id {
                true => (&own, Some(unreached.clone())),
                false if placements.is_connected(id) => {
                    let report = state.reports.get(&id)?;
                    (&report.voter, report.unreached.clone())
                }
                false => return None,
            };
            Some(Voter {
                unreached: unreached.map(|ids| count(id, ids)),
                ..voter.clone()
            })
        };
        membership.voter_ids().filter_map(voter).collect()
    }
}

/// Runs until it is dropped.
pub(in crate::member) async fn run(member: Member) {
    let mut former_leaders = BTreeSet::new();
    let mut tenure = Tenure::default();
    loop {
        sleep(member.seams().clock.until_tick(TICK)).await;
        let (membership, term) = (member.consensus().membership(), member.term());
        let is_member = |id: &u64| membership.get_node(id).is_some();
        {
            let mut state = lock(&member.0.leader_placement.state);
            state.reports.retain(|id, _| is_member(id));
            state.expire(term);
        }
        former_leaders.retain(is_member);
        if term != tenure.term {
            tenure = Tenure {
                term,
                ..Tenure::default()
            };
        }
        let Some(leader) = member.leader() else {
            tenure.candidates = Candidates::default();
            continue;
        };
        former_leaders.insert(leader);
        let voters = member.responding_voters();
        if leader != member.id() {
            set_precedence(&member, &voters, leader);
        } else if !member.0.placements.own.witness
            && let Some(target) = tenure.successor(&member, &voters)
        {
            // The preferred voter may be the one that is cut off from another.
            if member.bridges().await {
                continue;
            }
            hand_over(&member, target, former_leaders.contains(&target)).await;
        }
    }
}

fn set_precedence(member: &Member, voters: &[Voter], leader: u64) {
    // Members notice the loss of their leader one after the other, and must keep the order that they shared.
    if !member.0.placements.is_connected(leader) {
        return;
    }
    let order = Preference::agreed(voters).map(|all| all.among_followers(member.id(), leader));
    member.consensus().set_precedence(match order {
        Some(Ordering::Less) => Precedence::First,
        Some(Ordering::Greater) => Precedence::Later,
        Some(Ordering::Equal) | None => Precedence::Equal,
    });
}

async fn hand_over(member: &Member, target: u64, is_return: bool) {
    // A change of the membership would fail with the leader that began it.
    let Ok(_no_change) = member.0.membership_gate.try_lock() else {
        return;
    };
    let (term, to) = (member.term() + 1, format!("{target:x}"));
    match member.transfer_to(target).await {
        Ok(()) => tracing::info!(to, "transferred leadership to a preferred voter"),
        // Nothing was interrupted; the next tick tries again.
        Err(Error::BadLeaderTransferee) => return,
        Err(error) => tracing::warn!(to, %error, "cannot transfer leadership to a preferred voter"),
    }
    let mut state = lock(&member.0.leader_placement.state);
    state.hand_overs.push((Instant::now(), term, is_return));
}

/// The leader's observations during one term.
#[derive(Default)]
struct Tenure {
    term: u64,
    candidates: Candidates,
    /// The end of the log at the previous tick.
    last_index: u64,
    /// When it learned that an operator chose it.
    pinned: Option<Instant>,
    /// Since when `leader-regions` has a problem, and whether that was logged.
    problem: Option<(Instant, bool)>,
}

impl Tenure {
    /// The voter to hand over to now.
    fn successor(&mut self, member: &Member, voters: &[Voter]) -> Option<u64> {
        let preference = Preference::agreed(voters);
        self.warn(preference.as_ref(), voters);
        let better = preference.as_ref().map(|all| all.better_than(member.id()));
        let ready = self.caught_up(member, better.unwrap_or_default());
        let best = self.candidates.observe(&ready, Instant::now());

        let state = lock(&member.0.leader_placement.state);
        let (term, leader) = (self.term, member.id());
        if state.has_pin(peer::LeaderPin { term, leader }) {
            self.pinned.get_or_insert_with(Instant::now);
        }
        let (preference, (best, waited)) = preference.zip(best)?;
        let is_pinned = (self.pinned).is_some_and(|at| preference.yields_to_pin(at.elapsed()))
            && !preference.reaches_more(best, leader);
        (!is_pinned && waited >= required_wait(&state.history(), term)?).then_some(best)
    }

    /// Those of the voters that answer heartbeats and hold what the leader held a tick ago.
    fn caught_up(&mut self, member: &Member, mut voters: Vec<u64>) -> Vec<u64> {
        let consensus = member.consensus();
        let last = member.standing().last_log.unwrap_or_default();
        let appended = last.saturating_sub(std::mem::replace(&mut self.last_index, last));
        let limit = consensus.timings.heartbeat + consensus.peers.round_trips.deadline(TICK);
        voters.retain(|id| {
            let lag = consensus.lag_of(*id);
            consensus.has_heard(*id, limit) && lag.is_some_and(|lag| lag <= appended)
        });
        voters
    }

    fn warn(&mut self, preference: Option<&Preference<'_>>, voters: &[Voter]) {
        if preference.is_some_and(|preference| !preference.matches_no_voter()) {
            self.problem = None;
            return;
        }
        let (since, is_logged) = self.problem.get_or_insert((Instant::now(), false));
        if since.elapsed() < WARNING_DELAY || std::mem::replace(is_logged, true) {
            return;
        }
        let setting = |voter: &Voter| format!("{:x}={}", voter.id, voter.leader_regions.join(","));
        match preference {
            Some(preference) => tracing::warn!(
                leader_regions = preference.regions.join(","),
                "no reachable voter is in one of leader-regions"
            ),
            None => tracing::warn!(
                settings = voters.iter().map(setting).collect::<Vec<_>>().join(" "),
                "voters disagree on leader-regions, so the leader stays here: give all the same list"
            ),
        }
    }
}
