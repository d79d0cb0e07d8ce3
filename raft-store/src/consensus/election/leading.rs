//! Who leads, as far as this member can tell.
//!
//! Raft names a leader until it hears of another one. A member that is cut off from the majority would go on
//! naming one that is gone, or itself, for ever, and clients that want a leader would stay with it and miss
//! whatever happens.
//!
//! Heartbeats do not show that a leader works, since they need no disk and one packet. So a leader whose entries wait
//! while none commits is none either. It measures that stall, and its heartbeats tell the others. A stall causes no
//! election, which would only restart a slow transfer.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use seams::Tasks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::consensus::raft::Consensus;
use crate::duties::{self, CONSENSUS};
use crate::metrics::Metrics;

/// So many election timeouts without contact, and the leader is none: another one would have been elected.
const PATIENCE: u32 = 5;
/// Between two looks at a leader without contact, which may be back.
const LOOK: Duration = Duration::from_millis(100);
/// Between two looks at a leader that works.
const LOOK_MAX: Duration = Duration::from_secs(1);
/// A longer stall has failed every client's request, and outlasts the slowest sync that a follower sits out.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);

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
    duties::run(tasks, CONSENSUS.of("leader"), async move {
        let (mut named, mut since) = (None, Instant::now());
        loop {
            let now_named = raft.borrow_watched().current_leader;
            if now_named != named {
                (named, since) = (now_named, Instant::now());
            }
            let patience = consensus.election_timeout() * PATIENCE;
            let left = patience.saturating_sub(since.elapsed().min(silence(&consensus)));
            let heard = named.filter(|_| !left.is_zero());
            if consensus.is_leader() {
                consensus.contact.note_alone(heard.is_none());
            }
            if heard.is_none() {
                consensus.contact.note_waiting();
            }
            let leader = heard.filter(|_| !consensus.is_stalled());
            let pause = if leader.is_some() {
                left.clamp(LOOK, LOOK_MAX)
            } else {
                LOOK
            };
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
                () = sleep(pause) => {}
            }
        }
    });
    receiver
}

impl Consensus {
    /// Begins or ends the stall, by a sample of this member's progress.
    pub(crate) fn note_progress(&self, has_committed: bool, has_pending: bool) {
        let leads = self.is_leader() && !self.contact.is_alone();
        if has_committed || leads && !has_pending {
            self.contact.set_stall(Duration::ZERO);
        }
        if leads && has_pending {
            self.contact.note_waiting();
        }
    }

    /// Whether nothing has committed for too long, although entries wait or no leader is heard.
    pub(crate) fn is_stalled(&self) -> bool {
        self.contact.stall() >= STALL_MAX
    }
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
