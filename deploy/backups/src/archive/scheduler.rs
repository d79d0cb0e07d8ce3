//! Takes backups when they are due, and applies retention.
//!
//! The target is the only record of the schedule, so it survives restarts and moves between masters. The
//! archive's writer takes the backups; a standby does only if one stays overdue.

use std::time::Duration;

use seams::{Backoff, Duty, Evidence};
use tokio::time::{Instant, sleep, timeout};

use super::claims::{self, Renewal};
use super::context::{Context, KEYS_POLL_INTERVAL};
use super::{ArchiveError, Record, Result, continuity, previous, prune, snapshot};

/// How often the target is listed, for the status and the backups of other masters.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The same while another master is expected to take a backup.
const OVERDUE_POLL_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));
/// Checking for a disk is cheap, so backups resume soon after it is mounted.
const MOUNT_RETRY_MAX: Duration = Duration::from_secs(5);

/// The backups themselves are in the service's report.
pub(super) const RETENTION: Duty = Duty::new("backup-retention", "delete expired backups")
    .tolerance(Duration::ZERO)
    .timeout(Duration::from_secs(3600))
    .remedy("the target grows until that is corrected");

/// Runs until the timeline has diverged.
pub(super) async fn run(context: &Context, retention: &Evidence) {
    // Nothing expires before the next backup.
    if !retention.is_failing() {
        retention.succeeded();
    }
    let mut role = context.status.role();
    // The archive starts first, so that the first backup is its base. The sender is in `context`.
    let _ = role.wait_for(|role| role.is_known).await;
    let (min, max) = RETRY_DELAY;
    let mut backoff = Backoff::new(min, max.min(context.policy.interval));
    let (mut overdue_since, mut renewal) = (None, Renewal::default());
    loop {
        role.mark_unchanged();
        let requirements = Requirements::read(context).ok();
        let result = step(context, &mut overdue_since, &mut renewal, retention).await;
        if let Err(ArchiveError::Diverged(_)) = result {
            context.diverged.cancel();
            return;
        }
        context.status.scheduled(result.as_ref().err());
        match result {
            Ok(pause) => {
                backoff.reset();
                tokio::select! {
                    _ = timeout(pause, role.changed()) => {}
                    () = next_change(context, requirements) => {}
                }
            }
            Err(ArchiveError::NotMounted { .. }) => {
                sleep(backoff.next_exact().min(MOUNT_RETRY_MAX)).await
            }
            Err(_) => sleep(backoff.next_exact()).await,
        }
    }
}

/// Returns the time until the next step.
async fn step(
    context: &Context,
    overdue_since: &mut Option<Instant>,
    renewal: &mut Renewal,
    retention: &Evidence,
) -> Result<Duration> {
    context.check_disk().await?;
    let publishing = async {
        prune::publish(context).await?;
        previous::publish(context).await
    };
    // Its failure must not prevent a backup.
    let published = publishing.await;
    let pause = back_up_if_due(context, overdue_since, renewal, retention).await?;
    published.map(|()| pause)
}

/// Takes a backup if this master should; returns the time until the next check.
async fn back_up_if_due(
    context: &Context,
    overdue_since: &mut Option<Instant>,
    renewal: &mut Renewal,
    retention: &Evidence,
) -> Result<Duration> {
    let role = *context.status.role().borrow();
    let backups = context.read_backups().await?;
    continuity::check_backups(context, &backups).await?;
    let (newest, policy) = (backups.good.last(), &context.policy);
    context.status.found(newest, &backups.broken);
    let requirements = Requirements::read(context)?;
    let sufficient = newest.filter(|record| requirements.are_met_by(record));
    let due_in = policy.due_in(sufficient, role.run_first, context.now());
    let may_renew = role.is_writer != Some(false);
    if !due_in.is_zero()
        && !(may_renew
            && renewal
                .is_due(context, newest, Instant::now().into_std())
                .await)
    {
        *overdue_since = None;
        // Also on a master that takes no more backups, whose finding would never end.
        if retention.is_failing() {
            _ = retention.attempt(prune::run(context)).await;
        }
        return Ok(due_in.min(POLL_INTERVAL));
    }
    let overdue = overdue_since.get_or_insert_with(Instant::now).elapsed();
    let is_writer = role.is_writer.unwrap_or_else(|| {
        let took_newest = newest.is_some_and(|record| record.master == context.member.name());
        context.member.is_leader() || (took_newest && sufficient.is_none())
    });
    // The writer may run an earlier release, which takes no authenticated backup.
    let is_upgraded = newest.is_none() && !backups.unauthenticated.is_empty();
    if !is_writer && !is_upgraded && overdue < policy.standby_delay() {
        return Ok(OVERDUE_POLL_INTERVAL);
    }
    let taken = snapshot::take(context).await;
    if let Ok(record) = &taken {
        let file = context.timeline.backups.path(&record.file);
        tracing::info!(file, record.revision, "saved and test-restored a backup");
        context.status.found(Some(record), &backups.broken);
        *overdue_since = None;
        renewal.complete();
    }
    // Also after a failure: expired segments may be what fills the target.
    _ = retention.attempt(prune::run(context)).await;
    taken.map(|_| OVERDUE_POLL_INTERVAL.min(policy.interval))
}

/// The state that the newest full backup must reflect, or a restore would undo it.
#[derive(Clone, Copy, PartialEq)]
struct Requirements {
    /// The revision at which the last rotation ended.
    rotation: Option<i64>,
    requires_login: bool,
    /// If set, the backup must not supersede the original's.
    is_outlived: bool,
}

impl Requirements {
    fn read(context: &Context) -> Result<Self> {
        let mvcc = context.member.mvcc();
        Ok(Self {
            rotation: (context.last_rotation)(mvcc)
                .map_err(ArchiveError::failed("read the state of the keys"))?,
            requires_login: mvcc.requires_login(),
            is_outlived: claims::is_outlived(context),
        })
    }

    fn are_met_by(self, record: &Record) -> bool {
        Some(record.revision) >= self.rotation
            && (record.requires_login || !self.requires_login)
            && !(self.is_outlived && claims::has_foreign(record))
    }
}

/// Returns once the requirements are others than `known`.
async fn next_change(context: &Context, known: Option<Requirements>) {
    while Requirements::read(context).ok() == known {
        sleep(context.member.seams().clock.until_tick(KEYS_POLL_INTERVAL)).await;
    }
}
