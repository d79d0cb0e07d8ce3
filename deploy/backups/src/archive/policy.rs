//! When the next backup is due. No IO.

use std::time::Duration;

use deploy::config::BackupConfig;
use jiff::Timestamp;

use super::{Record, Retention};

/// The longest time that a standby leaves a due backup to the writer.
const STANDBY_DELAY_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    pub(super) interval: Duration,
    pub(super) retention: u32,
    pub(super) history: Duration,
}

impl Policy {
    pub(super) fn new(config: &BackupConfig) -> Self {
        Self {
            interval: config.backup_interval.0,
            retention: config.backup_retention,
            history: config.backup_history.0,
        }
    }

    /// The time until a backup is due. One is due at once if the archive's current run, which starts at revision
    /// `run_first`, has no backup to be replayed onto, or if the newest one is dated in the future.
    pub(super) fn due_in(
        &self,
        newest: Option<&Record>,
        run_first: Option<i64>,
        now: Timestamp,
    ) -> Duration {
        let is_base = |record: &&Record| run_first.is_none_or(|first| record.revision + 1 >= first);
        let Some(newest) = newest.filter(is_base) else {
            return Duration::ZERO;
        };
        let age = now.duration_since(newest.time);
        match age.is_negative() && age.unsigned_abs() < self.interval {
            true => self.interval,
            false => self.interval.saturating_sub(age.unsigned_abs()),
        }
    }

    /// How long a standby waits before it takes a due backup itself.
    pub(super) fn standby_delay(&self) -> Duration {
        self.interval.min(STANDBY_DELAY_MAX)
    }

    /// What this master's settings keep.
    pub(super) fn retention(&self) -> Retention {
        Retention {
            count: self.retention,
            span_seconds: self.interval.saturating_mul(self.retention).as_secs(),
            history_seconds: self.history.as_secs(),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::timeline::backup_name;
    use super::*;

    pub(crate) const HOUR: Duration = Duration::from_secs(3600);
    pub(crate) const POLICY: Policy = Policy {
        interval: Duration::from_secs(10 * 3600),
        retention: 2,
        history: Duration::from_secs(5 * 3600),
    };

    pub(crate) fn at(hour: u32) -> Timestamp {
        Timestamp::UNIX_EPOCH + HOUR * hour
    }

    /// A backup whose revision and segment number are its hour.
    pub(crate) fn record(hour: u32) -> Record {
        Record {
            format: 1,
            file: backup_name(at(hour), hour.into(), false),
            timeline: String::new(),
            master: String::new(),
            revision: hour.into(),
            time: at(hour),
            bytes: 0,
            keys: 0,
            content_hash: String::new(),
            file_hash: String::new(),
            secret_id: String::new(),
            segment: hour.into(),
            clock_millis: Some(u64::from(hour) * 3_600_000),
            retention: Some(POLICY.retention()),
            requires_login: false,
            history_hash: None,
            supersedes: Vec::new(),
            is_authenticated: true,
        }
    }

    #[test]
    fn a_backup_is_due_after_the_interval_or_a_gap() {
        let due = |run_first, now| POLICY.due_in(Some(&record(20)), run_first, at(now));
        assert_eq!(POLICY.due_in(None, None, at(0)), Duration::ZERO);
        assert_eq!(due(None, 23), HOUR * 7);
        assert_eq!(due(Some(21), 23), HOUR * 7);
        assert_eq!(due(Some(22), 23), Duration::ZERO);
        assert_eq!(due(None, 30), Duration::ZERO);
        assert_eq!(due(None, 19), HOUR * 10);
        assert_eq!(due(None, 1), Duration::ZERO);
    }
}
