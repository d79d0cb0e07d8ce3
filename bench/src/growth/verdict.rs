//! Derives a site's limit and a case's outcome from responses and CPU times. No IO.

use std::collections::BTreeMap;
use std::time::Duration;

use http::StatusCode;

/// Ten times the size may cost this many times the CPU.
const RATIO_MAX: f64 = 20.0;
/// Less CPU time than this is noise, and counts as this much.
const CPU_FLOOR: Duration = Duration::from_millis(5);

/// CPU time by the name of the threads: `api`, `controllers`, `store` and so on. All those of a node are `node`.
pub(crate) type Cpu = BTreeMap<String, Duration>;

/// Some requests, and the work that they caused.
pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) status: StatusCode,
    pub(crate) cpu: Cpu,
}

/// The result of a case, with the details in words.
#[derive(Debug, PartialEq)]
pub(crate) enum Outcome {
    /// The CPU time grew more than [`RATIO_MAX`]-fold, or a step did not end.
    Finding(String),
    /// The API server accepts no growth that the search knows.
    NotGrown(String),
    /// The limit is too low for a measurement.
    Small(String),
    /// No step grew too much.
    Linear(String),
}

/// Compares each step of a run at the largest counts with the same step at a tenth.
pub(crate) fn compare(counts: &[usize], small: &[Step], large: &[Step]) -> Outcome {
    let mut ratios = Vec::new();
    let mut refused = String::new();
    for (small, large) in small.iter().zip(large) {
        let (step, status) = (large.name, large.status.as_u16());
        // A refusal has a cost too, but it says nothing about the work that was refused.
        if !large.status.is_success() {
            refused += &format!("; {step} got {status}");
        }
        for (threads, after) in &large.cpu {
            let before = small.cpu.get(threads).copied().unwrap_or_default();
            let ratio = after.div_duration_f64(before.max(CPU_FLOOR));
            let text = format!("{step} x{ratio:.0} in {threads} ({before:.0?} to {after:.0?})");
            ratios.push((ratio, text));
        }
    }
    ratios.sort_by(|a, b| b.0.total_cmp(&a.0));
    let excessive = ratios.partition_point(|(ratio, _)| *ratio > RATIO_MAX);
    let worst = ratios.into_iter().take(excessive.max(1));
    let worst = Vec::from_iter(worst.map(|(_, text)| text)).join(", ");
    let details = format!("at {counts:?}: {worst}{refused}");
    if excessive > 0 {
        Outcome::Finding(details)
    } else {
        Outcome::Linear(details)
    }
}

/// A search for the largest count that is accepted, to within a tenth. It rises at most tenfold at a time, so that a
/// quadratic cost meets the deadline at a size that says something.
pub(crate) struct Limit {
    /// The largest count that was accepted.
    pub(crate) accepted: usize,
    refused: Option<usize>,
    max: usize,
}

impl Limit {
    /// Searches above a count that was accepted, and up to `max`.
    pub(crate) fn new(accepted: usize, max: usize) -> Self {
        Self {
            accepted,
            refused: None,
            max,
        }
    }

    /// The count to try, or none if the search is over.
    pub(crate) fn next_count(&self) -> Option<usize> {
        let Some(refused) = self.refused else {
            let tenths = std::iter::successors(Some(self.max), |count| Some(count / 10));
            return tenths.take_while(|count| *count > self.accepted).last();
        };
        let is_close = refused - self.accepted <= (self.accepted / 10).max(1);
        (!is_close).then(|| (self.accepted * refused).isqrt().max(self.accepted + 1))
    }

    /// Takes the result for a count.
    pub(crate) fn record(&mut self, count: usize, is_accepted: bool) {
        if is_accepted {
            self.accepted = count;
        } else {
            self.refused = Some(count);
        }
    }
}
