//! The facts about recent revisions that the store does not keep: their timestamps, the TTLs of leases that have
//! been revoked since, and the users, members and master's keys at the time. All are bounded and dropped once they are archived.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raft_store::backup::{Auth, Lease};
use raft_store::member::Member;
use raft_store::mvcc::{LeaseEvent, Mvcc};
use raft_store::position::LogPosition;
use seams::lock;
use tokio::sync::broadcast::{self, error::TryRecvError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::clock::date;
use super::hashes::Hashes;
use super::keys::KeyFiles;
use super::segment::{Keys, Mark, Roster};

/// The resolution of timestamps.
const RESOLUTION: Duration = Duration::from_millis(10);
/// Eleven minutes of constant writes; beyond it, every other mark is dropped.
const MARKS_MAX: usize = 1 << 16;
const REVOKED_MAX: usize = 1 << 16;
const VERSIONS_MAX: usize = 64;
/// The TTL of a lease that was revoked while this master was down.
const UNKNOWN_TTL_SECONDS: i64 = 60;

pub(super) struct Journal {
    member: Member,
    state: Mutex<State>,
    keys: Mutex<Option<KeyFiles>>,
    /// The revision of the newest mark.
    newest: watch::Sender<i64>,
}

struct State {
    hashes: Arc<Hashes>,
    marks: VecDeque<(Mark, Instant)>,
    keys: Versions<Bytes>,
    /// The users and the peer URLs.
    rosters: Versions<(Bytes, Vec<String>)>,
    /// The digest of the users, the entry of the membership and the format level, from which the roster follows.
    roster_stamp: Option<(Option<u64>, Option<LogPosition>, u32)>,
    lease_events: broadcast::Receiver<LeaseEvent>,
    ttls: HashMap<i64, i64>,
    /// Revoked leases, each with a revision after which no key names it.
    revoked: VecDeque<(i64, i64)>,
}

/// The recent versions of a value, each with the first revision to which it applies.
#[derive(Default)]
struct Versions<T>(VecDeque<(i64, T)>);

impl<T: Clone> Versions<T> {
    fn push(&mut self, revision: i64, value: T) {
        self.0.push_back((revision, value));
        if self.0.len() > VERSIONS_MAX {
            self.0.pop_front();
        }
    }

    /// Keeps the version that is in effect at `revision`, and the later ones.
    fn forget_before(&mut self, revision: i64) {
        let in_effect = self.0.partition_point(|(from, _)| *from <= revision);
        self.0.drain(..in_effect.saturating_sub(1));
    }

    /// Those that took effect from `first` to `last`; `with_current` adds the one in effect before.
    fn between(&self, first: i64, last: i64, with_current: bool) -> impl Iterator<Item = (i64, T)> {
        let current = self
            .0
            .iter()
            .rfind(|(from, _)| with_current && *from < first);
        let current = current.map(|(_, value)| (first, value.clone()));
        let new = self
            .0
            .iter()
            .filter(move |(from, _)| (first..=last).contains(from));
        current.into_iter().chain(new.cloned())
    }
}

impl Journal {
    pub(super) fn new(member: &Member, hashes: Arc<Hashes>, keys: Option<KeyFiles>) -> Self {
        let mvcc = member.mvcc();
        let state = State {
            hashes,
            marks: VecDeque::new(),
            keys: Versions::default(),
            rosters: Versions::default(),
            roster_stamp: None,
            lease_events: mvcc.lease_events(),
            ttls: ttls(mvcc),
            revoked: VecDeque::new(),
        };
        Self {
            member: member.clone(),
            state: Mutex::new(state),
            keys: Mutex::new(keys),
            newest: watch::Sender::new(0),
        }
    }

    /// Marks the current revision whenever it has changed, forever.
    pub(super) async fn follow(&self) {
        let mut applied = self.member.mvcc().applied_watch();
        while applied.changed().await.is_ok() {
            self.mark();
            sleep(RESOLUTION).await;
        }
    }

    /// Records the current revision, if it is new, and returns it with its timestamp.
    pub(super) fn mark(&self) -> Mark {
        // Held throughout, so that marks ascend.
        let mut files = lock(&self.keys);
        let (previous, revision) = (*self.newest.borrow(), self.member.mvcc().revision());
        let time_micros = date(&self.member).as_microsecond() + 1;
        let mark = Mark {
            revision,
            time_micros,
        };
        let sealed = files.as_mut().and_then(KeyFiles::changed);
        let mut state = lock(&self.state);
        if let Some(sealed) = sealed {
            let revision = if previous == 0 {
                revision
            } else {
                previous + 1
            };
            state.keys.push(revision, sealed.into());
        }
        state.follow_roster(&self.member, revision.max(previous + 1));
        state.follow_leases(self.member.mvcc());
        state.hashes.follow(revision);
        if revision > previous {
            if state.marks.len() >= MARKS_MAX {
                // The oldest stays: it dates the lag.
                state.marks = state.marks.iter().copied().step_by(2).collect();
            }
            state.marks.push_back((mark, Instant::now()));
            self.newest.send_replace(revision);
        }
        mark
    }

    /// Forgets what is no longer needed once `revision` is archived.
    pub(super) fn archived(&self, revision: i64) {
        let state = &mut *lock(&self.state);
        let marks = &mut state.marks;
        marks.drain(..marks.partition_point(|(mark, _)| mark.revision <= revision));
        state.keys.forget_before(revision);
        state.rosters.forget_before(revision);
        while state.revoked.front().is_some_and(|(at, _)| *at <= revision) {
            state.forget_lease();
        }
    }

    /// When the oldest revision after `archived` was marked.
    pub(super) fn pending_since(&self, archived: i64) -> Option<Instant> {
        let state = lock(&self.state);
        let mut marks = state.marks.iter();
        let oldest = marks.find(|(mark, _)| mark.revision > archived);
        oldest.map(|(_, at)| *at)
    }

    /// Waits for a mark after `revision`.
    pub(super) async fn wait_after(&self, revision: i64) {
        let mut newest = self.newest.subscribe();
        // The sender is `self`, so the channel stays open.
        let _ = newest.wait_for(|newest| *newest > revision).await;
    }

    /// The marks of the revisions from `first` to `last`. The last one is at `last`, with the time of the first
    /// mark that covers it.
    pub(super) fn marks(&self, first: i64, last: i64) -> Vec<Mark> {
        let mut marks = Vec::new();
        for (mark, _) in &lock(&self.state).marks {
            if mark.revision >= first {
                let revision = mark.revision.min(last);
                marks.push(Mark { revision, ..*mark });
            }
            if mark.revision >= last {
                break;
            }
        }
        marks
    }

    /// The keys that took effect from `first` to `last`; `with_current` adds those in effect before.
    pub(super) fn keys(&self, first: i64, last: i64, with_current: bool) -> Vec<Keys> {
        let state = lock(&self.state);
        let found = state.keys.between(first, last, with_current);
        found
            .map(|(revision, sealed)| Keys { revision, sealed })
            .collect()
    }

    /// The same for the users and members.
    pub(super) fn rosters(&self, first: i64, last: i64, with_current: bool) -> Vec<Roster> {
        let state = lock(&self.state);
        let found = state.rosters.between(first, last, with_current);
        found
            .map(|(revision, (users, peer_urls))| Roster {
                revision,
                users,
                peer_urls,
            })
            .collect()
    }

    pub(super) fn lease(&self, id: i64) -> Lease {
        let ttl = self.member.mvcc().lease(id).map(|lease| lease.granted_ttl);
        let ttl = ttl.or_else(|| {
            let mut state = lock(&self.state);
            state.follow_leases(self.member.mvcc());
            state.ttls.get(&id).copied()
        });
        Lease {
            id,
            ttl: ttl.unwrap_or(UNKNOWN_TTL_SECONDS),
            remaining_ttl: 0,
        }
    }
}

impl State {
    fn follow_roster(&mut self, member: &Member, revision: i64) {
        let mvcc = member.mvcc();
        // Read before the roster, so that a change in between is recorded again.
        let membership = mvcc.membership().map(|(entry, _)| entry);
        let stamp = (mvcc.auth_digest(), membership, member.directory_level());
        if self.roster_stamp.replace(stamp) != Some(stamp) {
            let users = Auth::of(mvcc).map(|auth| auth.encode()).unwrap_or_default();
            self.rosters
                .push(revision, (users, member.known_peer_urls()));
        }
    }

    fn follow_leases(&mut self, mvcc: &Mvcc) {
        loop {
            match self.lease_events.try_recv() {
                Ok(LeaseEvent::Granted { id, ttl }) => {
                    self.ttls.insert(id, ttl);
                }
                Ok(LeaseEvent::Revoked { id }) => {
                    self.revoked.push_back((mvcc.revision(), id));
                    if self.revoked.len() > REVOKED_MAX {
                        self.forget_lease();
                    }
                }
                Ok(LeaseEvent::Checkpointed { .. }) => {}
                Ok(LeaseEvent::Replaced) | Err(TryRecvError::Lagged(_)) => {
                    self.ttls = ttls(mvcc);
                    self.hashes.forget();
                }
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
    }

    fn forget_lease(&mut self) {
        if let Some((_, id)) = self.revoked.pop_front() {
            self.ttls.remove(&id);
        }
    }
}

fn ttls(mvcc: &Mvcc) -> HashMap<i64, i64> {
    let with_ttl = |id| Some((id, mvcc.lease(id)?.granted_ttl));
    mvcc.leases().into_iter().filter_map(with_ttl).collect()
}
