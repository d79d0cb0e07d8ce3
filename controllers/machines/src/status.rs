//! A master's view of its provider, as metrics and as findings for `trireme status`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use seams::metrics::{labels, write_values};
use seams::{Finding, Weight, lock};
use tokio::time::Instant;

use crate::provider::{Error, Operation, Provider, check_writers};

/// A failed call that nobody repeats is forgotten after this time.
const FAILURE_TTL: Duration = Duration::from_secs(20 * 60);
/// For failed calls and for problems, each.
const MAX_ENTRIES: usize = 100;

/// The state of a master's provider.
pub struct Status {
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

    /// Why this master cannot call the provider, such as a missing program.
    fn local_problem(&self) -> Option<Error> {
        let installed = self.provider.check_installed();
        let usable =
            installed.and_then(|()| self.files.iter().try_for_each(|file| check_writers(file)));
        usable.err()
    }

    /// The problems of the master with this name. The leader adds its failed calls, and the problems of its controllers.
    pub fn findings(&self, master: &str) -> Vec<Finding> {
        let subject = format!("machine provider {}", self.provider.name());
        let local = self
            .local_problem()
            .map(|problem| format!("{subject}: on {master}: {problem}"));
        let mut lines = Vec::from_iter(local);
        let mut term = lock(&self.term);
        if term.is_running {
            let failures = term.provider_problems().into_iter();
            lines.extend(failures.map(|line| format!("{subject}: {line}")));
            let problems = term.problems.iter();
            lines.extend(problems.map(|(subject, line)| format!("{subject}: {line}")));
        }
        Finding::each("machine-provider", Weight::Warning, lines)
    }

    /// Appends the metrics.
    pub(crate) fn write(&self, out: &mut String) {
        let name = self.provider.name();
        let mut is_healthy = self.local_problem().is_none();
        let mut term = lock(&self.term);
        is_healthy &= !term.is_running || term.provider_problems().is_empty();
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
    }
}
