//! One leader's observations, on the monotonic clock. A new leader starts every timer anew, so time without a control
//! plane counts against no machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::blockers::Blocker;
use super::plan::Decision;
use super::record::{Phase, Record};

#[derive(Default)]
pub(super) struct Tracker {
    pub machines: BTreeMap<String, MachineState>,
    pub pools: BTreeMap<String, PoolState>,
    /// The removals of the latest plans. No other removal proceeds.
    pub approved: BTreeMap<String, Decision>,
    /// Machines that had joined, and that the provider no longer lists.
    pub vanished: BTreeSet<String>,
    /// The next pass takes it.
    pub advice: Advice,
}

/// The result of an autoscaling run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Advice {
    /// The total number of machines, for the pools that should grow.
    pub wanted: BTreeMap<String, usize>,
    pub idle: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct MachineState {
    phase: Phase,
    pub unready: Timer,
    pub removing: Timer,
    pub deleted: Timer,
    pub underused: Timer,
    pub joined_at: Option<Instant>,
    /// The latest rejection of its removal.
    pub blocker: Option<(Blocker, Instant)>,
    /// Why its latest step failed. The work queue retries it with backoff.
    pub error: Option<String>,
}

#[derive(Default)]
pub(super) struct PoolState {
    pub stable: Timer,
    /// Consecutive rounds of machines that did not join.
    pub join_failures: u32,
    pub backoff_until: Option<Instant>,
    /// Why its plan could not be applied, and when.
    pub error: Option<(String, Instant)>,
}

/// Measures how long a condition has held without interruption.
#[derive(Default)]
pub(super) struct Timer(Option<Instant>);

impl Timer {
    pub(super) fn observe(&mut self, holds: bool) {
        self.0 = holds.then(|| self.0.unwrap_or_else(Instant::now));
    }

    pub(super) fn elapsed(&self) -> Option<Duration> {
        self.0.map(|since| since.elapsed())
    }
}

impl Tracker {
    pub(super) fn machine(&mut self, name: &str) -> &mut MachineState {
        self.machines.entry(name.to_string()).or_default()
    }

    pub(super) fn pool(&mut self, name: &str) -> &mut PoolState {
        self.pools.entry(name.to_string()).or_default()
    }

    /// After a failed pass, the caches may have been stale for any time.
    pub(super) fn reset(&mut self) {
        self.approved.clear();
        for machine in self.machines.values_mut() {
            machine.unready.observe(false);
        }
    }
}

impl MachineState {
    pub(super) fn observe(&mut self, record: &Record, is_ready: bool) {
        if std::mem::replace(&mut self.phase, record.phase) != record.phase {
            self.unready.observe(false);
        }
        self.unready.observe(!is_ready);
        self.removing.observe(record.removal.is_some());
        self.deleted.observe(record.phase == Phase::Deleted);
        if !is_ready || !record.is_active() {
            self.underused.observe(false);
        }
    }
}

impl PoolState {
    pub(super) fn is_backing_off(&self) -> bool {
        self.backoff_until > Some(Instant::now())
    }
}
