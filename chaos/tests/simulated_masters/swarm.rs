//! The swarm of whole masters.

use std::collections::BTreeSet;

use chaos::dice::Dice;
use chaos::liveness::DEFAULT_BOUND;
use simulation::swarm::Action::{AddVoter, FillStore, Remove, Swap};
use simulation::swarm::{self, Mutant, Scenario};
use simulation::trace::Detail;

use crate::WORKLOADS;
use crate::world::run;

const QUOTA_MEBIBYTES: u64 = 6;

/// The store's scenario, with up to three workloads.
fn generate(seed: u64) -> Scenario {
    let Scenario {
        mut layout,
        mut steps,
    } = swarm::generate(seed);
    let mut dice = Dice::new(seed).fork(0x3A57);
    let all = Vec::from_iter(WORKLOADS.split(','));
    let drawn = BTreeSet::from_iter((0..=dice.below(3)).map(|_| all[dice.below(all.len())]));
    layout.workloads = Some(Vec::from_iter(drawn).join(","));
    // That bound is for fixed voters on a fast network.
    let changes_voters = steps
        .iter()
        .any(|(_, action)| matches!(action, AddVoter(_) | Remove(_) | Swap(..)));
    let is_plain = !changes_voters && layout.network.is_none();
    layout.bound = (is_plain && dice.chance(40)).then_some(DEFAULT_BOUND.as_secs());
    if layout.bound.is_none() && dice.chance(15) {
        layout.quota = Some(QUOTA_MEBIBYTES);
        // First, while the workloads' own objects are few.
        steps.insert(0, (0, FillStore));
    }
    Scenario { layout, steps }
}

#[test]
fn simulation_swarm_scenarios_of_masters() {
    swarm::assert_scenarios_pass("simulation/scenarios", true);
}

#[test]
fn simulation_mutants_are_caught_no_headroom() {
    let fills = |one: &Scenario| one.layout.quota.is_some();
    let mut planted = (0..).map(generate).find(fills).unwrap();
    planted.layout.mutant = Some(Mutant::NoHeadroom);
    let problems = swarm::run_in_child(&planted).problems;
    let is_caught = problems.iter().any(|one| one.contains("space exceeded"));
    assert!(is_caught, "{problems:?}");
}

#[test]
#[ignore = "runs until it is stopped"]
fn search() {
    swarm::search(generate);
}

#[test]
#[ignore = "needs a scenario"]
fn replay() {
    let problems = run(&swarm::named_scenario(generate), Detail::Shown).problems;
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
#[ignore = "the process of one scenario"]
fn child() {
    swarm::report_as_child(run);
}
