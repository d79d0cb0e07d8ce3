//! Continues the archive of a replaced secret until the next timeline has a backup, so that no point is lost.
//!
//! It archives no keys, since the replaced secret must not open later ones.

use std::sync::Arc;
use std::time::Duration;

use deploy::backup::Secret;
use seams::{Backoff, Tasks};
use tokio::time::{sleep, timeout};

use super::Result;
use super::archiver::Archiver;
use super::context::{Context, Setup};
use super::continuity::{self, Choice};
use super::report::Status;
use super::timeline::Timeline;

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
        let base = Context::open_with_retries(&setup, &replaced, &tasks).await;
        let journal = base.journal_with(None);
        base.spawn_journal(journal.clone());
        let mut backoff = POLL_DELAY;
        // The next timeline's scheduler reports a target that cannot be read.
        let context = loop {
            match continuity::choose_patiently(&base).await {
                Ok(Choice::Continue(context)) => break Arc::new(context),
                Ok(Choice::Begin(..)) => return false,
                Err(_) => sleep(backoff.next_exact()).await,
            }
        };
        tasks.spawn("archiver", Archiver::new(context.clone(), journal).run());
        while !overlaps(&context, &next).await.unwrap_or(false) {
            if context.diverged.is_cancelled() {
                return false;
            }
            sleep(backoff.next_exact()).await;
        }
        true
    });
    if let Some(Ok(false) | Err(_)) = tasks.token().run_until_cancelled(archiving).await {
        tracing::warn!(
            "the archive of the previous backup secret ends before the first backup with the new one"
        );
    }
    tasks.shutdown().await;
}

async fn overlaps(earlier: &Context, next: &Secret) -> Result<bool> {
    let Some(generation) = earlier.generations(next).await?.pop() else {
        return Ok(false);
    };
    let name = earlier.names(next).name(generation);
    let timeline = Timeline::new(earlier.target.child(&name));
    let mut backups = timeline.read_backups().await?;
    backups.authenticate(&timeline.backups, &name, next);
    let archived = earlier.status.report().archive_revision;
    Ok(backups
        .good
        .first()
        .is_some_and(|first| archived > Some(first.revision)))
}
