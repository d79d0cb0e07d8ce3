//! The label of objects on which nothing irreversible may be done until a restore is confirmed.

use crate::View;

/// A restore sets it, and `trireme backup confirm` removes it.
pub const HOLD_LABEL: &str = "trireme.io/unconfirmed-restore";
/// The reason of the events about a held object.
pub const HOLD_REASON: &str = "RestoreUnconfirmed";
/// Their message.
pub const HOLD_MESSAGE: &str =
    "It was restored from a backup and may have run since. It waits for `trireme backup confirm`";

/// Whether an object has the label.
pub fn is_held(object: &impl View) -> bool {
    let labels = object.meta().labels.as_ref();
    labels.is_some_and(|labels| labels.contains_key(HOLD_LABEL))
}
