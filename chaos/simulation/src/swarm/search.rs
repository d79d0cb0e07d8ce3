//! Runs scenarios, each in a process of its own so that an abort or a hang is a finding, and shrinks those that fail.

use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use seams::lock;

use super::runner::Outcome;
use super::scenario::Scenario;
use crate::situations::Situations;
use crate::trace::Detail;

const SCENARIO_VARIABLE: &str = "SWARM_TEXT";
const OUTCOME_PREFIX: &str = "outcome: ";
const CPU_SECONDS_MAX: u32 = 300;
/// A leak is a finding, and must not take the machine with it.
const MEMORY_BYTES_MAX: u64 = 6 << 30;
/// For a deadlock, which uses no CPU. It is long because the search runs at idle priority.
const DEADLINE: &str = "30m";
const TIMEOUT_EXIT_CODE: i32 = 124;
const HANG: &str = "hang: a deadlock, or no CPU time";
const REPORT_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct Summary {
    seeds: u64,
    simulated: Duration,
    situations: Situations,
    pub failed: Vec<u64>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.simulated.as_secs_f64() / 3600.0;
        let Summary {
            seeds,
            situations,
            failed,
            ..
        } = self;
        write!(
            f,
            "{situations}{seeds} seeds, {hours:.2} simulated hours, failed: {failed:?}"
        )
    }
}

/// Runs the scenarios. With `out`, failures are shrunk and saved there.
pub fn search(
    scenarios: impl Iterator<Item = Scenario> + Send,
    jobs: usize,
    out: Option<&Path>,
) -> Summary {
    let scenarios = Mutex::new(scenarios);
    let shared = Mutex::new((Summary::default(), Instant::now()));
    let work = || {
        for scenario in std::iter::from_fn(|| lock(&scenarios).next()) {
            let seed = scenario.layout.seed;
            let outcome = run(&scenario);
            if let Some(problem) = outcome.problems.first() {
                println!("seed {seed}: {problem:.400}");
                out.inspect(|out| save_shrunk(scenario, problem, out));
            }
            let (summary, reported) = &mut *lock(&shared);
            summary.seeds += 1;
            summary.simulated += outcome.simulated;
            summary.situations.merge(&outcome.situations);
            summary
                .failed
                .extend(outcome.problems.first().map(|_| seed));
            if reported.elapsed() >= REPORT_INTERVAL {
                *reported = Instant::now();
                println!("{summary}");
            }
        }
    };
    thread::scope(|scope| (0..jobs).for_each(|_| drop(scope.spawn(work))));
    std::mem::take(&mut lock(&shared).0)
}

fn save_shrunk(scenario: Scenario, problem: &str, out: &Path) {
    let kind = problem.split(':').next();
    let shrunk = shrink(scenario, |scenario| {
        // Each attempt would wait for the deadline.
        problem != HANG
            && run(scenario)
                .problems
                .first()
                .and_then(|problem| problem.split(':').next())
                == kind
    });
    let path = out.join(format!("{}.txt", shrunk.layout.seed));
    let text = format!("# {:.400}\n{shrunk}", problem.replace('\n', " "));
    fs::create_dir_all(out)
        .and_then(|()| fs::write(&path, &text))
        .expect("a writable directory");
    println!("{}:\n{text}", path.display());
}

/// Removes ever shorter runs of steps, and then special members, as long as the scenario `fails`.
fn shrink(mut scenario: Scenario, fails: impl Fn(&Scenario) -> bool) -> Scenario {
    let attempt = |scenario: &mut Scenario, change: &dyn Fn(&mut Scenario)| {
        let mut smaller = scenario.clone();
        change(&mut smaller);
        if smaller != *scenario && fails(&smaller) {
            *scenario = smaller;
        }
    };
    let mut length = scenario.steps.len();
    while length > 1 {
        length = length.div_ceil(3);
        for end in (1..=scenario.steps.len()).rev().step_by(length) {
            attempt(&mut scenario, &|smaller| {
                drop(smaller.steps.drain(end.saturating_sub(length)..end))
            });
        }
    }
    attempt(&mut scenario, &|smaller| smaller.layout.witness = None);
    scenario
}

pub fn run(scenario: &Scenario) -> Outcome {
    let output = Command::new("timeout")
        .args(["--foreground", DEADLINE, "prlimit"])
        .arg(format!("--cpu={CPU_SECONDS_MAX}"))
        .arg(format!("--data={MEMORY_BYTES_MAX}"))
        // Not by its path: a build may replace that file during the search.
        .arg(format!("/proc/{}/exe", std::process::id()))
        .args(["--exact", "swarm::child", "--ignored", "--nocapture"])
        .env(SCENARIO_VARIABLE, scenario.to_string())
        .output()
        .expect("timeout is installed");
    let text = String::from_utf8_lossy(&output.stdout);
    match text
        .lines()
        .find_map(|line| line.split_once(OUTCOME_PREFIX))
    {
        Some((_, json)) => serde_json::from_str(json).expect("the child's own encoding"),
        None if output.status.code() == Some(TIMEOUT_EXIT_CODE) => Outcome {
            problems: vec![HANG.to_owned()],
            ..Outcome::default()
        },
        None => Outcome {
            problems: vec![format!(
                "abort: {}: {}",
                output.status,
                output.stderr.escape_ascii()
            )],
            ..Outcome::default()
        },
    }
}

/// The body of the test `swarm::child`, which is the process of one scenario.
pub fn report_as_child(run: fn(&Scenario, Detail) -> Outcome) {
    let scenario = super::setting(SCENARIO_VARIABLE).expect("a scenario");
    let outcome = run(&scenario, Detail::Votes);
    println!("{OUTCOME_PREFIX}{}", serde_json::json!(outcome));
    assert!(outcome.problems.is_empty());
}

#[test]
fn shrinking_keeps_only_the_steps_that_matter() {
    use super::{Action, generate};
    let needed = [(1, Action::Kill(8)), (2, Action::Start(9))];
    let mut scenario = generate(1);
    scenario.steps = vec![(0, Action::Check); 20];
    scenario.steps.insert(2, needed[0]);
    scenario.steps.insert(7, needed[1]);
    let shrunk = shrink(scenario, |smaller| {
        needed.iter().all(|step| smaller.steps.contains(step))
    });
    assert_eq!(shrunk.steps, needed);
}
