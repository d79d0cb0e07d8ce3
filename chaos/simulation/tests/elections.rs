//! Elections between distant members with the default, adaptive election timeout.

use std::ops::Range;
use std::time::Duration;

use raft_store::pb::etcdserverpb::Member;

use crate::bed::{self, Bed, get, put};
use crate::cluster::ELECTION_TIMEOUT;
use crate::wan::Wan;

const ROUND_TRIPS: [u64; 6] = [1, 30, 90, 150, 250, 400];
/// Enough entries for a search by bisection to take several round trips.
const SHORT_LOG: usize = 1000;

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn terms(bed: &Bed) -> [u64; 3] {
    [0, 1, 2].map(|at| bed.member(at).term())
}

/// Equal distances from 1 to 400 ms, and the profiles.
fn networks() -> Vec<Wan> {
    let uniform = ROUND_TRIPS.map(|ms| Wan::uniform(millis(ms)));
    let profiles = Wan::profiles().map(|(_, wan)| wan);
    uniform.into_iter().chain(profiles).collect()
}

/// Asserts that no election takes place, with a write every ten seconds. Leadership may move once to a better
/// placed voter, which takes a term.
fn assert_stable(wan: &Wan, seconds: usize) {
    let mut bed = Bed::builder(1, wan.clone()).start();
    let first = bed.member(0).term();
    for round in 0..seconds / 10 {
        bed.idle(Duration::from_secs(10));
        bed.write(round % 3);
    }
    let moves = bed.logged("transferred leadership to a preferred voter");
    assert!(moves <= 1, "{wan:?}: {moves} hand-overs");
    assert_eq!(terms(&bed), [first + moves; 3], "{wan:?}");
}

#[test]
fn simulation_distant_members_keep_their_leader() {
    for wan in [Wan::uniform(millis(400)), Wan::world().lossy()] {
        assert_stable(&wan, 20);
    }
}

#[test]
#[ignore = "an hour of simulated time"]
fn simulation_soak_an_hour_without_an_election_at_400_ms() {
    assert_stable(&Wan::uniform(millis(400)), 3600);
}

#[test]
#[ignore = "an hour of simulated time for each network"]
fn simulation_soak_an_hour_without_an_election_on_any_network() {
    for wan in networks() {
        assert_stable(&wan, 3600);
    }
}

/// Loses the leader's region. Returns the time until all survivors have written, and the promised time.
fn fail_over(bed: &mut Bed, wan: &Wan, seed: u64) -> (Duration, Duration) {
    // The leader dials a member anew when that publishes its URLs.
    bed.call(0, async |member| {
        let is_published =
            |members: Vec<Member>| members.iter().all(|one| !one.client_ur_ls.is_empty());
        while !member.members(true).await.is_ok_and(is_published) {
            tokio::time::sleep(millis(10)).await;
        }
    });
    let leader = bed.leader().expect("a leader");
    let (written, _) = bed.call(leader, async |member| put(&member, "last", "kept").await);
    written.expect("a write before the loss");
    // At any moment between two heartbeats.
    bed.idle(millis(seed * 37 % 150));
    let lost = bed.region_of(leader);
    bed.lose_region(lost);
    let survivors = (0..3).filter(|region| *region != lost);
    let survivors: Vec<usize> = survivors.flat_map(|region| bed.hosts_in(region)).collect();
    let writes = survivors.iter().map(|at| bed.spawn(*at, bed::write));
    let writes: Vec<_> = writes.collect();
    let took = writes.into_iter().map(|write| bed.wait(write).1).max();
    let (kept, _) = bed.call(survivors[0], async |member| get(&member, "last").await);
    assert_eq!(kept.expect("a read").as_deref(), Some(&b"kept"[..]));
    let timeout = ELECTION_TIMEOUT.max(wan.longest() * 5);
    let promised = timeout.mul_f64(1.3) + wan.longest() * 6;
    (took.expect("survivors"), promised)
}

/// Whether writes resume within the promised time; prints both times.
fn is_in_time(seed: u64, wan: &Wan, regions: &[usize], entries: usize) -> bool {
    let mut bed = Bed::builder(seed, wan.clone()).regions(regions).start();
    bed.fill(entries, 8);
    let (took, promised) = fail_over(&mut bed, wan, seed);
    let verdict = if took <= promised { "" } else { ", too late" };
    println!("seed {seed}, {regions:?}, {wan:?}: {took:?} of {promised:?}{verdict}");
    took <= promised
}

/// Loses the leader's region at each distance, with so many entries in the log.
fn assert_failovers(seeds: Range<u64>, regions: &[usize], entries: usize) {
    let uniform = ROUND_TRIPS.map(|ms| Wan::uniform(millis(ms)));
    let profiles = [Wan::metro(), Wan::continent(), Wan::world()];
    let mut late = 0;
    for (offset, wan) in (0..).zip(uniform.iter().chain(&profiles)) {
        let seeds = seeds.clone().map(|seed| seed + offset);
        late += seeds
            .filter(|seed| !is_in_time(*seed, wan, regions, entries))
            .count();
    }
    assert_eq!(late, 0, "failovers that took too long");
}

#[test]
fn simulation_writes_resume_in_time_after_the_loss_of_the_leaders_region() {
    assert_failovers(0..1, &[0, 1, 2], SHORT_LOG);
}

#[test]
fn simulation_writes_resume_in_time_with_five_members() {
    assert_failovers(0..1, &[0, 0, 1, 1, 2], 0);
}

#[test]
#[ignore = "long logs"]
fn simulation_soak_writes_resume_in_time_with_50_000_entries() {
    assert_failovers(0..1, &[0, 1, 2], 50_000);
}

#[test]
#[ignore = "many seeds"]
fn simulation_soak_writes_resume_in_time_with_any_seed() {
    assert_failovers(10..20, &[0, 1, 2], 0);
    assert_failovers(10..20, &[0, 0, 1, 1, 2], 0);
}

#[test]
fn simulation_mutants_are_caught_dial_per_vote() {
    let wan = Wan::uniform(millis(150));
    let builder = Bed::builder(0, wan.clone());
    let builder = builder.configure(|_, config| config.mutants.dial_per_vote = true);
    let (took, promised) = fail_over(&mut builder.start(), &wan, 0);
    assert!(took > promised, "{took:?} of {promised:?}");
}

#[test]
fn simulation_on_one_lan_the_adaptive_timeout_fails_over_as_fast_as_the_fixed_one() {
    let wan = Wan::uniform(millis(1));
    for seed in 0..3 {
        let [fixed, adaptive] = [false, true].map(|is_adaptive| {
            let mut bed = Bed::builder(seed, wan.clone())
                .configure(move |_, config| config.adaptive_election_timeout = is_adaptive)
                .start();
            fail_over(&mut bed, &wan, seed).0
        });
        assert!(adaptive <= fixed, "seed {seed}: {adaptive:?}, {fixed:?}");
    }
}

#[test]
fn simulation_the_timeout_follows_the_distance_between_voters_unless_it_is_explicit() {
    let mut bed = Bed::builder(1, Wan::metro().with_region(&[300, 300, 300]))
        .regions(&[0, 1, 2, 3])
        .founders(3)
        .configure(|at, config| config.adaptive_election_timeout = at != 2)
        .start();
    let timeouts = |bed: &Bed| [0, 1, 2].map(|at| bed.member(at).election_timeout());
    bed.join(3, true);
    bed.until("the learner's distance", millis(20_000), |bed| {
        bed.member(0).round_trip() >= millis(300)
    });
    assert_eq!(timeouts(&bed), [ELECTION_TIMEOUT; 3]);

    let before = terms(&bed);
    bed.set_wan(Wan::uniform(millis(200)).with_region(&[300, 300, 300]));
    bed.until("longer timeouts", millis(25_000), |bed| {
        timeouts(bed) == [millis(1000), millis(1000), ELECTION_TIMEOUT]
    });
    bed.set_wan(Wan::metro().with_region(&[300, 300, 300]));
    bed.until("shorter timeouts", millis(5000), |bed| {
        timeouts(bed) == [ELECTION_TIMEOUT; 3]
    });
    assert_eq!(terms(&bed), before);
}

#[test]
fn simulation_a_leader_that_reaches_one_follower_of_four_lets_it_vote() {
    let wan = Wan::uniform(millis(300));
    let mut bed = Bed::builder(1, wan).regions(&[0, 0, 1, 1, 2]).start();
    bed.move_leader(0);
    bed.crash(1);
    bed.cut_between(0, 3);
    bed.cut_between(0, 4);
    let took = bed.write(4);
    assert!(took < millis(10_000), "{took:?}");
}
