//! The figures of a run: each is printed as it comes, and at the end all stand in one table with ratios and aims.

use std::cell::RefCell;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::latency::percentile;

/// The system that is compared with all others.
pub(crate) const TRIREME: &str = "trireme";

/// The target for a figure.
#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Aim {
    None,
    Min(f64),
    Max(f64),
    /// An upper bound of the ratio to the peer.
    MaxRatio(f64),
}

impl Aim {
    /// The bound, and whether it is met. `None` if there is nothing to compare.
    fn check(self, value: f64, ratio: Option<f64>) -> Option<(String, bool)> {
        match self {
            Aim::None => None,
            Aim::Min(min) => Some((format!(">= {min}"), value >= min)),
            Aim::Max(max) => Some((format!("<= {max}"), value <= max)),
            Aim::MaxRatio(max) => Some((format!("ratio <= {max}"), ratio? <= max)),
        }
    }

    fn verdict(self, value: f64, ratio: Option<f64>) -> String {
        match self.check(value, ratio) {
            Some((bound, true)) => format!("{bound} met"),
            Some((bound, false)) => format!("{bound} MISSED"),
            None => String::new(),
        }
    }
}

#[derive(Serialize)]
struct Figure {
    system: &'static str,
    test: String,
    metric: String,
    unit: &'static str,
    aim: Aim,
    rounds: Vec<f64>,
    median: f64,
    /// The machine's load average after the last round: others may have shared it.
    load: f64,
}

/// Everything measured. Concurrent parts of a measurement share it by reference.
#[derive(Default)]
pub(crate) struct Report(RefCell<State>);

#[derive(Default, Serialize)]
struct State {
    /// The conditions of the run.
    facts: Vec<String>,
    figures: Vec<Figure>,
    failures: u32,
    #[serde(skip)]
    system: &'static str,
    #[serde(skip)]
    test: String,
}

impl Report {
    /// Adds a line above the table.
    pub(crate) fn fact(&self, text: String) {
        self.0.borrow_mut().facts.push(text);
    }

    /// Names the system and the test of the following figures.
    pub(crate) fn begin(&self, system: &'static str, test: &str) {
        self.0.borrow_mut().system = system;
        self.begin_test(test);
    }

    /// The same for the next test of a system.
    pub(crate) fn begin_test(&self, test: &str) {
        self.0.borrow_mut().test = test.into();
    }

    /// Prints a line of progress.
    pub(crate) fn note(&self, text: &str) {
        let state = self.0.borrow();
        eprintln!("{:<8} {:<22} {}", state.system, state.test, text.trim_end());
    }

    pub(crate) fn add(&self, metric: &str, value: f64, unit: &'static str) {
        self.add_aimed(metric, value, unit, Aim::None);
    }

    /// A figure that is added again has a further round.
    pub(crate) fn add_aimed(&self, metric: &str, value: f64, unit: &'static str, aim: Aim) {
        let verdict = aim.verdict(value, None);
        self.note(&format!(
            "{metric:<52} {:>10} {unit:<8} {verdict}",
            number(value)
        ));
        let state = &mut *self.0.borrow_mut();
        let (system, test) = (state.system, state.test.clone());
        let earlier = state.position(system, &test, metric);
        let mut rounds = earlier.map_or(Vec::new(), |at| state.figures[at].rounds.clone());
        rounds.push(value);
        let (metric, median, load) = (metric.into(), median(&rounds), load_average());
        let figure = Figure {
            system,
            test,
            metric,
            unit,
            aim,
            rounds,
            median,
            load,
        };
        match earlier {
            Some(at) => state.figures[at] = figure,
            None => state.figures.push(figure),
        }
    }

    /// `values` holds Trireme's, and then the peer's if there is one.
    pub(crate) fn add_pair(&self, metric: &str, values: Vec<f64>, unit: &'static str, aim: Aim) {
        for ((system, aim), value) in [(TRIREME, aim), ("peer", Aim::None)]
            .into_iter()
            .zip(values)
        {
            self.0.borrow_mut().system = system;
            self.add_aimed(metric, value, unit, aim);
        }
    }

    /// Adds the median, the 99th percentile and the longest of some times. The aim is that of the percentile.
    pub(crate) fn add_times(&self, of: &str, mut times: Vec<Duration>, aim: Aim) {
        times.sort_unstable();
        let at = |share| percentile(&times, share).as_secs_f64() * 1e3;
        self.add(&format!("{of} p50"), at(0.5), "ms");
        self.add_aimed(&format!("{of} p99"), at(0.99), "ms", aim);
        self.add(&format!("{of} max"), at(1.0), "ms");
    }

    /// Records the failure of a measurement, so that the others can go on.
    pub(crate) fn check(&self, result: Result<()>) {
        if let Err(error) = result {
            self.note(&format!("FAILED: {error:#}"));
            self.0.borrow_mut().failures += 1;
        }
    }

    /// Whether all aims are met. One for a ratio does not count as met.
    pub(crate) fn meets_aims(&self) -> bool {
        let is_met = |it: &Figure| {
            it.aim == Aim::None || matches!(it.aim.check(it.median, None), Some((_, true)))
        };
        self.0.borrow().figures.iter().all(is_met)
    }

    /// Prints the table and writes the file. Fails if a measurement did; a missed aim is only a result.
    pub(crate) fn finish(&self, json: Option<&Path>) -> Result<()> {
        let cores = std::thread::available_parallelism()?;
        self.fact(format!("{cores} cores shared by servers and generator"));
        let state = self.0.borrow();
        print!("\n{}\n\n{}", state.facts.join("\n"), state.table());
        if let Some(path) = json {
            let text = serde_json::to_string_pretty(&*state)? + "\n";
            std::fs::write(path, text).with_context(|| path.display().to_string())?;
        }
        ensure!(
            state.failures == 0,
            "{} of the measurements failed",
            state.failures
        );
        Ok(())
    }
}

impl State {
    fn position(&self, system: &str, test: &str, metric: &str) -> Option<usize> {
        let mut figures = self.figures.iter();
        figures.position(|it| it.system == system && it.test == test && it.metric == metric)
    }

    /// Medians side by side, and the last system's ratio to each of the others.
    fn table(&self) -> String {
        let mut systems =
            Vec::from_iter(distinct(&self.figures, |it| it.system).map(|it| it.system));
        systems.sort_by_key(|system| *system == TRIREME);
        let Some((subject, peers)) = systems.split_last() else {
            return String::new();
        };
        let titles = systems.iter().map(|system| system.to_string());
        let titles = titles.chain(peers.iter().map(|peer| format!("to {peer}")));
        let mut table = line(
            ["test", "metric", "unit"],
            titles.chain(["load".into()]),
            "aim",
        );
        for row in distinct(&self.figures, |it| (&it.test, &it.metric)) {
            let of =
                |system: &str| Some(&self.figures[self.position(system, &row.test, &row.metric)?]);
            let ratio = |peer: &str| {
                let (ours, theirs) = (of(subject)?.median, of(peer)?.median);
                (theirs > 0.0 && (ours + theirs).is_finite()).then(|| ours / theirs)
            };
            let medians = systems.iter().map(|system| Some(of(system)?.median));
            let cells = medians.chain(peers.iter().map(|peer| ratio(peer)));
            let cells = cells
                .chain([Some(row.load)])
                .map(|cell| number(cell.unwrap_or(f64::NAN)));
            let first_ratio = peers.first().and_then(|peer| ratio(peer));
            let verdict = of(subject).map(|ours| ours.aim.verdict(ours.median, first_ratio));
            table += &line(
                [&row.test, &row.metric, row.unit],
                cells,
                &verdict.unwrap_or_default(),
            );
        }
        table
    }
}

/// The first figure of each key.
fn distinct<'a, K: Ord>(
    figures: &'a [Figure],
    key: impl Fn(&'a Figure) -> K,
) -> impl Iterator<Item = &'a Figure> {
    let mut seen = std::collections::BTreeSet::new();
    figures
        .iter()
        .filter(move |figure| seen.insert(key(figure)))
}

fn line([test, metric, unit]: [&str; 3], cells: impl Iterator<Item = String>, aim: &str) -> String {
    let mut line = format!("{test:<22} {metric:<52} {unit:<8}");
    for cell in cells {
        let _ = write!(line, " {cell:>10}");
    }
    format!("{line}  {aim}").trim_end().to_owned() + "\n"
}

fn median(numbers: &[f64]) -> f64 {
    let mut sorted = numbers.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2])
}

/// At least three significant digits, unless it is whole.
fn number(value: f64) -> String {
    match value.abs() {
        size if size.is_nan() => "-".into(),
        f64::INFINITY => "never".into(),
        size if size >= 100.0 || size.fract() == 0.0 => format!("{value:.0}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// That of the last minute.
fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let first = text.split_whitespace().next();
    first
        .and_then(|first| first.parse().ok())
        .unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rows without the load average, for a test without a name and metrics of one word.
    fn rows(report: &Report, figures: usize) -> Vec<String> {
        let row = |line: &str| {
            let mut words = Vec::from_iter(line.split_whitespace().skip(2));
            words.remove(figures);
            words.join(" ")
        };
        report.0.borrow().table().lines().skip(1).map(row).collect()
    }

    #[test]
    fn aims_apply_to_the_ratio_or_to_our_value() {
        let ratio = Aim::MaxRatio(0.25);
        for (values, aim, columns, expected) in [
            (vec![1.0, 4.0], ratio, 3, "4 1 0.250 ratio <= 0.25 met"),
            (vec![2.0, 4.0], ratio, 3, "4 2 0.500 ratio <= 0.25 MISSED"),
            (vec![2.0, 0.0], ratio, 3, "0 2 -"),
            (vec![12.345, f64::INFINITY], ratio, 3, "never 12.35 -"),
            (vec![12345.6], ratio, 1, "12346"),
            (vec![2.0], Aim::Max(1.0), 1, "2 <= 1 MISSED"),
            (vec![2.0], Aim::Min(2.0), 1, "2 >= 2 met"),
        ] {
            let report = Report::default();
            report.add_pair("metric", values, "ms", aim);
            assert_eq!(rows(&report, columns), [expected]);
            assert_eq!(report.meets_aims(), aim == Aim::Min(2.0));
        }
    }

    #[test]
    fn rounds_yield_their_median_and_a_failure_fails_the_run() {
        let report = Report::default();
        for (value, median) in [(3.0, "3"), (1.0, "2"), (2.0, "2"), (4.0, "2.50")] {
            report.add("metric", value, "ms");
            assert_eq!(rows(&report, 1), [median]);
        }
        report.add_times(
            "gap",
            (1..=100).map(Duration::from_millis).collect(),
            Aim::None,
        );
        let medians = Vec::from_iter(report.0.borrow().figures.iter().map(|it| it.median));
        assert_eq!(medians[1..], [51.0, 99.0, 100.0]);
        report.finish(None).unwrap();
        report.check(Err(anyhow::anyhow!("broken")));
        assert!(report.finish(None).is_err());
    }
}
