//! The leader's clock over leases: who expires when.
//!
//! Which leases exist, with which keys, is replicated state. When they expire is known to the
//! leader alone, in memory: renewing a lease costs no log entry. A new leader gives every lease
//! its whole remaining time again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::broadcast::{Receiver, error::TryRecvError};
use tokio::time::Instant;

use crate::mvcc::{LeaseEvent, MAX_LEASE_TTL, Mvcc};

/// Expiry times of the leases under one leadership.
#[derive(Default)]
pub struct Lessor {
    state: Mutex<State>,
    /// The total time in which this member led but could renew no lease.
    suspended: Mutex<Duration>,
}

#[derive(Default)]
struct State {
    /// The term for which the times hold; other terms start afresh.
    term: u64,
    /// What changes, once all leases of the term are known.
    events: Option<Receiver<LeaseEvent>>,
    expiry: BTreeMap<i64, Instant>,
    queue: BTreeSet<(Instant, i64)>,
    /// Whose revocation was proposed: it may be carried out at any time, so they cannot be renewed.
    revoking: BTreeSet<i64>,
    /// Whether remaining times were proposed for the record, and nobody knows yet whether they are
    /// in it.
    record_pending: bool,
}

/// A lease of the replicated state: ID and the seconds it has to live when nothing else is known.
pub type Granted = (i64, i64);

impl Lessor {
    /// The time by which leases run, at this time of the monotonic clock.
    pub(super) fn time(&self, now: Instant) -> Instant {
        now - *seams::lock(&self.suspended)
    }

    /// Takes a span that has just passed off the leases' time.
    pub(super) fn discount(&self, span: Duration) {
        *seams::lock(&self.suspended) += span;
    }

    /// Brings the leases up to date under the leadership of `term`: by what has changed since the
    /// last time, and anew in a new term, when the data was replaced, and when too much changed.
    pub fn follow(&self, term: u64, mvcc: &Mvcc, now: Instant) {
        if self.lock().catch_up(term, now) {
            return;
        }
        // Before the leases are read, so that no change is missed.
        let events = mvcc.lease_events();
        let left = |id| Some((id, mvcc.lease(id)?.left()));
        let leases: Vec<Granted> = mvcc.leases().into_iter().filter_map(left).collect();
        self.sync(term, &leases, now);
        let mut state = self.lock();
        if state.term == term {
            state.events = Some(events);
        }
    }

    /// Takes over the leases as they are now. Known ones keep their time within a term; a new
    /// term starts all of them afresh.
    pub fn sync(&self, term: u64, leases: &[Granted], now: Instant) {
        let mut state = self.lock();
        state.enter(term);
        let known: BTreeSet<i64> = leases.iter().map(|(id, _)| *id).collect();
        let gone: Vec<i64> = state
            .expiry
            .keys()
            .filter(|id| !known.contains(id))
            .copied()
            .collect();
        for id in gone {
            state.forget(id);
        }
        for (id, ttl) in leases {
            if !state.expiry.contains_key(id) {
                state.set(*id, now + seconds(*ttl));
            }
        }
    }

    /// Forgets a lease that is gone, although it was renewed after that.
    pub fn forget(&self, id: i64) {
        self.lock().forget(id);
    }

    /// Gives a lease its full time again under the leadership of `term`; not when its revocation
    /// is under way, which is what `false` says.
    #[must_use]
    pub fn renew(&self, term: u64, id: i64, ttl: i64, now: Instant) -> bool {
        let mut state = self.lock();
        state.enter(term);
        let alive = !state.revoking.contains(&id);
        if alive {
            state.set(id, now + seconds(ttl));
        }
        alive
    }

    /// As [`expired`](Self::expired), for revocation under the leadership of `term`: what is
    /// returned can no longer be renewed in this term.
    pub fn revoke_expired(&self, term: u64, now: Instant, limit: usize) -> Vec<i64> {
        let mut state = self.lock();
        if state.term != term {
            return Vec::new();
        }
        let ids = state.expired(now, limit);
        state.revoking.extend(&ids);
        ids
    }

    /// How long a lease has left under the leadership of `term`; `None` when it is not known here.
    pub fn remaining(&self, term: u64, id: i64, now: Instant) -> Option<Duration> {
        let state = self.lock();
        let at = state.expiry.get(&id).filter(|_| state.term == term)?;
        Some(at.saturating_duration_since(now))
    }

    /// Up to `limit` leases that have expired, the longest expired first.
    pub fn expired(&self, now: Instant, limit: usize) -> Vec<i64> {
        self.lock().expired(now, limit)
    }

    /// What the leases have left, for the record of the leadership of `term`, of those that have
    /// more than `interval` left: in seconds, rounded up, for a new leader ends no lease early. The
    /// others are over, or renewed, before it would matter.
    pub fn checkpoint(&self, term: u64, now: Instant, interval: Duration) -> Vec<Granted> {
        let mut state = self.lock();
        if state.term != term {
            return Vec::new();
        }
        let long = state.queue.iter().rev();
        let long = long.take_while(|(at, _)| at.saturating_duration_since(now) > interval);
        let left = |at: &Instant| {
            let left = at.saturating_duration_since(now);
            (left.as_secs() + u64::from(left.subsec_nanos() > 0)).max(1)
        };
        let leases: Vec<Granted> = long
            .map(|(at, id)| (*id, i64::try_from(left(at)).unwrap_or(i64::MAX)))
            .collect();
        state.record_pending |= !leases.is_empty();
        leases
    }

    /// What [`checkpoint`](Self::checkpoint) told is in the replicated state, with everything
    /// that was proposed before.
    pub fn recorded(&self, term: u64) {
        let mut state = self.lock();
        if state.term == term {
            state.record_pending = false;
        }
    }

    /// Whether times told by [`checkpoint`](Self::checkpoint) may yet come into the replicated
    /// state: a renewal has to see to it that they do not count.
    pub fn is_record_pending(&self, term: u64) -> bool {
        let state = self.lock();
        state.term == term && state.record_pending
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Begins afresh unless `term` goes on.
    fn enter(&mut self, term: u64) {
        if self.term != term {
            *self = State {
                term,
                ..State::default()
            };
        }
    }

    /// Follows the changes since the last time; not if there was none in this term, or not all
    /// changes are known, which is what `false` says.
    fn catch_up(&mut self, term: u64, now: Instant) -> bool {
        let Some(mut events) = self.events.take().filter(|_| self.term == term) else {
            return false;
        };
        loop {
            match events.try_recv() {
                Ok(LeaseEvent::Granted { id, ttl }) => {
                    // It may have been renewed already, or have had a namesake.
                    let at = now + seconds(ttl);
                    let known = self.expiry.get(&id).copied();
                    self.set(id, known.map_or(at, |known| known.max(at)));
                }
                Ok(LeaseEvent::Revoked { id }) => self.forget(id),
                Ok(LeaseEvent::Checkpointed { .. }) => {}
                Ok(LeaseEvent::Replaced) | Err(TryRecvError::Lagged(_) | TryRecvError::Closed) => {
                    return false;
                }
                Err(TryRecvError::Empty) => break,
            }
        }
        self.events = Some(events);
        true
    }

    fn expired(&self, now: Instant, limit: usize) -> Vec<i64> {
        let due = self.queue.iter().take_while(|(at, _)| *at <= now);
        due.take(limit).map(|(_, id)| *id).collect()
    }

    fn set(&mut self, id: i64, at: Instant) {
        self.remove(id);
        self.expiry.insert(id, at);
        self.queue.insert((at, id));
    }

    fn remove(&mut self, id: i64) {
        if let Some(at) = self.expiry.remove(&id) {
            self.queue.remove(&(at, id));
        }
    }

    fn forget(&mut self, id: i64) {
        self.remove(id);
        self.revoking.remove(&id);
    }
}

/// A TTL as a duration. No longer one is granted: an `Instant` holds these.
fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(ttl.clamp(0, MAX_LEASE_TTL).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_expires_unless_renewed() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[(7, 10), (8, 20)], start);
        let later = start + Duration::from_secs(11);
        assert_eq!(lessor.expired(later, 10), [7]);
        assert!(lessor.renew(1, 7, 10, later));
        assert!(lessor.expired(later, 10).is_empty());
        assert_eq!(lessor.remaining(1, 7, later), Some(Duration::from_secs(10)));
    }

    #[test]
    fn the_longest_lease_has_all_its_time() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[(7, MAX_LEASE_TTL)], start);
        let left = lessor.remaining(1, 7, start);
        assert_eq!(left.map(|left| left.as_secs()), Some(9_000_000_000));
    }

    #[test]
    fn changes_are_followed_and_all_is_read_anew_when_they_are_not_known() {
        use crate::mvcc::Loaded;
        use crate::mvcc::testing::{apply, engine, store};
        use crate::pb::log::{LeaseGrant, LeaseRevoke, command::Op};
        let grant = |id| Op::LeaseGrant(LeaseGrant { id, ttl: 10 });
        let (lessor, store) = (Lessor::default(), store());
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        apply(&store, [grant(1), grant(2)]);
        lessor.follow(1, &store, start);
        let revoke = Op::LeaseRevoke(LeaseRevoke { ids: vec![1] });
        apply(&store, [grant(3), revoke]);
        lessor.follow(1, &store, after(4));
        assert_eq!(lessor.remaining(1, 1, after(4)), None);
        assert_eq!(lessor.expired(after(10), 9), [2]);
        assert_eq!(lessor.expired(after(14), 9), [2, 3]);
        // More at once than is remembered, and a snapshot that was installed.
        apply(&store, (4..10_000).map(grant));
        lessor.follow(1, &store, after(5));
        assert_eq!(lessor.expired(after(15), usize::MAX).len(), 9998);
        assert_eq!(lessor.expired(after(10), 9), [2], "known times are kept");
        store.replace(Loaded::read(engine()).unwrap());
        lessor.follow(1, &store, after(5));
        assert!(lessor.expired(after(15), 9).is_empty());
        apply(&store, [grant(1)]);
        lessor.follow(2, &store, after(6));
        assert_eq!(
            lessor.remaining(2, 1, after(6)),
            Some(Duration::from_secs(10))
        );
    }

    #[test]
    fn syncing_keeps_times_within_a_term_and_starts_afresh_in_the_next() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[(7, 10)], start);
        let later = start + Duration::from_secs(9);
        lessor.sync(1, &[(7, 10), (8, 10)], later);
        assert_eq!(lessor.remaining(1, 7, later), Some(Duration::from_secs(1)));
        assert_eq!(lessor.remaining(2, 7, later), None, "others led meanwhile");
        lessor.sync(2, &[(7, 10)], later);
        assert_eq!(lessor.remaining(2, 7, later), Some(Duration::from_secs(10)));
        assert_eq!(lessor.remaining(2, 8, later), None);
    }

    #[test]
    fn what_is_being_revoked_is_not_renewed_in_that_term() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[(7, 10)], start);
        let later = start + Duration::from_secs(10);
        assert!(
            lessor.revoke_expired(2, later, 10).is_empty(),
            "another term"
        );
        assert_eq!(lessor.revoke_expired(1, later, 10), [7]);
        assert!(!lessor.renew(1, 7, 10, later));
        assert_eq!(lessor.revoke_expired(1, later, 10), [7], "tried again");
        // The next leader has all earlier revocations behind it when it renews.
        assert!(lessor.renew(2, 7, 10, later));
    }

    #[test]
    fn a_renewal_before_the_first_look_at_the_leases_counts() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[(7, 10)], start);
        assert!(lessor.renew(2, 7, 10, start));
        lessor.sync(2, &[(7, 1)], start);
        assert_eq!(lessor.remaining(2, 7, start), Some(Duration::from_secs(10)));
    }

    #[test]
    fn only_leases_that_outlive_the_interval_are_checkpointed() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[(7, 10), (8, 300), (9, 301), (10, 900)], start);
        let interval = Duration::from_secs(300);
        assert_eq!(lessor.checkpoint(1, start, interval), [(10, 900), (9, 301)]);
        let later = start + Duration::from_secs(590);
        assert_eq!(lessor.checkpoint(1, later, interval), [(10, 310)]);
    }

    #[test]
    fn an_endless_lease_does_not_overflow() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[(7, i64::MAX)], start);
        assert!(lessor.expired(start, 10).is_empty());
        assert!(lessor.checkpoint(1, start, Duration::ZERO)[0].1 > 0);
    }

    #[test]
    fn what_is_recorded_is_never_less_than_what_is_left() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[(7, 10), (8, 1)], start);
        assert_eq!(
            lessor.checkpoint(1, start, Duration::ZERO),
            [(7, 10), (8, 1)]
        );
        let later = start + Duration::from_millis(1200);
        assert_eq!(lessor.checkpoint(1, later, Duration::ZERO), [(7, 9)]);
        assert!(
            lessor.checkpoint(2, later, Duration::ZERO).is_empty(),
            "another term"
        );
    }

    #[test]
    fn a_record_is_pending_until_it_is_known_to_be_there() {
        let lessor = Lessor::default();
        let start = Instant::now();
        lessor.sync(1, &[], start);
        assert!(lessor.checkpoint(1, start, Duration::ZERO).is_empty());
        assert!(!lessor.is_record_pending(1), "nothing to record");
        lessor.sync(1, &[(7, 10)], start);
        assert!(!lessor.checkpoint(1, start, Duration::ZERO).is_empty());
        assert!(lessor.is_record_pending(1));
        lessor.recorded(2);
        assert!(lessor.is_record_pending(1), "another term's");
        lessor.recorded(1);
        assert!(!lessor.is_record_pending(1));
        assert!(!lessor.checkpoint(1, start, Duration::ZERO).is_empty());
        lessor.sync(2, &[(7, 10)], start);
        assert!(
            !lessor.is_record_pending(2),
            "the next leader's log is whole"
        );
    }
}
