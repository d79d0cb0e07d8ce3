//! The cost of consistent reads in round trips, and the freshness of consistent and bounded reads under partitions.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use chaos::dice::Dice;
use futures::future::join_all;
use raft_store::Store;
use raft_store::member::Member;
use raft_store::staleness::Staleness;
use tokio::time::sleep;

use crate::bed::{self, Bed};
use crate::wan::Wan;

/// Allowed beyond the round trips: the simulation's steps, a sync, and a round trip within a region.
const SLACK: Duration = millis(8);
const LIMIT: Duration = Duration::from_secs(30);

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// The longest of `count` consistent reads that start `interval` apart.
fn slowest_read(bed: &mut Bed, at: usize, count: u32, interval: Duration) -> Duration {
    let mut calls = Vec::new();
    for _ in 0..count {
        calls.push(bed.spawn(at, async |member| bed::get(&member, "key").await));
        bed.idle(interval);
    }
    let times = calls.into_iter().map(|call| {
        let (read, took) = bed.wait(call);
        read.expect("a read without faults");
        took
    });
    times.max().expect("a read")
}

/// Checks that single reads take `expected`, and overlapping ones at most an eighth more.
#[track_caller]
fn assert_read_cost(bed: &mut Bed, at: usize, expected: Duration) {
    // They meet the periodic heartbeats in different phases.
    let single = slowest_read(bed, at, 3, expected + millis(47));
    let overlapping = slowest_read(bed, at, 100, millis(3));
    println!("m{at}: {single:?} alone, {overlapping:?} overlapping, for {expected:?}");
    let least = expected.saturating_sub(SLACK);
    assert!((least..=expected * 17 / 16 + SLACK).contains(&single));
    assert!((least..=expected * 9 / 8 + SLACK).contains(&overlapping));
}

#[test]
fn simulation_reads_take_one_round_trip_at_each_of_three_voters() {
    for wan in [Wan::continent(), Wan::world()] {
        let mut bed = Bed::builder(1, wan).start();
        bed.move_leader(0);
        History::default().write_at(&bed, 0, 2);
        for (at, farthest) in [(0, 1), (1, 1), (2, 2)] {
            let expected = bed.round_trip(0, farthest);
            assert_read_cost(&mut bed, at, expected);
        }
    }
}

#[test]
fn simulation_reads_among_five_voters_and_a_learner_take_the_round_trips_of_their_quorum() {
    let layout = Bed::builder(2, Wan::continent()).regions(&[0, 0, 1, 1, 2, 2]);
    let mut bed = layout.founders(5).start();
    bed.join(5, true);
    bed.wait_until_serving(5);
    bed.move_leader(0);
    // The learner publishes its name, and a membership change repeats the rounds under way.
    bed.idle(millis(500));
    let [near, quorum, far] = [1, 2, 4].map(|at| bed.round_trip(0, at));
    assert_read_cost(&mut bed, 0, quorum);
    assert_read_cost(&mut bed, 1, near + quorum);
    assert_read_cost(&mut bed, 4, far + near);
    assert_read_cost(&mut bed, 5, far + quorum);
}

/// A revision, with the time at which its write was acknowledged or its read began.
type Event = (Duration, i64);

/// The writes and reads that succeeded. Clones share them.
#[derive(Clone, Default)]
struct History {
    writes: Rc<RefCell<Vec<Event>>>,
    reads: Rc<RefCell<Vec<Event>>>,
}

fn now() -> Duration {
    turmoil::sim_elapsed().expect("in a host")
}

impl History {
    /// Starts clients that write until the host ends.
    fn write_at(&self, bed: &Bed, at: usize, clients: u64) {
        let writes = self.writes.clone();
        bed.spawn(at, async move |member| {
            let client = async |number| {
                sleep(millis(11 * number)).await;
                loop {
                    if let Ok(revision) = bed::put(&member, "key", "value").await {
                        writes.borrow_mut().push((now(), revision));
                    }
                    sleep(millis(5)).await;
                }
            };
            join_all((0..clients).map(client)).await
        });
    }

    /// Starts a consistent read.
    fn read_at(&self, bed: &Bed, at: usize) {
        let reads = self.reads.clone();
        bed.spawn(at, async move |member| {
            let begun = now();
            if let Ok(revision) = member.progress().await {
                reads.borrow_mut().push((begun, revision));
            }
        });
    }

    /// Runs for `span`, with a consistent read at each of `hosts` every 50 ms.
    fn read_during(&self, bed: &mut Bed, hosts: &[usize], span: Duration) {
        let end = bed.now() + span;
        while bed.now() < end {
            hosts.iter().for_each(|at| self.read_at(bed, *at));
            bed.idle(millis(50));
        }
    }

    /// Runs until two more writes are acknowledged, so that one was made after the call.
    fn await_writes(&self, bed: &mut Bed) {
        let before = self.writes.borrow().len();
        bed.until("writes", LIMIT, |_| self.writes.borrow().len() > before + 1);
    }

    /// The first read that lacks a write which was acknowledged more than `bound` before the read began.
    fn stale_read(&self, bound: Duration) -> Option<String> {
        let (writes, reads) = (self.writes.borrow(), self.reads.borrow());
        assert!(!writes.is_empty() && !reads.is_empty());
        reads.iter().find_map(|(begun, seen)| {
            let mut due = writes.iter().take_while(|(at, _)| *at + bound < *begun);
            let (at, missed) = due.find(|(_, revision)| revision > seen)?;
            Some(format!(
                "a read at {begun:?} saw revision {seen}, but {missed} was acknowledged at {at:?}"
            ))
        })
    }
}

/// The leader is cut off together with a learner, while the others elect a leader and write.
fn reads_at_a_learner_beside_a_deposed_leader(seed: u64, is_planted: bool) -> Option<String> {
    let mut bed = Bed::builder(seed, Wan::metro())
        .regions(&[0, 1, 2, 0])
        .founders(3)
        .configure(move |_, config| config.mutants.learner_term_counts = is_planted)
        .start();
    bed.join(3, true);
    bed.wait_until_serving(3);
    bed.move_leader(0);
    let (history, all) = (History::default(), [0, 1, 2, 3]);
    history.write_at(&bed, 1, 1);
    history.read_during(&mut bed, &all, millis(Dice::new(seed).below(300) as u64));
    bed.cut(&[0, 3]);
    history.read_during(&mut bed, &all, millis(1200));
    history.await_writes(&mut bed);
    history.read_during(&mut bed, &all, millis(200));
    bed.heal();
    history.read_during(&mut bed, &all, millis(500));
    history.stale_read(Duration::ZERO)
}

#[test]
fn simulation_reads_do_not_count_the_term_of_a_learner() {
    for seed in 0..3 {
        let stale = reads_at_a_learner_beside_a_deposed_leader(seed, false);
        assert_eq!(stale, None, "seed {seed}");
    }
}

#[test]
fn simulation_mutants_are_caught_term_of_a_learner_counts() {
    let mut seeds = 0..3;
    let stale = seeds.find_map(|seed| reads_at_a_learner_beside_a_deposed_leader(seed, true));
    println!("{}", stale.expect("a stale read"));
}

/// Longer than a refresh's interval and round trip together, so that a connected member always serves.
const BOUND: Duration = millis(1300);

/// Serves a bounded read every 5 ms. `refreshes` counts the refreshes, and `serves` tells the last read's outcome.
async fn serve_bounded_reads(
    member: Member,
    staleness: Staleness,
    history: History,
    (refreshes, serves): (Rc<Cell<u32>>, Rc<Cell<bool>>),
) {
    let refresh = staleness.refresh(false, || async {
        let progress = async { member.progress().await.map(i64::unsigned_abs) };
        if staleness.catch_up(progress).await.is_ok() {
            refreshes.set(refreshes.get() + 1);
        }
    });
    let reads = async {
        loop {
            let revision = member.mvcc().revision();
            serves.set(staleness.is_within(BOUND, revision.unsigned_abs()));
            if serves.get() {
                history.reads.borrow_mut().push((now(), revision));
            }
            sleep(millis(5)).await;
        }
    };
    tokio::join!(refresh, reads);
}

/// A distant follower is cut off, again and again, shortly after a refresh.
fn bounded_reads_under_partitions(seed: u64, staleness: Staleness) -> Option<String> {
    let mut bed = Bed::builder(seed, Wan::world()).start();
    bed.move_leader(0);
    let (history, mut dice) = (History::default(), Dice::new(seed));
    let (refreshes, serves) = (Rc::<Cell<u32>>::default(), Rc::<Cell<bool>>::default());
    history.write_at(&bed, 0, 8);
    let shared = (history.clone(), (refreshes.clone(), serves.clone()));
    bed.spawn(2, |member| {
        serve_bounded_reads(member, staleness, shared.0, shared.1)
    });
    for _ in 0..2 {
        let before = refreshes.get();
        bed.until("refreshes", LIMIT, |_| refreshes.get() > before + 1);
        bed.idle(millis(dice.below(20) as u64));
        bed.cut(&[2]);
        bed.idle(millis(10));
        let served = bed.until("reads to be rejected", BOUND * 2, |_| !serves.get());
        assert!(served > BOUND / 2, "served for only {served:?}");
        bed.heal();
    }
    history.stale_read(BOUND)
}

#[test]
fn simulation_reads_of_bounded_staleness_hold_all_older_writes() {
    for seed in 0..2 {
        let stale = bounded_reads_under_partitions(seed, Staleness::default());
        assert_eq!(stale, None, "seed {seed}");
    }
}

#[test]
fn simulation_mutants_are_caught_age_taken_from_the_arrival_of_the_response() {
    let mut seeds = 0..2;
    let planted = Staleness::with_age_from_arrival;
    let stale = seeds.find_map(|seed| bounded_reads_under_partitions(seed, planted()));
    println!("{}", stale.expect("a stale read"));
}
