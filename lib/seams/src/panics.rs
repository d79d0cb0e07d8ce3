//! The record of panics in one tree of [`Tasks`](crate::Tasks), for metrics and health checks.
//!
//! Catching panics and restarting tasks is left to [`crate::spawn`].

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::lock;
use crate::metrics::{labels, write_values};

/// Crashes this close together form one crash loop. Above the longest restart delay, and above the
/// time that a Lease takes to pass through all masters.
const CRASH_LOOP_WINDOW: Duration = Duration::from_secs(60);
/// A task is failing from this many crashes in a loop on; fewer may be a race that a restart cures.
const CRASH_LOOP_LENGTH: u32 = 3;
/// A message may quote a whole object, and ends up in health responses.
const MESSAGE_BYTES_MAX: usize = 300;

/// A panic that was caught.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Panic {
    /// The first line of its message, shortened.
    pub message: String,
}

impl Panic {
    /// From what `catch_unwind` returns.
    pub fn of(payload: &(dyn Any + Send)) -> Panic {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
        let line = text.and_then(|text| text.lines().next());
        let line = line.unwrap_or("no message");
        Panic {
            message: line[..line.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned(),
        }
    }
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "panicked, which is a bug: {}", self.message)
    }
}

impl std::error::Error for Panic {}

/// The panics of the tasks of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskPanics {
    /// The name of the task, or of the fault domain that it ran in.
    pub task: String,
    /// Panics since the process started.
    pub count: u64,
    /// The last panic.
    pub last: Panic,
    /// The time since the last panic.
    pub age: Duration,
    /// The task is in a crash loop. Isolated panics, which cost one unit of work, never count.
    pub is_failing: bool,
}

/// The panics of a tree of tasks, by task name.
#[derive(Default)]
pub struct Panics {
    by_task: Mutex<BTreeMap<String, Entry>>,
}

struct Entry {
    count: u64,
    last: Panic,
    last_at: Instant,
    /// The length of the latest crash loop, and the time of its last crash.
    crashes: Option<(u32, Instant)>,
}

impl Entry {
    fn crashes_in_loop(&self) -> u32 {
        let current = self
            .crashes
            .filter(|(_, at)| at.elapsed() < CRASH_LOOP_WINDOW);
        current.map_or(0, |(crashes, _)| crashes)
    }
}

impl Panics {
    /// All tasks that have panicked, by name.
    pub fn report(&self) -> Vec<TaskPanics> {
        let by_task = lock(&self.by_task);
        let report = by_task.iter().map(|(task, entry)| TaskPanics {
            task: task.clone(),
            count: entry.count,
            last: entry.last.clone(),
            age: entry.last_at.elapsed(),
            is_failing: entry.crashes_in_loop() >= CRASH_LOOP_LENGTH,
        });
        report.collect()
    }

    /// The readiness check.
    ///
    /// # Errors
    ///
    /// One line that names the tasks in a crash loop and their last panics.
    pub fn check(&self) -> Result<(), String> {
        let failing = self.report().into_iter().filter(|task| task.is_failing);
        let failing: Vec<String> = failing
            .map(|task| format!("`{}` keeps panicking: {}", task.task, task.last.message))
            .collect();
        match failing.is_empty() {
            true => Ok(()),
            false => Err(failing.join("; ")),
        }
    }

    /// Appends `trireme_task_panics_total` and `trireme_task_failing` in Prometheus' text format.
    pub fn write_metrics(&self, out: &mut String) {
        let report = self.report();
        let mut family = |name: &str, help: &str, value: fn(&TaskPanics) -> u64| {
            let sample = |task: &TaskPanics| (labels(&["task"], &[&task.task]), value(task) as f64);
            write_values(out, name, help, report.iter().map(sample));
        };
        let help = "Panics, by task.";
        family("trireme_task_panics_total", help, |t| t.count);
        let help = "Whether a task is in a crash loop.";
        family("trireme_task_failing", help, |t| t.is_failing.into());
    }

    /// Counts a panic. It `is_crash` if it ended a fault domain.
    pub(crate) fn record(&self, task: &str, panic: &Panic, is_crash: bool) {
        let now = Instant::now();
        let mut by_task = lock(&self.by_task);
        let entry = by_task.entry(task.to_owned()).or_insert_with(|| Entry {
            count: 0,
            last: panic.clone(),
            last_at: now,
            crashes: None,
        });
        entry.count += 1;
        entry.last = panic.clone();
        entry.last_at = now;
        if is_crash {
            entry.crashes = Some((entry.crashes_in_loop().saturating_add(1), now));
        }
    }

    /// The length of a task's current crash loop.
    pub(crate) fn crashes_in_loop(&self, task: &str) -> u32 {
        let by_task = lock(&self.by_task);
        by_task.get(task).map_or(0, Entry::crashes_in_loop)
    }
}
