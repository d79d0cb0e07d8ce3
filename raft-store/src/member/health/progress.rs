//! The one view of progress: which entries wait at which step, and for how long.
//!
//! A member is alive if its pending entries commit. The stall that `status` and takeovers go by, the watchdog's
//! symptoms, the bridge, the hint about silent members and the leases' clock all follow from these samples.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::backlog::Backlog;
use crate::consensus::election::leading;
use crate::member::Member;

const INTERVAL: Duration = Duration::from_millis(250);
/// The least time without progress that counts as standing still.
pub(super) const STANDSTILL_MIN: Duration = Duration::from_secs(1);
/// A follower gets longer than the leader: a wrong verdict moves the control plane's Leases.
const FOLLOWER_FACTOR: u32 = 3;

/// The latest sample.
#[derive(Debug, Default)]
pub(in crate::member) struct Progress {
    /// Entries are late to commit, or to arrive at this follower; or calls between it and the leader stall.
    pub(in crate::member) is_replication_late: bool,
    /// Committed entries are late to be applied.
    pub(in crate::member) is_apply_late: bool,
    /// On the leader: the members that have stopped acknowledging what a majority commits.
    pub(in crate::member) stalled: BTreeSet<u64>,
}

impl Member {
    pub(in crate::member) fn progress(&self) -> tokio::sync::watch::Ref<'_, Progress> {
        self.0.progress.borrow()
    }

    /// Returns once there is a new sample.
    pub(super) async fn next_sample(&self) {
        // This member holds the sender.
        _ = self.0.progress.subscribe().changed().await;
    }

    /// Whether entries are expected to wait here: it catches up, is paused or is being repaired.
    pub(super) fn is_expected_to_lag(&self) -> bool {
        let is_catching_up = !self.consensus().is_leader() && !*self.0.recovered.borrow();
        is_catching_up || self.is_paused() || self.is_quarantined()
    }
}

/// Runs until it is dropped.
pub(in crate::member) async fn run(member: Member) {
    let consensus = member.consensus();
    let (mut own, mut led) = (OwnBacklogs::default(), None);
    let (mut term, mut committed) = (member.term(), member.committed_index());
    loop {
        sleep(member.seams().clock.until_tick(INTERVAL)).await;
        let log = Indexes::of(&member);
        if std::mem::replace(&mut term, member.term()) != term {
            (own, led) = (OwnBacklogs::default(), None);
        }
        let has_committed = std::mem::replace(&mut committed, log.committed) != log.committed;
        consensus.note_progress(has_committed, log.last > log.committed);

        let mut progress = own.sample(&member, log);
        match consensus.is_leader() {
            true => {
                let led = led.get_or_insert_with(|| LeaderBacklogs::new(log.now));
                led.suspend_leases(&member, log);
                progress.stalled = led.stalled_followers(&member, log);
            }
            false => led = None,
        }
        member.0.progress.send_replace(progress);
    }
}

#[derive(Clone, Copy)]
struct Indexes {
    now: Instant,
    applied: u64,
    committed: u64,
    last: u64,
}

impl Indexes {
    fn of(member: &Member) -> Self {
        Self {
            now: Instant::now(),
            applied: member.applied_index(),
            committed: member.committed_index(),
            last: member.0.wal.last().map_or(0, |at| at.index),
        }
    }
}

#[derive(Default)]
struct OwnBacklogs {
    replication: Backlog,
    apply: Backlog,
}

impl OwnBacklogs {
    fn sample(&mut self, member: &Member, log: Indexes) -> Progress {
        if member.is_expected_to_lag() {
            *self = Self::default();
            return Progress::default();
        }
        let consensus = member.consensus();
        let (reached, target) = match consensus.is_leader() {
            true => (log.committed, log.last),
            false => (log.last, consensus.contact.leader_commit()),
        };
        let replication = self.replication.age(reached, target, log.now);
        let apply = self.apply.age(log.applied, log.committed, log.now);
        let is_installing = member.metrics().snapshot_applying.get() > 0;
        Progress {
            is_replication_late: replication >= consensus.stall_threshold()
                || consensus.contact.has_stalled_calls(),
            is_apply_late: apply >= member.election_timeout() && !is_installing,
            stalled: BTreeSet::new(),
        }
    }
}

struct LeaderBacklogs {
    /// From the end of the log to the applied state.
    own: Backlog,
    followers: BTreeMap<u64, Backlog>,
    /// Up to when outages are taken off the leases' time.
    discounted: Instant,
}

impl LeaderBacklogs {
    fn new(now: Instant) -> Self {
        Self {
            own: Backlog::default(),
            followers: BTreeMap::new(),
            discounted: now,
        }
    }

    /// Stops the leases' clock while nobody can renew one.
    fn suspend_leases(&mut self, member: &Member, log: Indexes) {
        let standstill = Some(self.own.stall(log.applied, log.last, log.now))
            .filter(|age| *age >= standstill_limit(member));
        let silence = Some(leading::silence(member.consensus()))
            .filter(|age| *age >= member.election_timeout());
        let quarantine = member.is_quarantined().then_some(INTERVAL);
        if let Some(outage) = standstill.max(silence).max(quarantine) {
            let lessor = &member.0.lessor;
            lessor.discount(outage.min(log.now - self.discounted));
            self.discounted = log.now;
        }
    }

    fn stalled_followers(&mut self, member: &Member, log: Indexes) -> BTreeSet<u64> {
        let (consensus, limit) = (member.consensus(), standstill_limit(member));
        let membership = consensus.membership();
        self.followers
            .retain(|id, _| membership.get_node(id).is_some());
        let ids = membership.nodes().map(|(id, _)| *id);
        let is_stalled = |id: &u64| {
            let matched = consensus.matched_by(*id).unwrap_or(0);
            let backlog = self.followers.entry(*id).or_default();
            backlog.stall(matched, log.committed, log.now) >= limit * FOLLOWER_FACTOR
        };
        let others = ids.filter(|id| *id != member.id());
        others.filter(is_stalled).collect()
    }
}

fn standstill_limit(member: &Member) -> Duration {
    STANDSTILL_MIN.max(member.consensus().stall_threshold() * 2)
}
