//! Whether masters depend on this node's tunnels for more than its kubelet API, as for a webhook.
//!
//! Only a dial shows that, and a dial needs a tunnel. So `checkpoints/tunnel-backends.json` keeps it for the next start.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::checkpoint::Checkpoint;
use crate::context::Context;

/// The saved state expires unless a master dials a backend within this time of the agent's start.
const SAVED_LIFETIME: Duration = Duration::from_hours(1);

pub(super) struct Backends {
    checkpoint: Checkpoint<bool>,
    saved: AtomicBool,
    /// Cancelled at the first dial.
    dialed: CancellationToken,
}

impl Backends {
    pub(super) fn new(ctx: &Context) -> Self {
        Self {
            checkpoint: Checkpoint::new(ctx, "tunnel-backends"),
            saved: AtomicBool::new(false),
            dialed: CancellationToken::new(),
        }
    }

    pub(super) fn are_in_use(&self) -> bool {
        self.dialed.is_cancelled() || self.saved.load(Ordering::Relaxed)
    }

    pub(super) fn record_dial(&self) {
        self.dialed.cancel();
    }

    /// An unreadable file counts as in use.
    pub(super) async fn load(&self) {
        let saved = self.checkpoint.update(|saved| *saved).await;
        self.saved.store(saved.unwrap_or(true), Ordering::Relaxed);
    }

    /// Returns once the first dial is saved.
    pub(super) async fn persist(&self) {
        if timeout(SAVED_LIFETIME, self.dialed.cancelled())
            .await
            .is_err()
        {
            self.save(false).await;
            self.dialed.cancelled().await;
        }
        self.save(true).await;
    }

    async fn save(&self, in_use: bool) {
        self.saved.store(in_use, Ordering::Relaxed);
        if let Err(error) = self.checkpoint.replace(in_use).await {
            tracing::warn!(%error, "cannot save whether the tunnels have backends");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_node::TestNode;

    #[tokio::test]
    async fn a_dial_is_remembered_after_a_restart() {
        let node = TestNode::start().await;
        for expected in [false, true] {
            let backends = Backends::new(&node.ctx);
            backends.load().await;
            assert_eq!(backends.are_in_use(), expected);
            backends.record_dial();
            assert!(backends.are_in_use());
            backends.persist().await;
        }
    }
}
