//! The swarm of two sites, and the planted bugs that it must find.

use raft_store::member::history::takeover::Mode;
use simulation::situations::{
    CRASH_IN_TAKEOVER, GRANT_DENIED, LINK_BACK_IN_TAKEOVER, RESPONSE_LOST, SURVIVOR_LAGGED,
    Situations, TAKEOVER_INTERRUPTED, TOOK_OVER,
};
use simulation::swarm::{self, Mutant, Scenario, generate_two_sites, run_in_child};
use simulation::trace::Detail;

/// Seeds that a situation or a bug may need.
const SEEDS_MAX: usize = 40;
const COMMON: [&str; 7] = [
    "takeover in mode Manual",
    "takeover in mode Arbiter",
    "takeover of 2 voters",
    "takeover of 4 voters",
    GRANT_DENIED,
    CRASH_IN_TAKEOVER,
    LINK_BACK_IN_TAKEOVER,
];
const RARE: [&str; 9] = [
    "takeover of 6 voters",
    "action Split",
    "member added",
    "member removed",
    "snapshot installed",
    "power failed during a write",
    RESPONSE_LOST,
    SURVIVOR_LAGGED,
    TAKEOVER_INTERRUPTED,
];

pub fn assert_passes(scenario: &Scenario) -> Situations {
    let outcome = run_in_child(scenario);
    assert!(
        outcome.problems.is_empty(),
        "{:#?}\nTo replay, save these lines and run `make swarm SCENARIO=FILE`:\n{scenario}",
        outcome.problems
    );
    let mut situations = outcome.situations;
    if situations.contains(TOOK_OVER) && !situations.contains("action Split") {
        let layout = &scenario.layout;
        let mode = layout.takeover.expect("two sites");
        situations.add(&format!("takeover in mode {mode:?}"), 1);
        situations.add(&format!("takeover of {} voters", layout.voters), 1);
    }
    situations
}

#[test]
fn simulation_swarm_of_two_sites() {
    let mut situations = Situations::default();
    let is_covered = (0..).take(SEEDS_MAX).any(|seed| {
        situations.merge(&assert_passes(&generate_two_sites(seed)));
        situations.missing_of(COMMON).is_empty()
    });
    println!("{situations}");
    assert!(
        is_covered,
        "no seed met {:?}",
        situations.missing_of(COMMON)
    );
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_of_two_sites() {
    let mut situations = Situations::default();
    for seed in crate::named_seeds().unwrap_or(0..600) {
        situations.merge(&assert_passes(&generate_two_sites(seed)));
    }
    println!("{situations}");
    let missing = situations.missing_of(COMMON.into_iter().chain(RARE));
    assert!(
        missing.is_empty() || crate::named_seeds().is_some(),
        "no seed met {missing:?}"
    );
}

#[test]
fn simulation_two_forced_sites_stop_writing_and_keep_their_writes() {
    for mode in ["manual", "arbiter"] {
        let scenario = format!("seed 1\nvoters 4\ntakeover {mode}\n0 Split").parse();
        assert!(assert_passes(&scenario.unwrap()).contains("action Split"));
    }
}

#[test]
fn simulation_a_site_takes_over_when_nothing_commits() {
    for (voters, mode, stall) in [
        (2, "arbiter", "StallLink"),
        (2, "arbiter", "StallSite 0"),
        (2, "arbiter", "StallSite 1"),
        (2, "manual", "StallLink"),
        (2, "manual", "StallSite 1"),
        (4, "arbiter", "StallLink"),
        (4, "manual", "StallSite 1"),
    ] {
        let text = format!("seed 1\nvoters {voters}\ntakeover {mode}\n0 Lead 1\n500 {stall}");
        assert!(assert_passes(&text.parse().unwrap()).contains(TOOK_OVER));
    }
}

#[test]
fn simulation_slow_or_full_disks_cause_no_takeover() {
    for fault in ["SlowAllDisks 2000", "SlowAllDisks 8000", "FillDisk 1"] {
        let text = format!("seed 1\nvoters 2\ntakeover arbiter\n0 {fault}\n60000 Heal");
        assert!(
            !assert_passes(&text.parse().unwrap()).contains(TOOK_OVER),
            "{fault}"
        );
    }
}

/// Some seed of this layout must break an invariant with the bug, and pass without it.
fn assert_found(mutant: Mutant, mode: Mode, voters: usize) {
    let scenarios = (0..).map(generate_two_sites);
    let suitable =
        scenarios.filter(|one| one.layout.takeover == Some(mode) && one.layout.voters == voters);
    let found = suitable.take(SEEDS_MAX).find(|scenario| {
        let mut planted = scenario.clone();
        planted.layout.mutant = Some(mutant);
        let problems = run_in_child(&planted).problems;
        println!("seed {}: {problems:?}", planted.layout.seed);
        problems
            .iter()
            .any(|problem| problem.starts_with("invariant"))
    });
    assert_passes(&found.expect("a seed that finds the bug"));
}

#[test]
fn simulation_mutants_are_caught_double_grant() {
    assert_found(Mutant::TakeoverIgnoresHolder, Mode::Arbiter, 2);
}

#[test]
fn simulation_mutants_are_caught_takeover_by_a_lagging_survivor() {
    assert_found(Mutant::TakeoverIgnoresLogs, Mode::Manual, 4);
}

#[test]
#[ignore = "runs until it is stopped"]
fn search() {
    swarm::search(generate_two_sites);
}

#[test]
#[ignore = "needs a scenario"]
fn replay() {
    let scenario = swarm::named_scenario(generate_two_sites);
    let problems = crate::swarm::run(&scenario, Detail::Shown).problems;
    assert!(problems.is_empty(), "{problems:#?}");
}
