//! The order of deferred resizes, as in the kubelet: by priority, then QoS class, then age.

use std::cmp::Reverse;
use std::sync::Arc;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::spec::PodExt;

use super::{NodeFacts, Rejection, admit_resize};
use crate::resources::amounts::qos_class;

/// The pods with a pending resize, with their desired resources, oldest first.
#[derive(Default)]
pub(crate) struct ResizeQueue(Vec<Arc<Pod>>);

impl ResizeQueue {
    /// As [`admit_resize`], with room reserved for the earlier resizes that fit now.
    /// `active` are all pods with their allocated resources, including the one to resize.
    /// The resize stays queued until it is withdrawn.
    pub(crate) fn admit(
        &mut self,
        wanted: &Arc<Pod>,
        mut active: Vec<Arc<Pod>>,
        facts: &NodeFacts<'_>,
    ) -> Result<(), Rejection> {
        self.0.retain(|pod| position(&active, pod).is_some());
        match position(&self.0, wanted) {
            Some(index) => self.0[index] = wanted.clone(),
            None => self.0.push(wanted.clone()),
        }
        let mut ranked = self.0.clone();
        ranked.sort_by_key(|pod| Reverse((pod.pod_spec().priority.unwrap_or(0), qos_class(pod))));
        // It must fit at every step: an earlier resize may also free a resource, but has not done so yet.
        let mut decision = admit_resize(wanted, &active, facts.allocatable);
        for earlier in ranked.iter().take_while(|pod| pod.uid() != wanted.uid()) {
            if admit_resize(earlier, &active, facts.allocatable).is_ok() {
                active.retain(|pod| pod.uid() != earlier.uid());
                active.push(earlier.clone());
                decision = decision.and_then(|()| admit_resize(wanted, &active, facts.allocatable));
            }
        }
        decision
    }

    pub(crate) fn withdraw(&mut self, pod: &Pod) {
        self.0.retain(|other| other.uid() != pod.uid());
    }
}

fn position(pods: &[Arc<Pod>], pod: &Pod) -> Option<usize> {
    pods.iter().position(|other| other.uid() == pod.uid())
}
