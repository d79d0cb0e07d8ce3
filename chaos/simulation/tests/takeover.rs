//! Scripted takeovers. Host 0 leads at first; even hosts are one site, and odd hosts the other.

use std::time::Duration;

use raft_store::member::history::takeover::{Mode, Obstacle};
use raft_store::mutants::Mutants;
use raft_store::pb::etcdserverpb::{LeaseGrantRequest, WatchCreateRequest};
use raft_store::{Store, WatchItem};
use simulation::sites::{AuthorityFault, BackupTarget, site_of};
use simulation::situations::TOOK_OVER;

use crate::bed::{Bed, get, put};
use crate::wan::Wan;

const ROUND_TRIP: Duration = Duration::from_millis(20);
const LIMIT: Duration = Duration::from_secs(60);
/// From the loss of a site to the operator's command.
const REACTION: Duration = Duration::from_millis(500);
const COMMAND_BOUND: Duration = Duration::from_secs(2);
const AUTOMATIC_BOUND: Duration = Duration::from_secs(15);

fn start(voters: usize, mode: Mode, mutants: Mutants) -> (Bed, BackupTarget) {
    let target = BackupTarget::default();
    let shared = target.clone();
    let mut bed = Bed::builder(1, Wan::uniform(ROUND_TRIP))
        .regions(&Vec::from_iter((0..voters).map(site_of)))
        .configure(move |host, config| {
            config.mutants = mutants;
            shared.configure(host, mode, config);
        })
        .start();
    bed.move_leader(0);
    bed.until("the authority", LIMIT, |bed| {
        (0..voters).all(|host| bed.member(host).takeover_status().problem.is_none())
    });
    bed.idle(REACTION);
    (bed, target)
}

/// Returns the time from the command to the first write.
fn take_over(bed: &mut Bed, host: usize) -> Duration {
    bed.idle(REACTION);
    let (outcome, took) = bed.call(host, async |member| {
        let plan = member.plan_takeover().await?;
        member.take_over(&plan, false).await
    });
    assert_eq!(outcome, Ok(()));
    took + bed.write(host)
}

/// Heals the links. The first so many hosts must regain their votes, and have the same data.
fn assert_rejoin(bed: &mut Bed, voters: usize) {
    bed.heal();
    for host in 0..voters {
        bed.until("the same data", LIMIT, |bed| {
            let hash = |at| bed.member(at).mvcc().hash(0).ok().map(|found| found.hash);
            hash(0).is_some() && hash(host) == hash(0)
        });
    }
    bed.until("the votes to return", LIMIT, |bed| {
        let mut members = (0..voters).map(|host| bed.member(host));
        members.all(|member| !member.is_learner() && member.takeover_status().displaced.is_empty())
    });
}

#[test]
fn simulation_writes_resume_within_two_seconds_of_the_command() {
    for (voters, survivor) in [(2, 0), (2, 1), (4, 0), (4, 1)] {
        let (mut bed, _) = start(voters, Mode::Manual, Mutants::default());
        bed.lose_region(1 - survivor);
        let took = take_over(&mut bed, survivor);
        assert!(took <= COMMAND_BOUND, "m{survivor} of {voters}: {took:?}");
    }
}

#[test]
fn simulation_writes_resume_within_fifteen_seconds_automatically() {
    for (voters, survivor) in [(4, 1), (2, 0)] {
        let (mut bed, _) = start(voters, Mode::Arbiter, Mutants::default());
        bed.lose_region(1 - survivor);
        let took = bed.write(survivor);
        assert!(took <= AUTOMATIC_BOUND, "{voters} voters: {took:?}");
    }
}

#[test]
fn simulation_watches_leases_and_revisions_continue_after_a_takeover() {
    const LEASE: LeaseGrantRequest = LeaseGrantRequest { id: 7, ttl: 5 };
    let (mut bed, _) = start(2, Mode::Manual, Mutants::default());
    let (granted, _) = bed.call(0, async |member| member.lease_grant(LEASE).await);
    granted.unwrap();
    let first = bed.member(0).mvcc().revision() + 1;
    let watched = bed.spawn(1, async move |member| {
        let request = WatchCreateRequest {
            key: "key".into(),
            start_revision: first,
            ..WatchCreateRequest::default()
        };
        let mut watch = member.watch(request).await.unwrap();
        let mut revisions = Vec::new();
        while revisions.len() < 2 {
            if let WatchItem::Events { events, .. } = watch.next().await.unwrap() {
                revisions.extend(
                    events
                        .into_iter()
                        .map(|event| event.kv.unwrap().mod_revision),
                );
            }
        }
        revisions
    });
    // The survivor has this write, but does not learn that it is committed.
    bed.write(0);
    bed.cut_region(0);
    take_over(&mut bed, 1);
    assert_eq!(bed.wait(watched).0, [first, first + 1]);
    let (renewed, _) = bed.call(1, async |member| member.lease_keep_alive(LEASE.id).await);
    assert_eq!(renewed.unwrap().ttl, LEASE.ttl);

    let stale = bed.spawn(0, async |member| get(&member, "key").await);
    bed.until("the lease to expire", LIMIT, |bed| {
        bed.member(1).mvcc().lease(LEASE.id).is_none()
    });
    assert!(bed.wait(stale).0.is_err(), "the lost site served a read");
    assert_rejoin(&mut bed, 2);
}

#[test]
fn simulation_an_unused_grant_lapses() {
    let (mut bed, target) = start(2, Mode::Arbiter, Mutants::default());
    target.set_fault(0, AuthorityFault::LosesResponses);
    target.set_fault(1, AuthorityFault::Fails);
    bed.cut_region(0);
    bed.until("the grant", LIMIT, |_| target.has_grant());
    bed.heal();
    for _ in 0..3 {
        bed.write(0);
    }
    target.repair();
    assert_eq!(bed.logged(TOOK_OVER), 0);

    bed.lose_region(0);
    let took = bed.write(1);
    assert!(took <= AUTOMATIC_BOUND, "{took:?}");
}

#[test]
fn simulation_a_forced_site_gets_its_grant_later_and_the_other_learns_that() {
    let (mut bed, target) = start(2, Mode::Arbiter, Mutants::default());
    for site in 0..2 {
        target.set_fault(site, AuthorityFault::Fails);
    }
    bed.cut_region(0);
    bed.idle(REACTION);
    let (forced, _) = bed.call(0, async |member| {
        member.take_over(&member.plan_takeover().await?, true).await
    });
    assert_eq!((forced, target.has_grant()), (Ok(()), false));
    target.repair();
    target.set_fault(1, AuthorityFault::Fails);
    bed.until("the grant", LIMIT, |_| target.has_grant());
    target.repair();
    bed.until("the denial", LIMIT, |bed| {
        bed.member(1).takeover_status().superseded
    });
    let (plan, _) = bed.call(1, async |member| member.plan_takeover().await);
    assert_eq!(plan.unwrap().obstacle, Some(Obstacle::Superseded));
    assert_rejoin(&mut bed, 2);
}

#[test]
fn simulation_a_site_takes_over_after_a_crash_that_follows_its_promotion() {
    let (mut bed, _) = start(2, Mode::Manual, Mutants::default());
    bed.cut_region(1);
    take_over(&mut bed, 0);
    assert_rejoin(&mut bed, 2);
    // No write follows that could carry the commit to the disk.
    bed.idle(REACTION * 2);
    bed.crash(0);
    bed.crash(1);
    bed.restart(1);
    take_over(&mut bed, 1);
}

#[test]
fn simulation_the_next_leader_completes_an_interrupted_removal() {
    let (mut bed, _) = start(4, Mode::Manual, Mutants::default());
    let id = bed.member(3).id();
    bed.spawn(0, async move |member| {
        member.member_remove(id).await.is_ok()
    });
    bed.until("the joint membership", LIMIT, |bed| {
        (1..4).all(|host| bed.member(host).standing().is_joint)
    });
    bed.crash(0);
    bed.until("the change to end", LIMIT, |bed| {
        !bed.member(1).standing().is_joint
    });
    assert!(bed.member(1).members_now().iter().all(|one| one.id != id));
}

/// Leaves all four hosts down. Only host 0 has its takeover, and the blank entry of the election that it then won.
fn abandon_a_takeover(bed: &mut Bed) {
    let term = bed.member(0).standing().term;
    // A cut link would deliver the takeover when it heals.
    bed.crash(1);
    bed.crash(3);
    bed.idle(REACTION);
    bed.spawn(0, async |member| {
        let plan = member.plan_takeover().await?;
        member.take_over(&plan, false).await
    });
    bed.until("the election", LIMIT, |bed| {
        let standing = bed.member(0).standing();
        standing.leads && standing.term > term
    });
    bed.crash(2);
    // Host 0 syncs its log.
    bed.idle(REACTION);
    bed.crash(0);
}

#[test]
fn simulation_a_survivors_abandoned_takeover_does_not_block_the_next() {
    let learners = |bed: &Bed, host: usize| {
        let members = bed.member(host).members_now();
        members.iter().filter(|one| one.is_learner).count()
    };
    let (mut bed, _) = start(4, Mode::Manual, Mutants::default());
    abandon_a_takeover(&mut bed);
    for host in 1..4 {
        bed.restart(host);
    }
    assert_eq!(learners(&bed, 2), 0, "m2 has the takeover");
    // As the leader, host 2 would repair the log of host 0.
    bed.move_leader(1);
    let (written, _) = bed.call(1, async |member| put(&member, "between", "value").await);
    written.unwrap();

    bed.crash(1);
    bed.crash(3);
    bed.restart(0);
    bed.until("m2 to reach m0", LIMIT, |bed| {
        let mut peers = bed.member(2).topology().members.into_iter();
        peers.any(|peer| peer.connected && peer.name == bed.member(0).name())
    });
    assert_eq!(learners(&bed, 0), 2, "m0 lacks its takeover");
    take_over(&mut bed, 2);
    let (read, _) = bed.call(2, async |member| get(&member, "between").await);
    assert_eq!(read, Ok(Some("value".into())));

    bed.restart(1);
    bed.restart(3);
    assert_rejoin(&mut bed, 4);
}

/// The link fails when only the leader's site has the first entry of the removal of host 3.
fn take_over_during_a_removal(survivor: usize, mutants: Mutants) {
    let (mut bed, _) = start(4, Mode::Manual, mutants);
    let id = bed.member(3).id();
    let removal = bed.spawn(0, async move |member| {
        member.member_remove(id).await.is_ok()
    });
    let has_entry = |bed: &Bed, host: usize| {
        let member = bed.member(host);
        let voters = member
            .members_now()
            .into_iter()
            .filter(|one| !one.is_learner);
        member.standing().is_joint || voters.count() < 4
    };
    bed.until("the removal to begin", LIMIT, |bed| has_entry(bed, 0));
    bed.cut_region(0);
    bed.spawn(0, async |member| put(&member, "cut off", "value").await);
    bed.idle(REACTION);
    assert!(has_entry(&bed, 2) && !has_entry(&bed, 1));
    take_over(&mut bed, survivor);
    // The request is repeated until its deadline, and may still succeed if its own site took over.
    bed.wait(removal);
    if survivor == 0 {
        bed.crash(3);
    }
    assert_rejoin(&mut bed, if survivor == 0 { 3 } else { 4 });
}

#[test]
fn simulation_either_site_takes_over_during_an_uncommitted_membership_change() {
    for survivor in 0..2 {
        take_over_during_a_removal(survivor, Mutants::default());
    }
}

#[test]
#[should_panic(expected = "invariant")]
fn simulation_mutants_are_caught_direct_voter_changes() {
    let mutants = Mutants {
        direct_voter_changes: true,
        ..Mutants::default()
    };
    take_over_during_a_removal(1, mutants);
}
