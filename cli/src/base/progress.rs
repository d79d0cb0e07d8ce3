//! The status line of a long command. It is drawn on stderr, only if that is a terminal.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use terminal::printable;

use crate::base::units::size;

/// The time between redraws, and before the first: a command that is faster shows nothing.
const INTERVAL: Duration = Duration::from_millis(200);
/// Returns to the first column and erases the line.
const ERASE: &str = "\r\x1b[K";
/// Switch line wrapping off and on: a line that has wrapped cannot be erased.
const NO_WRAP: &str = "\x1b[?7l";
const WRAP: &str = "\x1b[?7h";

/// Whether a status line is on the screen. Whoever writes to the terminal holds the lock.
static IS_DRAWN: Mutex<bool> = Mutex::new(false);

/// A status line with the elapsed time. Dropping it erases the line.
pub(crate) struct Progress {
    state: Arc<Mutex<State>>,
    drawer: Option<(Sender<()>, JoinHandle<()>)>,
}

struct State {
    step: String,
    amount: String,
}

impl Progress {
    /// Starts with a first step, such as `saving the backup`.
    pub(crate) fn start(step: &str) -> Progress {
        let state = Arc::new(Mutex::new(State {
            step: step.into(),
            amount: String::new(),
        }));
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let is_shown = io::stderr().is_terminal() && !is_dumb;
        let drawer = is_shown.then(|| spawn_drawer(state.clone())).flatten();
        Progress { state, drawer }
    }

    /// Moves on to another step.
    pub(crate) fn step(&self, step: &str) {
        *lock(&self.state) = State {
            step: step.into(),
            amount: String::new(),
        };
    }

    /// Sets the number of items that this step has finished.
    pub(crate) fn count(&self, done: u64, total: Option<u64>) {
        lock(&self.state).amount = amount(done, total, |number| number.to_string());
    }

    /// Sets the number of bytes that this step has finished.
    pub(crate) fn bytes(&self, done: u64, total: Option<u64>) {
        let text = |bytes: u64| size(bytes.try_into().unwrap_or(i64::MAX));
        lock(&self.state).amount = amount(done, total, text);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.drawer.take() {
            drop(stop);
            // If it panicked, there is only the line to erase.
            let _ = thread.join();
            drop(pause());
        }
    }
}

/// Erases the status line, which stays away while the guard lives.
pub(crate) fn pause() -> MutexGuard<'static, bool> {
    let mut is_drawn = lock(&IS_DRAWN);
    if std::mem::take(&mut *is_drawn) {
        let _ = write!(io::stderr(), "{ERASE}");
    }
    is_drawn
}

/// A thread, so that the time advances while the command blocks. It ends when the sender is dropped.
fn spawn_drawer(state: Arc<Mutex<State>>) -> Option<(Sender<()>, JoinHandle<()>)> {
    let (stop, stopped) = mpsc::channel();
    let started = Instant::now();
    let draw = move || {
        while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let line = line(&lock(&state), started.elapsed());
            let mut is_drawn = lock(&IS_DRAWN);
            *is_drawn = true;
            let _ = io::stderr().write_all(format!("{ERASE}{NO_WRAP}{line}{WRAP}").as_bytes());
        }
    };
    let thread = thread::Builder::new().name("progress".into()).spawn(draw);
    Some((stop, thread.ok()?))
}

fn line(state: &State, elapsed: Duration) -> String {
    let step = printable(&state.step);
    format!("{step}{} ({}s)", state.amount, elapsed.as_secs())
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_shows_step_amount_and_time() {
        let progress = Progress::start("saving");
        let shown = || line(&lock(&progress.state), Duration::from_secs(7));
        progress.bytes(1536, Some(6144));
        assert_eq!(shown(), "saving: 1.5 KiB of 6.0 KiB, 25% (7s)");
        progress.count(3, None);
        assert_eq!(shown(), "saving: 3 (7s)");
        progress.step("a\x1b[2J\nb");
        assert_eq!(shown(), "a [2J b (7s)");
    }
}
