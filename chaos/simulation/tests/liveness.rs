//! Faults that stay on. A healthy majority must serve within a bound and without needless elections, and a fault
//! that all members share must only make the cluster slow.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use raft_store::Store;
use raft_store::member::config::Config;
use raft_store::pb::etcdserverpb::LeaseGrantRequest;
use tokio::time::sleep;

use crate::bed::{Bed, get, put};
use crate::links::LinkFault::{self, DropsLarge, Rate, Rejects};
use crate::wan::Wan;

/// The longest gap in service when the leader becomes impaired on one LAN.
const FAILOVER_BOUND: Duration = Duration::from_millis(1500);
/// The same when no election is needed, or the leader can finish its writes.
const UNDISTURBED_BOUND: Duration = Duration::from_millis(300);
/// More than one packet.
const VALUE_BYTES: usize = 3000;
const CLIENT_PAUSE: Duration = Duration::from_millis(100);
const HUNG: Fault = Fault::Sync(3_600_000);

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// Each sync takes so many milliseconds.
    Sync(u64),
    Outbound(LinkFault),
    Inbound(LinkFault),
    /// The wall clock is so many seconds ahead.
    Clock(i64),
}

impl Fault {
    fn inject(self, bed: &Bed, at: usize) {
        let peers = (0..3).flat_map(|region| bed.hosts_in(region));
        match self {
            Fault::Sync(millis) => bed.disk(at).set_sync_latency_ms(millis..millis + 1),
            Fault::Outbound(fault) => peers.for_each(|peer| bed.links().set(at, peer, fault)),
            Fault::Inbound(fault) => peers.for_each(|peer| bed.links().set(peer, at, fault)),
            Fault::Clock(seconds) => bed.set_clock_offset(at, seconds),
        }
    }

    fn inject_everywhere(self, bed: &Bed) {
        (0..3).for_each(|at| self.inject(bed, at));
    }

    /// What the member's report must mention.
    fn reason(self) -> &'static str {
        match self {
            Fault::Sync(_) => "its disk",
            Fault::Outbound(_) | Fault::Inbound(_) => "its network",
            Fault::Clock(_) => "its clock",
        }
    }
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn seeds() -> Range<u64> {
    crate::named_seeds().unwrap_or(1..2)
}

/// Members on one LAN, led by the first.
fn cluster(seed: u64, size: usize, configure: fn(&mut Config)) -> Bed {
    let builder = Bed::builder(seed, Wan::metro())
        .regions(&vec![0; size])
        .faulty_links();
    let mut bed = builder
        .configure(move |_, config| configure(config))
        .start();
    bed.move_leader(0);
    bed.idle(Duration::from_millis(1000 + seed * 37 % 250));
    bed
}

#[derive(Debug)]
struct Service {
    /// The longest time in which a client did not complete a write and a linearizable read.
    gap: Duration,
    elections: u64,
}

/// Runs one client on each of `hosts`.
fn observe(bed: &mut Bed, hosts: Range<usize>, value_bytes: usize, span: Duration) -> Service {
    let (start, term) = (bed.now(), bed.member(hosts.start).term());
    let client = |at| {
        let served = Rc::new(Cell::new(start));
        let shared = Rc::downgrade(&served);
        bed.spawn(at, async move |member| {
            while shared.strong_count() > 0 {
                if put(&member, "key", vec![7; value_bytes]).await.is_ok()
                    && get(&member, "key").await.is_ok()
                    && let Some(served) = shared.upgrade()
                {
                    served.set(turmoil::sim_elapsed().expect("a host"));
                }
                sleep(CLIENT_PAUSE).await;
            }
        });
        served
    };
    let clients: Vec<_> = hosts.clone().map(client).collect();
    let mut gap = Duration::ZERO;
    while bed.now() < start + span {
        bed.step();
        let waits = clients
            .iter()
            .map(|served| bed.now().saturating_sub(served.get()));
        gap = waits.fold(gap, Duration::max);
    }
    let elections = bed.member(hosts.start).term() - term;
    Service { gap, elections }
}

impl Service {
    #[track_caller]
    fn assert_within(&self, fault: Fault, gap: Duration, elections: u64) {
        println!("{fault:?}: {self:?}");
        assert!(
            self.gap <= gap && self.elections <= elections,
            "{fault:?}: {self:?}"
        );
    }
}

#[track_caller]
fn assert_impaired(bed: &Bed, at: usize, fault: Fault) {
    let report = bed.member(at).impairment_report().unwrap_or_default();
    assert!(report.contains(fault.reason()), "{fault:?}: {report:?}");
    assert_ne!(bed.leader(), Some(at), "{fault:?}");
}

fn assert_leader_is_replaced(faults: &[Fault], bound: Duration, elections: u64) {
    for (seed, &fault) in seeds().flat_map(|seed| faults.iter().map(move |fault| (seed, fault))) {
        let mut bed = cluster(seed, 3, |_| {});
        fault.inject(&bed, 0);
        observe(&mut bed, 1..3, VALUE_BYTES, seconds(12)).assert_within(fault, bound, elections);
        assert_impaired(&bed, 0, fault);
        assert_eq!(bed.logged("member is impaired"), 1, "{fault:?}");
    }
}

#[test]
fn simulation_a_leader_with_a_bad_disk_or_clock_hands_over() {
    let faults = [
        HUNG,
        Fault::Sync(150),
        Fault::Clock(7200),
        Fault::Clock(-120),
    ];
    assert_leader_is_replaced(&faults, UNDISTURBED_BOUND, 1);
}

#[test]
fn simulation_a_witness_leads_while_it_is_the_only_link_between_the_masters() {
    for (from, to, fault) in [
        (0, 1, LinkFault::DropsAll),
        (1, 0, DropsLarge),
        (0, 1, DropsLarge),
    ] {
        let builder = Bed::builder(1, Wan::metro()).regions(&[0; 3]);
        let mut bed = builder.witness(2).faulty_links().start();
        bed.move_leader(0);
        bed.links().set(from, to, fault);
        observe(&mut bed, 0..2, VALUE_BYTES, seconds(16)).assert_within(
            Fault::Outbound(fault),
            seconds(15),
            1,
        );
        assert_eq!(bed.leader(), Some(2), "{fault:?}");
        if matches!(fault, LinkFault::DropsAll) {
            bed.links().repair();
            bed.until("a master leads", seconds(30), |bed| {
                matches!(bed.leader(), Some(0 | 1))
            });
        }
    }
}

#[test]
fn simulation_a_master_leads_while_it_is_the_only_link_to_the_preferred_one() {
    let fault = LinkFault::DropsAll;
    for (from, to) in [(0, 1), (1, 0)] {
        let mut bed = Bed::builder(1, Wan::metro())
            .configure(|_, config| config.leader_regions = vec!["a".to_owned()])
            .faulty_links()
            .start();
        let leads = |host| move |bed: &Bed| bed.leader() == Some(host);
        bed.until("the preferred voter leads", seconds(90), leads(0));
        bed.links().set(from, to, fault);
        observe(&mut bed, 0..3, VALUE_BYTES, seconds(16)).assert_within(
            Fault::Outbound(fault),
            seconds(15),
            1,
        );
        observe(&mut bed, 0..3, VALUE_BYTES, seconds(90)).assert_within(
            Fault::Outbound(fault),
            seconds(2),
            0,
        );
        assert_eq!(bed.leader(), Some(2), "{fault:?}");
        bed.links().repair();
        bed.until("the preferred voter leads again", seconds(120), leads(0));
    }
}

#[test]
fn simulation_of_five_masters_one_leads_that_reaches_all() {
    for fault in [LinkFault::DropsAll, DropsLarge, Rejects] {
        let mut bed = cluster(1, 5, |_| {});
        bed.links().set(1, 0, fault);
        observe(&mut bed, 1..2, VALUE_BYTES, seconds(45));
        let service = observe(&mut bed, 0..5, VALUE_BYTES, seconds(40));
        service.assert_within(Fault::Inbound(fault), seconds(2), 0);
    }
}

/// No call stalls, and the list would bring the leader back.
#[test]
fn simulation_an_idle_member_that_cannot_connect_to_the_leader_gets_another() {
    let mut bed = Bed::builder(1, Wan::metro())
        .configure(|_, config| config.leader_regions = vec!["a".to_owned()])
        .faulty_links()
        .start();
    bed.move_leader(0);
    bed.links().set(1, 0, Rejects);
    bed.until("another leads", seconds(60), |bed| bed.leader() > Some(0));
    let term = bed.member(0).term();
    bed.idle(seconds(70));
    assert_eq!(bed.member(0).term(), term);
    bed.write(1);
}

#[test]
fn simulation_one_leads_that_reaches_the_spare() {
    let fault = LinkFault::DropsAll;
    let builder = Bed::builder(1, Wan::metro()).regions(&[0; 4]).founders(3);
    let mut bed = builder
        .configure(|_, config| config.serve_as_learner = true)
        .faulty_links()
        .start();
    bed.join(3, true);
    bed.wait_until_serving(3);
    bed.move_leader(0);
    bed.links().set(3, 0, fault);
    bed.until("another leads", seconds(60), |bed| bed.leader() > Some(0));
    bed.idle(seconds(5));
    let service = observe(&mut bed, 3..4, VALUE_BYTES, seconds(40));
    service.assert_within(Fault::Inbound(fault), seconds(2), 0);
}

/// Only the voters that have seen it know that it is no master.
#[test]
fn simulation_a_dead_witness_that_the_leader_has_never_seen_moves_nothing() {
    let builder = Bed::builder(1, Wan::metro()).regions(&[0; 5]).founders(4);
    let mut bed = builder.witness(3).faulty_links().start();
    bed.links().set(4, 3, LinkFault::DropsAll);
    bed.links().set(3, 4, LinkFault::DropsAll);
    bed.join(4, false);
    bed.until("it votes", seconds(60), |bed| !bed.member(4).is_joining());
    bed.crash(3);
    bed.idle(seconds(5));
    bed.move_leader(4);
    bed.idle(seconds(90));
    assert_eq!(bed.leader(), Some(4));
}

/// It sees one clock beside its own, which is no majority.
#[test]
fn simulation_a_leader_with_a_wrong_clock_and_a_cut_link_hands_over() {
    let (mut bed, fault) = (cluster(1, 3, |_| {}), Fault::Clock(-120));
    bed.links().set(1, 0, LinkFault::DropsAll);
    fault.inject(&bed, 0);
    observe(&mut bed, 2..3, VALUE_BYTES, seconds(20)).assert_within(fault, UNDISTURBED_BOUND, 1);
    assert_impaired(&bed, 0, fault);
}

/// A clock outside the validity of the certificates fails every TLS handshake.
#[test]
fn simulation_a_leader_with_a_wrong_clock_hands_over_without_new_connections() {
    let (mut bed, fault) = (cluster(1, 3, |_| {}), Fault::Clock(-7200));
    Fault::Outbound(LinkFault::RejectsNew).inject(&bed, 0);
    // Its spare connections expire meanwhile.
    bed.idle(seconds(65));
    assert_eq!(bed.leader(), Some(0));
    fault.inject(&bed, 0);
    observe(&mut bed, 1..3, VALUE_BYTES, seconds(8)).assert_within(fault, UNDISTURBED_BOUND, 1);
    assert_impaired(&bed, 0, fault);
}

#[test]
fn simulation_a_leader_that_cannot_replicate_is_replaced() {
    assert_leader_is_replaced(&[Fault::Outbound(DropsLarge)], FAILOVER_BOUND, 1);
    // The request for a self-test and the resignation each wait in the link's queue. So do heartbeats, and a
    // follower's own campaign may split the vote.
    assert_leader_is_replaced(&[Fault::Outbound(Rate(64))], FAILOVER_BOUND * 2, 2);
}

#[test]
fn simulation_a_leader_that_takes_no_requests_is_replaced() {
    assert_leader_is_replaced(
        &[DropsLarge, Rejects].map(Fault::Inbound),
        FAILOVER_BOUND,
        1,
    );
}

#[test]
fn simulation_an_impaired_follower_disturbs_nobody() {
    for fault in [HUNG, Fault::Inbound(DropsLarge), Fault::Inbound(Rate(64))] {
        let mut bed = cluster(1, 3, |_| {});
        fault.inject(&bed, 2);
        observe(&mut bed, 0..2, VALUE_BYTES, seconds(10)).assert_within(
            fault,
            UNDISTURBED_BOUND,
            0,
        );
        assert_impaired(&bed, 2, fault);
        assert!(bed.member(1).silent_watch().borrow().contains("m2"));
    }
}

#[test]
fn simulation_three_of_five_serve_beside_two_different_faults() {
    for seed in seeds() {
        let (mut bed, fault) = (cluster(seed, 5, |_| {}), Fault::Outbound(DropsLarge));
        fault.inject(&bed, 0);
        HUNG.inject(&bed, 1);
        observe(&mut bed, 2..5, VALUE_BYTES, seconds(8)).assert_within(fault, FAILOVER_BOUND, 1);
    }
}

#[test]
fn simulation_a_distant_leader_that_takes_no_requests_is_replaced() {
    let mut bed = Bed::builder(1, Wan::continent()).faulty_links().start();
    let fault = Fault::Inbound(DropsLarge);
    bed.move_leader(0);
    fault.inject(&bed, 0);
    let bound = FAILOVER_BOUND + Wan::continent().longest() * 24;
    observe(&mut bed, 1..3, VALUE_BYTES, seconds(45)).assert_within(fault, bound, 1);
    assert_impaired(&bed, 0, fault);
}

#[test]
fn simulation_an_impaired_member_leads_again_only_after_it_has_recovered() {
    let (mut bed, fault) = (cluster(1, 3, |_| {}), Fault::Clock(7200));
    fault.inject(&bed, 0);
    bed.until("a hand-over", seconds(10), |bed| bed.leader() > Some(0));
    let id = bed.member(0).id();
    for _ in 0..4 {
        bed.idle(seconds(1));
        let leader = bed.leader().expect("a leader");
        let (moved, _) = bed.call(leader, async move |member| member.move_leader(id).await);
        assert_eq!(moved, Err(raft_store::Error::BadLeaderTransferee));
        bed.crash(leader);
        bed.until("an election", seconds(1), |bed| bed.leader().is_some());
        assert_impaired(&bed, 0, fault);
        bed.restart(leader);
    }
    Fault::Clock(0).inject(&bed, 0);
    bed.until("its recovery", seconds(3), |bed| {
        !bed.member(0).is_impaired()
    });
    bed.move_leader(0);
}

#[test]
fn simulation_an_impaired_member_that_alone_has_an_entry_leads() {
    let mut bed = cluster(1, 3, |_| {});
    Fault::Sync(400).inject(&bed, 2);
    observe(&mut bed, 0..1, 1, seconds(3));
    assert!(bed.member(2).is_impaired());
    bed.crash(1);
    bed.write(0);
    bed.crash(0);
    bed.restart(1);
    assert!(bed.write(1) < seconds(6));
}

#[test]
fn simulation_a_shared_fault_causes_no_election() {
    for (fault, bound) in [
        (Fault::Sync(400), seconds(2)),
        (Fault::Sync(2000), seconds(7)),
        (Fault::Outbound(Rate(256)), seconds(3)),
        (Fault::Clock(7200), UNDISTURBED_BOUND),
    ] {
        for seed in seeds() {
            let mut bed = cluster(seed, 3, |_| {});
            fault.inject_everywhere(&bed);
            observe(&mut bed, 0..3, VALUE_BYTES, seconds(20)).assert_within(fault, bound, 0);
            assert_eq!(bed.logged("member is impaired"), 0, "{fault:?}");
        }
    }
}

#[test]
fn simulation_a_wrong_mtu_everywhere_does_not_move_the_leader() {
    let mut bed = cluster(1, 3, |_| {});
    Fault::Outbound(DropsLarge).inject_everywhere(&bed);
    assert_eq!(
        observe(&mut bed, 0..3, VALUE_BYTES, seconds(20)).elections,
        0
    );
    bed.links().repair();
    assert!(bed.write(1) < seconds(1));
}

/// Makes a write meet a fault of the first member, which must report it and be replaced within `bound`.
#[track_caller]
fn assert_replaced_within(bed: &mut Bed, fault: Fault, bound: Duration) {
    fault.inject(bed, 0);
    bed.spawn(1, async |member| {
        put(&member, "key", vec![7; VALUE_BYTES]).await
    });
    let took = bed.until("a successor", bound, |bed| bed.leader() > Some(0));
    println!("{fault:?}: replaced after {took:?}");
    assert_impaired(bed, 0, fault);
    bed.write(1);
}

/// Slows the first member's disk until that is reported, and repairs it.
fn raise_false_alarm(bed: &mut Bed) {
    Fault::Sync(4000).inject(bed, 0);
    bed.spawn(1, async |member| put(&member, "key", "value").await);
    bed.until("an alarm", seconds(30), |bed| bed.member(0).is_impaired());
    Fault::Sync(1).inject(bed, 0);
    bed.until("its end", seconds(30), |bed| !bed.member(0).is_impaired());
    bed.idle(seconds(5));
}

#[test]
fn simulation_false_alarms_do_not_hide_a_hung_leader() {
    for (leader, bound) in [(0, FAILOVER_BOUND + seconds(2)), (1, seconds(2))] {
        let mut bed = cluster(1, 3, |_| {});
        for _ in 0..3 {
            bed.move_leader(leader);
            raise_false_alarm(&mut bed);
        }
        bed.move_leader(0);
        assert_replaced_within(&mut bed, HUNG, bound);
    }
}

#[test]
fn simulation_a_hung_leader_is_replaced_by_peers_with_slow_disks() {
    for (seed, millis) in seeds().flat_map(|seed| [(seed, 700), (seed, 2000)]) {
        let mut bed = cluster(seed, 3, |_| {});
        Fault::Sync(millis).inject_everywhere(&bed);
        bed.write(0);
        bed.idle(seconds(20));
        // Two syncs for the symptom, six for the comparison, and five for the election.
        let bound = seconds(1) + Duration::from_millis(millis * 13);
        assert_replaced_within(&mut bed, HUNG, bound);
    }
}

#[test]
fn simulation_self_tests_back_off_while_all_disks_are_slow() {
    let mut bed = cluster(1, 3, |_| {});
    Fault::Sync(400).inject_everywhere(&bed);
    observe(&mut bed, 0..3, 1, seconds(10));
    let before = bed.logged("running a self-test");
    observe(&mut bed, 0..3, 1, seconds(30));
    assert_eq!(bed.logged("running a self-test") - before, 3, "one each");
    bed.idle(seconds(20));
    let before = bed.logged("running a self-test");
    bed.idle(seconds(70));
    assert_eq!(bed.logged("running a self-test"), before, "without writes");

    (1..3).for_each(|at| Fault::Sync(1).inject(&bed, at));
    assert_replaced_within(&mut bed, Fault::Sync(400), seconds(3));
}

#[test]
fn simulation_an_impairment_outlasts_the_death_of_a_peer() {
    for is_silent in [false, true] {
        let (mut bed, fault) = (cluster(1, 3, |_| {}), Fault::Sync(150));
        fault.inject(&bed, 2);
        observe(&mut bed, 0..1, 1, seconds(3));
        if is_silent {
            bed.cut(&[1]);
        }
        bed.crash(1);
        observe(&mut bed, 0..1, 1, seconds(20));
        assert_impaired(&bed, 2, fault);
        Fault::Sync(1).inject(&bed, 2);
        bed.until("its recovery", seconds(20), |bed| {
            !bed.member(2).is_impaired()
        });
    }
}

/// Kills the leader while all syncs take so long.
fn fail_over_on_slow_disks(mut bed: Bed, millis: u64, restarts: bool) -> Service {
    Fault::Sync(millis).inject_everywhere(&bed);
    bed.crash(0);
    if restarts {
        bed.restart(0);
        Fault::Sync(millis).inject(&bed, 0);
    }
    observe(&mut bed, 1..3, 1, Duration::from_millis(millis * 20))
}

#[test]
fn simulation_slow_disks_elect_a_leader() {
    for (millis, restarts) in [(400, false), (400, true), (2000, false), (2000, true)] {
        // Five syncs to take office, four for a write that is retried, and six for a split vote.
        let bound = seconds(1) + Duration::from_millis(millis * 15);
        for seed in seeds() {
            let service = fail_over_on_slow_disks(cluster(seed, 3, |_| {}), millis, restarts);
            service.assert_within(Fault::Sync(millis), bound, 2);
        }
    }
}

/// Whether the last member applies a value that takes 16 s at 256 kbit/s within 25 s, and without an election.
fn replicates_a_large_value(bed: &mut Bed) -> bool {
    let (term, revision) = (bed.member(0).term(), bed.member(0).mvcc().revision());
    bed.spawn(0, async |member| {
        put(&member, "large", vec![7; 512_000]).await
    });
    bed.idle(seconds(25));
    bed.member(2).mvcc().revision() > revision && bed.member(0).term() == term
}

#[test]
fn simulation_a_large_entry_passes_slow_links() {
    for slow in [2..3, 0..3] {
        let mut bed = cluster(1, 3, |_| {});
        slow.clone()
            .for_each(|at| Fault::Inbound(Rate(256)).inject(&bed, at));
        assert!(replicates_a_large_value(&mut bed), "{slow:?}");
    }
}

#[test]
fn simulation_a_snapshot_passes_a_slow_link() {
    let mut bed = cluster(1, 3, |config| {
        config.limits.checkpoint_log_bytes = 1 << 10;
        config.limits.log_entries_kept = 1;
    });
    bed.crash(2);
    bed.fill(60, 10_000);
    bed.until("a purge", seconds(10), |bed| bed.member(0).log_start() > 50);
    Fault::Inbound(Rate(256)).inject(&bed, 2);
    bed.restart(2);
    bed.until("the snapshot", seconds(90), |bed| {
        bed.member(2).mvcc().revision() > 60
    });
}

#[test]
fn simulation_a_snapshot_does_not_acknowledge_unsynced_entries() {
    let mut bed = cluster(1, 3, |config| {
        config.limits.checkpoint_log_bytes = 1 << 10;
        config.limits.log_entries_kept = 1;
    });
    HUNG.inject(&bed, 2);
    bed.fill(20, 100);
    bed.idle(seconds(15));
    assert!(bed.logged("sending a snapshot") > 0);
    bed.restart(2);
    bed.wait_until_serving(2);
    bed.write(2);
}

#[test]
fn simulation_no_decision_relies_on_a_member_that_only_answers_probes() {
    for fault in [HUNG, Fault::Inbound(DropsLarge)] {
        let mut bed = cluster(1, 3, |_| {});
        let [leader, sound] = [0, 1].map(|at| bed.member(at).id());
        fault.inject(&bed, 2);
        let (removed, _) = bed.call(0, async move |member| member.member_remove(sound).await);
        assert_eq!(
            removed,
            Err(raft_store::Error::NotEnoughStartedMembers),
            "{fault:?}"
        );
        let (acknowledging, _) = bed.call(1, async |member| member.acknowledging().await);
        assert_eq!(acknowledging, Ok([leader, sound].into()), "{fault:?}");
    }
}

#[test]
fn simulation_a_renewal_that_follows_the_revocation_in_the_log_fails() {
    let mut bed = cluster(1, 3, |config| config.lease_checkpoint_interval = seconds(2));
    let grant = LeaseGrantRequest { id: 1, ttl: 6 };
    bed.call(0, async move |member| {
        member.lease_grant(grant).await.unwrap()
    });
    Fault::Sync(900).inject_everywhere(&bed);
    while bed.logged("revoking expired leases") == 0 {
        assert!(bed.now() < seconds(30));
        bed.idle(CLIENT_PAUSE);
    }
    let (renewed, _) = bed.call(0, async |member| member.lease_keep_alive(1).await);
    assert_eq!(renewed.unwrap().ttl, 0);
}

#[test]
fn simulation_mutants_are_caught_impaired_leader_stays() {
    for fault in [Fault::Outbound(DropsLarge), Fault::Inbound(Rejects)] {
        let mut bed = cluster(1, 3, |config| config.mutants.impaired_leader_stays = true);
        fault.inject(&bed, 0);
        let service = observe(&mut bed, 1..3, VALUE_BYTES, seconds(6));
        assert!(service.gap > seconds(5), "{fault:?}: {service:?}");
    }
}

#[test]
fn simulation_mutants_are_caught_elections_ignore_syncs() {
    let bed = cluster(1, 3, |config| config.mutants.elections_ignore_syncs = true);
    let service = fail_over_on_slow_disks(bed, 400, true);
    assert!(service.gap > seconds(7), "{service:?}");
}

#[test]
fn simulation_mutants_are_caught_fixed_append_deadline() {
    let mut bed = cluster(1, 3, |config| config.mutants.fixed_append_deadline = true);
    Fault::Inbound(Rate(256)).inject(&bed, 2);
    assert!(!replicates_a_large_value(&mut bed));
}
