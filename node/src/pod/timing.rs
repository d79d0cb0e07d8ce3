//! Times the start of a pod and the syncs of its worker.

use std::collections::BTreeSet;

use node_base::metrics::{POD_STARTS, POD_SYNCS, Timer};
use tokio::time::Instant;

use super::plan::Action;
use super::record::Record;

/// The kubelet's sync blocks until its work is done. Here actions run beside the worker, so a sync
/// lasts until none is left but those that watch running containers.
pub(super) struct Timing {
    /// `None` once the pod has started, also if that was under an earlier agent process.
    pending_since: Option<Instant>,
    sync: Option<Timer>,
}

impl Timing {
    pub(super) fn new(record: &Record) -> Self {
        Self {
            pending_since: (phase(record) == "Pending").then(Instant::now),
            sync: Some(Timer::start(&POD_SYNCS, &["create"])),
        }
    }

    pub(super) fn before_sync(&mut self) {
        self.sync
            .get_or_insert_with(|| Timer::start(&POD_SYNCS, &["sync"]));
    }

    pub(super) fn after_sync(&mut self, record: &Record, running: &BTreeSet<Action>) {
        // A short job can end before it is seen running.
        let has_started = matches!(phase(record), "Running" | "Succeeded");
        if let Some(since) = self.pending_since.take_if(|_| has_started) {
            POD_STARTS.of(&[]).observe(since.elapsed().as_secs_f64());
        }
        let is_watch =
            |action: &Action| matches!(action, Action::Probe(..) | Action::AwaitExit(..));
        if running.iter().all(is_watch) {
            self.sync = None;
        }
    }
}

fn phase(record: &Record) -> &str {
    let phase = record.status().and_then(|status| status.phase.as_deref());
    phase.unwrap_or("Pending")
}
