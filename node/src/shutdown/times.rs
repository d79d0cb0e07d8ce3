//! The start and end of the last shutdown, kept on disk for the metrics of the next boot.

use std::time::Duration;

use node_base::checkpoint::Checkpoint;
use node_base::context::Context;
use node_base::metrics::{LAST_SHUTDOWN, ShutdownTimes};
use seams::lock;
use tokio::time::timeout;

/// A stalled disk must not hold up the shutdown.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Times(Checkpoint<ShutdownTimes>);

impl Times {
    pub(super) async fn load(ctx: &Context) -> Self {
        let times = Self(Checkpoint::new(ctx, "shutdown"));
        times.update(|_| {}).await;
        times
    }

    /// A shutdown that is cancelled or cut short has no end.
    pub(super) async fn measure(&self, ctx: &Context, shutdown: impl Future<Output = ()>) {
        let start = ctx.now().as_second();
        tokio::join!(shutdown, self.set(start, 0));
        self.set(start, ctx.now().as_second()).await;
    }

    async fn set(&self, start: i64, end: i64) {
        self.update(move |times| *times = ShutdownTimes { start, end })
            .await;
    }

    async fn update(&self, change: impl FnOnce(&mut ShutdownTimes) + Send + 'static) {
        let update = self.0.update(move |times| {
            change(times);
            *lock(&LAST_SHUTDOWN) = *times;
        });
        let result = timeout(DISK_TIMEOUT, update).await;
        if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            tracing::warn!(%error, "cannot read or save the times of the last shutdown");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use apiserver::testing::until;

    use super::*;
    use crate::test_node::TestNode;

    #[tokio::test]
    async fn the_stored_times_are_served_and_the_next_shutdown_replaces_them() {
        let node = TestNode::start().await;
        let path = node.ctx.config.root_dir.join("checkpoints/shutdown.json");
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, r#"{"start":100,"end":130}"#).unwrap();
        let times = Times::load(&node.ctx).await;
        until("the metrics", || async {
            let mut page = String::new();
            node_base::metrics::write(&mut page, node.ctx.now());
            page.contains("kubelet_graceful_shutdown_start_time_seconds 100\n")
                && page.contains("kubelet_graceful_shutdown_end_time_seconds 130\n")
        })
        .await;

        let stored = || -> ShutdownTimes { client::from_slice(&fs::read(&path).unwrap()).unwrap() };
        let shutdown = until("the start", || async { stored().end == 0 });
        times.measure(&node.ctx, shutdown).await;
        until("the end", || async { stored().end > 130 }).await;
        assert!(stored().start > 130);
    }
}
