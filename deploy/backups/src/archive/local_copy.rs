//! The backups that a master keeps in its default directory while its target is elsewhere.
//!
//! The copy is a target of its own, with its own archive, so nothing in it waits for the other target. It needs to hold
//! only recent points, and therefore keeps less.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use deploy::config::{BackupLocation, sibling};
use deploy::files::resolve;
use raft_store::member::Member;
use seams::{Duty, Tasks};
use tokio::time::timeout;

use super::context::Setup;
use super::policy::Policy;
use super::report::Status;
use super::{S3Options, Target, succession};

/// The second backup is for the case that the newest is damaged.
const RETENTION: u32 = 2;
/// With an archive, more frequent backups would cost CPU and restore no later point.
const INTERVAL_MIN: Duration = Duration::from_secs(12 * 3600);
/// A target that hangs is not the local disk.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the copy of the service `of_target` until the tasks end.
pub(super) fn spawn(of_target: &Arc<Setup>, location: &BackupLocation, tasks: &Tasks) {
    let (of_target, location) = (of_target.clone(), location.clone());
    let duty = Duty::new("backup-local-copy", "keep the local copy of the backups");
    tasks.supervise(duty, move |tasks, evidence| {
        evidence.each_poll(run(of_target.clone(), location.clone(), tasks))
    });
}

/// The path beside which a service keeps its test restore, and its record of the target's mount point.
pub(super) fn files_beside(member: &Member, is_local_copy: bool) -> PathBuf {
    let data_dir = &member.config().data_dir;
    if is_local_copy {
        sibling(data_dir, "-backups")
    } else {
        data_dir.clone()
    }
}

async fn run(of_target: Arc<Setup>, location: BackupLocation, tasks: Tasks) {
    let policy = policy(of_target.policy);
    let status = Status::new(of_target.member.name(), location.to_string(), policy);
    let status = Arc::new(status);
    let opened = Target::open(&location, &S3Options::default());
    if let Ok(copy) = &opened
        && is_same_directory(copy, &of_target.target, &tasks).await
    {
        // The copy's retention would delete the target's backups.
        return tasks.cancelled().await;
    }
    of_target.status.set_local_copy(Some(status.clone()));
    match opened {
        Ok(target) => {
            let setup = Setup {
                target,
                policy,
                status,
                is_local_copy: true,
                ..Setup::clone(&of_target)
            };
            succession::run(Arc::new(setup), tasks).await;
        }
        Err(error) => {
            status.scheduled(Some(&error));
            tasks.cancelled().await;
        }
    }
}

fn policy(of_target: Policy) -> Policy {
    let interval = if of_target.history.is_zero() {
        of_target.interval
    } else {
        of_target.interval.max(INTERVAL_MIN)
    };
    Policy {
        interval,
        retention: of_target.retention.min(RETENTION),
        history: of_target.history.min(interval),
    }
}

/// Whether a symbolic link makes them one.
async fn is_same_directory(copy: &Target, target: &Target, tasks: &Tasks) -> bool {
    let Some((copy, target)) = copy.directory().zip(target.directory()) else {
        return false;
    };
    let comparing = tasks.blocking(move || Ok(resolve(&copy)? == resolve(&target)?));
    let compared: Result<std::io::Result<bool>, _> = timeout(RESOLVE_TIMEOUT, comparing).await;
    matches!(compared, Ok(Ok(true)))
}

#[cfg(test)]
mod tests {
    use super::super::policy::tests::HOUR;
    use super::*;

    #[test]
    fn the_copy_keeps_less_and_leaves_recent_points_to_its_archive() {
        let mut of_target = Policy {
            interval: HOUR,
            retention: 100,
            history: 720 * HOUR,
        };
        let copy = policy(of_target);
        let expected = (12 * HOUR, 2, 12 * HOUR);
        assert_eq!((copy.interval, copy.retention, copy.history), expected);
        of_target.history = Duration::ZERO;
        let copy = policy(of_target);
        assert_eq!((copy.interval, copy.history), (HOUR, Duration::ZERO));
    }
}
