//! Traffic between regions, in counted bytes: snapshots come from a near member, and appends are compressed.

use std::time::Duration;

use chaos::dice::Dice;
use futures::future::join_all;

use crate::bed::{Bed, put};
use crate::wan::Wan;

const LIMIT: Duration = Duration::from_secs(60);
const RATE: u64 = 1 << 20;
/// The data that only a snapshot holds: three seconds' worth at that rate.
const SNAPSHOT_BYTES: u64 = 3 << 20;
const VALUE_BYTES: usize = 32 << 10;
const FETCHED: &str = "fetched a snapshot from a nearer member";

/// The founders, one in each region, and the member that joins.
const LEADER: usize = 0;
const MIDDLE: usize = 1;
const DONOR: usize = 2;
const JOINER: usize = 3;

/// A cluster whose leader has purged its log. The joiner's region is given, and it has not started.
fn purged(wan: Wan, region: usize) -> Bed {
    let builder = Bed::builder(1, wan).regions(&[0, 1, 2, region]).founders(3);
    let builder = builder.configure(|_, config| {
        config.limits.log_segment_bytes = 4 << 20;
        config.limits.checkpoint_log_bytes = 1 << 20;
        config.limits.log_entries_kept = 1;
        config.snapshot_rate_limit = Some(RATE);
    });
    let mut bed = builder.start();
    bed.move_leader(LEADER);
    // Checkpoints begin on the second, and this one is to cover the whole fill.
    bed.until("a new second", LIMIT, |bed| {
        bed.now().subsec_millis() == 100
    });
    bed.fill(SNAPSHOT_BYTES as usize / VALUE_BYTES, VALUE_BYTES);
    bed.until("the purge", LIMIT, |bed| {
        bed.member(LEADER).log_start() > 50
    });
    bed
}

/// Waits until the joiner has the leader's data, and follows its log.
fn catch_up(bed: &mut Bed) -> Duration {
    let state = |bed: &Bed, at| {
        bed.member(at)
            .mvcc()
            .hash(0)
            .map(|at| (at.revision, at.hash))
            .ok()
    };
    let is_equal = |bed: &Bed| state(bed, JOINER) == state(bed, LEADER);
    let took = bed.until("the joiner to catch up", LIMIT, is_equal);
    bed.write(LEADER);
    bed.until("the joiner to follow", LIMIT, is_equal);
    took
}

/// Joins, and returns once the donor has sent a third of its snapshot.
fn join_partly(bed: &mut Bed) {
    bed.join(JOINER, true);
    bed.until("a part of the snapshot", LIMIT, |bed| {
        bed.traffic().bytes(DONOR, JOINER) > SNAPSHOT_BYTES / 3
    });
}

#[test]
fn simulation_a_member_joining_beside_a_peer_draws_little_across_regions() {
    let mut bed = purged(Wan::continent(), 2);
    // These entries follow the leader's checkpoint, and the donor's includes them. They exceed one append.
    bed.fill(2500, 1);
    let (put, _) = bed.call(LEADER, async |member| {
        let mut dice = Dice::new(7);
        let value = Vec::from_iter((0..512 << 10).map(|_| dice.bits() as u8));
        put(&member, "late", value).await
    });
    put.expect("a put");
    bed.idle(Duration::from_millis(200));
    let before = bed.traffic();
    bed.join(JOINER, true);
    let took = catch_up(&mut bed);
    let traffic = bed.traffic().since(&before);
    let (near, far) = (
        traffic.bytes(DONOR, JOINER),
        bed.bytes_between_regions(&traffic),
    );
    println!("{near} bytes from the donor and {far} across regions in {took:?}");
    assert!(near > SNAPSHOT_BYTES && far < SNAPSHOT_BYTES / 20);
    assert!(took.as_secs() >= SNAPSHOT_BYTES / RATE, "the rate limit");
}

#[test]
fn simulation_the_leader_sends_the_snapshot_after_the_donor_dies() {
    let mut bed = purged(Wan::continent(), 2);
    join_partly(&mut bed);
    bed.crash(DONOR);
    catch_up(&mut bed);
    let traffic = bed.traffic();
    assert!(traffic.bytes(DONOR, JOINER) < SNAPSHOT_BYTES);
    assert_eq!(
        (bed.logged(FETCHED), bed.logged("sending a snapshot")),
        (0, 1)
    );
    assert!(
        traffic.bytes(MIDDLE, JOINER) < RATE / 10,
        "it is farther than the leader"
    );
}

#[test]
fn simulation_the_nearest_region_donates_and_an_interrupted_transfer_resumes() {
    let mut bed = purged(Wan::continent().with_region(&[120, 60, 20]), 3);
    join_partly(&mut bed);
    // Long enough for the pings to end the connection.
    bed.cut_between(DONOR, JOINER);
    let begun = bed.now();
    while bed.logged("could not fetch a snapshot") == 0 {
        assert!(bed.now() - begun < LIMIT, "the transfer does not fail");
        bed.step();
    }
    let before = bed.traffic();
    bed.heal();
    catch_up(&mut bed);
    let traffic = bed.traffic();
    let resumed = traffic.since(&before).bytes(DONOR, JOINER);
    assert!(resumed < SNAPSHOT_BYTES * 3 / 4, "{resumed} bytes");
    assert!(traffic.bytes(LEADER, JOINER) + traffic.bytes(MIDDLE, JOINER) < RATE / 10);
    assert_eq!(bed.logged(FETCHED), 1);
}

#[test]
fn simulation_a_distant_member_catches_up_although_the_log_is_purged_every_second() {
    // Purges happen on the second, so the outcome depends on the phase of the join.
    for phase in [0, 500] {
        let builder = Bed::builder(1, Wan::world()).regions(&[0, 1, 2, 2]);
        let builder = builder.founders(3).configure(|_, config| {
            config.limits.log_segment_bytes = 32 << 10;
            config.limits.checkpoint_log_bytes = 64 << 10;
            config.limits.log_entries_kept = 1;
        });
        let mut bed = builder.start();
        bed.move_leader(LEADER);
        bed.spawn(LEADER, async |member| {
            loop {
                put(&member, "busy", vec![0; 6 << 10]).await.expect("a put");
            }
        });
        bed.until("a purge", LIMIT, |bed| {
            bed.member(LEADER).log_start() > 10 && bed.now().subsec_millis() == phase
        });
        bed.join(JOINER, true);
        bed.idle(Duration::from_secs(15));
        let transfers = bed.logged(FETCHED) + bed.logged("sending a snapshot");
        assert_eq!(transfers, 1, "at phase {phase}");
        let [joiner, leader] = [JOINER, LEADER].map(|at| bed.member(at).applied_index());
        assert!(
            joiner + 5 >= leader,
            "{joiner} of {leader} at phase {phase}"
        );
    }
}

/// A pod of a Deployment at one stage of its start: a template of 4 kB, and the fields that differ between pods. The
/// template is random, so only the stream can compress it.
fn pod(number: u64, stage: u64) -> Vec<u8> {
    let (mut template, mut own) = (Dice::new(0), Dice::new(1 + number));
    let mut pod = Vec::new();
    for field in 0..16 {
        pod.extend((0..256).map(|_| template.bits() as u8));
        let changes = if field < 4 { stage } else { 0 };
        pod.extend(format!("{:016x}", own.bits().rotate_left(changes as u32 * 7)).bytes());
    }
    pod
}

#[test]
fn simulation_a_rollout_sends_a_fifth_of_the_bytes_across_regions_unless_they_are_secret() {
    // The leader has one follower in its own region, and one in another.
    let mut bed = Bed::builder(1, Wan::continent())
        .regions(&[0, 0, 1])
        .start();
    bed.move_leader(0);
    let mut roll_out = |resource: &'static str| {
        let before = bed.traffic();
        for stage in 0..4 {
            bed.call(0, async move |member| {
                let puts = (0..25).map(async |number| {
                    tokio::time::sleep(Duration::from_millis(number * 3)).await;
                    let key = format!("/registry/{resource}/default/web-{number}");
                    put(&member, &key, pod(number, stage)).await.expect("a put");
                });
                join_all(puts).await;
            });
        }
        let hash = |bed: &Bed, at| bed.member(at).mvcc().hash(0).expect("a hash").hash;
        bed.until("replication", LIMIT, |bed| hash(bed, 2) == hash(bed, 0));
        let traffic = bed.traffic().since(&before);
        let (near, far) = (traffic.bytes(0, 1), traffic.bytes(0, 2));
        println!("{resource}: {near} bytes within the region and {far} across");
        (near, far)
    };
    let (near, far) = roll_out("pods");
    assert!(far < near / 5);
    let (_, far) = roll_out("secrets");
    assert!(far > 100 * pod(0, 0).len() as u64);
}
