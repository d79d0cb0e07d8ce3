//! Reasons not to start a pod that the API has bound to this node. The API may have been restored from a backup.

use client::{View, restore};
use node_base::pod_table::PodEntry;
use node_base::spec::is_static;

use super::host::HostError;
use super::record::Record;

/// Fails while the pod must wait. `pods` are all pods of the node.
pub(super) fn check(record: &Record, pods: &[PodEntry]) -> Result<(), HostError> {
    let pod = &*record.pod;
    // The manager orders the versions of a static pod, and no pod of the API may hold one up.
    if record.sandbox_id.is_some() || is_static(pod) {
        return Ok(());
    }
    if restore::is_held(pod) {
        return Err(HostError::new(restore::HOLD_REASON, restore::HOLD_MESSAGE));
    }
    let mut active = pods
        .iter()
        .filter(|entry| entry.is_active)
        .map(|entry| &*entry.pod);
    let namesake = active.find(|other| {
        other.name() == pod.name()
            && other.namespace() == pod.namespace()
            && other.uid() != pod.uid()
    });
    namesake.map_or(Ok(()), |other| {
        let message = format!(
            "Waiting until the other pod of this name (UID {}) has stopped",
            other.uid()
        );
        Err(HostError::new("PodNameInUse", message))
    })
}
