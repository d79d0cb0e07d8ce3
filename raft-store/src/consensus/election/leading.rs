//! Who leads, as far as this member can tell.
//!
//! Raft names a leader until it hears of another one. A member that is cut off from the majority would go on
//! naming one that is gone, or itself, for ever, and clients that want a leader would stay with it and miss
//! whatever happens.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use seams::Tasks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::consensus::raft::Consensus;
use crate::metrics::Metrics;

/// So many election timeouts without contact, and the leader is none: another one would have been elected.
const PATIENCE: u32 = 5;
/// Between two looks at a leader without contact, which may be back.
const LOOK: Duration = Duration::from_millis(100);

/// Publishes the leader whenever it changes.
pub(crate) fn follow(
    consensus: &Consensus,
    metrics: &Arc<Metrics>,
    tasks: &Tasks,
) -> watch::Receiver<Option<u64>> {
    let (sender, receiver) = watch::channel(None);
    let mut changes = consensus.subscribe();
    let raft = consensus.raft.server_metrics();
    let (consensus, metrics, cancelled) = (consensus.clone(), metrics.clone(), tasks.clone());
    tasks.core("leader", async move {
        let (mut named, mut since) = (None, Instant::now());
        loop {
            let now_named = raft.borrow_watched().current_leader;
            if now_named != named {
                (named, since) = (now_named, Instant::now());
            }
            let patience = consensus.election_timeout() * PATIENCE;
            let left = patience.saturating_sub(since.elapsed().min(silence(&consensus)));
            let leader = named.filter(|_| !left.is_zero());
            if consensus.is_leader() {
                consensus.contact.note_alone(leader.is_none());
            }
            if sender.send_if_modified(|known| std::mem::replace(known, leader) != leader) {
                let name = leader.map_or("none".into(), |id| format!("{id:x}"));
                tracing::info!(leader = %name, "leader changed");
                if leader.is_some() {
                    metrics.leader_changes.inc();
                }
            }
            tokio::select! {
                () = cancelled.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = sleep(left.max(LOOK)) => {}
            }
        }
    });
    receiver
}

/// For how long this member has not heard the leader, or, where it leads, a majority.
pub(crate) fn silence(consensus: &Consensus) -> Duration {
    if !consensus.is_leader() {
        return consensus.contact.silence();
    }
    consensus.view(|metrics| {
        let membership = metrics.membership_config.membership();
        consensus
            .followers
            .silence(consensus.id, membership.get_joint_config())
    })
}
