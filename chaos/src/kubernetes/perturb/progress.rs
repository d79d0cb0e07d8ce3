//! Progress on standard error: a bar on a terminal, and otherwise a line now and then.

use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

use super::outcome::Outcome;
use super::summary::TrialResult;
use crate::kubernetes::run::say;

const BAR_WIDTH: usize = 24;
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const ERASE_LINE: &str = "\r\x1b[K";

pub(super) struct Progress {
    total: usize,
    done: usize,
    failed: usize,
    started: Instant,
    last_line: Instant,
    is_terminal: bool,
}

impl Progress {
    pub(super) fn new(total: usize) -> Self {
        Progress {
            total,
            done: 0,
            failed: 0,
            started: Instant::now(),
            last_line: Instant::now(),
            is_terminal: stderr().is_terminal(),
        }
    }

    pub(super) fn add(&mut self, trial: &TrialResult) {
        self.done += usize::from(!matches!(trial.outcome, Outcome::NotRun));
        self.failed += usize::from(matches!(trial.outcome, Outcome::Failed(_)));
        let line = match &trial.outcome {
            Outcome::Failed(finding) => format!("{}: {}", trial.id, finding.anomaly.name()),
            Outcome::Inconclusive(reason) => format!("{}: inconclusive: {reason}", trial.id),
            Outcome::Passed | Outcome::Skipped(_) | Outcome::NotRun => return,
        };
        self.erase();
        say(terminal::escaped(&line));
    }

    pub(super) fn show(&mut self) {
        let Progress {
            total,
            done,
            failed,
            ..
        } = *self;
        let bar = "#".repeat(BAR_WIDTH * done / total.max(1));
        let seconds = self.started.elapsed().as_secs();
        let line =
            format!("[{bar:-<BAR_WIDTH$}] {done}/{total} trials, {failed} failed, {seconds} s");
        if self.is_terminal {
            let _ = write!(stderr(), "{ERASE_LINE}{line}");
        } else if self.last_line.elapsed() >= LINE_INTERVAL {
            self.last_line = Instant::now();
            say(line);
        }
    }

    pub(super) fn erase(&self) {
        if self.is_terminal {
            let _ = write!(stderr(), "{ERASE_LINE}");
        }
    }
}
