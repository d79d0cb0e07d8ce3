//! The results of a campaign, and its verdict.

use std::path::PathBuf;
use std::time::Duration;

use super::outcome::{Finding, Outcome};
use super::plan::KINDS;
use crate::checkers::Report;

/// One perturbation and what came of it.
#[derive(Debug)]
pub(crate) struct TrialResult {
    pub(crate) id: String,
    pub(crate) kind: &'static str,
    pub(crate) description: String,
    pub(crate) outcome: Outcome,
    pub(crate) duration: Duration,
    /// Has its history and logs.
    pub(crate) dir: PathBuf,
}

#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) trials: Vec<TrialResult>,
    /// The directory of a reference run, once both are complete.
    pub(crate) reference: Option<PathBuf>,
    /// The number of the operator's writes in each of its steps.
    pub(crate) writes: Vec<usize>,
    /// What was not tried or not compared, and why.
    pub(crate) notes: Vec<String>,
    /// An object that only one of the references has.
    pub(crate) disagreement: Option<String>,
    /// Why there is no reference.
    pub(crate) error: Option<String>,
}

/// Trials of one kind that went wrong in the same fields, probably by the same bug.
pub(crate) struct Group<'a> {
    pub(crate) first: &'a TrialResult,
    pub(crate) finding: &'a Finding,
    /// The IDs of the further trials.
    pub(crate) similar: Vec<&'a str>,
}

/// Whether the operator wrote in one of the user's steps, or in step 0 if there is no other.
fn has_worked(writes: &[usize]) -> bool {
    let skipped = usize::from(writes.len() > 1);
    writes.iter().skip(skipped).any(|count| *count > 0)
}

impl Summary {
    pub(crate) fn groups(&self) -> Vec<Group<'_>> {
        let signature = |trial: &TrialResult, finding: &Finding| {
            (trial.kind, finding.anomaly, finding.signatures())
        };
        let mut groups: Vec<Group<'_>> = Vec::new();
        for trial in &self.trials {
            let Outcome::Failed(finding) = &trial.outcome else {
                continue;
            };
            let own = signature(trial, finding);
            match groups
                .iter_mut()
                .find(|one| signature(one.first, one.finding) == own)
            {
                Some(group) => group.similar.push(&trial.id),
                None => groups.push(Group {
                    first: trial,
                    finding,
                    similar: Vec::new(),
                }),
            }
        }
        groups
    }

    /// A report for each kind of perturbation that was planned, and the report `coverage`.
    pub(crate) fn reports(&self) -> Vec<Report> {
        let reports = KINDS.into_iter().map(|kind| self.report(kind));
        let planned = reports.filter(|report| !report.counts.is_empty());
        planned.chain([self.coverage()]).collect()
    }

    fn report(&self, kind: &str) -> Report {
        let mut report = Report::new(kind);
        for TrialResult { id, outcome, .. } in self.trials.iter().filter(|one| one.kind == kind) {
            report.count(outcome.name(), 1);
            match outcome {
                Outcome::Failed(finding) => {
                    report.invalid(finding.anomaly.name(), &[], format!("{id}: {finding}"))
                }
                Outcome::Inconclusive(reason) => report.unknown(format!("{id}: {reason}")),
                Outcome::NotRun => report.unknown("not all trials ran"),
                Outcome::Passed | Outcome::Skipped(_) => {}
            }
        }
        report
    }

    pub(crate) fn coverage(&self) -> Report {
        let count = |name| {
            self.trials
                .iter()
                .filter(|one| one.outcome.name() == name)
                .count()
        };
        let perturbed = count("passed") + count("failed");
        let mut report = Report::new("coverage");
        for (name, count) in [
            ("writes", self.writes.iter().sum()),
            ("planned", self.trials.len()),
            ("perturbed", perturbed),
        ] {
            report.count(name, count.try_into().unwrap_or(i64::MAX));
        }
        if let Some(error) = &self.error {
            report.unknown(error);
        } else if self.reference.is_none() || count("not-run") > 0 {
            report.unknown("the run was interrupted or exceeded its --budget");
        } else if let Some(object) = &self.disagreement {
            report.unknown(format!(
                "only one reference has {object}; raise --quiet, or --ignore it as RESOURCE/NAME:*"
            ));
        } else if !has_worked(&self.writes) {
            report
                .unknown("the operator wrote nothing in the steps; give it work, or raise --quiet");
        } else if self.trials.is_empty() {
            report.unknown(
                "nothing was perturbed: no selected perturbation applies to the reference run",
            );
        } else if perturbed == 0 {
            report.unknown("nothing was perturbed: every trial was skipped or inconclusive");
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::super::outcome::Anomaly;
    use super::*;
    use crate::checkers::Verdict;

    fn verdict<const N: usize>(outcomes: [Outcome; N]) -> Verdict {
        let trial = |outcome| TrialResult {
            id: String::new(),
            kind: "kill",
            description: String::new(),
            outcome,
            duration: Duration::ZERO,
            dir: PathBuf::new(),
        };
        let summary = Summary {
            trials: outcomes.map(trial).into(),
            reference: Some(PathBuf::new()),
            writes: vec![1],
            ..Summary::default()
        };
        summary
            .reports()
            .iter()
            .map(|one| one.verdict)
            .max()
            .unwrap()
    }

    #[test]
    fn only_a_complete_campaign_that_perturbed_something_is_valid() {
        use Outcome::*;
        assert_eq!(verdict([Passed, Skipped("")]), Verdict::Valid);
        assert_eq!(verdict([]), Verdict::Unknown);
        assert_eq!(verdict([Skipped("")]), Verdict::Unknown);
        assert_eq!(verdict([Passed, NotRun]), Verdict::Unknown);
        assert_eq!(
            verdict([Passed, Inconclusive(String::new())]),
            Verdict::Unknown
        );
        assert_eq!(
            verdict([Failed(Finding::new(Anomaly::WrongState, 0, "")), NotRun]),
            Verdict::Invalid
        );
    }
}
