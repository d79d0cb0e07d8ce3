//! When the next backup is due, and what retention deletes. No IO.

use std::time::Duration;

use deploy::config::BackupConfig;
use jiff::{SignedDuration, Timestamp};

use super::Record;
use super::timeline::{is_backup_name, record_name};

/// The longest time that a standby leaves a due backup to the writer.
const STANDBY_DELAY_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    pub(super) interval: Duration,
    pub(super) retention: u32,
    pub(super) history: Duration,
}

/// The objects that retention deletes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Expired {
    /// Records before files, so that no record outlives its file.
    pub(super) backups: Vec<String>,
    /// Segments below this number.
    pub(super) segments_below: u64,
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

    /// Selects from a backup folder's good backups (oldest first) and the names of all its objects.
    ///
    /// A backup is kept if it is among the newest `retention`, or younger than that many intervals (so that extra
    /// backups after gaps do not push out old ones), or needed to restore a point within `history`.
    pub(super) fn expired(&self, good: &[Record], names: &[String], now: Timestamp) -> Expired {
        let is_older = |record: &Record, age: Duration| {
            let age = SignedDuration::try_from(age).unwrap_or(SignedDuration::MAX);
            now.duration_since(record.time) >= age
        };
        let base = good.iter().rposition(|one| is_older(one, self.history));
        let base = base.unwrap_or(0);
        let span = self.interval.saturating_mul(self.retention);
        let young = good.iter().position(|one| !is_older(one, span));
        let newest = good.len().saturating_sub(self.retention as usize);
        let (old, kept) = good.split_at(base.min(newest).min(young.unwrap_or(newest)));
        let Some(oldest_kept) = kept.iter().map(|one| record_name(&one.file)).min() else {
            return Expired::default();
        };
        // Files without a good record are deleted when they are as old as the expired backups.
        let is_expired = |name: &&String| {
            let record = record_name(name);
            let is_old = old.iter().any(|one| record_name(&one.file) == record);
            is_backup_name(name) && (is_old || record < oldest_kept)
        };
        let mut backups: Vec<String> = names.iter().filter(is_expired).cloned().collect();
        backups.sort_by_key(|name| !name.ends_with(".json"));
        let needed = good[base..].iter().map(|one| one.segment).min();
        Expired {
            backups,
            segments_below: needed.unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::timeline::backup_name;
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const POLICY: Policy = Policy {
        interval: Duration::from_secs(10 * 3600),
        retention: 2,
        history: Duration::from_secs(5 * 3600),
    };

    fn at(hour: u32) -> Timestamp {
        Timestamp::UNIX_EPOCH + HOUR * hour
    }

    /// A backup whose revision and segment number are its hour.
    fn record(hour: u32) -> Record {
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
        }
    }

    /// The hours of the backups that remain, and the first segment that does.
    fn kept(policy: Policy, hours: &[u32], now: u32) -> (Vec<u32>, u64) {
        let good: Vec<Record> = hours.iter().copied().map(record).collect();
        let names: Vec<String> = good.iter().map(|one| one.file.clone()).collect();
        let expired = policy.expired(&good, &names, at(now));
        let is_kept = |hour: &u32| !expired.backups.contains(&record(*hour).file);
        let kept = hours.iter().copied().filter(is_kept).collect();
        (kept, expired.segments_below)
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

    #[test]
    fn retention_keeps_the_count_the_span_and_the_history() {
        assert_eq!(kept(POLICY, &[0, 10, 20, 30], 30), (vec![20, 30], 20));
        // Backups have failed for a long time.
        assert_eq!(kept(POLICY, &[0, 10, 20], 500), (vec![10, 20], 20));
        // Gaps caused extra backups.
        let extra = kept(POLICY, &[10, 20, 28, 29, 30], 30);
        assert_eq!(extra, (vec![20, 28, 29, 30], 20));
        let history = HOUR * 25;
        let long = kept(Policy { history, ..POLICY }, &[0, 10, 20, 30, 40], 40);
        assert_eq!(long, (vec![10, 20, 30, 40], 10));
        assert_eq!(kept(POLICY, &[], 40), (vec![], 0));
    }

    #[test]
    fn retention_deletes_old_leftovers_and_no_foreign_files() {
        let names = [record(1).file, record(99).file, "0-notes.json".into()];
        let expired = POLICY.expired(&[record(50)], &names, at(100));
        assert_eq!(expired.backups, [record(1).file]);
    }
}
