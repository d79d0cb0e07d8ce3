//! The result of one run.

use std::collections::BTreeSet;
use std::fmt;

/// The differences that a finding shows.
const DIFFERENCES_MAX: usize = 12;

/// How a trial ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The operator was perturbed, and reached all states of the reference.
    Passed,
    Failed(Finding),
    /// The perturbation did not occur, for this reason.
    Skipped(&'static str),
    /// The trial failed, but not provably because of the perturbation.
    Inconclusive(String),
    /// The campaign ended first.
    NotRun,
}

impl Outcome {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Outcome::Passed => "passed",
            Outcome::Failed(_) => "failed",
            Outcome::Skipped(_) => "skipped",
            Outcome::Inconclusive(_) => "inconclusive",
            Outcome::NotRun => "not-run",
        }
    }

    pub(super) fn finding(&self) -> Option<&Finding> {
        match self {
            Outcome::Failed(finding) => Some(finding),
            _ => None,
        }
    }

    pub(super) fn unperturbed(finding: &Finding) -> Self {
        Outcome::Inconclusive(format!(
            "this happens without a perturbation too (see --quiet and --ignore): {finding}"
        ))
    }
}

impl From<Result<(), Abort>> for Outcome {
    fn from(result: Result<(), Abort>) -> Self {
        match result {
            Ok(()) => Outcome::Passed,
            Err(Abort::Finding(finding)) => Outcome::Failed(finding),
            Err(Abort::Unperturbed(finding)) => Outcome::unperturbed(&finding),
            Err(Abort::Skipped(reason)) => Outcome::Skipped(reason),
            Err(Abort::Cancelled) => Outcome::NotRun,
            Err(Abort::Tool(error)) => Outcome::Inconclusive(format!("{error:#}")),
        }
    }
}

/// Why a run ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum Abort {
    #[error(transparent)]
    Finding(#[from] Finding),
    /// A trial went wrong before its perturbation.
    #[error(transparent)]
    Unperturbed(Finding),
    #[error("{0}")]
    Skipped(&'static str),
    #[error("the run was cancelled")]
    Cancelled,
    #[error("{0:#}")]
    Tool(#[from] anyhow::Error),
}

/// The kind of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Anomaly {
    WrongState,
    WrongDeletion,
    CheckFailed,
    FinalCheckFailed,
    StepFailed,
    NotStarted,
    NeverSettles,
}

impl Anomaly {
    /// Its name in `verdict.json`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Anomaly::WrongState => "wrong-state",
            Anomaly::WrongDeletion => "wrong-deletion",
            Anomaly::CheckFailed => "check-failed",
            Anomaly::FinalCheckFailed => "final-check-failed",
            Anomaly::StepFailed => "step-failed",
            Anomaly::NotStarted => "not-started",
            Anomaly::NeverSettles => "never-settles",
        }
    }
}

/// Wrong behaviour of the operator.
#[derive(Debug, thiserror::Error)]
pub(crate) struct Finding {
    pub(crate) anomaly: Anomaly,
    pub(super) step: usize,
    pub(super) message: String,
    pub(super) differences: Vec<Difference>,
}

impl Finding {
    pub(super) fn new(anomaly: Anomaly, step: usize, message: impl Into<String>) -> Self {
        Finding {
            anomaly,
            step,
            message: message.into(),
            differences: Vec::new(),
        }
    }

    pub(super) fn signatures(&self) -> BTreeSet<String> {
        self.differences.iter().map(Difference::signature).collect()
    }

    /// Appends the output of a command.
    pub(super) fn with_output(mut self, output: &str) -> Self {
        self.message
            .extend(output.lines().flat_map(|line| ["\n  | ", line]));
        self
    }

    pub(super) fn with(mut self, differences: Vec<Difference>) -> Self {
        self.differences = differences;
        self
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "step {}: {}", self.step, self.message)?;
        for difference in self.differences.iter().take(DIFFERENCES_MAX) {
            write!(f, "\n  {difference}")?;
        }
        match self.differences.len().saturating_sub(DIFFERENCES_MAX) {
            0 => Ok(()),
            more => write!(f, "\n  and {more} more"),
        }
    }
}

/// An object or a field that is not as in the reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) resource: String,
    /// `NAMESPACE/NAME`, or `NAME`.
    pub(super) object: String,
    /// Empty for the whole object.
    pub(super) path: String,
    /// The predicate of a sentence about it.
    pub(super) detail: String,
}

impl Difference {
    /// The difference without names and values, which change from run to run.
    pub(super) fn signature(&self) -> String {
        match self.path.as_str() {
            "" => format!("{} {}", self.resource, self.detail),
            _ => self.field(),
        }
    }

    /// The field in the syntax of `--ignore`.
    pub(super) fn field(&self) -> String {
        match self.path.as_str() {
            "" => format!("{}:*", self.resource),
            path => format!("{}:{path}", self.resource),
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.resource, self.object)?;
        if !self.path.is_empty() {
            write!(f, ": {}", self.path)?;
        }
        write!(f, " {}", self.detail)
    }
}
