//! The report of `perturb`: each finding with its timeline, the reference's timeline, and a table of all trials.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::html::{table, text};
use super::timeline::Timeline;
use super::{Run, charts, page};
use crate::history::{Record, read_lines};
use crate::kubernetes::perturb::{Outcome, Summary, TrialResult};

/// The contents of the report.
pub(crate) struct Campaign<'a> {
    pub(crate) summary: &'a Summary,
    pub(crate) facts: Vec<(String, String)>,
    pub(crate) duration: Duration,
    /// The words of the command that started it.
    pub(crate) command: Vec<String>,
}

impl Campaign<'_> {
    /// A shell command that repeats one trial.
    pub(crate) fn replay_command(&self, trial: &TrialResult) -> String {
        let words = match self.command.as_slice() {
            [words @ .., flag, _] if flag == "--replay" => words,
            words => words,
        };
        let words = words.iter().map(String::as_str);
        let quoted = shlex::try_join(words.chain(["--replay", &trial.id]));
        // Only a NUL cannot be quoted, and no command line has one.
        quoted.unwrap_or_default()
    }
}

/// Fails if the history of a run cannot be read.
pub(crate) fn render(campaign: &Campaign<'_>) -> Result<String> {
    let summary = campaign.summary;
    let reports = summary.reports();
    let groups = summary.groups();
    let mut sections = String::new();
    if !groups.is_empty() {
        sections += "<h2>Findings</h2>\n";
    }
    for group in &groups {
        sections += &format!(
            "<article><h3>{}: {}</h3>\n<p class=\"message\">{}</p>\n{}\
             <p class=\"note\">Trials with this result: {}. Logs: {}</p>\n<code>{}</code></article>\n",
            group.finding.anomaly.name(),
            text(&group.first.description),
            text(group.finding),
            timeline(&group.first.dir)?,
            group.similar.len() + 1,
            text(group.first.dir.display()),
            text(campaign.replay_command(group.first))
        );
    }
    if let Some(dir) = &summary.reference {
        sections += &format!("<h2>Reference</h2>\n{}", timeline(dir)?);
    }
    for note in &summary.notes {
        sections += &format!("<p class=\"note message\">{}</p>\n", text(note));
    }
    sections += &page::checkers(&reports);
    let head = ["Perturbation", "Outcome", "Details"];
    let trials = table("checkers", head, summary.trials.iter().map(row));
    sections += &format!("<details><summary>All trials</summary>\n{trials}</details>\n");
    let run = Run {
        title: "perturb".to_owned(),
        facts: campaign.facts.clone(),
        records: &[],
        reports: &reports,
    };
    let counts = format!(
        "Findings: {}. Trials: {}. Writes of the operator: {}.",
        groups.len(),
        summary.trials.len(),
        summary.writes.iter().sum::<usize>()
    );
    Ok(page::document(&run, &counts, &sections))
}

fn timeline(dir: &Path) -> Result<String> {
    let records: Vec<Record> = read_lines(&dir.join("history.jsonl"))?;
    Ok(charts::lanes(&Timeline::of(&records), &[]))
}

fn row(trial: &TrialResult) -> [String; 3] {
    let details = match &trial.outcome {
        Outcome::Passed | Outcome::NotRun => String::new(),
        Outcome::Failed(finding) => text(finding),
        Outcome::Skipped(reason) => text(reason),
        Outcome::Inconclusive(reason) => text(reason),
    };
    [
        format!("<code>{}</code>", text(&trial.id)),
        text(trial.outcome.name()),
        format!("<p class=\"message\">{details}</p>"),
    ]
}
