//! The node's pods on the pod network, as their workers report them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use network_policy::{Endpoint, Labels};
use node_base::spec::{PodExt, is_static};

use super::gate::Candidate;

/// The state of a pod after a sync of its worker.
pub struct PodUpdate<'a> {
    /// The pod as its worker has it.
    pub pod: &'a Pod,
    /// The pod, or its mirror, in the API.
    pub stored: Option<&'a Pod>,
    /// The ID and addresses of its ready sandbox. `None` keeps the last one until it is withdrawn.
    pub sandbox: Option<(&'a str, &'a [IpAddr])>,
    /// One of its containers has started, in any sandbox.
    pub has_run: bool,
    /// All its containers and sandboxes have stopped for good.
    pub is_stopped: bool,
}

#[derive(Default)]
pub(super) struct Pods {
    /// Counts the changes that affect the rules.
    generation: u64,
    by_uid: BTreeMap<String, Tracked>,
}

#[derive(Default)]
struct Tracked {
    candidate: Candidate,
    /// The generation at which its sandbox appeared.
    since: u64,
    /// `None` before the first sandbox, and after a withdrawal.
    endpoint: Option<Endpoint>,
}

impl Pods {
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns whether anything has changed.
    pub(super) fn track(&mut self, update: &PodUpdate<'_>) -> bool {
        let pod = update.pod;
        if update.is_stopped || pod.is_host_network() {
            let had_rules = self
                .by_uid
                .remove(pod.uid())
                .is_some_and(|it| it.endpoint.is_some());
            self.generation += u64::from(had_rules);
            return had_rules;
        }
        let tracked = self.by_uid.entry(pod.uid().into()).or_default();
        let before = tracked.candidate.clone();
        tracked.update_endpoint(update, self.generation + 1);
        if let Some(stored) = update.stored {
            tracked.update_revisions(stored);
        }
        tracked.candidate.is_static = is_static(pod);
        tracked.candidate.has_run = update.has_run;
        self.generation = self.generation.max(tracked.candidate.generation);
        tracked.candidate != before
    }

    /// Takes a sandbox out for good. Returns those of its addresses that no other pod has.
    pub(super) fn withdraw(&mut self, uid: &str, sandbox_id: &str) -> Option<Vec<IpAddr>> {
        let tracked = self
            .by_uid
            .get_mut(uid)
            .filter(|it| it.candidate.sandbox_id == sandbox_id)?;
        let mut addresses = tracked.endpoint.take()?.addresses;
        addresses.retain(|address| !self.has_address(address));
        self.generation += 1;
        Some(addresses)
    }

    pub(super) fn has_address(&self, address: &IpAddr) -> bool {
        let mut endpoints = self.by_uid.values().filter_map(|it| it.endpoint.as_ref());
        endpoints.any(|endpoint| endpoint.addresses.contains(address))
    }

    pub(super) fn candidate(&self, uid: &str) -> Option<Candidate> {
        let tracked = self.by_uid.get(uid).filter(|it| it.endpoint.is_some())?;
        Some(tracked.candidate.clone())
    }

    /// By sandbox ID. Another CRI client may have stopped a sandbox, so the newest with an address wins.
    pub(super) fn endpoints(&self) -> BTreeMap<String, Endpoint> {
        let mut all: Vec<&Tracked> = self.by_uid.values().collect();
        all.sort_by_key(|it| Reverse(it.since));
        let mut taken = BTreeSet::new();
        let owners = all.into_iter().filter_map(|tracked| {
            let endpoint = tracked.endpoint.as_ref()?;
            let is_owner = endpoint
                .addresses
                .iter()
                .all(|address| taken.insert(*address));
            is_owner.then(|| (tracked.candidate.sandbox_id.clone(), endpoint.clone()))
        });
        owners.collect()
    }
}

impl Tracked {
    fn update_endpoint(&mut self, update: &PodUpdate<'_>, generation: u64) {
        let (candidate, none) = (&mut self.candidate, Labels::new());
        let labels = update.pod.metadata.labels.as_ref().unwrap_or(&none);
        match (update.sandbox, &mut self.endpoint) {
            (Some((id, addresses)), slot) if id != candidate.sandbox_id => {
                *slot = endpoint(update.pod, addresses);
                self.since = generation;
                candidate.sandbox_id = id.into();
                candidate.published = None;
            }
            (_, Some(endpoint)) if endpoint.labels != *labels => endpoint.labels.clone_from(labels),
            _ => return,
        }
        candidate.generation = generation;
    }

    /// Keeps the lowest versions, since a restore of the store may lower them.
    fn update_revisions(&mut self, stored: &Pod) {
        let lowest = |known: Option<u64>| Some(stored.version().min(known.unwrap_or(u64::MAX)));
        self.candidate.revision = lowest(self.candidate.revision);
        let shown = stored
            .status
            .as_ref()
            .and_then(|it| it.pod_ip.as_ref()?.parse::<IpAddr>().ok());
        if let (Some(address), Some(endpoint)) = (shown, &self.endpoint)
            && endpoint.addresses.contains(&address)
        {
            self.candidate.published = lowest(self.candidate.published);
        }
    }
}

/// Uses the masters' parser, so that both agree on named ports. The status is left out: a pod with
/// a terminal phase may still run.
fn endpoint(pod: &Pod, addresses: &[IpAddr]) -> Option<Endpoint> {
    let json = serde_json::to_vec(&Pod {
        status: None,
        ..pod.clone()
    })
    .ok()?;
    let endpoint = Endpoint::from_pod(&api::codec::json::parse(json).ok()?)?;
    Some(Endpoint {
        addresses: addresses.to_vec(),
        ..endpoint
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    fn pod(uid: &str, version: u64, app: &str, shown: &str) -> Pod {
        let metadata =
            json!({"uid": uid, "resourceVersion": version.to_string(), "labels": {"app": app}});
        client::from_value(json!({"metadata": metadata, "status": {"podIP": shown}})).unwrap()
    }

    fn track(pods: &mut Pods, pod: &Pod, sandbox: Option<&str>) -> bool {
        pods.track(&PodUpdate {
            pod,
            stored: Some(pod),
            sandbox: sandbox.map(|id| (id, &[ADDRESS][..])),
            has_run: false,
            is_stopped: false,
        })
    }

    #[test]
    fn only_sandboxes_and_labels_change_the_rules() {
        let mut pods = Pods::default();
        track(&mut pods, &pod("a", 5, "web", ""), None);
        assert_eq!(pods.candidate("a"), None);
        track(&mut pods, &pod("a", 6, "web", "10.0.0.9"), Some("s"));
        assert!(track(&mut pods, &pod("a", 7, "web", "10.0.0.2"), Some("s")));
        assert!(!track(&mut pods, &pod("a", 8, "web", "10.0.0.2"), None));
        let found = pods.candidate("a").unwrap();
        assert_eq!(
            (found.generation, found.revision, found.published),
            (1, Some(5), Some(7))
        );
        track(&mut pods, &pod("a", 9, "db", "10.0.0.2"), None);
        assert_eq!(pods.generation(), 2);
        assert_eq!(pods.endpoints()["s"].labels["app"], "db");
    }

    #[test]
    fn a_withdrawn_sandbox_stays_out() {
        let (mut pods, pod) = (Pods::default(), pod("a", 5, "web", ""));
        track(&mut pods, &pod, Some("s"));
        assert_eq!(pods.withdraw("a", "older"), None);
        assert_eq!(pods.withdraw("a", "s"), Some(vec![ADDRESS]));
        track(&mut pods, &pod, Some("s"));
        assert!(pods.endpoints().is_empty());
        track(&mut pods, &pod, Some("next"));
        assert!(pods.has_address(&ADDRESS));
    }

    #[test]
    fn a_reused_address_belongs_to_the_newest_sandbox() {
        let mut pods = Pods::default();
        track(&mut pods, &pod("a", 5, "web", ""), Some("old"));
        track(&mut pods, &pod("b", 6, "web", ""), Some("new"));
        track(&mut pods, &pod("a", 7, "db", ""), None);
        assert_eq!(Vec::from_iter(pods.endpoints().into_keys()), ["new"]);
        assert_eq!(pods.withdraw("a", "old"), Some(Vec::new()));
    }
}
