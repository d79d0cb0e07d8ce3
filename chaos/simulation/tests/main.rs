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
mod compaction;
mod elections;
mod histories;
mod joins;
mod leaders;
mod leases;
mod liveness;
mod mutants;
mod reads;
mod swarm;
mod takeover;
mod traffic;
mod two_sites;
mod witness;

use std::ops::Range;

use plan::{FAULTS, Fault, Plan};
use simulation::{cluster, invariants, links, plan, situations, trace, wan, world};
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
fn run(members: usize, seeds: impl Iterator<Item = u64>) {
    run_plans(|seed| Plan::new(seed, members), seeds, missing_of_all);
}

fn missing_of_all(situations: &Situations) -> Vec<String> {
    situations.missing(FAULTS.iter().copied().map(Fault::name))
}

/// Runs seeds; panics with all that failed, or when `missing` names situations that they did not meet.
fn run_plans(
    plan: impl Fn(u64) -> Plan,
    mut seeds: impl Iterator<Item = u64>,
    missing: impl Fn(&Situations) -> Vec<String>,
) {
    run_chosen(plan, |_| seeds.next(), missing);
}

/// Like [`run_plans`], but `choose` picks each seed, given the situations that are still missing.
fn run_chosen(
    plan: impl Fn(u64) -> Plan,
    mut choose: impl FnMut(&[String]) -> Option<u64>,
    missing: impl Fn(&Situations) -> Vec<String>,
) {
    let mut named = named_seeds();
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
    let mut next = |situations: &Situations| match &mut named {
        Some(seeds) => seeds.next(),
        None => choose(&missing(situations)),
    };
    while let Some(seed) = next(&situations) {
        let plan = plan(seed);
        let found = world::run(&plan, detail);
        let members = plan.members;
        if verbose || !found.problems.is_empty() {
            println!("{plan:?}\n{}{:#?}", found.situations, found.problems);
        }
        if let Some(problem) = found.problems.first() {
            failures.push_str(&format!("\nSIM_SEED={seed} ({members} members): {problem}"));
        }
        situations.add(&situations::of_workload(plan.workload), 1);
        situations.merge(&found.situations);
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

/// Runs a few seeds in order, and then those most likely to meet the missing situations.
fn sample(members: usize, first: u64) {
    const IN_ORDER: u64 = 6;
    let plan = |seed| Plan::new(seed, members);
    let mut unused = Vec::from_iter((first..first + 1000).map(plan));
    let mut runs = 0..PER_TEST;
    let choose = |missing: &[String]| {
        let best = match runs.next()? {
            ..IN_ORDER => 0,
            _ if missing.is_empty() => return None,
            _ => (0..unused.len()).max_by_key(|at| situations::score(&unused[*at], missing))?,
        };
        println!("seed {}, missing {missing:?}", unused[best].seed);
        Some(unused.remove(best).seed)
    };
    run_chosen(plan, choose, missing_of_all);
}

#[test]
fn simulation_of_three_members_a() {
    sample(3, 0);
}

#[test]
fn simulation_of_five_members_a() {
    sample(5, 5000);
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
    run(3, (0..PER_TEST).chain(1000..1300));
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_of_five_members() {
    run(5, (5000..5000 + PER_TEST).chain(6000..6200));
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_of_three_regions() {
    run_plans(in_regions, 9010..9190, missing_of_all);
}

#[test]
fn simulation_replays_from_its_seed_byte_for_byte() {
    replay(7..9);
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_replays_from_its_seed_byte_for_byte() {
    replay(7..13);
}

fn replay(seeds: Range<u64>) {
    for seed in named_seeds().unwrap_or(seeds) {
        let mut plan = Plan::new(seed, 3);
        plan.span = std::time::Duration::from_secs(3);
        let first = world::run(&plan, trace::Detail::Full);
        let second = world::run(&plan, trace::Detail::Full);
        assert!(first.trace.len() > 2_000, "{} lines", first.trace.len());
        trace::assert_same(&first.trace, &second.trace);
    }
}
