//! Watches this member's progress, and gives up its leadership if it is impaired.
//!
//! A delay is only a symptom: it starts a self-test, which compares this member with its peers. A member without
//! symptoms sends and writes nothing for this.

use std::time::Duration;

use futures::future::join_all;
use seams::Backoff;
use tokio::time::{Instant, sleep};

use super::impairment::Impairment;
use super::self_test::{Grace, Resource, Verdict};
use crate::member::Member;
use crate::position::LogPosition;

/// The pause after a test is this multiple of its duration, within bounds: tests add to the load on what is slow.
const PAUSE_FACTOR: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Each false alarm quadruples the time that a test may take, up to this limit.
const TEST_TIME_MAX: Duration = Duration::from_secs(30);
/// A test that makes no progress gets at most this many election timeouts, whatever the false alarms.
const STALL_TIMEOUTS_MAX: u32 = 4;
/// The pause before slow disks are compared again, since the peers' may have recovered.
const SLOW_DISKS_PAUSE: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_secs(120));
const FALSE_ALARM_MEMORY: Duration = Duration::from_secs(600);
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(in crate::member) async fn run(member: Member) {
    let resources = Resource::ALL.map(|resource| watch(&member, resource));
    tokio::join!(join_all(resources), watch_clock(&member));
}

async fn watch(member: &Member, resource: Resource) {
    let mut slow_disks = None::<SlowDisks>;
    let (mut as_leader, mut as_follower) = (Alarms::default(), Alarms::default());
    // An impairment counts for the role in which it began.
    let mut is_leader = false;
    let (mut term, mut next_test) = (member.term(), Instant::now());
    loop {
        member.next_sample().await;
        let now = Instant::now();
        if member.term() != term {
            (term, next_test) = (member.term(), now);
        }
        let is_impaired = member.0.impairments.has(resource.impairment());
        if !has_symptom(member, resource) && !is_impaired {
            slow_disks = None;
            continue;
        }
        let is_explained = slow_disks
            .as_ref()
            .is_some_and(|known| known.explains(member, now));
        if is_explained || now < next_test {
            continue;
        }
        if !is_impaired {
            is_leader = member.consensus().is_leader();
        }
        let alarms = if is_leader {
            &mut as_leader
        } else {
            &mut as_follower
        };
        let grace = alarms.grace(member.config().timings.election_max, now);
        let verdict = member.compare_with_peers(resource, grace).await;
        let has_disk_passed = resource == Resource::Disk && matches!(verdict, Verdict::Passed);
        slow_disks = has_disk_passed.then(|| SlowDisks::new(member, slow_disks));
        next_test = Instant::now() + (now.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        match verdict {
            Verdict::Passed => {
                alarms.passed(now);
                member.clear_impairment(resource.impairment());
            }
            Verdict::SlowerThan(healthy) => {
                alarms.failed();
                member.set_impairment(resource.impairment(), describe(resource).to_owned());
                resign(member, resource, &healthy).await;
            }
            Verdict::Unknown => {}
        }
    }
}

async fn watch_clock(member: &Member) {
    loop {
        sleep(member.seams().clock.until_tick(CLOCK_POLL_INTERVAL)).await;
        if member.0.impairments.has(Impairment::Clock) && may_resign(member) {
            member.hand_over().await;
        }
    }
}

fn has_symptom(member: &Member, resource: Resource) -> bool {
    match resource {
        // Followers commit without the leader's disk, so there is time to sit out a short stall.
        Resource::Disk => {
            member.0.wal.timing().slow_for() >= member.election_timeout() * 2
                && !member.is_expected_to_lag()
        }
        Resource::Apply => member.progress().is_apply_late,
        Resource::Network => member.progress().is_replication_late,
    }
}

fn describe(resource: Resource) -> &'static str {
    match resource {
        Resource::Disk => "its disk hangs, or syncs much more slowly than its peers'",
        Resource::Apply => "it is stuck or slow at applying entries that its peers have applied",
        Resource::Network => {
            "its network drops or delays large packets or new connections (check the MTU)"
        }
    }
}

fn may_resign(member: &Member) -> bool {
    #[cfg(feature = "mutants")]
    if member.config().mutants.impaired_leader_stays {
        return false;
    }
    member.consensus().is_leader()
}

async fn resign(member: &Member, resource: Resource, healthy: &[u64]) {
    if !may_resign(member) {
        return;
    }
    let mut successors = healthy.to_vec();
    successors
        .sort_by_cached_key(|id| (member.0.placements.is_witness(*id), member.leader_rank(*id)));
    member
        .consensus()
        .resign(&successors, resource == Resource::Disk)
        .await;
}

/// A disk test that passed although syncs are slow: the peers' disks are no better.
#[derive(Clone, Copy)]
struct SlowDisks {
    tested: Instant,
    pause: Duration,
    sync: Duration,
    last_entry: Option<LogPosition>,
}

impl SlowDisks {
    fn new(member: &Member, previous: Option<Self>) -> Self {
        Self {
            tested: Instant::now(),
            pause: SLOW_DISKS_PAUSE.after(previous.map_or(Duration::ZERO, |known| known.pause)),
            sync: member.0.wal.timing().latest(),
            last_entry: member.0.wal.last(),
        }
    }

    /// Whether the result still stands. The tests' own slow syncs are no reason for another test.
    fn explains(&self, member: &Member, now: Instant) -> bool {
        let timing = member.0.wal.timing();
        let sync = timing.busy_for().unwrap_or_default().max(timing.latest());
        let is_due = now - self.tested >= self.pause && member.0.wal.last() != self.last_entry;
        sync <= self.sync * 2 && !is_due
    }
}

/// Counts false alarms: impairments that were gone at the next test. The load of leading may have caused them, and
/// leadership would then go round.
#[derive(Default)]
struct Alarms {
    consecutive_failures: u32,
    /// Their number, and the time of the latest.
    false_alarms: Option<(u32, Instant)>,
}

impl Alarms {
    fn failed(&mut self) {
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
    }

    fn passed(&mut self, now: Instant) {
        if std::mem::take(&mut self.consecutive_failures) == 1 {
            self.false_alarms = Some((self.recent(now) + 1, now));
        }
    }

    fn recent(&self, now: Instant) -> u32 {
        let recent = self
            .false_alarms
            .filter(|(_, at)| now - *at < FALSE_ALARM_MEMORY);
        recent.map_or(0, |(count, _)| count)
    }

    /// The time that the next test may take in any case.
    fn grace(&self, least: Duration, now: Instant) -> Grace {
        let total = Backoff::new(least, TEST_TIME_MAX).nth(self.recent(now) * 2);
        let step = total.min(least * STALL_TIMEOUTS_MAX);
        Grace { total, step }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_false_alarms_make_tests_more_lenient() {
        let (mut alarms, now) = (Alarms::default(), Instant::now());
        for (failures, seconds) in [(0, 1), (2, 1), (1, 4), (1, 16), (1, 30)] {
            (0..failures).for_each(|_| alarms.failed());
            alarms.passed(now);
            let (total, step) = (SECOND * seconds, SECOND * seconds.min(4));
            assert_eq!(alarms.grace(SECOND, now), Grace { total, step });
        }
        assert_eq!(alarms.grace(SECOND, now + FALSE_ALARM_MEMORY).total, SECOND);
    }
}
