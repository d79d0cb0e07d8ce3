//! A master's view of its provider, as metrics and as a report for `trireme status`.
//!
//! The report is a comment on the metrics page, as that of the backups is, so nothing is stored or goes stale.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use seams::lock;
use seams::metrics::{labels, write_values};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::provider::{Error, Operation, Provider, check_writers};

const COMMENT: &str = "# trireme-machines-v1 ";
/// A failed call that nobody repeats is forgotten after this time.
const FAILURE_TTL: Duration = Duration::from_secs(20 * 60);
/// For failed calls and for problems, each.
const MAX_ENTRIES: usize = 100;

/// One master's status report.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The provider's name.
    pub provider: String,
    /// Whether this master calls it.
    pub is_leader: bool,
    /// The reason why this master cannot call it, such as a missing program.
    pub local_problem: Option<String>,
    /// The leader's failed calls, and the problems of its controllers.
    pub warnings: Vec<String>,
}

impl Report {
    /// The report on a metrics page, if the master has a provider.
    pub fn from_metrics(page: &str) -> Option<Self> {
        let json = page.lines().find_map(|line| line.strip_prefix(COMMENT))?;
        Some(serde_json::from_str(json).unwrap_or_else(|error| Self {
            provider: "unknown".into(),
            local_problem: Some(format!("its report is unreadable: {error}")),
            ..Self::default()
        }))
    }
}

pub(crate) struct Status {
    provider: Arc<dyn Provider>,
    files: Vec<PathBuf>,
    term: Mutex<Term>,
    calls: Mutex<BTreeMap<(Operation, &'static str), u64>>,
}

/// The state of this master's latest term.
#[derive(Default)]
pub(crate) struct Term {
    epoch: i64,
    pub(crate) is_running: bool,
    /// Whether the provider lists no machines although it should.
    pub(crate) lists_nothing: bool,
    /// The latest call of an operation for a machine, if it failed.
    failures: BTreeMap<(Operation, String), (String, Instant)>,
    problems: BTreeMap<String, String>,
}

impl Term {
    pub(crate) fn set_problem(&mut self, subject: &str, problem: Option<String>) {
        self.problems.remove(subject);
        if let Some(problem) = problem.filter(|_| self.problems.len() < MAX_ENTRIES) {
            self.problems.insert(subject.to_string(), problem);
        }
    }

    /// Returns whether this is a new failure.
    pub(crate) fn set_failure(
        &mut self,
        operation: Operation,
        machine: &str,
        error: Option<&Error>,
    ) -> bool {
        self.expire();
        let key = (operation, machine.to_string());
        let had_failed = self.failures.remove(&key).is_some();
        if let Some(error) = error.filter(|_| self.failures.len() < MAX_ENTRIES) {
            self.failures
                .insert(key, (error.to_string(), Instant::now()));
        }
        error.is_some() && !had_failed
    }

    fn expire(&mut self) {
        self.failures
            .retain(|_, (_, at)| at.elapsed() < FAILURE_TTL);
    }

    /// One line for each operation that fails.
    fn provider_problems(&mut self) -> Vec<String> {
        self.expire();
        let line = |operation| {
            let mut failures = self
                .failures
                .iter()
                .filter(|((failed, _), _)| *failed == operation);
            let ((_, machine), (error, _)) = failures.next()?;
            Some(match failures.count() {
                _ if machine.is_empty() => format!("{operation}: {error}"),
                0 => format!("{operation} {machine}: {error}"),
                more => format!("{operation} {machine} and {more} more: {error}"),
            })
        };
        let empty = self.lists_nothing.then(|| "lists no machines".to_string());
        Operation::ALL
            .into_iter()
            .filter_map(line)
            .chain(empty)
            .collect()
    }
}

impl Status {
    pub(crate) fn new(provider: Arc<dyn Provider>, files: Vec<PathBuf>) -> Self {
        Self {
            provider,
            files,
            term: Mutex::default(),
            calls: Mutex::default(),
        }
    }

    /// The state of a term, unless a later one has begun.
    pub(crate) fn term(&self, epoch: i64) -> Option<MutexGuard<'_, Term>> {
        let mut term = lock(&self.term);
        if term.epoch < epoch {
            *term = Term {
                epoch,
                ..Term::default()
            };
        }
        (term.epoch == epoch).then_some(term)
    }

    pub(crate) fn count(&self, operation: Operation, error: Option<&Error>) {
        let result = match error {
            None => "success",
            Some(Error::Timeout(_)) => "timeout",
            Some(Error::Unsupported | Error::UnknownMachine) => "unsupported",
            Some(_) => "error",
        };
        *lock(&self.calls).entry((operation, result)).or_default() += 1;
    }

    /// Appends the metrics and the report.
    pub(crate) fn write(&self, out: &mut String) {
        let name = self.provider.name();
        let mut report = Report {
            provider: name.to_string(),
            local_problem: self
                .provider
                .check_installed()
                .and_then(|()| self.files.iter().try_for_each(|file| check_writers(file)))
                .err()
                .map(|error| error.to_string()),
            ..Report::default()
        };
        let mut is_healthy = report.local_problem.is_none();
        let mut term = lock(&self.term);
        if term.is_running {
            let failures = term.provider_problems();
            is_healthy &= failures.is_empty();
            let failures = failures
                .iter()
                .map(|line| format!("machine provider {name}: {line}"));
            let problems = term
                .problems
                .iter()
                .map(|(subject, line)| format!("{subject}: {line}"));
            report.warnings = failures.chain(problems).collect();
            report.is_leader = true;
        }
        drop(term);
        write_values(
            out,
            "trireme_machine_provider_healthy",
            "0 if the machine provider fails, hangs, lists nothing or is not installed on this master",
            [(labels(&["provider"], &[name]), f64::from(is_healthy))],
        );
        let calls = lock(&self.calls)
            .clone()
            .into_iter()
            .map(|((operation, result), count)| {
                (
                    labels(
                        &["provider", "operation", "result"],
                        &[name, &operation.to_string(), result],
                    ),
                    count as f64,
                )
            });
        write_values(
            out,
            "trireme_machine_provider_calls_total",
            "Calls of the machine provider",
            calls,
        );
        out.push_str(&format!("{COMMENT}{}\n", serde_json::json!(report)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_of_the_report_is_read() {
        let page = r#"# trireme-machines-v1 {"provider":"p","isLeader":true,"localProblem":"l","warnings":["w"],"later":1}"#;
        let expected = Report {
            provider: "p".into(),
            is_leader: true,
            local_problem: Some("l".into()),
            warnings: vec!["w".into()],
        };
        assert_eq!(Report::from_metrics(page), Some(expected));
    }

    #[test]
    fn an_unreadable_report_is_a_problem() {
        let report = Report::from_metrics("# trireme-machines-v1 {").unwrap();
        assert!(report.local_problem.unwrap().contains("unreadable"));
    }
}
