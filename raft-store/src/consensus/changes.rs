//! Signals changes of the membership, the leader and the vote. openraft's own channel also changes with every message
//! from the leader, which would wake all its subscribers.

use openraft::async_runtime::WatchReceiver;
use seams::Tasks;
use tokio::sync::watch;

use super::raft::{Consensus, Handle};
use crate::duties::{self, CONSENSUS};

/// The channel closes when Raft or the tasks end.
pub(super) fn relay(raft: &Handle, tasks: &Tasks) -> watch::Receiver<()> {
    let (sender, receiver) = watch::channel(());
    let mut metrics = raft.server_metrics();
    let mut before = metrics.borrow_and_update().clone();
    let relay = async move {
        while metrics.changed().await.is_ok() {
            let now = metrics.borrow_and_update();
            before.last_leader_contact = now.last_leader_contact;
            if *now != before {
                before = now.clone();
                sender.send_replace(());
            }
        }
    };
    duties::keep(tasks, CONSENSUS.of("changes"), relay);
    receiver
}

impl Consensus {
    /// Signals the changes after this call, and possibly one just before it.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        let mut changes = self.changes.clone();
        changes.mark_unchanged();
        changes
    }

    /// Resolves at the first change after this call, and never once Raft has stopped.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.subscribe();
        async move {
            if changes.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }
}
