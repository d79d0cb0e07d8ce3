//! Which hosts are healthy, according to the injected faults. The cluster's own opinion does not count.

use std::collections::BTreeMap;
use std::time::Duration;

use super::event::{Impact, Requirements};

/// After its repair a host has this long to start and catch up. A server's first write ends that time.
pub(super) const RECOVERY: Duration = Duration::from_secs(20);
/// A witness takes no writes. It has this much longer than a server that was repaired with it.
const WITNESS_LAG: Duration = Duration::from_secs(3);

/// Times are those of the history.
pub(crate) struct Health {
    pub(super) servers: Vec<String>,
    witnesses: Vec<String>,
    nodes: Vec<String>,
    faults: BTreeMap<String, Impact>,
    /// The end of each repaired host's recovery.
    recovering: BTreeMap<String, Duration>,
    /// The last time at which a host was impaired, or there was no known healthy majority.
    excused_at: BTreeMap<String, Duration>,
    now: Duration,
}

impl Health {
    pub(crate) fn new(requirements: &Requirements, now: Duration) -> Health {
        Health {
            servers: requirements.servers.clone(),
            witnesses: requirements.witnesses.clone(),
            nodes: requirements.nodes.clone(),
            faults: BTreeMap::new(),
            recovering: BTreeMap::new(),
            excused_at: BTreeMap::new(),
            now,
        }
    }

    pub(super) fn advance(&mut self, now: Duration) {
        let hosts = self.members().chain(&self.nodes);
        let excused = hosts.filter(|host| !self.must_work(host));
        let excused = Vec::from_iter(excused.map(|host| (host.clone(), now)));
        self.excused_at.extend(excused);
        self.recovering.retain(|_, end| *end > now);
        self.now = now;
    }

    pub(crate) fn strike(&mut self, fault: String, impact: Impact) {
        self.faults.insert(fault, impact);
    }

    pub(super) fn repair(&mut self, fault: &str) {
        let hosts = match self.faults.remove(fault) {
            Some(Impact::Hosts(hosts)) => hosts,
            Some(Impact::Server(server)) => vec![server],
            Some(Impact::SomeMinority) => self.members().cloned().collect(),
            Some(Impact::Everything) => self.members().chain(&self.nodes).cloned().collect(),
            Some(Impact::Slowdown) | None => Vec::new(),
        };
        let end = self.now + RECOVERY;
        self.recovering
            .extend(hosts.into_iter().map(|host| (host, end)));
    }

    pub(super) fn end_recovery(&mut self, server: &str) {
        let Some(end) = self.recovering.remove(server) else {
            return;
        };
        for witness in &self.witnesses {
            if let Some(own) = self.recovering.get_mut(witness).filter(|own| **own == end) {
                *own = end.min(self.now + WITNESS_LAG);
            }
        }
    }

    pub(crate) fn affects_members(&self, impact: &Impact) -> bool {
        !matches!(impact, Impact::Hosts(hosts) if hosts.iter().all(|host| self.nodes.contains(host)))
    }

    pub(super) fn affects_healthy_members(&self, impact: &Impact) -> bool {
        let Impact::Hosts(hosts) = impact else {
            return true;
        };
        self.members()
            .any(|one| hosts.contains(one) && !self.is_impaired(one))
    }

    pub(super) fn active_faults(&self) -> Vec<&str> {
        self.faults.keys().map(String::as_str).collect()
    }

    pub(super) fn is_slow(&self) -> bool {
        self.count(&Impact::Slowdown) > 0
    }

    pub(super) fn has_majority(&self) -> bool {
        let impaired = self.members().filter(|one| self.is_impaired(one)).count();
        match self.count(&Impact::SomeMinority) {
            0 => impaired == 0 || impaired * 2 < self.members().count(),
            1 => impaired == 0,
            _ => false,
        }
    }

    /// Whether a majority and a server are known to remain after the loss of any further member.
    pub(crate) fn has_spare(&self) -> bool {
        let is_healthy = |host: &&String| !self.is_impaired(host);
        let healthy = self.members().filter(is_healthy).count();
        self.is_known()
            && healthy > self.members().count() / 2 + 1
            && self.servers.iter().filter(is_healthy).count() > 1
    }

    /// Whether the impaired members can be named.
    pub(super) fn is_known(&self) -> bool {
        !self.servers.is_empty() && self.count(&Impact::SomeMinority) == 0
    }

    /// Whether a host is known to be healthy, and so is a majority.
    pub(super) fn must_work(&self, host: &str) -> bool {
        let is_excused = self
            .faults
            .values()
            .any(|one| matches!(one, Impact::Server(server) if server == host));
        self.is_known() && self.has_majority() && !self.is_impaired(host) && !is_excused
    }

    /// Whether [`Health::must_work`] has held for this long.
    pub(super) fn had_to_work_for(&self, host: &str, time: Duration) -> bool {
        let excused_at = self.excused_at.get(host);
        excused_at.is_none_or(|at| self.now.saturating_sub(*at) > time)
    }

    fn is_impaired(&self, host: &str) -> bool {
        let hits = |impact: &Impact| match impact {
            Impact::Hosts(hosts) => hosts.iter().any(|one| one == host),
            Impact::Everything => true,
            Impact::Server(_) | Impact::SomeMinority | Impact::Slowdown => false,
        };
        self.recovering.contains_key(host) || self.faults.values().any(hits)
    }

    fn members(&self) -> impl Iterator<Item = &String> {
        self.servers.iter().chain(&self.witnesses)
    }

    fn count(&self, impact: &Impact) -> usize {
        self.faults.values().filter(|one| *one == impact).count()
    }
}
