//! Whole masters with hollow nodes in a deterministic simulation, under the workloads and checkers of `kubernetes`.
//!
//! Each seed runs in a process of its own, since the components keep metrics and lazily built tables in statics.
//! To replay one: `SIM_SEED=7 SIM_OUT=DIR cargo nextest run --run-ignored only simulation_of_one_seed --no-capture`.
#![allow(
    clippy::disallowed_methods,
    reason = "results are files outside the simulation"
)]

mod hashing;
mod impacts;
mod master;
mod probe;
mod quota;
mod swarm;
mod world;

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use chaos::checkers::{Report, Verdict};
use seams::Mutant;
use simulation::plan::{Fault, Plan};
use simulation::swarm::{Action, Layout, Scenario, setting, transient_faults};
use simulation::trace::Detail;

/// All that need neither containers nor a restore or an upgrade.
const WORKLOADS: &str = "watches,reads,admission,append,revocation,durability,fences,leadership,replicas,jobs,\
                         bindings,scheduling,quota,owners,namespaces";
const HISTORY: &str = "history.jsonl";
const VERDICT: &str = "verdict.json";

/// The faults of `SIM_LASTING`. The first host leads.
const LASTING: [(&str, Action); 6] = [
    ("power-loss", Action::PowerOff(0)),
    ("isolate", Action::Isolate(0)),
    ("hung-disk", Action::HangDisk(0)),
    ("slow-sync", Action::SlowDisk(0, 400)),
    ("slow-sync-all", Action::SlowAllDisks(400)),
    ("clock-step", Action::Clock(0, 120)),
];

fn lasting_fault(name: &str, length: Duration) -> Vec<(u64, Action)> {
    let found = LASTING.iter().find(|(known, _)| *known == name);
    let (_, action) = found.unwrap_or_else(|| panic!("choose a fault from {LASTING:?}"));
    vec![
        (0, Action::Lead(0)),
        // The checker excuses elections and NotReady nodes for one bound after its start.
        (chaos::liveness::DEFAULT_BOUND.as_millis() as u64, *action),
        (length.as_millis() as u64, Action::Heal),
    ]
}

/// The entry point of the other tests' processes.
#[test]
#[ignore = "run by the other tests, or by hand"]
fn simulation_of_one_seed() {
    use Fault::{ClockJump, CrashLeader, CrashOne, IsolateLeader, SlowDisk, Stall};
    let layout = Layout {
        seed: setting("SIM_SEED").unwrap_or(1),
        voters: 3,
        workloads: setting("SIM_WORKLOADS").or(Some(WORKLOADS.to_owned())),
        bound: setting("SIM_BOUND").or(Some(5)).filter(|bound| *bound > 0),
        ..Layout::default()
    };
    let plan = Plan {
        faults: vec![
            CrashOne,
            CrashLeader,
            IsolateLeader,
            Stall,
            SlowDisk,
            ClockJump,
        ],
        between: Duration::from_millis(1500),
        // Long enough for Leases to move and caches to go stale.
        stretch: 3,
        one_stays_down: false,
        span: Duration::from_secs(setting("SIM_SECONDS").unwrap_or(60)),
        ..Plan::of(&layout)
    };
    let steps = match setting::<String>("SIM_LASTING") {
        Some(name) => lasting_fault(&name, plan.span),
        None => transient_faults(&plan).0,
    };
    let detail = std::env::var_os("SIM_LOG").map_or(Detail::Votes, |_| Detail::Shown);
    let problems = world::run(&Scenario { layout, steps }, detail).problems;
    assert!(problems.is_empty(), "{problems:#?}");
}

struct Outcome {
    is_success: bool,
    /// The command that replays the run, and its output.
    text: String,
    history: String,
    reports: Vec<Report>,
}

fn simulate(seed: u64, seconds: u64, variables: &[(&str, &str)]) -> Outcome {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new(std::env::current_exe().expect("the test's path"))
        .args([
            "--ignored",
            "--exact",
            "--nocapture",
            "simulation_of_one_seed",
        ])
        .env("SIM_SEED", seed.to_string())
        .env("SIM_SECONDS", seconds.to_string())
        .env("SIM_OUT", dir.path())
        .envs(variables.iter().copied())
        .output()
        .expect("a process");
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    let text = format!("SIM_SEED={seed} SIM_SECONDS={seconds} {variables:?}\n{printed}");
    let read = |name| std::fs::read_to_string(dir.path().join(name)).expect(&text);
    Outcome {
        is_success: output.status.success() && !printed.contains("panicked"),
        history: read(HISTORY),
        reports: serde_json::from_str(&read(VERDICT)).expect("reports"),
        text,
    }
}

impl Outcome {
    fn checkers(&self, verdict: Verdict) -> impl Iterator<Item = &str> {
        let reports = self
            .reports
            .iter()
            .filter(move |one| one.verdict == verdict);
        reports.map(|report| report.checker.as_str())
    }
}

/// A short run lacks the situations that a few checkers need, and which ones changes with the code.
#[test]
fn simulation_of_masters_has_no_violation() {
    let run = simulate(2, 20, &[]);
    assert!(run.is_success, "{}", run.text);
    let valid: Vec<&str> = run.checkers(Verdict::Valid).collect();
    assert!(valid.contains(&"oracle"), "{}", run.text);
    assert!(valid.contains(&"liveness"), "{}", run.text);
    assert!(valid.len() > run.reports.len() / 2, "{}", run.text);
}

#[track_caller]
fn assert_liveness(outcome: &Outcome, verdict: Verdict) {
    let holds = outcome.checkers(verdict).any(|name| name == "liveness");
    assert!(
        holds && outcome.is_success == (verdict == Verdict::Valid),
        "{}",
        outcome.text
    );
}

#[test]
fn simulation_of_masters_serves_without_its_leader_unless_elections_are_slow() {
    let mut variables = vec![("SIM_LASTING", "isolate"), ("SIM_WORKLOADS", "durability")];
    assert_liveness(&simulate(1, 8, &variables), Verdict::Valid);
    variables.push((world::SLOW_ELECTIONS, "1"));
    assert_liveness(&simulate(1, 8, &variables), Verdict::Invalid);
}

/// The faults outlast the nodes' grace period.
#[test]
#[ignore = "soak"]
fn soak_simulation_of_masters_serves_under_each_lasting_fault() {
    for (fault, _) in LASTING {
        for seed in 1..=3 {
            let variables = [
                ("SIM_LASTING", fault),
                ("SIM_WORKLOADS", "durability,replicas"),
            ];
            assert_liveness(&simulate(seed, 70, &variables), Verdict::Valid);
        }
    }
}

#[test]
#[ignore = "soak"]
fn soak_simulation_of_masters_replays_from_its_seed() {
    for seed in 1..=5 {
        let run = || simulate(seed, 20, &[]);
        let (first, second) = (run(), run());
        let mut lines = first.history.lines().zip(second.history.lines());
        assert_eq!(lines.find(|(first, second)| first != second), None);
        assert_eq!(first.reports, second.reports);
    }
}

#[test]
#[ignore = "soak"]
fn soak_simulation_of_masters_on_many_seeds() {
    let (mut valid, mut unknown) = (BTreeSet::new(), BTreeSet::new());
    for seed in 1..=200 {
        let outcome = simulate(seed, 60, &[]);
        assert!(outcome.is_success, "{}", outcome.text);
        valid.extend(outcome.checkers(Verdict::Valid).map(String::from));
        unknown.extend(outcome.checkers(Verdict::Unknown).map(String::from));
    }
    assert!(unknown.is_subset(&valid), "{unknown:?}");
}

/// The other bugs need real processes.
#[test]
fn simulation_of_masters_catches_planted_bugs() {
    for (mutant, workload, checker) in [
        ("bookmark-ahead", "watches", "K1 watches"),
        ("cache-ready-before-sync", "reads", "K2 reads"),
        ("fence-off", "fences", "K4 fences"),
        ("create-without-expectation", "replicas", "K5 replicas"),
        ("no-bind-precondition", "bindings", "K6 bindings"),
        ("quota-in-two-steps", "quota", "K7 quota"),
        ("collector-trusts-cache", "owners", "K8 owners"),
    ] {
        let variables = [
            (Mutant::VARIABLE, mutant),
            ("SIM_WORKLOADS", workload),
            ("SIM_BOUND", "0"),
        ];
        let mut outcomes = (2..8).map(|seed| simulate(seed, 15, &variables));
        let is_caught =
            outcomes.any(|one| one.checkers(Verdict::Invalid).any(|name| name == checker));
        assert!(is_caught, "{checker} misses {mutant}");
    }
}
