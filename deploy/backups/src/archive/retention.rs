//! Selects the backups and segments that have expired. No IO.

use std::time::Duration;

use deploy::config::BackupConfig;
use serde::{Deserialize, Serialize};

use super::policy::Policy;
use super::timeline::Backups;

/// What a master's settings keep. This is a stored format; fields are only added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// The newest so many backups.
    pub count: u32,
    /// All backups that are younger, so that extra ones do not push out old ones.
    pub span_seconds: u64,
    /// Everything that restores a point this far back.
    pub history_seconds: u64,
}

/// The objects to delete.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Expired {
    /// Backup files.
    pub(super) files: Vec<String>,
    /// Segments below this number.
    pub(super) segments_below: u64,
}

impl Retention {
    /// Keeps whatever either keeps.
    pub(super) fn union(self, other: Self) -> Self {
        Self {
            count: self.count.max(other.count),
            span_seconds: self.span_seconds.max(other.span_seconds),
            history_seconds: self.history_seconds.max(other.history_seconds),
        }
    }

    /// Also keeps a backup for as long as the settings of its time did. Their count does not apply, since these settings
    /// may never let so many later backups exist.
    pub(super) fn extended_by(self, earlier: Self) -> Self {
        Self {
            count: self.count,
            ..self.union(earlier)
        }
    }

    /// Whether a superseded timeline has expired, given how long it has been unchanged and how many backups followed it.
    /// One interval is added to the span, since a cluster without an archive is silent for that long.
    pub(super) fn has_outlived(self, age: Duration, later_backups: usize) -> bool {
        let interval = self.span_seconds / u64::from(self.count.max(1));
        let kept_seconds = self
            .span_seconds
            .saturating_add(interval)
            .max(self.history_seconds);
        age.as_secs() >= kept_seconds && later_backups >= self.count as usize
    }

    /// A backup expires if neither these settings nor those that it was taken under keep it. `ages` are those of the
    /// good backups; broken ones never expire.
    pub(super) fn expired(self, backups: &Backups, ages: &[Duration]) -> Expired {
        let default = Policy::new(&BackupConfig::default()).retention();
        let (mut files, mut kept, mut segments) = (Vec::new(), Vec::new(), Vec::new());
        for (at, (record, age)) in backups.good.iter().zip(ages).enumerate() {
            let rule = self.extended_by(record.retention.unwrap_or(default));
            let is_in_history = |age: &Duration| age.as_secs() < rule.history_seconds;
            let is_base = ages.get(at + 1).is_none_or(is_in_history);
            if is_base {
                // The history starts before the oldest backup, so the listing may lack an older one.
                let is_unproven = at == 0 && is_in_history(age);
                segments.push(if is_unproven { 0 } else { record.segment });
            }
            let is_recent =
                ages.len() - at <= rule.count as usize || age.as_secs() < rule.span_seconds;
            match is_base || is_recent {
                true => kept.push(&record.file),
                false => files.push(record.file.clone()),
            }
        }
        // A file without an authenticated record must be older than an expired backup, and than all that are kept.
        let bound = files.iter().max().min(kept.into_iter().min()).cloned();
        let is_leftover = |file: &&String| Some(*file) < bound.as_ref();
        let others = backups
            .unauthenticated
            .iter()
            .map(|record| &record.file)
            .chain(&backups.unrecorded);
        files.extend(others.filter(is_leftover).cloned());
        Expired {
            files,
            segments_below: segments.into_iter().min().unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::policy::tests::{HOUR, POLICY, record};
    use super::*;

    fn backups(hours: &[u32]) -> Backups {
        Backups {
            good: hours.iter().copied().map(record).collect(),
            ..Backups::default()
        }
    }

    /// The hours of the backups that remain, and the first segment that does.
    fn kept(rule: Retention, backups: &Backups, now: u32) -> (Vec<u32>, u64) {
        let hours = backups.good.iter().map(|one| one.revision as u32);
        let ages = Vec::from_iter(hours.clone().map(|hour| HOUR * (now - hour)));
        let expired = rule.expired(backups, &ages);
        let kept = hours.filter(|hour| !expired.files.contains(&record(*hour).file));
        (kept.collect(), expired.segments_below)
    }

    #[test]
    fn the_count_the_span_and_the_history_are_kept() {
        let mut rule = POLICY.retention();
        assert_eq!(
            kept(rule, &backups(&[0, 10, 20, 30]), 30),
            (vec![20, 30], 20)
        );
        // Backups have failed for a long time.
        assert_eq!(kept(rule, &backups(&[0, 10, 20]), 500), (vec![10, 20], 20));
        // Gaps caused extra backups.
        assert_eq!(
            kept(rule, &backups(&[10, 20, 28, 29, 30]), 30),
            (vec![20, 28, 29, 30], 20)
        );
        // The listing lacks the backup of hour 20.
        assert_eq!(kept(rule, &backups(&[30]), 30), (vec![30], 0));
        assert_eq!(kept(rule, &backups(&[]), 40), (vec![], 0));
        rule.history_seconds = 25 * 3600;
        assert_eq!(
            kept(rule, &backups(&[0, 10, 20, 30, 40]), 40),
            (vec![10, 20, 30, 40], 10)
        );
    }

    #[test]
    fn shorter_settings_apply_only_to_later_backups() {
        let short = Retention {
            count: 1,
            span_seconds: 1,
            history_seconds: 0,
        };
        let mut backups = backups(&[10, 20, 21, 22]);
        backups.good[0].retention = None;
        backups.good[2].retention = Some(short);
        assert_eq!(kept(short, &backups, 22), (vec![10, 20, 22], 0));
        assert_eq!(kept(short, &backups, 40), (vec![10, 22], 10));
        assert_eq!(kept(short, &backups, 1000), (vec![22], 22));
    }

    #[test]
    fn files_without_a_record_expire_with_a_later_backup() {
        let mut backups = backups(&[10, 20, 30]);
        backups.unrecorded = vec![record(1).file, record(99).file];
        let expired = |age| POLICY.retention().expired(&backups, &[age; 3]).files;
        assert_eq!(expired(HOUR), [""; 0]);
        assert_eq!(expired(HOUR * 50), [record(10).file, record(1).file]);
    }
}
