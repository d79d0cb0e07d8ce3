//! The state of a master's backups, as metrics and as the document that `trireme status` shows.

use std::fmt::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::Timestamp;
use seams::metrics::write_value;
use seams::{Finding, Weight, lock};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::journal::Journal;
use super::policy::Policy;
use super::segment::Header;
use super::{ArchiveError, Record, Target};

/// The report is a comment on the metrics page: its texts would make poor labels.
const COMMENT: &str = "# trireme_backup_report ";
/// A lag above this is a warning; the normal one is below 4 s.
const LAG_WARNING: Duration = Duration::from_secs(30);
/// How long a new archive is reported if the backup interval is shorter.
const NEW_ARCHIVE_WARNING_MIN: Duration = Duration::from_secs(600);

/// One master's view of its backup target.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The name of the master.
    pub master: String,
    /// The directory or S3 prefix.
    pub target: String,
    /// The time of the newest good backup.
    pub last_backup_time: Option<String>,
    /// Its age.
    pub age_seconds: Option<u64>,
    /// Its revision.
    pub revision: Option<i64>,
    /// Its size.
    pub bytes: Option<u64>,
    /// The ID of its secret.
    pub secret_id: Option<String>,
    /// The time between backups.
    pub interval_seconds: u64,
    /// The last revision that is known to be archived.
    pub archive_revision: Option<i64>,
    /// The age of the oldest write after it; absent if the continuous archive is off.
    pub archive_lag_seconds: Option<f64>,
    /// Whether this master wrote the last segment.
    pub archive_writer: bool,
    /// Problems that need an operator.
    pub warnings: Vec<String>,
    /// The same for the copy in the master's default directory, if the target is elsewhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_copy: Option<Box<Report>>,
}

impl Report {
    /// The report on a metrics page; none if that server takes no backups.
    pub fn from_metrics(page: &str) -> Option<Self> {
        let json = page.lines().find_map(|line| line.strip_prefix(COMMENT))?;
        serde_json::from_str(json).ok()
    }

    /// The warnings, with those of the local copy.
    pub fn findings(self) -> Vec<Finding> {
        let copy = self.local_copy.filter(|copy| !copy.warnings.is_empty());
        let of_copy = copy.map(|copy| {
            let warnings = copy.warnings.join("; ");
            format!("only the local copy, which backup-local-copy=false turns off: {warnings}")
        });
        let finding =
            |message| Finding::new("backup-target", Weight::Warning, message).of(&self.master);
        self.warnings
            .into_iter()
            .chain(of_copy)
            .map(finding)
            .collect()
    }
}

/// What the scheduler needs to know of the archiver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Role {
    /// False until the archiver's first attempt has ended.
    pub(super) is_known: bool,
    /// Absent while the archive is off or failing; the store's leader takes the backups then.
    pub(super) is_writer: Option<bool>,
    /// The first revision of the archive's current run.
    pub(super) run_first: Option<i64>,
}

/// The shared state of the service's tasks.
pub(super) struct Status {
    master: String,
    target: String,
    policy: Policy,
    started: Instant,
    role: watch::Sender<Role>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    journal: Option<Arc<Journal>>,
    local_copy: Option<Arc<Status>>,
    newest: Option<Record>,
    /// The warning that backups in the target will vanish. None counts as good then.
    hazard: Option<String>,
    broken: Vec<String>,
    archived: Option<i64>,
    gaps: u64,
    /// The warning that this master began a new archive, and when it did. It lasts for a backup interval.
    new_archive: Option<(String, Instant)>,
    has_unconditional_writes: bool,
    backups: Failures,
    archive: Failures,
}

#[derive(Default)]
struct Failures {
    total: u64,
    /// The error of the last attempt, and when one was last logged.
    current: Option<(String, Instant)>,
}

impl Failures {
    /// Records an attempt. A lasting failure is logged once a minute.
    fn record(&mut self, task: &str, error: Option<&ArchiveError>) {
        let logged = self.current.take().map(|(_, logged)| logged);
        let Some(error) = error else {
            if logged.is_some() {
                tracing::info!("{task} works again");
            }
            return;
        };
        let logged = logged.filter(|logged| logged.elapsed() < Duration::from_secs(60));
        if logged.is_none() {
            tracing::warn!(%error, "{task} failed; retrying");
        }
        self.total += 1;
        let text = format!("{task} failed: {error}");
        self.current = Some((text, logged.unwrap_or_else(Instant::now)));
    }
}

impl Status {
    pub(super) fn new(master: &str, target: String, policy: Policy) -> Self {
        let role = Role {
            is_known: policy.history.is_zero(),
            ..Role::default()
        };
        Self {
            master: master.to_string(),
            target,
            policy,
            started: Instant::now(),
            role: watch::Sender::new(role),
            state: Mutex::default(),
        }
    }

    pub(super) fn role(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// Sets the journal that the lag is read from. It holds the store, so it is removed at shutdown.
    pub(super) fn set_journal(&self, journal: Option<Arc<Journal>>) {
        lock(&self.state).journal = journal;
    }

    /// Sets the status of the local copy. It holds the store too, so it is removed at shutdown.
    pub(super) fn set_local_copy(&self, copy: Option<Arc<Status>>) {
        lock(&self.state).local_copy = copy;
    }

    /// Records an attempt of the archiver.
    pub(super) fn archived(
        &self,
        last: Option<Header>,
        is_writer: bool,
        error: Option<&ArchiveError>,
    ) {
        let mut state = lock(&self.state);
        state.archive.record("the continuous archive", error);
        if error.is_none() {
            state.archived = last.map(|header| header.last);
        }
        let role = Role {
            is_known: true,
            is_writer: error.is_none().then_some(is_writer),
            run_first: last.map(|header| header.run_first),
        };
        let replace = |known: &mut Role| std::mem::replace(known, role) != role;
        self.role.send_if_modified(replace);
    }

    /// Records why backups in the target will vanish, or that they will last.
    pub(super) fn set_hazard(&self, hazard: Option<&str>) {
        let warning = hazard.map(|why| {
            format!(
                "no backup counts as good: {why}. Set backup-target to a mounted disk or a bucket"
            )
        });
        let mut state = lock(&self.state);
        if state.hazard != warning {
            if let Some(warning) = &warning {
                tracing::warn!("{warning}");
            }
            (state.hazard, state.newest) = (warning, None);
        }
    }

    /// Forgets the contents of a timeline that has ended.
    pub(super) fn forget_timeline(&self) {
        self.found(None, &[]);
        self.role.send_replace(Role {
            is_known: self.policy.history.is_zero(),
            ..Role::default()
        });
    }

    /// Records that this master could not continue the archive.
    pub(super) fn began_archive(&self, folder: &Target, reason: &str) {
        tracing::warn!(%folder, reason, "cannot continue the archive; beginning a new one");
        let warning = format!("began a new archive in {folder}: {reason}");
        let mut state = lock(&self.state);
        state.gaps += 1;
        state.new_archive = Some((warning, Instant::now()));
    }

    pub(super) fn note_unconditional_writes(&self) {
        lock(&self.state).has_unconditional_writes = true;
    }

    /// Records an attempt of the scheduler.
    pub(super) fn scheduled(&self, error: Option<&ArchiveError>) {
        lock(&self.state)
            .backups
            .record("the scheduled backup", error);
    }

    /// Records the backups that the target holds.
    pub(super) fn found(&self, newest: Option<&Record>, broken: &[ArchiveError]) {
        let mut state = lock(&self.state);
        state.newest = newest.filter(|_| state.hazard.is_none()).cloned();
        state.broken = broken.iter().map(ToString::to_string).collect();
    }

    pub(super) fn report(&self) -> Report {
        let state = lock(&self.state);
        let newest = state.newest.as_ref();
        let age = |record: &Record| Timestamp::now().duration_since(record.time).as_secs();
        let age_seconds = newest.map(|record| age(record).max(0).unsigned_abs());
        let pending = match &state.journal {
            Some(journal) => journal.pending_since(state.archived.unwrap_or(0)),
            None => Some(self.started),
        };
        let lag = pending.map(|since| since.elapsed()).unwrap_or_default();
        let lag = (!self.policy.history.is_zero()).then_some(lag);
        let errors = [&state.backups, &state.archive].map(|task| task.current.as_ref());
        let errors = errors.into_iter().flatten().map(|(text, _)| text.clone());
        let mut warnings: Vec<String> = errors.chain(state.broken.clone()).collect();
        warnings.extend(state.hazard.clone());
        if let Some((warning, since)) = &state.new_archive
            && since.elapsed() < self.policy.interval.max(NEW_ARCHIVE_WARNING_MIN)
        {
            warnings.push(warning.clone());
        }
        if state.has_unconditional_writes {
            let text = "the target ignores conditional writes, so a change of writer can leave a gap in the archive";
            warnings.push(text.into());
        }
        let age = age_seconds.map_or(self.started.elapsed(), Duration::from_secs);
        if age > self.policy.interval * 2 + LAG_WARNING {
            warnings.push("no backup has succeeded for two intervals".into());
        }
        if let Some(lag) = lag.filter(|lag| *lag > LAG_WARNING) {
            let seconds = lag.as_secs();
            warnings.push(format!("the continuous archive is {seconds} s behind"));
        }
        Report {
            master: self.master.clone(),
            target: self.target.clone(),
            last_backup_time: newest.map(|record| format!("{:.0}", record.time)),
            age_seconds,
            revision: newest.map(|record| record.revision),
            bytes: newest.map(|record| record.bytes),
            secret_id: newest.map(|record| record.secret_id.clone()),
            interval_seconds: self.policy.interval.as_secs(),
            archive_revision: state.archived,
            archive_lag_seconds: lag.map(|lag| lag.as_millis() as f64 / 1000.0),
            archive_writer: self.role.borrow().is_writer == Some(true),
            warnings,
            local_copy: state.local_copy.as_ref().map(|it| Box::new(it.report())),
        }
    }

    /// Appends the metrics and the report in Prometheus' text format.
    pub(super) fn write_metrics(&self, out: &mut String) {
        let report = self.report();
        let state = lock(&self.state);
        let mut write = |name: &str, help: &str, value: f64| {
            write_value(out, &format!("trireme_{name}"), help, value);
        };
        let taken = state.newest.as_ref().map(|record| record.time.as_second());
        let age = report
            .age_seconds
            .unwrap_or(self.started.elapsed().as_secs());
        write(
            "backup_last_success_timestamp_seconds",
            "Time of the newest test-restored backup; 0 if there is none",
            taken.unwrap_or(0) as f64,
        );
        write(
            "backup_age_seconds",
            "Age of the newest test-restored backup; the uptime if there is none",
            age as f64,
        );
        let (interval, bytes) = (report.interval_seconds, report.bytes.unwrap_or(0));
        write(
            "backup_interval_seconds",
            "Time between backups",
            interval as f64,
        );
        write(
            "backup_size_bytes",
            "Size of the newest backup",
            bytes as f64,
        );
        let (revision, failures) = (report.revision.unwrap_or(0), state.backups.total);
        write(
            "backup_revision",
            "Revision of the newest backup",
            revision as f64,
        );
        write(
            "backup_failures_total",
            "Failed attempts to take or list backups",
            failures as f64,
        );
        if let Some(lag) = report.archive_lag_seconds {
            let (revision, failures) = (state.archived.unwrap_or(0), state.archive.total);
            let is_writer = f64::from(u8::from(report.archive_writer));
            write(
                "archive_lag_seconds",
                "Age of the oldest unarchived write",
                lag,
            );
            write(
                "archive_revision",
                "Last archived revision",
                revision as f64,
            );
            write(
                "archive_writer",
                "Whether this master wrote the last segment",
                is_writer,
            );
            write(
                "archive_failures_total",
                "Failed attempts to archive",
                failures as f64,
            );
            write(
                "archive_gaps_total",
                "New archives that this master began because it could not continue the last one",
                state.gaps as f64,
            );
        }
        if let Ok(json) = serde_json::to_string(&report) {
            let _ = writeln!(out, "{COMMENT}{json}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warnings_of_the_local_copy_are_one_finding_of_its_master() {
        let report = |warnings: &[&str], local_copy: Option<Report>| Report {
            master: "m1".into(),
            warnings: warnings.iter().map(ToString::to_string).collect(),
            local_copy: local_copy.map(Box::new),
            ..Report::default()
        };
        assert_eq!(report(&[], Some(report(&[], None))).findings(), []);
        let findings = report(&["late"], Some(report(&["full", "behind"], None))).findings();
        let of_copy =
            "m1: only the local copy, which backup-local-copy=false turns off: full; behind";
        assert_eq!(
            Finding::lines(&findings, Weight::Warning),
            ["m1: late", of_copy]
        );
    }
}
