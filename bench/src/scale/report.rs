//! Prints each result at once, and at the end compares the systems.

use std::cell::RefCell;

use anyhow::{Result, ensure};

use crate::scale::stats::Latencies;

#[derive(Default)]
pub(crate) struct Report(RefCell<State>);

#[derive(Default)]
struct State {
    system: &'static str,
    phase: String,
    /// The system, the row's title and its value.
    rows: Vec<(&'static str, String, f64)>,
    failures: u32,
}

impl Report {
    pub(crate) fn begin_system(&self, system: &'static str) {
        self.0.borrow_mut().system = system;
        self.begin_phase("start");
    }

    pub(crate) fn begin_phase(&self, phase: &str) {
        self.0.borrow_mut().phase = phase.into();
    }

    pub(crate) fn note(&self, text: &str) {
        let state = self.0.borrow();
        println!("{:<8} {:<12} {text}", state.system, state.phase);
    }

    pub(crate) fn add(&self, name: &str, value: f64, unit: &str) {
        self.note(format!("{name:<52} {:>10} {unit}", rounded(value)).trim_end());
        let mut state = self.0.borrow_mut();
        let row = (
            state.system,
            format!("{:<12} {name:<52}", state.phase),
            value,
        );
        state.rows.push(row);
    }

    pub(crate) fn slo(&self, name: &str, latencies: &Latencies, limit_seconds: f64) {
        let (p99, count, failed) = (latencies.p99_millis(), latencies.count(), latencies.failed);
        let verdict = if p99 <= limit_seconds * 1000.0 {
            "met"
        } else {
            "MISSED"
        };
        let unit = format!("ms; SLO of {limit_seconds} s {verdict}; {failed} of {count} failed");
        self.add(&format!("{name}, p99"), p99, &unit);
    }

    pub(crate) fn check(&self, result: Result<()>) {
        if let Err(error) = result {
            self.note(&format!("FAILED: {error:#}"));
            self.0.borrow_mut().failures += 1;
        }
    }

    /// Prints the ratios. Fails if a phase did; a missed SLO is only a result.
    pub(crate) fn finish(self) -> Result<()> {
        let State { rows, failures, .. } = self.0.into_inner();
        let of = |system: &'static str| rows.iter().filter(move |row| row.0 == system);
        for peer in ["stock", "before"] {
            if of(peer).next().and(of("trireme").next()).is_some() {
                println!("\n{:<65} {:>10} {peer:>10} {:>10}", "", "trireme", "ratio");
            }
            for (_, title, ours) in of("trireme") {
                if let Some((_, _, theirs)) = of(peer).find(|row| row.1 == *title) {
                    let [ours, theirs, ratio] = [*ours, *theirs, ours / theirs].map(rounded);
                    println!("{title} {ours:>10} {theirs:>10} {ratio:>10}");
                }
            }
        }
        ensure!(failures == 0, "{failures} of the phases failed");
        Ok(())
    }
}

fn rounded(value: f64) -> String {
    match value.abs() {
        size if size.is_nan() => "-".into(),
        size if size >= 100.0 || size.fract() == 0.0 => format!("{value:.0}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}
