//! Two masters and a witness.

use std::time::Duration;

use chaos::workloads::Workload;

use crate::bed::{Bed, get, put};
use crate::plan::{Fault, Plan};
use crate::situations::{WITNESS_ALONE, WITNESS_LED};
use crate::trace::Detail;
use crate::wan::Wan;
use crate::{missing_of_all, run_chosen, run_plans, world};

const WITNESS: usize = 2;
const LED: &str = "this witness leads until another voter has caught up";

/// Any workload and faults; every third seed at a distance.
fn any_faults(seed: u64) -> Plan {
    let mut plan = match seed % 3 {
        0 => Plan::in_regions(seed / 3, 3),
        _ => Plan::new(seed, 3),
    };
    plan.witness = Some(WITNESS);
    plan
}

/// Faults that leave a master behind, after which the leader is lost for good.
fn lagging_master(seed: u64) -> Plan {
    let mut plan = Plan::new(seed, 3);
    plan.witness = Some(WITNESS);
    plan.workload = Workload::Set;
    plan.faults = vec![Fault::IsolateLeader];
    plan.between = Duration::from_millis(200);
    plan.span = Duration::from_secs(3);
    plan.one_stays_down = true;
    plan
}

#[test]
fn simulation_of_two_masters_and_a_witness() {
    let plan = |seed: u64| [lagging_master, any_faults][seed as usize % 2](seed);
    // A dozen seeds, and more while a situation is missing.
    let mut seeds = 8000..8100;
    let next = |missing: &[String]| {
        seeds
            .next()
            .filter(|seed| *seed < 8012 || !missing.is_empty())
    };
    run_chosen(plan, next, |situations| {
        situations.missing_of([WITNESS_LED, WITNESS_ALONE])
    });
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_of_two_masters_and_a_witness() {
    run_plans(any_faults, 8100..8340, |situations| {
        let own = situations.missing_of([WITNESS_LED, WITNESS_ALONE]);
        [missing_of_all(situations), own].concat()
    });
}

#[test]
fn simulation_mutants_are_caught_witness_refuses_to_lead() {
    let is_caught = |seed: &u64| {
        let mut plan = lagging_master(*seed);
        plan.mutants.witness_refuses_to_lead = true;
        let problems = world::run(&plan, Detail::Votes).problems;
        problems.iter().any(|found| found.starts_with("liveness"))
    };
    let seed = (1..=60).find(is_caught).expect("a seed that catches it");
    println!("caught with seed {seed}");
    let sound = world::run(&lagging_master(seed), Detail::Votes);
    assert_eq!(sound.problems, [""; 0], "seed {seed} without the bug");
}

fn led_by_first_master(seed: u64, wan: Wan) -> Bed {
    let mut bed = Bed::builder(seed, wan).witness(WITNESS).start();
    bed.move_leader(0);
    bed
}

#[test]
fn simulation_a_witness_that_alone_has_an_entry_leads_and_hands_over() {
    for wan in [Wan::metro(), Wan::world()] {
        let mut bed = led_by_first_master(1, wan);
        bed.crash(1);
        let (written, _) = bed.call(0, async |member| put(&member, "last", "kept").await);
        written.expect("the witness completes the quorum");
        let led = bed.logged(LED);
        bed.lose_region(0);
        bed.restart(1);
        bed.until("the master to lead", Duration::from_secs(15), |bed| {
            bed.leader() == Some(1)
        });
        assert_eq!(bed.logged(LED), led + 1);
        let (kept, _) = bed.call(1, async |member| get(&member, "last").await);
        assert_eq!(kept.expect("a read").as_deref(), Some(&b"kept"[..]));
    }
}

#[test]
fn simulation_a_master_that_has_caught_up_is_elected_before_the_witness() {
    for (seed, wan) in (0..).zip([Wan::metro(), Wan::continent(), Wan::world()]) {
        let mut bed = led_by_first_master(seed, wan.clone());
        bed.idle(Duration::from_secs(1));
        let (led, timeout) = (bed.logged(LED), bed.member(1).election_timeout());
        bed.lose_region(0);
        let took = bed.write(1);
        assert!(took <= timeout.mul_f64(1.3) + wan.longest() * 6, "{took:?}");
        assert_eq!((bed.leader(), bed.logged(LED)), (Some(1), led));
    }
}

#[test]
fn simulation_a_distant_witness_adds_no_latency() {
    let mut bed = led_by_first_master(1, Wan::new([20, 300, 300]));
    for took in [bed.write(0), bed.read(0)] {
        assert!(took < bed.round_trip(0, 1) * 2, "{took:?}");
    }
}

#[test]
fn simulation_the_last_master_beside_a_witness_is_not_removed() {
    let mut bed = led_by_first_master(1, Wan::metro());
    let [first, second] = [0, 1].map(|at| bed.member(at).id());
    bed.crash(1);
    let (removed, _) = bed.call(0, async move |member| member.member_remove(second).await);
    removed.expect("a master is left");
    for at in [0, WITNESS] {
        let (removed, _) = bed.call(at, async move |member| member.member_remove(first).await);
        let error = removed.expect_err("the last master").to_string();
        assert!(error.contains("only a witness"), "{error}");
    }
    assert_eq!(bed.leader(), Some(0));
}

#[test]
fn simulation_a_witness_is_no_bridge_to_a_master_that_is_down() {
    const BRIDGED: &str = "transferred leadership to the only voter that reaches all others: check the link between the masters";
    for seed in 1..=3 {
        let mut bed = led_by_first_master(seed, Wan::metro());
        bed.crash(1);
        bed.crash(WITNESS);
        bed.restart(0);
        bed.idle(Duration::from_secs(10));
        bed.restart(WITNESS);
        bed.idle(Duration::from_secs(15));
        assert_eq!(
            (bed.logged(BRIDGED), bed.leader()),
            (0, Some(0)),
            "seed {seed}"
        );
    }
}
