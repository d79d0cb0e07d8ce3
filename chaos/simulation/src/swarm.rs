//! Swarm testing (Groce et al., ISSTA 2012): each seed draws its own cluster and its own subset of the fault kinds.
//!
//! - `scenario`: a cluster and a list of steps, as text; `generator` and `transient`: the scenario of a seed.
//! - `runner`: carries one out; `health`: which majorities must serve; `damage` and `rotting_engine`: bad disks.
//! - `archiving`: members that write and back up, for scenarios with several histories.
//! - `search`: runs scenarios in processes of their own, and shrinks those that fail.

mod archiving;
mod damage;
mod generator;
mod health;
mod rotting_engine;
mod runner;
mod scenario;
mod search;
mod transient;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, fs};

pub use generator::{generate, generate_histories, generate_two_sites};
pub use health::{Faults, Hosts};
pub use runner::{Outcome, run, run_histories};
pub use scenario::{Action, Backups, Layout, Mutant, Network, Scenario};
pub use search::{report_as_child, run as run_in_child};
pub use transient::transient_faults;

/// An environment variable, unless it is empty.
pub fn setting<T: std::str::FromStr>(name: &str) -> Option<T> {
    let text = env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name}={text} is invalid")),
    )
}

fn load(path: &Path) -> Scenario {
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    text.parse()
        .unwrap_or_else(|error| panic!("{path:?}: {error:#}"))
}

/// Runs the scenarios that once failed: those of whole masters, or those of the store.
pub fn assert_scenarios_pass(directory: &str, of_masters: bool) {
    let entries = fs::read_dir(directory).expect("the directory of scenarios");
    let mut paths = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    paths.retain(|path| load(path).layout.workloads.is_some() == of_masters);
    assert!(!paths.is_empty());
    for path in paths {
        let problems = search::run(&load(&path)).problems;
        assert!(problems.is_empty(), "{path:?}: {problems:?}");
    }
}

pub fn assert_all_pass(scenarios: impl Iterator<Item = Scenario> + Send) {
    let summary = search::search(scenarios, 1, None);
    assert!(summary.failed.is_empty(), "{summary}");
}

/// `make swarm`.
pub fn search(generate: fn(u64) -> Scenario) {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let first = setting("SWARM_SEED").unwrap_or(now.as_secs() * 1000);
    let limit = setting("SWARM_HOURS").map(|hours: f64| Duration::from_secs_f64(hours * 3600.0));
    let jobs =
        setting("SWARM_JOBS").unwrap_or(std::thread::available_parallelism().expect("a CPU count"));
    let started = Instant::now();
    println!("starting at seed {first}");
    let seeds = (first..).take_while(|_| limit.is_none_or(|limit| started.elapsed() < limit));
    let summary = search::search(
        seeds.map(generate),
        jobs.get(),
        setting::<PathBuf>("SWARM_OUT").as_deref(),
    );
    println!("{summary}");
    assert!(summary.failed.is_empty());
}

/// `make swarm SCENARIO=FILE`, or a seed in place of the file.
pub fn named_scenario(generate: fn(u64) -> Scenario) -> Scenario {
    let name: String = setting("SWARM_SCENARIO").expect("SWARM_SCENARIO is set");
    name.parse().map_or_else(|_| load(name.as_ref()), generate)
}
