//! The label of objects on which nothing irreversible may be done until a restore is confirmed.

use serde_json::Value;

use crate::dynamic::items;
use crate::{MetaFields, View};

/// A restore sets it, and `trireme backup confirm` removes it.
pub const HOLD_LABEL: &str = "trireme.io/unconfirmed-restore";
/// The label's value after the restore of a namespace. Such a Job waits only while it is suspended, and a pod only
/// while it has the [`SCHEDULING_GATE`], since the cluster may not know the label.
pub const SUSPENDED: &str = "suspended";
/// The label's value on a StatefulSet's pod that may have moved. The masters remove it once all nodes have reported.
pub const AWAITS_NODES: &str = "awaits-nodes";
/// The label's value on a ReadWriteOncePod claim that any node may be using, and on its pods. They wait for both the confirmation and
/// all nodes, since only the operator can know of nodes that the backup lacks.
pub const EXCLUSIVE: &str = "exclusive";
/// The label's value on a terminating pod whose Node the backup lacks. It stays until that node has stopped it, or it is deleted by force.
pub const STOPPING: &str = "stopping";
/// An annotation that stands in for a restored StatefulSet's `status.currentRevision`, which a create cannot set.
pub const CURRENT_REVISION: &str = "trireme.io/current-revision";
/// Keeps a pod that may have finished from running again.
pub const SCHEDULING_GATE: &str = "trireme.io/restored";
/// The reason of the events about a held object.
pub const HOLD_REASON: &str = "RestoreUnconfirmed";
/// Their message.
pub const HOLD_MESSAGE: &str =
    "It was restored from a backup and may have run since. It waits for `trireme backup confirm`";

/// Whether the label holds an object.
pub fn is_held(object: &impl View) -> bool {
    let labels = object.meta().labels();
    labels
        .and_then(|labels| labels.get(HOLD_LABEL))
        .is_some_and(|value| value != SUSPENDED)
}

/// Whether a Job or pod still waits as the restore of a namespace left it. See [`SUSPENDED`].
pub fn is_suspended_copy(object: &Value) -> bool {
    let spec = &object["spec"];
    let gates = items(&spec["schedulingGates"]);
    object["metadata"]["labels"][HOLD_LABEL] == SUSPENDED
        && (spec["suspend"] == true || gates.iter().any(|gate| gate["name"] == SCHEDULING_GATE))
}
