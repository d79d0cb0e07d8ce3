//! `status.volumesInUse`, which keeps the attach/detach controller from detaching a volume.
//! Volume workers change the list, and learn from the reporter when the Node has it.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use tokio::sync::watch;

use crate::paths::sha256;

/// Clones share the list.
#[derive(Clone, Default)]
pub struct VolumesInUse {
    /// `None` until the records are loaded. Meanwhile the Node keeps its list.
    pub wanted: watch::Sender<Option<Usage>>,
    /// Set by the heartbeat after each write.
    pub reported: watch::Sender<Option<Report>>,
}

/// The volumes that the Node must list.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Usage {
    /// Counts changes, so that a report from before a name's removal and return confirms nothing.
    pub generation: u64,
    names: BTreeSet<String>,
    /// The hashes of the names whose records cannot be read.
    unreadable: BTreeSet<String>,
}

/// The Node as the API server had it after a generation of the list was written.
#[derive(Clone)]
pub struct Report {
    /// The [`Usage::generation`] that was written.
    pub generation: u64,
    /// The response to that write.
    pub node: Arc<Node>,
}

impl VolumesInUse {
    /// Takes over the Node's list. Entries whose hash is in `unreadable` stay.
    pub fn load(&self, names: BTreeSet<String>, unreadable: BTreeSet<String>) {
        self.wanted.send_replace(Some(Usage {
            generation: 0,
            names,
            unreadable,
        }));
    }

    /// Adds or removes a name. Returns the generation that has the change.
    pub fn set(&self, name: &str, is_in_use: bool) -> u64 {
        let mut generation = 0;
        self.wanted.send_if_modified(|usage| {
            let Some(usage) = usage else { return false };
            let has_changed = match is_in_use {
                true => usage.names.insert(name.into()),
                false => usage.names.remove(name),
            };
            usage.generation += u64::from(has_changed);
            generation = usage.generation;
            has_changed
        });
        generation
    }

    /// Follows [`Self::reported`].
    pub fn reports(&self) -> watch::Receiver<Option<Report>> {
        self.reported.subscribe()
    }

    /// Waits, without a deadline, until the Node has the current list.
    pub async fn written(&self) {
        let wanted = self.wanted.borrow().as_ref().map(|usage| usage.generation);
        let is_written = |last: &Option<Report>| last.as_ref().map(|one| one.generation) >= wanted;
        // `self` holds the sender, so the wait cannot fail.
        _ = self.reports().wait_for(is_written).await;
    }
}

impl Usage {
    /// The list that must replace the Node's, if they differ.
    pub fn change(&self, current: &[String]) -> Option<Vec<String>> {
        let kept = current
            .iter()
            .filter(|name| self.unreadable.contains(&sha256(name)));
        let wanted: BTreeSet<&String> = self.names.iter().chain(kept).collect();
        (wanted != BTreeSet::from_iter(current)).then(|| wanted.into_iter().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unreadable_record_keeps_an_unknown_entry() {
        let list = VolumesInUse::default();
        list.load(["known".into()].into(), [sha256("damaged")].into());
        let usage = list.wanted.borrow().clone().unwrap();
        let changed = usage.change(&["stale".into(), "damaged".into()]).unwrap();
        assert_eq!(changed, ["damaged", "known"]);
        assert_eq!(usage.change(&changed), None);
    }

    #[test]
    fn a_name_that_returns_needs_a_new_report() {
        let list = VolumesInUse::default();
        list.load(BTreeSet::new(), BTreeSet::new());
        let generations = [true, true, false, true].map(|is_in_use| list.set("v", is_in_use));
        assert_eq!(generations, [1, 1, 2, 3]);
    }
}
