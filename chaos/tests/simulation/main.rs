//! The store in a simulated world: members, network, disks and clients of one process, hurt by
//! seed, with Raft's invariants looked at after every step and the clients' histories checked.
//!
//! `SIM_SEED=7` runs one seed with its log; `SIM_SEEDS=100..200` runs others than usual.
#![allow(
    clippy::disallowed_methods,
    reason = "the harness is outside of the simulation"
)]
#![allow(
    dead_code,
    unreachable_pub,
    missing_docs,
    reason = "a test, not a library"
)]

mod bed;
#[path = "../simulated_masters/clocks.rs"]
mod clocks;
mod cluster;
mod elections;
mod invariants;
mod leaders;
mod links;
mod liveness;
mod mutants;
mod nemesis;
mod plan;
mod reads;
mod situations;
mod trace;
mod traffic;
mod verdict;
mod wan;
mod witness;
mod world;

use std::ops::Range;

use plan::{FAULTS, Fault, Plan};
use situations::Situations;

/// The seeds that the environment names instead of a test's own.
fn named_seeds() -> Option<Range<u64>> {
    let read = |name| std::env::var(name).ok();
    if let Some(seed) = read("SIM_SEED").and_then(|seed| seed.parse().ok()) {
        return Some(seed..seed + 1);
    }
    let named = read("SIM_SEEDS")?;
    let (from, to) = named.split_once("..")?;
    Some(from.parse().ok()?..to.parse().ok()?)
}

/// Runs seeds on one LAN, which must meet every situation.
fn run(members: usize, seeds: Range<u64>) {
    run_plans(|seed| Plan::new(seed, members), seeds, missing_of_all);
}

fn missing_of_all(situations: &Situations) -> Vec<String> {
    situations.missing(FAULTS.iter().copied().map(Fault::name))
}

/// Runs seeds; panics with all that failed, or when `missing` names situations that they did not meet.
fn run_plans(
    plan: impl Fn(u64) -> Plan,
    seeds: Range<u64>,
    missing: impl Fn(&Situations) -> Vec<String>,
) {
    run_at_least(plan, seeds, u64::MAX, missing);
}

/// Like [`run_plans`], but after `minimum` seeds it stops as soon as no situation is missing.
fn run_at_least(
    plan: impl Fn(u64) -> Plan,
    seeds: Range<u64>,
    minimum: u64,
    missing: impl Fn(&Situations) -> Vec<String>,
) {
    let named = named_seeds();
    let alone = named
        .as_ref()
        .is_some_and(|seeds| seeds.end - seeds.start == 1);
    let (detail, verbose) = match alone {
        true => (trace::Detail::Shown, true),
        false => (
            trace::Detail::Votes,
            std::env::var_os("SIM_VERBOSE").is_some(),
        ),
    };
    let mut failures = String::new();
    let mut situations = Situations::default();
    for (seed, count) in named.clone().unwrap_or(seeds).zip(1..) {
        let found = world::run(&plan(seed), detail);
        let members = found.plan.members;
        if verbose || !found.problems.is_empty() {
            println!("{found}");
        }
        if let Some(problem) = found.problems.first() {
            failures.push_str(&format!("\nSIM_SEED={seed} ({members} members): {problem}"));
        }
        situations.merge(&found.situations);
        if named.is_none() && count >= minimum && missing(&situations).is_empty() {
            break;
        }
    }
    println!("situations:\n{situations}");
    assert!(failures.is_empty(), "seeds that failed:{failures}");
    let missing = missing(&situations);
    assert!(
        missing.is_empty() || named.is_some(),
        "no seed met: {missing:?}"
    );
}

const PER_TEST: u64 = 60;

/// Runs as many seeds as it takes to meet every situation. The soak tests run the whole range.
fn sample(members: usize, seeds: Range<u64>) {
    run_at_least(|seed| Plan::new(seed, members), seeds, 12, missing_of_all);
}

#[test]
fn simulation_of_three_members_a() {
    sample(3, 0..PER_TEST);
}

#[test]
fn simulation_of_five_members_a() {
    sample(5, 5000..5000 + PER_TEST);
}

/// Three members, or five as 2 + 2 + 1, with each profile in turn.
fn in_regions(seed: u64) -> Plan {
    Plan::in_regions(seed, [3, 5][seed as usize / 6 % 2])
}

#[test]
fn simulation_of_three_regions() {
    let faults = [Fault::CutRegion, Fault::CrashRegion].map(Fault::name);
    run_plans(in_regions, 9003..9009, |situations| {
        let names = faults.iter().map(String::as_str);
        situations.missing_of(names.chain(["leader changed"]))
    });
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_of_three_members() {
    run(3, 0..PER_TEST);
    run(3, 1000..1300);
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_of_five_members() {
    run(5, 5000..5000 + PER_TEST);
    run(5, 6000..6200);
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_of_three_regions() {
    run_plans(in_regions, 9010..9190, missing_of_all);
}

#[test]
fn simulation_replays_from_its_seed_byte_for_byte() {
    for seed in named_seeds().unwrap_or(7..13) {
        let mut plan = Plan::new(seed, 3);
        plan.span = std::time::Duration::from_secs(3);
        let first = world::run(&plan, trace::Detail::Full);
        let second = world::run(&plan, trace::Detail::Full);
        assert!(first.trace.len() > 2_000, "{} lines", first.trace.len());
        trace::assert_same(&first.trace, &second.trace);
    }
}
