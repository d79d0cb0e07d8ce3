//! The swarm of recoveries and restores, with the real archive and log of epochs.

use simulation::situations::{
    ARCHIVE_BEGUN, DRILL_HALTED, MEMBER_EXITED, MEMBER_FOLLOWED, STATE_RESTORED, Situations,
};
use simulation::swarm::{self, Backups, Mutant, generate_histories, run_in_child};
use simulation::trace::Detail;

use crate::two_sites::assert_passes;

/// Seeds that a situation or a bug may need.
const SEEDS_MAX: usize = 40;
const SITUATIONS: [&str; 10] = [
    "action Recover",
    "action Restore",
    "action RestoreInPlace",
    "action RollBack",
    "action Suspend",
    ARCHIVE_BEGUN,
    DRILL_HALTED,
    MEMBER_EXITED,
    MEMBER_FOLLOWED,
    STATE_RESTORED,
];

#[test]
fn simulation_swarm_of_histories() {
    let mut situations = Situations::default();
    let is_covered = (0..).take(SEEDS_MAX).any(|seed| {
        situations.merge(&assert_passes(&generate_histories(seed)));
        situations.missing_of(SITUATIONS).is_empty()
    });
    assert!(
        is_covered,
        "no seed met {:?}",
        situations.missing_of(SITUATIONS)
    );
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_of_histories() {
    swarm::assert_all_pass(
        crate::named_seeds()
            .unwrap_or(0..600)
            .map(generate_histories),
    );
}

#[test]
fn simulation_mutants_are_caught_restore_that_probes_nobody() {
    let scenarios = (0..).map(generate_histories);
    let suitable = scenarios.filter(|one| one.layout.backups == Some(Backups::Own));
    let found = suitable.take(SEEDS_MAX).find(|scenario| {
        let mut planted = scenario.clone();
        planted.layout.mutant = Some(Mutant::RestoreProbesNobody);
        let problems = run_in_child(&planted).problems;
        problems.iter().any(|problem| problem.starts_with("split"))
    });
    assert_passes(&found.expect("a seed that finds the bug"));
}

#[test]
fn simulation_mutants_are_caught_split_without_an_operator() {
    let text = "seed 1\nvoters 2\ntakeover arbiter\nbackups Shared\nmutant TakeoverIgnoresHolder\n\
                0 Force 0\n15000 CutSites\n30000 Heal";
    let problems = run_in_child(&text.parse().unwrap()).problems;
    assert!(
        problems
            .iter()
            .any(|problem| problem.contains("no operator")),
        "{problems:?}"
    );
}

#[test]
#[ignore = "runs until it is stopped"]
fn search() {
    swarm::search(generate_histories);
}

#[test]
#[ignore = "needs a scenario"]
fn replay() {
    let scenario = swarm::named_scenario(generate_histories);
    let problems = crate::swarm::run(&scenario, Detail::Shown).problems;
    assert!(problems.is_empty(), "{problems:#?}");
}
