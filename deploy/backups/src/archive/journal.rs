//! The facts about recent revisions that the store does not keep: their timestamps, the TTLs of leases that have
//! been revoked since, and the master's keys at the time. All are bounded and dropped once they are archived.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::Timestamp;
use raft_store::backup::Lease;
use raft_store::mvcc::{LeaseEvent, Mvcc};
use seams::lock;
use tokio::sync::broadcast::{self, error::TryRecvError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::hashes::Hashes;
use super::keys::KeyFiles;
use super::segment::{Keys, Mark};

/// The resolution of timestamps.
const RESOLUTION: Duration = Duration::from_millis(10);
/// Eleven minutes of constant writes; beyond it, every other mark is dropped.
const MARKS_MAX: usize = 1 << 16;
const REVOKED_MAX: usize = 1 << 16;
const KEYS_MAX: usize = 64;
/// The TTL of a lease that was revoked while this master was down.
const UNKNOWN_TTL_SECONDS: i64 = 60;

pub(super) struct Journal {
    mvcc: Mvcc,
    state: Mutex<State>,
    keys: Mutex<Option<KeyFiles>>,
    /// The revision of the newest mark.
    newest: watch::Sender<i64>,
}

struct State {
    hashes: Arc<Hashes>,
    marks: VecDeque<(Mark, Instant)>,
    keys: VecDeque<Keys>,
    lease_events: broadcast::Receiver<LeaseEvent>,
    ttls: HashMap<i64, i64>,
    /// Revoked leases, each with a revision after which no key names it.
    revoked: VecDeque<(i64, i64)>,
}

impl Journal {
    pub(super) fn new(mvcc: &Mvcc, hashes: Arc<Hashes>, keys: Option<KeyFiles>) -> Self {
        let state = State {
            hashes,
            marks: VecDeque::new(),
            keys: VecDeque::new(),
            lease_events: mvcc.lease_events(),
            ttls: ttls(mvcc),
            revoked: VecDeque::new(),
        };
        Self {
            mvcc: mvcc.clone(),
            state: Mutex::new(state),
            keys: Mutex::new(keys),
            newest: watch::Sender::new(0),
        }
    }

    /// Marks the current revision whenever it has changed, forever.
    pub(super) async fn follow(&self) {
        let mut applied = self.mvcc.applied_watch();
        while applied.changed().await.is_ok() {
            self.mark();
            sleep(RESOLUTION).await;
        }
    }

    /// Records the current revision, if it is new, and returns it with its timestamp.
    pub(super) fn mark(&self) -> Mark {
        // Held throughout, so that marks ascend.
        let mut files = lock(&self.keys);
        let (previous, revision) = (*self.newest.borrow(), self.mvcc.revision());
        let time_micros = Timestamp::now().as_microsecond() + 1;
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
            let sealed = sealed.into();
            state.keys.push_back(Keys { revision, sealed });
            if state.keys.len() > KEYS_MAX {
                state.keys.pop_front();
            }
        }
        state.follow_leases(&self.mvcc);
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
        let in_effect = state.keys.partition_point(|keys| keys.revision <= revision);
        state.keys.drain(..in_effect.saturating_sub(1));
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
        let all = &lock(&self.state).keys;
        let current = all.iter().rfind(|keys| keys.revision < first);
        let current = current.filter(|_| with_current).map(|keys| Keys {
            revision: first,
            ..keys.clone()
        });
        let is_new = |keys: &&Keys| (first..=last).contains(&keys.revision);
        let new = all.iter().filter(is_new).cloned();
        current.into_iter().chain(new).collect()
    }

    pub(super) fn lease(&self, id: i64) -> Lease {
        let ttl = self.mvcc.lease(id).map(|lease| lease.granted_ttl);
        let ttl = ttl.or_else(|| {
            let mut state = lock(&self.state);
            state.follow_leases(&self.mvcc);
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
