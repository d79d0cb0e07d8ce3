//! Recent changes of pods and namespaces, which each set replays when its turn comes.

use std::collections::VecDeque;
use std::sync::Arc;

use network_policy::Labels;

use super::pods::Pod;

/// A log this short is kept however few pods it is about.
const SIZE_MIN: usize = 64;

/// A change within one namespace.
pub(super) enum Change {
    Pod {
        /// The labels of the namespace at the time.
        labels: Option<Arc<Labels>>,
        old: Option<Arc<Pod>>,
        new: Option<Arc<Pod>>,
    },
    Labels {
        old: Option<Arc<Labels>>,
        new: Option<Arc<Labels>>,
        /// The pods of the namespace at the time.
        pods: Vec<Arc<Pod>>,
    },
}

pub(super) struct Entry {
    pub(super) round: u64,
    pub(super) namespace: Arc<str>,
    pub(super) change: Change,
}

/// The changes of one namespace, or of all.
#[derive(Default)]
pub(super) struct ChangeLog {
    entries: VecDeque<Arc<Entry>>,
    /// The sum of the entries' sizes.
    size: usize,
    /// The round of the newest entry that was dropped.
    dropped: u64,
    /// The round of the newest entry.
    pub(super) newest: u64,
}

impl ChangeLog {
    /// Keeps at most two changes for each of the `pods` that the log is about: reading all pods is cheaper than more.
    pub(super) fn push(&mut self, entry: Arc<Entry>, pods: usize) {
        self.newest = entry.round;
        self.size += entry.size();
        self.entries.push_back(entry);
        while self.size > SIZE_MIN + 2 * pods {
            self.drop_oldest();
        }
    }

    /// Drops the entries of earlier rounds.
    pub(super) fn trim(&mut self, round: u64) {
        while self.entries.front().is_some_and(|it| it.round < round) {
            self.drop_oldest();
        }
    }

    /// The entries of later rounds; `None` if some were dropped.
    pub(super) fn after(&self, round: u64) -> Option<impl Iterator<Item = &Arc<Entry>>> {
        let first = self.entries.partition_point(|it| it.round <= round);
        (self.dropped <= round).then(|| self.entries.range(first..))
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.entries.pop_front() {
            self.size -= oldest.size();
            self.dropped = oldest.round;
        }
    }
}

impl Entry {
    fn size(&self) -> usize {
        match &self.change {
            Change::Pod { .. } => 1,
            Change::Labels { pods, .. } => 1 + pods.len(),
        }
    }
}
