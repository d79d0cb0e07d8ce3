//! Leader preference between regions, and the hint about silent members.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use raft_store::member::Member;
use tokio::time::{Instant, sleep};

use crate::bed::{self, Bed, Call};
use crate::links::LinkFault;
use crate::wan::Wan;

const HANDED_OVER: &str = "transferred leadership to a preferred voter";
/// The controllers and the scheduler follow 10 s after the store, and all must arrive within a minute.
const RETURN_LIMIT: Duration = Duration::from_secs(45);
/// The disk's part of a hand-over: votes and the first entry are synced.
const SYNCS: Duration = Duration::from_millis(10);

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Three members in a, b and c. Each letter of a member's list is one of its `leader-regions`.
fn start(seed: u64, wan: Wan, lists: [&'static str; 3]) -> Bed {
    let builder = Bed::builder(seed, wan).configure(move |at, config| {
        config.leader_regions = lists[at].chars().map(String::from).collect();
    });
    builder.start()
}

/// Makes a host the leader, and waits until the members have exchanged a round of probes.
fn settle_at(bed: &mut Bed, at: usize) {
    bed.move_leader(at);
    bed.idle(seconds(4));
}

#[track_caller]
fn wait_for_leader(bed: &mut Bed, at: usize, limit: Duration) -> Duration {
    bed.until("the wanted leader", limit, |bed| bed.leader() == Some(at))
}

/// Starts a put every 37 ms until `stop` is set. Yields the duration of each, and panics if one fails.
fn write_steadily(bed: &Bed, at: usize, stop: &Rc<Cell<bool>>) -> Call<Vec<Duration>> {
    let stop = stop.clone();
    bed.spawn(at, async move |member: Member| {
        let mut puts = Vec::new();
        while !stop.get() {
            let member = member.clone();
            puts.push(tokio::task::spawn_local(async move {
                let begun = Instant::now();
                let written = bed::put(&member, "key", "value").await;
                written.map(|_| begun.elapsed())
            }));
            sleep(Duration::from_millis(37)).await;
        }
        let mut times = Vec::new();
        for put in puts {
            times.push(
                put.await
                    .expect("the task ends")
                    .expect("a put during a hand-over"),
            );
        }
        times
    })
}

/// The loss and the return of the preferred region c, with writes at all members during the hand-over.
fn lose_and_heal(seed: u64, wan: Wan, second_choice: usize) {
    let longest = wan.longest();
    let mut bed = start(seed, wan, [["ca", "cb"][second_choice]; 3]);
    settle_at(&mut bed, 2);
    bed.cut_region(2);
    // It campaigns first, so it needs no hand-over.
    wait_for_leader(&mut bed, second_choice, seconds(5));
    bed.idle(seconds(3));
    bed.heal();
    let healed = bed.now();
    bed.idle(seconds(29));
    assert_eq!(bed.leader(), Some(second_choice), "the wait is not over");

    let before = [0, 1, 2].map(|at| bed.write(at));
    let stop = Rc::default();
    let writers = [0, 1, 2].map(|at| write_steadily(&bed, at, &stop));
    let left = RETURN_LIMIT - (bed.now() - healed);
    wait_for_leader(&mut bed, 2, left);
    let returned = bed.now() - healed;
    bed.idle(longest * 4);
    stop.set(true);
    let slowest = writers.map(|writer| bed.wait(writer).0.into_iter().max().expect("a write"));
    for at in 0..3 {
        let usual = before[at].max(bed.write(at));
        let pause = slowest[at].saturating_sub(usual);
        println!("back after {returned:?}; m{at} paused {pause:?} at a round trip of {longest:?}");
        assert!(pause <= longest * 4 + SYNCS, "m{at} paused for {pause:?}");
    }
    assert_eq!(bed.logged(HANDED_OVER), 1);
}

#[test]
fn simulation_leadership_returns_to_the_preferred_region_and_fails_no_write() {
    lose_and_heal(1, Wan::continent(), 1);
}

#[test]
#[ignore = "simulates several minutes"]
fn soak_simulation_leadership_returns_at_every_distance() {
    for seed in 2..4 {
        lose_and_heal(seed, Wan::metro(), 1);
        // Here b's election timeout is so much longer than a's that it would not campaign first.
        lose_and_heal(seed, Wan::world(), 0);
    }
}

/// Transfers leadership between idle members, at several phases of the heartbeat. Writes begin with the transfer, so
/// followers have not heard their leader for a while when they forward them.
fn transfer_as_writes_begin(bed: &mut Bed, from: usize, to: usize) {
    for phase in (0..150).step_by(30).map(Duration::from_millis) {
        bed.move_leader(from);
        bed.idle(seconds(1) + phase);
        let target = bed.member(to).id();
        let transfer = bed.spawn(from, async move |member| member.move_leader(target).await);
        // The leader first probes the target on a new connection.
        bed.idle(bed.round_trip(from, to) * 3 + Duration::from_millis(20));
        let stop = Rc::default();
        let writers = [0, 1, 2].map(|at| write_steadily(bed, at, &stop));
        assert_eq!(bed.wait(transfer).0, Ok(()));
        stop.set(true);
        for writer in writers {
            assert!(!bed.wait(writer).0.is_empty());
        }
    }
}

#[test]
fn simulation_a_distant_transfer_fails_no_write_of_an_idle_cluster() {
    transfer_as_writes_begin(&mut start(9, Wan::world(), [""; 3]), 1, 2);
}

#[test]
#[ignore = "simulates several minutes"]
fn soak_simulation_no_transfer_fails_a_write_of_an_idle_cluster() {
    let mut bed = start(10, Wan::world(), [""; 3]);
    for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (2, 1)] {
        transfer_as_writes_begin(&mut bed, from, to);
    }
}

/// Lets c lead by a transfer that is no operator's: it is the only voter that its predecessor can hand over to.
fn hand_to_c(bed: &mut Bed) {
    bed.move_leader(0);
    bed.crash(1);
    bed.call(0, async |member| member.hand_over().await);
    wait_for_leader(bed, 2, seconds(5));
    bed.restart(1);
}

#[test]
fn simulation_without_a_list_the_leader_moves_near_a_majority() {
    let mut bed = start(4, Wan::continent(), [""; 3]);
    hand_to_c(&mut bed);
    bed.until("a better leader", RETURN_LIMIT, |bed| {
        matches!(bed.leader(), Some(0 | 1))
    });
    bed.idle(seconds(1));
    assert_eq!(bed.logged(HANDED_OVER), 1);
}

#[test]
#[ignore = "simulates several minutes"]
fn soak_simulation_the_leader_stays_on_one_lan_and_while_lists_differ() {
    for (wan, lists) in [
        (Wan::metro(), [""; 3]),
        (Wan::uniform(Duration::from_millis(2)), [""; 3]),
        (Wan::continent(), ["a", "b", "a"]),
    ] {
        let mut bed = start(5, wan, lists);
        hand_to_c(&mut bed);
        let term = bed.member(2).term();
        bed.idle(seconds(50));
        assert_eq!((bed.leader(), bed.member(2).term()), (Some(2), term));
        let warning =
            "voters disagree on leader-regions, so the leader stays here: give all the same list";
        assert_eq!(bed.logged(warning), u64::from(lists[0] != lists[1]));
    }
}

#[test]
#[ignore = "simulates eleven minutes"]
fn soak_simulation_an_operators_choice_overrides_the_list_for_ten_minutes() {
    let mut bed = start(6, Wan::continent(), ["a"; 3]);
    bed.move_leader(0);
    bed.move_leader(2);
    let took = wait_for_leader(&mut bed, 0, seconds(620));
    assert!(took > seconds(595), "undone after {took:?}");
}

/// The worst rhythm: the region fails again whenever it leads.
#[test]
#[ignore = "simulates ten minutes"]
fn soak_simulation_a_flapping_region_gets_three_hand_overs_in_ten_minutes() {
    let mut bed = start(7, Wan::continent(), ["a"; 3]);
    settle_at(&mut bed, 0);
    let end = bed.now() + seconds(600);
    let mut waits = Vec::new();
    while bed.leader() == Some(0) {
        bed.cut_region(0);
        // Lets b and c take turns, so that each must learn of the other's hand-overs.
        bed.until("another leader", seconds(5), |bed| {
            matches!(bed.leader(), Some(1 | 2))
        });
        bed.write(1);
        let wanted = 1 + waits.len() % 2;
        if bed.leader() != Some(wanted) {
            bed.idle(seconds(1));
            bed.call(3 - wanted, async |member| member.hand_over().await);
            wait_for_leader(&mut bed, wanted, seconds(5));
        }
        bed.heal();
        waits.push(bed.until("its return", seconds(601), |bed| {
            bed.leader() == Some(0) || bed.now() >= end
        }));
        bed.idle(seconds(3));
    }
    println!("waits: {waits:?}");
    assert_eq!(bed.logged(HANDED_OVER), 3);
    for (wait, least) in waits.iter().zip([30, 60, 120]) {
        assert!((least..least + 10).contains(&wait.as_secs()), "{waits:?}");
    }
}

#[test]
fn simulation_followers_learn_of_dead_voters_and_learners_within_two_seconds() {
    let builder = Bed::builder(8, Wan::continent()).regions(&[0, 1, 2, 0, 1]);
    let mut bed = builder.founders(3).witness(2).start();
    for learner in [3, 4] {
        bed.join(learner, true);
        bed.wait_until_serving(learner);
    }
    let hint = |bed: &Bed, at| Vec::from_iter(bed.member(at).silent_watch().borrow().clone());
    settle_at(&mut bed, 0);
    assert!((0..5).all(|at| hint(&bed, at).is_empty()));

    bed.lose_region(0);
    bed.until("a new leader", seconds(5), |bed| bed.leader().is_some());
    bed.until("the hint", seconds(2), |bed| {
        [1, 2, 4].iter().all(|at| hint(bed, *at) == ["m0", "m3"])
    });
    bed.heal();
    bed.restart(3);
    bed.until("the learner to be heard again", seconds(10), |bed| {
        (1..5).all(|at| hint(bed, at) == ["m0"])
    });
}

#[test]
fn simulation_long_round_trips_do_not_delay_the_hint_about_a_closed_port() {
    let mut bed = Bed::builder(1, Wan::metro()).faulty_links().start();
    settle_at(&mut bed, 0);
    bed.set_wan(Wan::new([2, 900, 900]));
    bed.until("long round trips", seconds(60), |bed| {
        bed.member(0).round_trip() > Duration::from_millis(800)
    });
    bed.set_wan(Wan::metro());
    bed.idle(seconds(4));
    let is_named = |bed: &Bed| bed.member(1).silent_watch().borrow().contains("m2");
    assert!(!is_named(&bed));

    bed.crash(2);
    bed.links().set(0, 2, LinkFault::Rejects);
    bed.until("the hint", Duration::from_millis(1500), |bed| is_named(bed));
}
