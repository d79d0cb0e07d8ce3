//! Keeps the [`Protected`] paths current, and frees them of what an earlier run left.
//!
//! - `follower`: collects the facts, none of which a tenant can write; `seen`: masters that are away for a while

mod follower;
mod seen;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{OptionFuture, join};
use node_base::context::Context;
use node_base::protected::Protected;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

pub use self::follower::{Protection, ReadLocalMaster};
use crate::network;

/// Waits until the cluster has been asked for its masters.
pub(crate) async fn listed(mut protected: watch::Receiver<Arc<Protected>>) {
    _ = protected.wait_for(|it| it.is_listed).await;
}

/// Waits for `synced` and [`listed`]. Meanwhile `release` removes what an earlier run left on the protected paths,
/// at once and after each change of them, since that may be what keeps the informers from syncing. No call is cancelled.
pub(crate) async fn release_until<F>(
    ctx: &Context,
    synced: impl Future<Output = ()>,
    release: impl Fn(Arc<Protected>) -> F,
) where
    F: Future<Output = io::Result<()>>,
{
    let mut synced = pin!(join(synced, listed(ctx.protected.subscribe())));
    let mut protected = ctx.protected.subscribe();
    let mut backoff = network::backoff();
    loop {
        let current = protected.borrow_and_update().clone();
        let deadline = current.lookup_deadline().filter(|it| *it > Instant::now());
        let result = release(current).await;
        if let Err(error) = &result {
            tracing::warn!(%error, "cannot check whether earlier rules or routes hide the masters");
        }
        let pause = backoff.next(&*ctx.seams.rng);
        tokio::select! {
            _ = &mut synced => return,
            Ok(()) = protected.changed() => {}
            Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
            () = sleep(pause), if result.is_err() => {}
        }
    }
}
