//! Whether the store still commits, as far as this server can tell.
//!
//! A server that is cut off from the store's majority has nothing new for those who watch, and its silence does not
//! tell them. So it ends their watches and connections, as upstream ends watches when its etcd has no leader, and
//! begins new ones once it is back: clients go on at another server, from where they were.

use std::sync::Arc;
use std::time::Duration;

use raft_store::{Error, Store};
use seams::{Duty, Evidence, Tasks};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::Cache;

/// Between two looks. What was committed meanwhile proves enough; if that is nothing, the store is asked, which waits
/// for a leader for some seconds itself.
const LOOK: Duration = Duration::from_secs(2);
/// The same without a quorum. All watches wait for its return, including those of controllers and leader election.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// What lasts as long as the store commits.
pub struct Quorum(watch::Sender<CancellationToken>);

impl Quorum {
    /// Looks after a store that a cache follows, until the tasks end.
    pub(super) fn of(cache: &Arc<Cache>, store: Arc<dyn Store>, tasks: &Tasks) -> Self {
        let owner = tasks.token();
        let scope = watch::Sender::new(owner.child_token());
        let (cache, current) = (cache.clone(), scope.clone());
        let duty = Duty::new("quorum", "tell whether the store commits").every(LOOK);
        tasks.supervise(duty, move |_, evidence| {
            let (cache, store) = (cache.clone(), store.clone());
            observe(cache, store, current.clone(), owner.clone(), evidence)
        });
        Self(scope)
    }

    /// What ends when the store commits no more, or the server ends; it is over if that is so now.
    pub fn scope(&self) -> CancellationToken {
        self.0.borrow().clone()
    }

    /// The same once the store commits; none if it does not until the deadline.
    pub async fn regained(&self, deadline: Instant) -> Option<CancellationToken> {
        let mut scope = self.0.subscribe();
        let found = timeout_at(deadline, scope.wait_for(|scope| !scope.is_cancelled())).await;
        Some(found.ok()?.ok()?.clone())
    }
}

/// Cancels and renews the current scope as the quorum goes and returns, until `owner` is cancelled.
async fn observe(
    cache: Arc<Cache>,
    store: Arc<dyn Store>,
    current: watch::Sender<CancellationToken>,
    owner: CancellationToken,
    evidence: Evidence,
) {
    let mut seen = 0;
    let mut pause = LOOK;
    while owner.run_until_cancelled(sleep(pause)).await.is_some() {
        let was_there = !current.borrow().is_cancelled();
        // A member that returns applies old entries first, so it asks the store even if the cache has advanced.
        let is_there = was_there && cache.applied() != seen
            || owner.run_until_cancelled(commits(&*store)).await != Some(false)
            || cache.applied() != seen
            || seams::Mutant::AgentStartsFromStaleList.is_planted();
        seen = cache.applied();
        evidence.succeeded();
        pause = if is_there { LOOK } else { RETRY_INTERVAL };
        match (was_there, is_there) {
            (true, false) => {
                tracing::warn!("the store has no quorum; sending clients to other API servers");
                current.borrow().cancel();
            }
            (false, true) if !owner.is_cancelled() => {
                tracing::info!("the store has a quorum again");
                current.send_replace(owner.child_token());
            }
            _ => {}
        }
    }
}

/// Whether the store answers those who must not see anything old. One that has too much to do is there.
async fn commits(store: &dyn Store) -> bool {
    !matches!(store.progress().await, Err(error) if error != Error::TooManyRequests)
}

#[cfg(test)]
mod tests {
    use apiserver::testing::{PATIENCE, Server};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_server_that_is_cut_off_knows_it_until_it_is_back() {
        let server = Server::start().await;
        let (apart, losses) = server.another_with_losses("two").await;
        let quorum = &apart.api.storage.quorum;
        let scope = quorum.scope();
        losses.cut_off(true);
        timeout(PATIENCE, scope.cancelled()).await.unwrap();
        let soon = Instant::now() + LOOK / 20;
        assert!(quorum.regained(soon).await.is_none());
        losses.cut_off(false);
        let scope = quorum.regained(Instant::now() + PATIENCE).await.unwrap();
        assert!(!scope.is_cancelled() && !server.api.storage.quorum.scope().is_cancelled());
    }
}
