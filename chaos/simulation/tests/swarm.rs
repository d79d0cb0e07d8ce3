//! The swarm of the store alone.

use simulation::plan::Plan;
use simulation::situations::ROLLBACK_RETIRED;
use simulation::swarm::{self, Action, Mutant, Outcome, Scenario, generate};
use simulation::trace::Detail;
use simulation::world;

pub fn run(scenario: &Scenario, detail: Detail) -> Outcome {
    assert!(
        scenario.layout.workloads.is_none(),
        "this is a scenario of whole masters"
    );
    world::run_scenario(scenario, &Plan::of(&scenario.layout), detail)
}

#[test]
fn simulation_swarm_scenarios_that_once_failed() {
    swarm::assert_scenarios_pass("scenarios", false);
}

#[test]
fn simulation_swarm_of_a_few_seeds() {
    swarm::assert_all_pass((0..8).map(generate));
}

#[test]
fn simulation_a_member_that_was_rolled_back_is_retired_and_replaced() {
    let scenario = "seed 1\nvoters 3\n0 Lead 0\n3000 RollBack 1".parse();
    let outcome = run(&scenario.unwrap(), Detail::Votes);
    assert_eq!(outcome.problems, [""; 0]);
    let expected = [ROLLBACK_RETIRED, "learner promoted"];
    assert_eq!(outcome.situations.missing_of(expected), [""; 0]);
}

#[test]
fn simulation_all_members_serve_again_after_an_outage_of_their_disks() {
    for voters in [1, 3] {
        for outage in [
            "Reads",
            "DatabaseReads",
            "LogReads",
            "Writes",
            "Opens",
            "Lookups",
        ] {
            let text = format!(
                "seed 1\nvoters {voters}\n12000 FailAllDisks {outage} 40000\n0 Kill 0\n0 Start 0\n0 FailAllDisks {outage} 1000"
            );
            let problems = run(&text.parse().unwrap(), Detail::Votes).problems;
            assert_eq!(problems, [""; 0], "{text}");
        }
    }
}

#[test]
fn simulation_the_copy_of_a_member_is_refused() {
    for voters in [1, 3] {
        let text = format!("seed 1\nvoters {voters}\n3000 Heal\n3000 Copy 0");
        let outcome = run(&text.parse().unwrap(), Detail::Votes);
        assert_eq!(outcome.problems, [""; 0], "{text}");
        assert!(outcome.situations.contains("action Copy"));
    }
}

#[test]
fn simulation_mutants_are_caught_copies_run() {
    let copies = |one: &Scenario| {
        one.steps
            .iter()
            .any(|step| matches!(step.1, Action::Copy(_)))
    };
    let is_caught = |mut planted: Scenario| {
        planted.layout.mutant = Some(Mutant::CopiesRun);
        let problems = swarm::run_in_child(&planted).problems;
        println!("seed {}: {problems:?}", planted.layout.seed);
        problems.iter().any(|problem| problem.contains("copy"))
    };
    assert!((0..).map(generate).filter(copies).take(5).any(is_caught));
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
