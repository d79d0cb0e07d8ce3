//! Impairments: faults with which a member runs, but should not lead.
//!
//! An impairment is relative to a healthy majority of the voters, so a condition that all share is none. An impaired
//! member still votes and replicates. It resigns, campaigns last, and is no target of a transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use seams::lock;
use tokio::time::Instant;

use crate::consensus::election::condition::APPLY_IMPAIRMENT;
use crate::member::Member;

/// Behind a slow link, a member passes a test now and then. For this long, its lag is still taken for its own fault.
const NETWORK_DOUBT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::member) enum Impairment {
    Disk,
    Apply,
    Network,
    Clock,
}

impl Impairment {
    const ALL: [Self; 4] = [Self::Disk, Self::Apply, Self::Network, Self::Clock];

    /// Its name in metrics, logs and probes.
    pub(in crate::member) fn label(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Apply => APPLY_IMPAIRMENT,
            Self::Network => "network",
            Self::Clock => "clock",
        }
    }
}

#[derive(Default)]
pub(in crate::member) struct Impairments {
    /// With a description for the operator.
    own: Mutex<BTreeMap<Impairment, String>>,
    /// The labels that each connected peer reported last.
    peers: Mutex<BTreeMap<u64, Vec<String>>>,
    /// When each peer last reported that its network is impaired.
    bad_networks: Mutex<BTreeMap<u64, Instant>>,
}

impl Impairments {
    pub(in crate::member) fn has(&self, impairment: Impairment) -> bool {
        lock(&self.own).contains_key(&impairment)
    }

    pub(in crate::member) fn labels(&self) -> Vec<String> {
        lock(&self.own)
            .keys()
            .map(|one| one.label().to_owned())
            .collect()
    }

    pub(in crate::member) fn record_peer(&self, id: u64, labels: &[String]) {
        lock(&self.peers).insert(id, labels.to_vec());
        let mut bad_networks = lock(&self.bad_networks);
        bad_networks.retain(|_, at| at.elapsed() < NETWORK_DOUBT);
        if labels.iter().any(|one| one == Impairment::Network.label()) {
            bad_networks.insert(id, Instant::now());
        }
    }

    /// Whether a peer's own network is, or just was, impaired. Another leader would reach it no better.
    pub(in crate::member) fn has_bad_network(&self, id: u64) -> bool {
        lock(&self.bad_networks).contains_key(&id)
    }

    /// The labels that a connected peer reports.
    pub(in crate::member) fn of_peer(&self, id: u64) -> Vec<String> {
        lock(&self.peers).get(&id).cloned().unwrap_or_default()
    }

    pub(in crate::member) fn is_reported_by(&self, id: u64) -> bool {
        !self.of_peer(id).is_empty()
    }

    pub(in crate::member) fn retain_peers(&self, connected: &BTreeSet<u64>) {
        lock(&self.peers).retain(|id, _| connected.contains(id));
    }
}

impl Member {
    /// Whether this member's disk, apply, network or clock is much worse than a majority's.
    pub fn is_impaired(&self) -> bool {
        !lock(&self.0.impairments.own).is_empty()
    }

    /// Names this member and its impairments, if it has any.
    pub fn impairment_report(&self) -> Option<String> {
        let own = lock(&self.0.impairments.own);
        let details: Vec<&str> = own.values().map(String::as_str).collect();
        (!own.is_empty())
            .then(|| format!("member {} is impaired: {}", self.name(), details.join("; ")))
    }

    /// The names of the peers that report an impairment.
    pub fn impaired_peers(&self) -> BTreeSet<String> {
        self.peers_with(|_| true)
    }

    /// Those of them that may be unable to write.
    pub(in crate::member) fn stalled_peers(&self) -> BTreeSet<String> {
        self.peers_with(|label| label != Impairment::Clock.label())
    }

    fn peers_with(&self, counts: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let peers = lock(&self.0.impairments.peers);
        let impaired = peers
            .iter()
            .filter(|(_, labels)| labels.iter().any(|label| counts(label)));
        let name = |id| Some(self.consensus().membership().get_node(id)?.name.clone());
        impaired.filter_map(|(id, _)| name(id)).collect()
    }

    pub(in crate::member) fn set_impairment(&self, impairment: Impairment, detail: String) {
        let mut own = lock(&self.0.impairments.own);
        let is_new = own.insert(impairment, detail.clone()).is_none();
        self.consensus().set_impaired(true);
        drop(own);
        if is_new {
            let (name, reason) = (self.name(), impairment.label());
            tracing::warn!(name, reason, detail, "member is impaired");
        }
    }

    pub(in crate::member) fn clear_impairment(&self, impairment: Impairment) {
        let mut own = lock(&self.0.impairments.own);
        let was_set = own.remove(&impairment).is_some();
        self.consensus().set_impaired(!own.is_empty());
        drop(own);
        if was_set {
            let (name, reason) = (self.name(), impairment.label());
            tracing::info!(name, reason, "member is no longer impaired");
        }
    }

    pub(in crate::member) fn refresh_impairment_metric(&self) {
        for impairment in Impairment::ALL {
            let value = self.0.impairments.has(impairment).into();
            let labels = [("reason", impairment.label())];
            self.metrics().impaired.get_or_create(&labels).set(value);
        }
    }
}
