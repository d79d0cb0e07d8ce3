//! When a member that has started may answer from its own state again.

use openraft::LogIdOptionExt;
use seams::Tasks;
use tokio::sync::watch;

use crate::consensus::raft::{Consensus, Metrics};
use crate::consensus::types::position;
use crate::duties::{self, CONSENSUS};

/// Turns true once the applied state covers everything that may have been served before the last stop; that of
/// a new member, once it covers what the cluster had when the member first heard of it.
pub(crate) fn follow(consensus: &Consensus, tasks: &Tasks) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(false);
    let raft = consensus.raft.clone();
    let cancelled = tasks.clone();
    duties::run(tasks, CONSENSUS.of("recovery"), async move {
        let waiter = raft.wait(None);
        let wait = waiter.metrics(covers_the_past, "the leader has committed something");
        let target = tokio::select! {
            () = cancelled.cancelled() => return,
            metrics = wait => match metrics {
                Ok(metrics) => metrics.cluster_committed.index(),
                Err(_) => return,
            },
        };
        let waiter = raft.wait(None);
        let applied = waiter.applied_index_at_least(target, "the commit is applied");
        tokio::select! {
            () = cancelled.cancelled() => return,
            applied = applied => if applied.is_err() { return },
        }
        sender.send_replace(true);
        // The receivers outlive this task: a closed channel would mean that the member stops.
        cancelled.cancelled().await;
    });
    receiver
}

/// Whether what is known to be committed covers everything that was before. A leader knows that only once an
/// entry of its own is: until then it may tell of less than this member has applied already, and the log does
/// not say how much that was. Its end may never have been written.
fn covers_the_past(metrics: &Metrics) -> bool {
    let committed = metrics.cluster_committed.as_ref();
    committed.is_some_and(|at| position(at).term == metrics.current_term)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::types::log_id;
    use crate::position::LogPosition;

    #[test]
    fn a_new_leader_does_not_know_at_first_what_was_served() {
        let covers = |term, index| {
            let mut metrics = Metrics::new_initial(1);
            metrics.current_term = 3;
            // What came after that was applied, and lost with the power.
            metrics.last_log_index = Some(5);
            metrics.cluster_committed = Some(log_id(LogPosition { term, index }));
            covers_the_past(&metrics)
        };
        assert!(!covers(2, 5));
        assert!(covers(3, 9));
        assert!(!covers_the_past(&Metrics::new_initial(1)));
    }
}
