//! Whether masters depend on this node's tunnels for more than its kubelet API, as for a webhook.
//!
//! Only a dial shows that, and a dial needs a tunnel. So `checkpoints/tunnel-backends.json` keeps it for the next start.

use std::time::Duration;

use node_base::checkpoint::Checkpoint;
use node_base::context::Context;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The saved state expires unless a master dials a backend within this time of the agent's start.
const SAVED_LIFETIME: Duration = Duration::from_hours(1);

pub(super) struct Backends {
    checkpoint: Checkpoint<bool>,
    in_use: watch::Sender<bool>,
    /// Cancelled at the first dial.
    dialed: CancellationToken,
}

impl Backends {
    pub(super) fn new(ctx: &Context) -> Self {
        Self {
            checkpoint: Checkpoint::new(ctx, "tunnel-backends"),
            in_use: watch::Sender::new(false),
            dialed: CancellationToken::new(),
        }
    }

    pub(super) fn in_use(&self) -> watch::Receiver<bool> {
        self.in_use.subscribe()
    }

    pub(super) fn record_dial(&self) {
        self.dialed.cancel();
    }

    /// An unreadable file counts as in use.
    pub(super) async fn load(&self) {
        let saved = self.checkpoint.update(|saved| *saved).await;
        self.in_use.send_replace(saved.unwrap_or(true));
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
        self.in_use.send_replace(in_use);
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
            assert_eq!(*backends.in_use().borrow(), expected);
            backends.record_dial();
            backends.persist().await;
            assert!(*backends.in_use().borrow());
        }
    }
}
