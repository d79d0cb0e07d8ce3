//! Duties: what a long-lived task keeps true, and the evidence that it does.
//!
//! A duty is unproven from its start. It becomes a [`Finding`] if it fails for longer than its tolerance, or has no
//! result in time. Only its own success clears that.

mod evidence;
#[cfg(feature = "mutants")]
mod planted;
mod registry;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::evidence::Evidence;
pub use self::registry::{Duties, DutyReport};
use crate::{Finding, Weight};

/// Longer than an election and the retries after it.
const TOLERANCE: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(60);
const REMEDY: &str = "see its log, and restart it if this lasts";

/// The declaration of a duty. By default it is a warning after failures of 30 s, or an attempt of 60 s.
///
/// ```
/// # use std::time::Duration;
/// const RENEWAL: seams::Duty = seams::Duty::new("certificates", "renew certificates")
///     .every(Duration::from_secs(3600))
///     .remedy("check the pki directory");
/// ```
#[derive(Debug, Clone)]
pub struct Duty {
    code: &'static str,
    goal: &'static str,
    instance: String,
    remedy: &'static str,
    weight: Weight,
    tolerance: Duration,
    timeout: Duration,
    period: Option<Duration>,
    is_quiet: bool,
}

impl Duty {
    /// `code` is stable, and names the task too. `goal` completes the words "cannot ...".
    pub const fn new(code: &'static str, goal: &'static str) -> Self {
        Self {
            code,
            goal,
            instance: String::new(),
            remedy: REMEDY,
            weight: Weight::Warning,
            tolerance: TOLERANCE,
            timeout: TIMEOUT,
            period: None,
            is_quiet: false,
        }
    }

    /// Names one of several instances, such as by its file.
    #[must_use]
    pub fn of(mut self, instance: impl ToString) -> Self {
        self.instance = instance.to_string();
        self
    }

    /// Sets what the operator should do.
    #[must_use]
    pub const fn remedy(mut self, remedy: &'static str) -> Self {
        self.remedy = remedy;
        self
    }

    /// Makes its finding a note, since only speed or convenience depends on it. It is [quiet](Self::quiet), and
    /// logs at the level `info`.
    #[must_use]
    pub const fn optional(mut self) -> Self {
        self.weight = Weight::Note;
        self.quiet()
    }

    /// Sets how long failures may last before they are a finding.
    #[must_use]
    pub const fn tolerance(mut self, tolerance: Duration) -> Self {
        self.tolerance = tolerance;
        self
    }

    /// Sets how long an attempt may take.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Expects another attempt at most `period` after each result.
    #[must_use]
    pub const fn every(mut self, period: Duration) -> Self {
        self.period = Some(period);
        self
    }

    /// Logs only failures that last, since brief ones are normal, as during an election.
    #[must_use]
    pub const fn quiet(mut self) -> Self {
        self.is_quiet = true;
        self
    }

    /// The code of its finding.
    pub fn code(&self) -> &'static str {
        self.code
    }

    /// The goal, with the instance if there is one.
    fn description(&self) -> String {
        match self.instance.as_str() {
            "" => self.goal.to_owned(),
            instance => format!("{} ({instance})", self.goal),
        }
    }

    fn finding(&self, cause: &str) -> Finding {
        let message = format!("cannot {}: {cause}", self.description());
        Finding {
            remedy: self.remedy.to_owned(),
            ..Finding::new(self.code, self.weight, message)
        }
    }
}
