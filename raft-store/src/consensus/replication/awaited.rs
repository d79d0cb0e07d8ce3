//! What the clients of each follower wait for. It only decides how soon `outgoing` sends.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use seams::lock;
use tokio::sync::watch;

/// The demand of each follower that has a replication stream.
#[derive(Debug, Clone, Default)]
pub(crate) struct Awaited(Arc<Mutex<BTreeMap<u64, watch::Sender<Demand>>>>);

#[derive(Debug, Clone, Copy, Default)]
pub(in crate::consensus) struct Demand {
    /// A client waits until the follower has applied this entry.
    pub(in crate::consensus) index: u64,
    /// The number of [`Urgent`] guards.
    pub(in crate::consensus) urgent: usize,
}

/// While it lives, nothing is held back from one follower.
pub(in crate::consensus) struct Urgent(watch::Sender<Demand>);

impl Awaited {
    pub(in crate::consensus) fn subscribe(&self, follower: u64) -> watch::Receiver<Demand> {
        let mut all = lock(&self.0);
        all.retain(|id, demand| *id == follower || !demand.is_closed());
        all.entry(follower).or_default().subscribe()
    }

    /// A client of `follower` waits for an entry. If the call does not name its sender, that may be any.
    pub(in crate::consensus) fn raise(&self, follower: Option<u64>, index: u64) {
        for (id, demand) in &*lock(&self.0) {
            if follower.is_none_or(|follower| follower == *id) {
                demand.send_if_modified(|demand| {
                    let is_later = index > demand.index;
                    demand.index = index.max(demand.index);
                    is_later
                });
            }
        }
    }

    pub(in crate::consensus) fn urge(&self, follower: u64) -> Option<Urgent> {
        let urgent = Urgent(lock(&self.0).get(&follower)?.clone());
        urgent.count(1);
        Some(urgent)
    }
}

impl Urgent {
    /// Wakes nobody: the stream reads the count with its next request.
    fn count(&self, change: isize) {
        self.0.send_if_modified(|demand| {
            demand.urgent = demand.urgent.saturating_add_signed(change);
            false
        });
    }
}

impl Drop for Urgent {
    fn drop(&mut self) {
        self.count(-1);
    }
}
