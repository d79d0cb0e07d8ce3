//! The failure detector, without IO. It counts unanswered probes and never elapsed time, so a
//! prober that stalls reaches no verdict.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The interval of full rounds. A peer that has not answered by the next one is a suspect.
const INTERVAL: Duration = Duration::from_millis(500);
const SUSPECT_INTERVAL: Duration = Duration::from_millis(100);
/// The verdict comes 1.9 s after the first of these probes. At 20 % loss, one series in 30 billion
/// is lost whole.
const MAX_MISSES: u8 = 15;
/// After these numbers of misses an endpoint is probed too, in case only ICMP is filtered.
const TCP_AFTER_MISSES: [u8; 3] = [4, 7, 10];
/// An unreachable or filtered peer recovers once its answers outnumber its misses by this many.
const RECOVERY_SCORE: u8 = 10;
/// Bounds the harm of a wrong verdict. After it, only failing connections remove the peer again.
const MAX_REMOVAL: Duration = Duration::from_secs(300);

/// A peer is in use for this long after its last traffic.
const IN_USE: Duration = Duration::from_secs(600);
/// A peer whose replies have paused for this long is probed, whatever its rank.
const REPLY_PAUSE: Duration = Duration::from_millis(250);

/// Probes per round for peers with a cause: enough for a third of 5 000 nodes at once.
const URGENT_BUDGET: usize = 2048;
/// Probes per full round for the most recently used peers.
const ROUTINE_BUDGET: usize = 64;
/// Probes per full round for unreachable peers, which take turns.
const RECOVERY_BUDGET: usize = 32;

/// Service traffic between this node and a peer's endpoints.
#[derive(Clone, Copy)]
pub(super) enum Traffic {
    /// A TCP connection attempt.
    Dialed,
    Replied,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Change {
    Lost,
    Recovered,
    Expired,
    Filtered,
}

/// The peers to probe now, most urgent first, and the verdicts.
#[derive(Default)]
pub(super) struct Round {
    pub(super) echo: Vec<IpAddr>,
    pub(super) tcp: Vec<IpAddr>,
    pub(super) changes: Vec<(IpAddr, Change)>,
}

pub(super) struct Detector {
    peers: BTreeMap<IpAddr, Peer>,
    probes_idle: bool,
    next_round: Instant,
    next_full_round: Instant,
}

#[derive(Default, Clone, Copy, PartialEq)]
enum State {
    /// It has answered no echo request, so its silence means nothing.
    #[default]
    Unknown,
    /// Like `Unknown`, but a client has dialed it, so some reply is due.
    Dialed,
    Answering,
    /// It is alive and ignores echo requests, or most of them, as under a rate limit.
    Filtered {
        score: u8,
    },
    Unreachable {
        since: Instant,
        score: u8,
    },
}

#[derive(Default)]
struct Peer {
    state: State,
    /// Consecutive probes without an answer, including the one in flight.
    misses: u8,
    /// The time of the first of them.
    silent_since: Option<Instant>,
    probed: Option<Instant>,
    used: Option<Instant>,
    /// The last reply of one of its endpoints.
    replied: Option<Instant>,
}

impl Detector {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            peers: BTreeMap::new(),
            probes_idle: false,
            next_round: now,
            next_full_round: now,
        }
    }

    /// With `probes_idle`, peers that are not in use get what is left of the routine budget.
    pub(super) fn set_peers(&mut self, peers: impl Iterator<Item = IpAddr>, probes_idle: bool) {
        let mut known = std::mem::take(&mut self.peers);
        self.peers = peers
            .map(|it| (it, known.remove(&it).unwrap_or_default()))
            .collect();
        self.probes_idle = probes_idle;
    }

    pub(super) fn restore_unreachable(&mut self, address: IpAddr, since: Instant) {
        self.update(address, |peer| {
            peer.state = State::Unreachable { since, score: 0 }
        });
    }

    pub(super) fn on_echo_reply(&mut self, address: IpAddr) {
        self.update(address, |peer| match peer.state {
            State::Unreachable { .. } | State::Filtered { .. } => peer.count_recovery(),
            _ => peer.enter(State::Answering),
        });
    }

    /// An endpoint has accepted or refused the connection that was opened `at` that time.
    pub(super) fn on_tcp_reply(&mut self, address: IpAddr, at: Instant) {
        self.update(address, |peer| peer.count_endpoint_reply(at));
    }

    pub(super) fn on_traffic(&mut self, address: IpAddr, traffic: Traffic, at: Instant) {
        self.update(address, |peer| {
            peer.used = peer.used.max(Some(at));
            match traffic {
                Traffic::Dialed if peer.state == State::Unknown => peer.enter(State::Dialed),
                Traffic::Dialed => {}
                Traffic::Replied => peer.count_endpoint_reply(at),
            }
        });
    }

    /// A probe that did not leave this node is no evidence against the peer.
    pub(super) fn on_send_error(&mut self, address: IpAddr) {
        self.update(address, |peer| peer.silent_since = None);
    }

    pub(super) fn unreachable(&self) -> impl Iterator<Item = IpAddr> {
        let peers = self.peers.iter();
        peers.filter_map(|(address, peer)| peer.is_unreachable().then_some(*address))
    }

    pub(super) fn next_round(&self) -> Instant {
        self.next_round
    }

    /// Whether a round at this time depends on Service traffic. It does not while all peers get
    /// routine probes and answer them.
    pub(super) fn needs_traffic(&self, now: Instant) -> bool {
        let probes_all = self.probes_idle && self.peers.len() <= ROUTINE_BUDGET;
        self.peers.values().any(|peer| {
            let is_covered = probes_all && peer.state == State::Answering && peer.misses == 0;
            peer.misses >= MAX_MISSES || (now >= self.next_full_round && !is_covered)
        })
    }

    /// Call it no earlier than [`Self::next_round`], and after reporting all replies.
    pub(super) fn round(&mut self, now: Instant) -> Round {
        // Other rounds probe only suspects.
        let is_full = now >= self.next_full_round;
        if is_full {
            self.next_full_round = now + INTERVAL;
        }
        self.next_round = self.next_full_round;
        let mut round = Round::default();
        let (mut urgent, mut routine, mut lost) = (Vec::new(), Vec::new(), Vec::new());
        for (&address, peer) in &mut self.peers {
            round
                .changes
                .extend(peer.decide(now).map(|change| (address, change)));
            if peer.is_suspect(now) {
                self.next_round = now + SUSPECT_INTERVAL;
                urgent.push((address, peer));
            } else if !is_full {
                continue;
            } else if peer.needs_probe(now) {
                urgent.push((address, peer));
            } else if peer.is_unreachable() {
                lost.push((address, peer));
            } else if self.probes_idle || peer.used.is_some_and(|at| now < at + IN_USE) {
                routine.push((address, peer));
            }
        }
        // Beyond the budget, series are completed first; sharing it would delay every verdict.
        urgent.sort_by_key(|(_, peer)| (Reverse(peer.misses), peer.probed));
        routine.sort_by_key(|(_, peer)| (Reverse(peer.used), peer.probed));
        lost.sort_by_key(|(_, peer)| peer.probed);
        urgent.truncate(URGENT_BUDGET);
        routine.truncate(ROUTINE_BUDGET);
        lost.truncate(RECOVERY_BUDGET);
        for (address, peer) in urgent.into_iter().chain(routine).chain(lost) {
            round.echo.push(address);
            round.tcp.extend(peer.needs_tcp_probe().then_some(address));
            peer.count_probe(now);
        }
        round
    }

    fn update(&mut self, address: IpAddr, change: impl FnOnce(&mut Peer)) {
        if let Some(peer) = self.peers.get_mut(&address) {
            change(peer);
        }
    }
}

impl Peer {
    fn enter(&mut self, state: State) {
        (self.state, self.misses, self.silent_since) = (state, 0, None);
    }

    fn is_unreachable(&self) -> bool {
        matches!(self.state, State::Unreachable { .. })
    }

    fn is_suspect(&self, now: Instant) -> bool {
        self.silent_since.is_some_and(|at| now >= at + INTERVAL)
    }

    fn needs_probe(&self, now: Instant) -> bool {
        let has_paused = self.replied.is_none_or(|at| now >= at + REPLY_PAUSE);
        match self.state {
            State::Unknown | State::Dialed => self.used > self.probed,
            State::Answering => self.used > self.probed && has_paused,
            State::Unreachable { score, .. } | State::Filtered { score } => score > 0,
        }
    }

    fn needs_tcp_probe(&self) -> bool {
        match self.state {
            State::Unreachable { .. } => self.misses > 0 || self.replied >= self.probed,
            _ => TCP_AFTER_MISSES.contains(&self.misses),
        }
    }

    fn count_probe(&mut self, now: Instant) {
        self.probed = Some(now);
        match &mut self.state {
            State::Unknown => {}
            State::Unreachable { score, .. } | State::Filtered { score } => {
                *score = score.saturating_sub(self.misses);
                self.misses = 1;
            }
            _ if self.silent_since.is_some() => self.misses += 1,
            _ => (self.misses, self.silent_since) = (1, Some(now)),
        }
    }

    fn count_endpoint_reply(&mut self, at: Instant) {
        self.replied = self.replied.max(Some(at));
        if self.is_unreachable() {
            self.count_recovery();
        }
    }

    /// Counts one answer for each probe, however many replies were queued.
    fn count_recovery(&mut self) {
        if let State::Unreachable { score, .. } | State::Filtered { score } = &mut self.state {
            *score += std::mem::take(&mut self.misses);
        }
    }

    fn decide(&mut self, now: Instant) -> Option<Change> {
        let (state, change) = match (self.state, self.silent_since) {
            (State::Unreachable { score, .. }, _) if score >= RECOVERY_SCORE => {
                (State::Answering, Change::Recovered)
            }
            (State::Filtered { score }, _) if score >= RECOVERY_SCORE => {
                self.enter(State::Answering);
                return None;
            }
            (State::Unreachable { since, .. }, _) if now >= since + MAX_REMOVAL => {
                (State::Unknown, Change::Expired)
            }
            (state, Some(since)) if self.misses >= MAX_MISSES => {
                // Replies that were in flight when the peer died do not count.
                let proves_life = |at| state == State::Dialed || at > since + INTERVAL;
                match self.replied.take().is_some_and(proves_life) {
                    true => (State::Filtered { score: 0 }, Change::Filtered),
                    false => (
                        State::Unreachable {
                            since: now,
                            score: 0,
                        },
                        Change::Lost,
                    ),
                }
            }
            _ => return None,
        };
        self.enter(state);
        Some(change)
    }
}

#[cfg(test)]
mod tests;
