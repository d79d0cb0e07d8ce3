//! Swarm testing (Groce et al., ISSTA 2012): each seed draws its own cluster and its own subset of the fault kinds.
//!
//! - `scenario`: a cluster and a list of steps, as text; `generator`: the scenario of a seed.
//! - `runner`: carries one out; `health`: which majorities must serve; `damage` and `rotting_engine`: bad disks.
//! - `search`: runs scenarios in processes of their own, and shrinks those that fail.

mod damage;
mod generator;
mod health;
mod rotting_engine;
mod runner;
mod scenario;
mod search;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, fs};

use scenario::Scenario;

fn setting<T: std::str::FromStr>(name: &str) -> Option<T> {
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

#[test]
fn simulation_swarm_scenarios_that_once_failed() {
    let directory = fs::read_dir("scenarios").unwrap();
    let paths: Vec<_> = directory.map(|entry| entry.unwrap().path()).collect();
    assert!(!paths.is_empty());
    for path in paths {
        let problems = search::run(&load(&path)).problems;
        assert!(problems.is_empty(), "{path:?}: {problems:?}");
    }
}

#[test]
fn simulation_swarm_of_a_few_seeds() {
    let summary = search::search(0..8, 1, None);
    assert!(summary.failed.is_empty(), "{summary}");
}

/// `make swarm`.
#[test]
#[ignore = "runs until it is stopped"]
fn search() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let first = setting("SWARM_SEED").unwrap_or(now.as_secs() * 1000);
    let limit = setting("SWARM_HOURS").map(|hours: f64| Duration::from_secs_f64(hours * 3600.0));
    let jobs = setting("SWARM_JOBS").unwrap_or(std::thread::available_parallelism().unwrap());
    let started = Instant::now();
    println!("starting at seed {first}");
    let seeds = (first..).take_while(|_| limit.is_none_or(|limit| started.elapsed() < limit));
    let summary = search::search(
        seeds,
        jobs.get(),
        setting::<PathBuf>("SWARM_OUT").as_deref(),
    );
    println!("{summary}");
    assert!(summary.failed.is_empty());
}

/// `make swarm SCENARIO=FILE`, or a seed in place of the file.
#[test]
#[ignore = "needs a scenario"]
fn replay() {
    let name: String = setting("SWARM_SCENARIO").expect("SWARM_SCENARIO is set");
    let scenario = name
        .parse()
        .map_or_else(|_| load(name.as_ref()), generator::generate);
    println!("{scenario}");
    let problems = runner::run(&scenario, crate::trace::Detail::Shown).problems;
    assert!(problems.is_empty(), "{problems:#?}");
}
