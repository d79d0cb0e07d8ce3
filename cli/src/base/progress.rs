//! The status line of a long command. It is drawn on stderr, only if that is a terminal.

use std::fmt::Write;
use std::sync::LazyLock;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressState, ProgressStyle};
use terminal::printable;

use crate::base::units::size;

/// The time between redraws. A thread draws, so that the time advances while the command blocks.
const INTERVAL: Duration = Duration::from_millis(200);

/// The status lines on the screen.
static LINES: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// A status line with the elapsed time. Dropping it erases the line.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Starts with a first step, such as `saving the backup`.
    pub(crate) fn start(step: &str) -> Progress {
        let seconds = |state: &ProgressState, out: &mut dyn Write| {
            let _ = write!(out, "{}", state.elapsed().as_secs());
        };
        let style = ProgressStyle::with_template("{prefix}{msg} ({seconds}s)");
        let style = style
            .expect("a valid template")
            .with_key("seconds", seconds);
        let line = LINES.add(ProgressBar::no_length().with_style(style));
        let progress = Progress(line);
        progress.step(step);
        progress.0.enable_steady_tick(INTERVAL);
        progress
    }

    /// Moves on to another step.
    pub(crate) fn step(&self, step: &str) {
        self.0.set_prefix(printable(step));
        self.0.set_message("");
    }

    /// Sets the number of items that this step has finished.
    pub(crate) fn count(&self, done: u64, total: Option<u64>) {
        self.0
            .set_message(amount(done, total, |number| number.to_string()));
    }

    /// Sets the number of bytes that this step has finished.
    pub(crate) fn bytes(&self, done: u64, total: Option<u64>) {
        let text = |bytes: u64| size(bytes.try_into().unwrap_or(i64::MAX));
        self.0.set_message(amount(done, total, text));
    }
}

/// Erases the status line while `print` writes to the terminal.
pub(crate) fn suspend<T>(print: impl FnOnce() -> T) -> T {
    LINES.suspend(print)
}

fn amount(done: u64, total: Option<u64>, text: impl Fn(u64) -> String) -> String {
    match total.filter(|total| *total > 0) {
        Some(total) => {
            let percent = u128::from(done.min(total)) * 100 / u128::from(total);
            format!(": {} of {}, {percent}%", text(done), text(total))
        }
        None => format!(": {}", text(done)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_shows_the_step_and_the_amount() {
        let progress = Progress::start("saving");
        let shown = || progress.0.prefix() + &progress.0.message();
        progress.bytes(1536, Some(6144));
        assert_eq!(shown(), "saving: 1.5 KiB of 6.0 KiB, 25%");
        progress.count(3, None);
        assert_eq!(shown(), "saving: 3");
        progress.step("a\x1b[2J\nb");
        assert_eq!(shown(), "a [2J b");
    }
}
