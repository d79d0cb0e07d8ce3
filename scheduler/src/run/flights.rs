//! Pods on their way to their nodes: what they take is taken from the moment a node was chosen, and there
//! for others again, who are told, if they do not arrive.

use std::sync::Arc;

use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimStatus};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{State, Term};
use crate::binding::{Binding, Bound};
use crate::cycle::{Placement, Reservation};
use crate::devices::pending_key;
use crate::framework::{Action, Change, Event, Object};
use crate::profile::Profile;
use crate::queue::Queued;
use crate::views::Pod;

/// A pod that is being bound.
pub(super) struct InFlight {
    pub(super) queued: Queued,
    node: String,
    began: Instant,
    /// Volumes and devices that were taken for it.
    volumes: Vec<String>,
    claims: Vec<(String, String)>,
    devices: Vec<Arc<ResourceClaim>>,
    /// Calls it back, with the reason, as long as it waits for volumes or devices.
    recall: Option<oneshot::Sender<String>>,
}

impl Term {
    /// A pod is on its way: what it takes is taken.
    pub(super) fn reserved(
        &mut self,
        queued: Queued,
        placement: Placement,
        reservation: Reservation,
        profile: &Profile,
        began: Instant,
    ) -> Binding {
        let pod = Arc::clone(&queued.pod);
        let (recall, recalled) = oneshot::channel();
        let mut taken = InFlight {
            queued,
            node: placement.node.clone(),
            began,
            volumes: Vec::new(),
            claims: Vec::new(),
            devices: Vec::new(),
            recall: Some(recall),
        };
        self.take(&reservation, &mut taken);
        self.state.in_flight.insert(pod.uid().to_string(), taken);
        // What was yet to be said of it is not true any more; what is being written comes first.
        self.state.notes.remove(pod.uid());
        let noted = self.noting.get_mut(pod.uid()).and_then(Option::take);
        Binding {
            pod,
            node: placement.node,
            reservation,
            timeout: profile.bind_timeout,
            device_timeout: profile.device_timeout,
            noted,
            recalled,
        }
    }

    /// Counts volumes and devices as taken before the API shows it.
    fn take(&mut self, reservation: &Reservation, taken: &mut InFlight) {
        let snapshot = self.state.cache.snapshot_mut();
        for (volume, claim) in &reservation.volumes.bindings {
            let mut promised = (**volume).clone();
            promised.claim = Some(Box::new(crate::views::storage::ClaimRef {
                namespace: claim.namespace().to_string(),
                name: claim.name().to_string(),
                uid: claim.metadata.uid.clone().unwrap_or_default(),
            }));
            taken.volumes.push(volume.name().to_string());
            snapshot.volumes.assume_volume(promised);
        }
        for claim in &reservation.volumes.provisions {
            let mut selected = (**claim).clone();
            let annotations = selected.metadata.annotations.get_or_insert_default();
            let key = crate::views::storage::SELECTED_NODE.to_string();
            annotations.insert(key, taken.node.clone());
            let name = (claim.namespace().to_string(), claim.name().to_string());
            taken.claims.push(name);
            snapshot.volumes.assume_claim(selected);
        }
        for (claim, allocation) in &reservation.devices.allocations {
            snapshot.devices.assume(claim, allocation.clone());
            taken.devices.push(Arc::clone(claim));
        }
    }

    /// Nothing that was taken is any more, but for devices that claims have by now. No change of an
    /// object would tell whoever waits for it.
    fn give_back(&mut self, taken: &InFlight, written: &[ResourceClaim]) {
        let snapshot = self.state.cache.snapshot_mut();
        for (namespace, name) in &taken.claims {
            snapshot.volumes.forget_claim(namespace, name);
        }
        for name in &taken.volumes {
            let snapshot = self.state.cache.snapshot_mut();
            snapshot.volumes.forget_volume(name);
            let Some(volume) = snapshot.volumes.volume(name).map(Arc::clone) else {
                continue;
            };
            let change = Change {
                old: None,
                new: Some(&*volume),
            };
            let (action, object) = (Action::ADD, Object::Volume(change));
            self.state.happened(&Event { action, object }, |_| true);
        }
        for claim in &taken.devices {
            let mut written = written.iter();
            let written = written.find(|one| pending_key(one) == pending_key(claim));
            if !self
                .state
                .cache
                .snapshot_mut()
                .devices
                .forget(claim, written)
            {
                continue;
            }
            let mut allocated = (**claim).clone();
            let status = allocated
                .status
                .get_or_insert_with(ResourceClaimStatus::default);
            status.allocation = Some(Default::default());
            let change = Change {
                old: Some(&allocated),
                new: Some(&**claim),
            };
            let (action, object) = (Action::UPDATE, Object::ResourceClaim(change));
            self.state.happened(&Event { action, object }, |_| true);
        }
    }

    /// A pod has arrived, or not.
    pub(super) fn bound(&mut self, uid: &str, bound: Bound) {
        let Some(flight) = self.state.in_flight.remove(uid) else {
            return;
        };
        let now = self.state.seams.clock.now();
        let config = Arc::clone(&self.state.config);
        let Some(profile) = config.profile(&flight.queued.pod.scheduler_name) else {
            return;
        };
        let Err(error) = bound.result else {
            let queued = &flight.queued;
            self.state
                .metrics
                .attempted("scheduled", &profile.name, now - flight.began);
            self.state
                .metrics
                .bound(queued.attempts, now - queued.first_seen, queued.was_flushed);
            return;
        };
        self.give_back(&flight, &bound.claims);
        let pod = Arc::clone(&flight.queued.pod);
        // Unless the API shows it bound after all, its room is free again.
        if self.state.cache.is_assumed(uid) {
            self.state.vacate(&pod);
        }
        let current = self.state.watched.pods.get(pod.namespace(), pod.name());
        match current {
            Some(current) if current.uid() == uid && !current.is_assigned() => {
                let mut queued = flight.queued;
                queued.pod = current;
                self.failed(queued, error, profile, flight.began);
            }
            _ => {
                tracing::info!(pod = pod.name(), node = flight.node, %error, "binding failed: the pod is deleted or already bound")
            }
        }
    }
}

impl State {
    /// Calls a pod back that waits for its volumes or devices. False if it does not: it is as good as
    /// bound.
    pub(super) fn recall(&mut self, uid: &str, reason: &str) -> bool {
        let flight = self.in_flight.get_mut(uid);
        let recall = flight.and_then(|flight| flight.recall.take());
        recall.is_some_and(|recall| recall.send(reason.to_string()).is_ok())
    }

    /// Takes a pod off the node that it is counted on, though the API may never have shown it there.
    /// False if it is counted on none.
    pub(super) fn vacate(&mut self, pod: &Pod) -> bool {
        let Some(node) = self.cache.node_of(pod.uid()).map(str::to_string) else {
            return false;
        };
        self.cache.remove_pod(pod.uid());
        self.left(pod, &node, |_| true);
        true
    }

    /// There is room on a node that a pod had, or was expected to take, for some pods.
    pub(super) fn left(&mut self, pod: &Pod, node: &str, concerns: impl Fn(&Pod) -> bool) {
        let mut there = pod.clone();
        there.node_name = node.to_string();
        let change = Change {
            old: Some(&there),
            new: None,
        };
        let (action, object) = (Action::DELETE, Object::Pod(change));
        self.happened(&Event { action, object }, concerns);
    }

    /// A pod is not expected on a node any more. Those that had to leave room for it may go there.
    pub(super) fn unexpected(&mut self, pod: &Pod, node: Option<String>) {
        if let Some(node) = node {
            let (uid, priority) = (pod.uid(), pod.priority);
            self.left(pod, &node, |other| {
                other.priority <= priority && other.uid() != uid
            });
        }
    }
}
