//! Takes backups when they are due, and applies retention.
//!
//! The target is the only record of the schedule, so it survives restarts and moves between masters. The
//! archive's writer takes the backups; a standby does only if one stays overdue.

use std::time::Duration;

use jiff::Timestamp;
use seams::Backoff;
use tokio::time::{Instant, sleep, timeout};

use super::segment::KEYS_PERIOD;
use super::service::Context;
use super::timeline::segment_name;
use super::{Result, snapshot};

/// How often the target is listed, for the status and the backups of other masters.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The same while another master is expected to take a backup.
const OVERDUE_POLL_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));

/// Runs forever.
pub(super) async fn run(context: &Context) {
    let mut role = context.status.role();
    // The archive starts first, so that the first backup is its base. The sender is in `context`.
    let _ = role.wait_for(|role| role.is_known).await;
    let (min, max) = RETRY_DELAY;
    let mut backoff = Backoff::new(min, max.min(context.policy.interval));
    let mut overdue_since = None;
    loop {
        role.mark_unchanged();
        let result = step(context, &mut overdue_since).await;
        context.status.scheduled(result.as_ref().err());
        match result {
            Ok(pause) => {
                backoff.reset();
                let _ = timeout(pause, role.changed()).await;
            }
            Err(_) => sleep(backoff.next_exact()).await,
        }
    }
}

/// Takes a backup if this master should; returns the time until the next check.
async fn step(context: &Context, overdue_since: &mut Option<Instant>) -> Result<Duration> {
    let role = *context.status.role().borrow();
    let backups = context.timeline.read_backups().await?;
    let (newest, policy) = (backups.good.last(), &context.policy);
    context.status.found(newest, &backups.broken);
    let due_in = policy.due_in(newest, role.run_first, Timestamp::now());
    if !due_in.is_zero() {
        *overdue_since = None;
        return Ok(due_in.min(POLL_INTERVAL));
    }
    let overdue = overdue_since.get_or_insert_with(Instant::now).elapsed();
    let is_writer = role.is_writer.unwrap_or_else(|| context.member.is_leader());
    if !is_writer && overdue < policy.standby_delay() {
        return Ok(OVERDUE_POLL_INTERVAL);
    }
    let taken = snapshot::take(context).await;
    if let Ok(record) = &taken {
        let file = context.timeline.backups.path(&record.file);
        tracing::info!(file, record.revision, "saved and test-restored a backup");
        context.status.found(Some(record), &backups.broken);
        *overdue_since = None;
    }
    // Also after a failure: expired segments may be what fills the target.
    let pruned = prune(context).await;
    taken
        .and(pruned)
        .map(|()| OVERDUE_POLL_INTERVAL.min(policy.interval))
}

async fn prune(context: &Context) -> Result<()> {
    let timeline = &context.timeline;
    let backups = timeline.read_backups().await?;
    let now = Timestamp::now();
    let expired = context.policy.expired(&backups.good, &backups.names, now);
    timeline.backups.delete(expired.backups.into_iter()).await?;
    let mut numbers = timeline.segment_numbers().await?;
    // Archivers continue from the last segments, and restores take the newest keys from them.
    numbers.truncate(numbers.len().saturating_sub(KEYS_PERIOD as usize));
    numbers.retain(|number| *number < expired.segments_below);
    let names = numbers.into_iter().map(segment_name);
    timeline.segments.delete(names).await?;
    timeline.backups.remove_abandoned(&context.tasks).await;
    timeline.segments.remove_abandoned(&context.tasks).await;
    Ok(())
}
