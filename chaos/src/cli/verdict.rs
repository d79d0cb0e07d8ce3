//! Checks a run's directory, prints the result, and writes `verdict.json` and `report.html`.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::checkers::{Report, Verdict};
use crate::evidence::Evidence;
use crate::history::Record;
use crate::kubernetes::run::RunInfo;
use crate::{kubernetes, report};

/// The reports of all checkers, as a JSON array.
pub(super) const FILE: &str = "verdict.json";

/// The part of `run.json` that the runs of the store and of Kubernetes have in common.
#[derive(Deserialize)]
pub(super) struct Summary {
    pub(super) scenario: String,
    pub(super) seed: u64,
    pub(super) seconds: u64,
    pub(super) system: String,
}

/// Runs the checkers on the evidence in `dir`.
pub(super) fn check(dir: &Path) -> Result<Verdict> {
    let path = dir.join("run.json");
    anyhow::ensure!(
        path.exists() || !dir.join(super::output::TRIALS).exists(),
        "{} has the results of `perturb`, which `check` cannot judge again; use `perturb --replay ID`",
        dir.display()
    );
    let unreadable = || format!("read {}", path.display());
    let text = std::fs::read(&path).with_context(unreadable)?;
    let summary: Summary = serde_json::from_slice(&text).with_context(unreadable)?;
    if summary.scenario.starts_with(kubernetes::scenarios::PREFIX) {
        let info: RunInfo = serde_json::from_slice(&text).with_context(unreadable)?;
        let (records, reports) = kubernetes::run::check(&info, dir)?;
        return publish(dir, &summary, info.facts, &records, &reports);
    }
    let evidence = Evidence::load(dir)?;
    let facts = vec![
        ("binary".to_owned(), evidence.info.binary.clone()),
        ("members".to_owned(), evidence.info.members.to_string()),
    ];
    publish(dir, &summary, facts, &evidence.records, &evidence.check())
}

/// Publishes the verdict `unknown` for a run without evidence, in the name of `checker`.
pub(super) fn unknown(dir: &Path, run: &Summary, checker: &str, reason: &str) -> Result<Verdict> {
    let mut report = Report::new(checker);
    report.unknown(reason);
    publish(dir, run, Vec::new(), &[], &[report])
}

pub(super) fn exit_code(verdict: Verdict) -> ExitCode {
    ExitCode::from(match verdict {
        Verdict::Valid => 0,
        Verdict::Invalid => 1,
        Verdict::Unknown => 2,
    })
}

fn publish(
    dir: &Path,
    run: &Summary,
    more_facts: Vec<(String, String)>,
    records: &[Record],
    reports: &[Report],
) -> Result<Verdict> {
    let verdicts = reports.iter().map(|report| report.verdict);
    let verdict = verdicts.max().unwrap_or(Verdict::Unknown);
    let (scenario, seed, system) = (&run.scenario, run.seed, &run.system);
    // A closed terminal must not cost the files.
    let mut stdout = std::io::stdout();
    let place = dir.display();
    let _ = writeln!(
        stdout,
        "{scenario} seed {seed} on {system}: {verdict} ({place})"
    );
    for report in reports {
        let _ = writeln!(stdout, "  {report}");
    }
    let path = dir.join(FILE);
    std::fs::write(&path, serde_json::to_string_pretty(reports)?)
        .with_context(|| format!("cannot write {}", path.display()))?;
    let mut facts = vec![
        ("system".to_owned(), system.clone()),
        ("seed".to_owned(), seed.to_string()),
        ("seconds".to_owned(), run.seconds.to_string()),
    ];
    facts.extend(more_facts);
    let page = report::Run {
        title: scenario.clone(),
        facts,
        records,
        reports,
    };
    let page = std::path::absolute(report::write(dir, &page)?)?;
    let _ = writeln!(std::io::stderr(), "report: {}", page.display());
    Ok(verdict)
}
