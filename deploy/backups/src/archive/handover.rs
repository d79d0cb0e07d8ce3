//! Continues the archive of a replaced secret until the next timeline has a backup, so that no point is lost.
//!
//! It archives no keys, since the replaced secret must not open later ones.

use std::sync::Arc;
use std::time::Duration;

use deploy::backup::Secret;
use seams::{Backoff, Tasks};
use tokio::time::{sleep, timeout};

use super::context::{Context, Setup};
use super::report::Status;
use super::timeline::{Timeline, timeline_name};

/// How long a replaced secret opens new writes if backups keep failing.
const DURATION_MAX: Duration = Duration::from_secs(3600);
const POLL_DELAY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// Returns when the timelines overlap, or when `tasks`, which are its own, are cancelled.
pub(super) async fn run(setup: Arc<Setup>, replaced: Secret, next: Secret, tasks: Tasks) {
    // The master's status describes the next timeline.
    let status = Status::new(setup.member.name(), setup.target.to_string(), setup.policy);
    let setup = Setup {
        status: Arc::new(status),
        ..Setup::clone(&setup)
    };
    let archiving = timeout(DURATION_MAX, async {
        let context = Context::open_with_retries(&setup, &replaced, &tasks).await;
        let name = timeline_name(setup.member.cluster_id(), &context.archive_id, &next.id());
        let next = Timeline::new(setup.target.child(&name));
        context.spawn_archiver(context.journal_with(None));
        let mut backoff = POLL_DELAY;
        while !overlaps(&setup.status, &next).await {
            sleep(backoff.next_exact()).await;
        }
    });
    if let Some(Err(_)) = tasks.token().run_until_cancelled(archiving).await {
        tracing::warn!(
            "the archive of the previous backup secret ends before the first backup with the new one"
        );
    }
    tasks.shutdown().await;
}

/// The next timeline's scheduler reports a target that cannot be read.
async fn overlaps(earlier: &Status, next: &Timeline) -> bool {
    let backups = next.read_backups().await.unwrap_or_default();
    let archived = earlier.report().archive_revision;
    backups
        .good
        .first()
        .is_some_and(|first| archived > Some(first.revision))
}
