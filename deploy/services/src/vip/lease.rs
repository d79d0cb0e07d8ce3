//! The lease on the virtual IP, without IO. No two clocks are compared: each master measures durations on its own.
//!
//! The holder rewrites one key with compare-and-swap. If the write is acknowledged within the *slack*, it gives the
//! address a *lifetime* in the kernel. The record announces a duration that covers both, and another master takes over
//! only after it has seen the same revision for that long.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Several renewals fit into the shortest lifetime, which is one second.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_millis(300);
/// Linux removes an expired address up to 250 ms late, plus the granularity of its timers.
const EXPIRY_LAG: Duration = Duration::from_millis(350);
/// The slack doubles while the store is too slow for it: the address then moves later, but stays available.
const SLACK_MIN: Duration = Duration::from_millis(200);
pub(super) const SLACK_MAX: Duration = Duration::from_secs(5);
/// The slack is halved again after this many fast renewals in a row.
const FAST_RENEWALS: u32 = 16;
/// Above any duration that a holder announces; assumed for a record that cannot be decoded.
const DURATION_MAX: Duration = Duration::from_secs(12);

/// The value in the store. Fields may be added.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    /// The master's name, for people.
    holder: String,
    /// Random for each start of the holder.
    incarnation: u64,
    duration_ms: u64,
}

/// One master's view of the lease.
pub(super) struct Lease {
    name: String,
    incarnation: u64,
    /// `None` while the key is absent.
    seen: Option<Seen>,
    slack: Duration,
    fast_renewals: u32,
    /// When the kernel will have removed the address that this master added last.
    address_gone: Option<Instant>,
}

struct Seen {
    revision: i64,
    is_own: bool,
    expires: Instant,
}

/// An attempt to acquire or renew the lease.
pub(super) struct Renewal {
    /// The mod revision to compare with.
    pub(super) expected: i64,
    pub(super) value: Vec<u8>,
    /// The address may be added until then, if the write succeeds.
    pub(super) deadline: Instant,
    pub(super) lifetime_seconds: u32,
}

impl Lease {
    pub(super) fn new(name: &str, incarnation: u64) -> Lease {
        Lease {
            name: name.to_string(),
            incarnation,
            seen: None,
            slack: SLACK_MIN,
            fast_renewals: 0,
            address_gone: None,
        }
    }

    /// Takes the key's mod revision and value, read before `now`. A stale read is safe, since writes compare.
    pub(super) fn observe(&mut self, stored: Option<(i64, &[u8])>, now: Instant) {
        if stored.map(|(revision, _)| revision) == self.seen.as_ref().map(|seen| seen.revision) {
            return;
        }
        self.seen = stored.map(|(revision, value)| {
            let record = serde_json::from_slice::<Record>(value).ok();
            let duration = record.as_ref().map_or(DURATION_MAX, |record| {
                Duration::from_millis(record.duration_ms).min(DURATION_MAX)
            });
            Seen {
                revision,
                is_own: record.is_some_and(|record| record.incarnation == self.incarnation),
                expires: now + duration,
            }
        });
    }

    /// The key's mod revision, if it names this master.
    pub(super) fn own_revision(&self) -> Option<i64> {
        let own = self.seen.as_ref().filter(|seen| seen.is_own);
        own.map(|seen| seen.revision)
    }

    /// The write to send now; `None` while another master's lease lasts.
    pub(super) fn renewal(&self, now: Instant) -> Option<Renewal> {
        let seen = self.seen.as_ref();
        if seen.is_some_and(|seen| !seen.is_own && now < seen.expires) {
            return None;
        }
        // The address outlives one late renewal, as far as other masters honour the duration.
        let longest = (DURATION_MAX - self.slack - EXPIRY_LAG).as_secs();
        let lifetime_seconds = ((RENEW_INTERVAL + 2 * self.slack).as_secs() + 1).min(longest);
        let duration = self.slack + Duration::from_secs(lifetime_seconds) + EXPIRY_LAG;
        // If the response is lost, the previous lifetime stays in force, and it may be the longer one.
        let remaining = self.address_gone.map(|gone| gone - now);
        let duration = duration.max(remaining.unwrap_or_default());
        let record = Record {
            holder: self.name.clone(),
            incarnation: self.incarnation,
            duration_ms: u64::try_from(duration.as_millis()).ok()? + 1,
        };
        Some(Renewal {
            expected: seen.map_or(0, |seen| seen.revision),
            value: serde_json::to_vec(&record).ok()?,
            deadline: now + self.slack,
            lifetime_seconds: u32::try_from(lifetime_seconds).ok()?,
        })
    }

    /// Takes the acknowledgement of a renewal; returns whether it came in time to add the address.
    pub(super) fn renewed(&mut self, renewal: &Renewal, revision: i64, now: Instant) -> bool {
        self.observe(Some((revision, &renewal.value)), now);
        if now > renewal.deadline {
            self.missed_deadline();
            return false;
        }
        let latency = self.slack.saturating_sub(renewal.deadline - now);
        self.fast_renewals = match latency < self.slack / 4 {
            true => self.fast_renewals + 1,
            false => 0,
        };
        if self.fast_renewals == FAST_RENEWALS {
            (self.slack, self.fast_renewals) = ((self.slack / 2).max(SLACK_MIN), 0);
        }
        let lifetime = Duration::from_secs(renewal.lifetime_seconds.into());
        let gone = renewal.deadline + lifetime + EXPIRY_LAG;
        self.address_gone = self.address_gone.max(Some(gone));
        true
    }

    /// Allows the next renewals more time.
    pub(super) fn missed_deadline(&mut self) {
        (self.slack, self.fast_renewals) = ((self.slack * 2).min(SLACK_MAX), 0);
    }
}

#[cfg(test)]
mod tests {
    use seams::{Rng, SeededRng};

    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn another_master_takes_over_only_after_the_announced_duration() {
        let start = Instant::now();
        let (holder, mut standby) = (Lease::new("a", 1), Lease::new("b", 2));
        let first = holder.renewal(start).unwrap();
        assert_eq!((first.expected, first.lifetime_seconds), (0, 1));
        standby.observe(Some((5, &first.value)), start);
        standby.observe(Some((5, &first.value)), start + 1500 * MILLISECOND);
        assert!(standby.renewal(start + 1500 * MILLISECOND).is_none());
        let takeover = standby.renewal(start + 1600 * MILLISECOND);
        assert_eq!(takeover.unwrap().expected, 5);
        standby.observe(None, start);
        assert!(standby.renewal(start).is_some(), "a released lease is free");
    }

    #[test]
    fn an_unreadable_record_is_not_an_absent_one() {
        let (start, mut lease) = (Instant::now(), Lease::new("a", 1));
        lease.observe(Some((5, b"\xff")), start);
        assert!(lease.renewal(start + DURATION_MAX / 2).is_none());
        assert!(lease.renewal(start + DURATION_MAX).is_some());
    }

    #[test]
    fn a_slow_store_lengthens_the_lease_instead_of_losing_the_address() {
        let (mut now, mut lease) = (Instant::now(), Lease::new("a", 1));
        let timely: Vec<bool> = (1..=5)
            .map(|revision| {
                let renewal = lease.renewal(now).unwrap();
                now += 700 * MILLISECOND;
                lease.renewed(&renewal, revision, now)
            })
            .collect();
        assert_eq!(timely, [false, false, true, true, true]);
        assert_eq!(lease.renewal(now).unwrap().lifetime_seconds, 2);
    }

    #[test]
    fn writes_of_four_seconds_keep_the_address() {
        let (now, mut lease) = (Instant::now(), Lease::new("a", 1));
        (0..10).for_each(|_| lease.missed_deadline());
        let (renewal, latency) = (lease.renewal(now).unwrap(), Duration::from_secs(4));
        assert!(lease.renewed(&renewal, 1, now + latency));
        assert!(Duration::from_secs(renewal.lifetime_seconds.into()) > RENEW_INTERVAL + latency);
        assert!(lease.address_gone.unwrap() < now + DURATION_MAX);
    }

    /// Three masters with random delays, lost responses and pauses; each address lives as long as it possibly can.
    #[test]
    fn addresses_never_overlap() {
        let rng = SeededRng::new(7);
        let delay = |scale: u64| Duration::from_millis(rng.below(scale));
        let mut now = Instant::now();
        let mut masters = [1, 2, 3].map(|id| (Lease::new("m", id), now, now));
        let (mut stored, mut moves, mut last): (Option<(i64, Vec<u8>)>, _, _) = (None, 0, 0);
        for revision in 1..100_000 {
            now += delay(60);
            let at = usize::try_from(rng.below(3)).unwrap();
            let (lease, wakes, gone) = &mut masters[at];
            if now < *wakes {
                continue;
            }
            lease.observe(stored.as_ref().map(|(at, value)| (*at, &value[..])), now);
            let Some(renewal) = lease.renewal(now) else {
                continue;
            };
            stored = Some((revision, renewal.value.clone()));
            let acknowledged = now + delay([20, 3000][usize::from(revision % 2000 < 500)]);
            *wakes = acknowledged + delay([300, 6000][usize::from(rng.below(8) == 0)]);
            if rng.below(5) > 0 && lease.renewed(&renewal, revision, acknowledged) {
                let lifetime = Duration::from_secs(renewal.lifetime_seconds.into());
                *gone = renewal.deadline + lifetime + EXPIRY_LAG;
                let holders = masters.iter().filter(|(_, _, gone)| *gone > now);
                assert_eq!(holders.count(), 1, "at revision {revision}");
                moves += usize::from(std::mem::replace(&mut last, at) != at);
            }
        }
        assert!(moves > 50, "the address moved only {moves} times");
    }
}
