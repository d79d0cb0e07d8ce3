//! How long each node has been silent, that is, has neither renewed its Lease nor posted its status.
//!
//! Heartbeats are dated when they arrive, on the monotonic clock. Two rules keep the control plane's own faults from
//! counting against nodes: time stops while no Lease at all is written, and the grace period grows while the renewals
//! that do arrive are late.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use client::View as _;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::time::Instant;

use crate::node::Node;

/// The grace period of a node that has never posted its status.
const STARTUP_GRACE: Duration = Duration::from_secs(60);
/// The least that a process waits for a node that it has just found: two renewals. It covers wrong wall clocks.
const FIRST_GRACE_MIN: Duration = Duration::from_secs(20);
/// The kubelet's default. It renews its Lease four times per duration.
const LEASE_DURATION: Duration = Duration::from_secs(40);
/// How much of a gap between Lease writes counts. Leaders renew theirs every 2 s, and API servers every 4 s.
const GAP_MAX: Duration = Duration::from_secs(5);
/// The number of recent renewals, of any nodes, whose median delay extends the grace period.
const DELAY_SAMPLES: usize = 64;
/// Bounds the extension, since nodes that return from a long outage also look late.
const EXTENSION_MAX: Duration = Duration::from_secs(300);

/// The last heartbeats of all nodes.
pub(crate) struct Heartbeats {
    grace: Duration,
    /// The time for which the control plane had been available at `last_progress`. Heartbeats are dated with it.
    uptime: Duration,
    last_progress: Instant,
    nodes: HashMap<String, Record>,
    delays: VecDeque<Duration>,
}

#[derive(Default)]
struct Record {
    /// The uptime at the last heartbeat, or when the node was found.
    heard: Duration,
    /// The estimated silence before the node was found; zero once a heartbeat has arrived.
    inherited: Option<Duration>,
    /// The heartbeat time of the condition Ready, once the Node was seen.
    status: Option<Option<Time>>,
    /// The Lease's `renewTime`, and the uptime at which it arrived.
    renewal: Option<(Timestamp, Duration)>,
}

impl Record {
    /// `is_first` is set for a value that was merely found, and so may be old.
    fn hear(&mut self, uptime: Duration, is_first: bool) {
        self.heard = uptime;
        if !is_first || self.inherited.is_some() {
            self.inherited = Some(Duration::ZERO);
        }
    }
}

impl Heartbeats {
    pub(crate) fn new(grace: Duration, now: Instant) -> Self {
        Self {
            grace,
            uptime: Duration::ZERO,
            last_progress: now,
            nodes: HashMap::new(),
            delays: VecDeque::new(),
        }
    }

    /// Records evidence that Leases can be written.
    pub(crate) fn record_progress(&mut self, now: Instant) {
        self.uptime = self.uptime_at(now);
        self.last_progress = self.last_progress.max(now);
    }

    pub(crate) fn record_node(&mut self, node: &Node, now: Instant) {
        let uptime = self.uptime_at(now);
        let record = self.nodes.entry(node.name().to_owned()).or_default();
        let ready = node.condition("Ready");
        let status = Some(ready.and_then(|ready| ready.last_heartbeat_time.clone()));
        if record.status != status {
            record.hear(uptime, record.status.is_none());
            record.status = status;
        }
    }

    /// Records a node's Lease. Any other `renewTime` is a renewal, since the node's clock can step back. Returns the
    /// delay of a renewal: the time by which it came later than half of the Lease's duration.
    pub(crate) fn record_lease(&mut self, lease: &Lease, now: Instant) -> Option<Duration> {
        let spec = lease.spec.as_ref()?;
        let (renewed, uptime) = (spec.renew_time.as_ref()?.0, self.uptime_at(now));
        let record = self.nodes.entry(lease.name().to_owned()).or_default();
        if record.renewal.is_some_and(|(known, _)| known == renewed) {
            return None;
        }
        let previous = record.renewal.replace((renewed, uptime));
        record.hear(uptime, previous.is_none());
        let seconds = spec
            .lease_duration_seconds
            .and_then(|seconds| u64::try_from(seconds).ok());
        let duration = seconds.map_or(LEASE_DURATION, Duration::from_secs);
        Some(uptime.saturating_sub(previous?.1 + duration / 2))
    }

    /// Records the delay of a renewal that is known to be the node's next one.
    pub(crate) fn record_delay(&mut self, delay: Duration) {
        if self.delays.len() == DELAY_SAMPLES {
            self.delays.pop_front();
        }
        self.delays.push_back(delay);
    }

    pub(crate) fn remove_node(&mut self, name: &str) {
        self.nodes.remove(name);
    }

    /// Forgets a Lease that has no Node.
    pub(crate) fn remove_lease(&mut self, name: &str) {
        if self.nodes.get(name).is_some_and(|one| one.status.is_none()) {
            self.nodes.remove(name);
        }
    }

    /// Estimates, once, the earlier silence of nodes that have sent no heartbeat since this process started: the time
    /// by which a Lease is older than the median of all. The median stands still during an outage of the API.
    pub(crate) fn inherit_silence<'a>(
        &mut self,
        nodes: impl Iterator<Item = &'a Node>,
        wall: Timestamp,
        now: Instant,
    ) {
        let renewals = self.nodes.values().filter_map(|one| Some(one.renewal?.0));
        let mut renewals: Vec<_> = renewals.collect();
        renewals.sort_unstable();
        let median = renewals.get(renewals.len() / 2);
        let median = median.map_or(wall, |median| wall.min(*median));
        let between =
            |from, to: Timestamp| Duration::try_from(to.duration_since(from)).unwrap_or_default();
        let uptime = self.uptime_at(now);
        for node in nodes {
            let most = self.grace_of(node).saturating_sub(FIRST_GRACE_MIN);
            let Some(record) = self.nodes.get_mut(node.name()) else {
                continue;
            };
            let silence = match (record.renewal, &node.metadata.creation_timestamp) {
                (Some((renewed, _)), _) => {
                    between(renewed, median).saturating_sub(LEASE_DURATION / 4)
                }
                (None, Some(created)) if node.condition("Ready").is_none() => {
                    between(created.0, wall)
                }
                (None, _) => Duration::ZERO,
            };
            let observed = uptime.saturating_sub(record.heard);
            record
                .inherited
                .get_or_insert(silence.saturating_sub(observed).min(most));
        }
    }

    /// Starts the grace period of all nodes anew.
    pub(crate) fn reset(&mut self, now: Instant) {
        let uptime = self.uptime_at(now);
        for record in self.nodes.values_mut() {
            record.hear(uptime, false);
        }
    }

    /// Whether a node's grace period has passed.
    pub(crate) fn is_overdue(&self, node: &Node, now: Instant) -> bool {
        self.nodes.get(node.name()).is_some_and(|record| {
            let observed = self.uptime_at(now).saturating_sub(record.heard);
            let silence = observed + record.inherited.unwrap_or_default();
            let excess = silence.checked_sub(self.grace_of(node));
            excess.is_some_and(|excess| excess > self.extension())
        })
    }

    fn grace_of(&self, node: &Node) -> Duration {
        node.condition("Ready")
            .map_or(STARTUP_GRACE, |_| self.grace)
    }

    /// Twice the median delay. Dead nodes renew nothing, so they extend nothing, however many they are.
    fn extension(&self) -> Duration {
        let mut delays = Vec::from(self.delays.clone());
        delays.sort_unstable();
        let median = delays.get(delays.len().saturating_sub(1) / 2);
        median.map_or(Duration::ZERO, |delay| (*delay * 2).min(EXTENSION_MAX))
    }

    fn uptime_at(&self, now: Instant) -> Duration {
        self.uptime + (now - self.last_progress).min(GAP_MAX)
    }
}
