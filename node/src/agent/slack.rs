//! Keeps the cluster's slack in `checkpoints/slack.json`, in whole seconds.
//!
//! After a power failure all nodes start at once. With the timeouts of a small cluster, they would give up on the busy
//! masters before any response could name the slack.

use std::time::Duration;

use client::Remote;
use node_base::checkpoint::Checkpoint;
use node_base::context::{Context, saving};
use tokio::time::sleep;

const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Applies the saved slack, and saves its changes until the agent stops.
pub(super) async fn restore(ctx: &Context, remote: Remote) {
    let checkpoint = Checkpoint::<u64>::new(ctx, "slack");
    match checkpoint.update(|seconds| *seconds).await {
        Ok(seconds) => remote.assume_slack(remote.slack().max(Duration::from_secs(seconds))),
        Err(error) => tracing::warn!(%error, "cannot read the saved slack; starting without it"),
    }
    let clock = ctx.seams.clock.clone();
    ctx.keep(
        saving("slack").every(SAVE_INTERVAL),
        |evidence| async move {
            loop {
                evidence.record(&checkpoint.replace(remote.slack().as_secs()).await);
                sleep(clock.until_tick(SAVE_INTERVAL)).await;
            }
        },
    );
}

#[cfg(test)]
mod tests {
    use std::fs;

    use apiserver::testing::until;
    use client::remote::Config;

    use super::*;
    use crate::test_node::TestNode;

    #[tokio::test]
    async fn the_saved_slack_is_restored_and_a_damaged_file_is_replaced() {
        for (stored, seconds) in [("7", 7), ("18446744073709551615", 10), ("{", 0)] {
            let node = TestNode::start().await;
            let ctx = &node.ctx;
            let path = ctx.config.checkpoints_dir().join("slack.json");
            fs::create_dir_all(ctx.config.checkpoints_dir()).unwrap();
            fs::write(&path, stored).unwrap();
            let config = Config {
                servers: vec!["https://127.0.0.1:1".into()],
                is_insecure: true,
                ..Config::default()
            };
            let remote = Remote::new(&config, &ctx.seams, &ctx.tasks).unwrap();
            restore(ctx, remote.clone()).await;
            assert_eq!(remote.slack().as_secs(), seconds);
            until("it is saved", || async {
                fs::read_to_string(&path).unwrap() == seconds.to_string()
            })
            .await;
        }
    }
}
