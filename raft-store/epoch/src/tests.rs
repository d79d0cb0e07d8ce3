//! The cases that the model's bounds do not reach.

use super::*;

const SECOND: i64 = 1_000_000;

fn with_takeovers(takeovers: impl IntoIterator<Item = u64>) -> Epoch {
    Epoch {
        cluster: 1,
        takeovers: takeovers.into_iter().collect(),
        ..Epoch::default()
    }
}

fn restored(cluster: u64, ancestors: &[u64], began_at: i64) -> Epoch {
    Epoch {
        cluster,
        began_at,
        ancestors: ancestors.to_vec(),
        ..Epoch::default()
    }
}

/// Each earlier cluster had members at `a` and `b`.
fn in_place(cluster: u64, ancestors: &[u64], began_at: i64) -> Epoch {
    let superseded = ancestors.iter().map(|id| Superseded {
        cluster_id: *id,
        peer_urls: vec!["a".into(), "b".into()],
    });
    Epoch {
        superseded: superseded.collect(),
        ..restored(cluster, ancestors, began_at)
    }
}

fn order(own: &Epoch, url: &str, others: &[&Epoch], quorum: Quorum) -> Order {
    let mut view = View {
        own: own.clone(),
        rivals: Vec::new(),
    };
    view.learn(
        &Vec::from_iter(others.iter().copied().cloned()),
        &Committed::default(),
    );
    view.conclude(quorum, &[url.to_owned()])
}

fn serving_since(since: i64) -> Quorum {
    Quorum {
        since: Some(since),
        is_present: true,
    }
}

fn log_of(epochs: &[&Epoch]) -> Log {
    let entries = epochs.iter().map(|epoch| Entry {
        nonce: 7,
        written_at: 1000 * SECOND,
        epoch: Epoch::clone(epoch),
        is_retired: false,
    });
    Log {
        entries: entries.collect(),
        next: epochs.len() as u64,
        damage: None,
    }
}

#[test]
fn a_full_list_of_takeovers_proves_no_split_with_one_that_it_has_dropped() {
    let full = with_takeovers((2..).take(takeovers::MAX));
    assert_eq!(decide(&full, &with_takeovers([1])), Verdict::Serve);
    assert_eq!(decide(&with_takeovers([1]), &full), Verdict::Behind);
    assert_eq!(decide(&full, &with_takeovers([1, 2, 99])), Verdict::Halt);
    let (earlier, later) = (with_takeovers([1, 2]), with_takeovers([2, 3]));
    assert_eq!(decide(&earlier, &later), Verdict::Behind);
    assert_eq!(decide(&later, &earlier), Verdict::Serve);
}

#[test]
fn named_members_follow_the_latest_restore_in_place_even_with_a_quorum() {
    let old = with_takeovers([]);
    let (first, rival) = (in_place(2, &[1], 10), in_place(3, &[1], 20));
    // Its clock is behind.
    let second = in_place(4, &[1, 2], 5);
    for (own, url, other, follows) in [
        (&old, "b", &first, true),
        (&old, "b", &second, true),
        (&old, "c", &first, false),
        (&first, "b", &rival, true),
        (&first, "b", &second, true),
    ] {
        let expected = if follows { Order::Follow } else { Order::Stop };
        let found = order(own, url, &[other], serving_since(0));
        assert_eq!(found, expected(other.clone()), "{own:?} at {url}");
        assert_eq!(decide(other, own), Verdict::Serve);
    }
}

#[test]
fn a_member_that_was_removed_between_two_restores_does_not_follow() {
    let mut second = in_place(3, &[1, 2], 20);
    second.superseded[1].peer_urls = vec!["a".into()];
    let found = order(&in_place(2, &[1], 10), "b", &[&second], Quorum::default());
    assert_eq!(found, Order::Stop(second));
}

#[test]
fn a_member_does_not_follow_a_restore_that_was_itself_replaced() {
    let (first, last) = (in_place(2, &[1], 10), restored(3, &[2], 20));
    let found = order(
        &with_takeovers([]),
        "b",
        &[&first, &last],
        Quorum::default(),
    );
    assert_eq!(found, Order::Stop(last));
}

#[test]
fn a_second_restore_of_a_backup_ignores_the_first() {
    let (first, second) = (restored(3, &[1], 10), restored(2, &[1], 20));
    assert_eq!(
        order(&second, "a", &[&first], Quorum::default()),
        Order::Serve
    );
    let found = order(&first, "a", &[&second], Quorum::default());
    assert_eq!(found, Order::Stop(second));
    assert!(!first.is_related_to(&restored(4, &[9], 30)));
}

#[test]
fn only_a_present_quorum_outlives_a_copy() {
    let copy = restored(2, &[1], 10);
    let mut view = View {
        own: with_takeovers([]),
        rivals: vec![copy.clone()],
    };
    let electing = Quorum {
        since: Some(5),
        is_present: false,
    };
    assert_eq!(view.conclude(electing, &[]), Order::Serve);
    assert_eq!(decide(&copy, &view.own), Verdict::Serve);
    let restarted = view.clone().conclude(serving_since(11), &[]);
    assert_eq!(restarted, Order::Stop(copy.clone()));
    assert_eq!(view.conclude(serving_since(5), &[]), Order::Serve);
    assert_eq!(decide(&copy, &view.own), Verdict::Halt);
    assert_eq!(view.rivals, []);
}

fn view_of(own: &Epoch) -> View {
    View {
        own: own.clone(),
        rivals: Vec::new(),
    }
}

/// The order for a member that has last read the whole log at `checked_at`.
fn read(view: &mut View, log: &Log, checked_at: i64, quorum: Quorum) -> Order {
    view.learn_log(log, checked_at, quorum, &Committed::default());
    view.conclude(quorum, &[])
}

/// Records an epoch, by a clock that has stopped.
fn record(log: &mut Log, own: &Epoch, now: i64) {
    assert!(log.lacks(own));
    log.entries.push(Entry {
        nonce: 100 + log.entries.len() as u64,
        written_at: log.stamp(now),
        epoch: own.clone(),
        is_retired: false,
    });
    assert!(!log.lacks(own));
}

#[test]
fn a_late_entry_stops_nobody_until_its_writer_repeats_it() {
    let granted = Epoch {
        grant: Some(Grant::default()),
        ..with_takeovers([6])
    };
    let (now, restarted) = (2000 * SECOND, serving_since(500 * SECOND));
    for late in [
        restored(2, &[1], 10),
        in_place(2, &[1], 10),
        with_takeovers([6]),
        granted,
    ] {
        let mut log = log_of(&[&late]);
        let mut view = view_of(&with_takeovers([5]));
        assert_ne!(
            read(&mut view.clone(), &log, 1010 * SECOND, restarted),
            Order::Serve
        );
        assert_eq!(read(&mut view, &log, now, restarted), Order::Serve);
        assert_eq!(read(&mut view, &log, 0, Quorum::default()), Order::Serve);
        assert!(log.has_unheeded(&view));
        record(&mut log, &view.own, now);
        if late.grant.is_none() {
            if late.cluster != view.own.cluster {
                assert_eq!(read(&mut view_of(&late), &log, 0, restarted), Order::Serve);
            }
            record(&mut log, &late, 0);
            assert_ne!(read(&mut view, &log, now, restarted), Order::Serve);
        }
    }
}

#[test]
fn an_entry_under_a_retired_secret_stops_only_a_member_whose_cluster_does_not_serve() {
    let (old, copy) = (with_takeovers([]), restored(2, &[1], 10));
    let mut log = log_of(&[&copy]);
    log.entries[0].is_retired = true;
    assert_eq!(log.id(), 0);
    let found = read(&mut view_of(&old), &log, 0, Quorum::default());
    assert_eq!(found, Order::Stop(copy.clone()));
    for (since, verdict) in [(20, Verdict::Serve), (5, Verdict::Halt)] {
        let mut view = view_of(&old);
        assert_eq!(read(&mut view, &log, 0, serving_since(since)), Order::Serve);
        assert_eq!(decide(&copy, &view.own), verdict);
    }
}

#[test]
fn a_drill_that_was_outlived_keeps_no_member_from_following() {
    let drill = restored(3, &[2], 20);
    let restored = Epoch {
        outlived: [3].into(),
        ..in_place(2, &[1], 10)
    };
    let found = order(
        &with_takeovers([]),
        "b",
        &[&restored, &drill],
        Quorum::default(),
    );
    assert_eq!(found, Order::Follow(restored));
}

#[test]
fn the_restore_of_a_restore_is_related_by_its_family() {
    let of_family = |epoch| Epoch { family: 9, ..epoch };
    let (first, third) = (with_takeovers([]), restored(3, &[2], 20));
    assert!(!first.is_related_to(&third));
    assert!(of_family(first).is_related_to(&of_family(third)));
}

#[test]
fn a_log_that_cannot_decide_grants_only_what_an_operator_vouches_for() {
    let view = View {
        own: with_takeovers([5]),
        rivals: Vec::new(),
    };
    let damaged = Log {
        damage: Some("a gap".into()),
        ..log_of(&[&view.own])
    };
    for (log, arbiters, denial) in [
        (damaged, vec![7], Denial::Damaged("a gap".into())),
        (log_of(&[&with_takeovers([])]), vec![7], Denial::Unrecorded),
        (log_of(&[&view.own]), vec![0, 7], Denial::OtherArbiter),
        (log_of(&[&view.own]), vec![], Denial::OtherArbiter),
    ] {
        let mut claim = Claim {
            id: 6,
            grant: Grant::default(),
            takeovers: vec![5],
            arbiters: arbiters.into_iter().collect(),
            is_vouched_for: false,
        };
        assert_eq!(log.step(&view, &claim), Err(denial));
        claim.is_vouched_for = true;
        assert!(matches!(log.step(&view, &claim), Ok(Step::Append(_))));
    }
}

#[test]
fn a_streak_outlasts_an_election_but_no_suspension() {
    let mut streak = Streak::default();
    assert_eq!(streak.since(0), None);
    streak.extend(100 * SECOND, 100 * SECOND);
    streak.extend(105 * SECOND, 105 * SECOND);
    assert_eq!(streak.since(110 * SECOND), Some(100 * SECOND));
    // A peer has seen more.
    streak.extend(50 * SECOND, 110 * SECOND);
    assert_eq!(streak.since(110 * SECOND), Some(50 * SECOND));
    assert_eq!(streak.since(200 * SECOND), None);
    streak.extend(200 * SECOND, 200 * SECOND);
    assert_eq!(streak.since(200 * SECOND), Some(200 * SECOND));
}

#[test]
fn format_1_opens() {
    let json = r#"{"nonce":7,"writtenAt":9,"epoch":{"cluster":2,"beganAt":10,"ancestors":[1],
        "superseded":[{"cluster_id":1,"peer_urls":["a","b"]}],"takeovers":[5],
        "grant":{"survivors":[3],"after":[1,8]},"outlived":[4],"later":true}}"#;
    let epoch = Epoch {
        takeovers: vec![5],
        grant: Some(Grant {
            survivors: [3].into(),
            after: (1, 8),
        }),
        outlived: [4].into(),
        ..in_place(2, &[1], 10)
    };
    let expected = Entry {
        nonce: 7,
        written_at: 9,
        epoch,
        is_retired: false,
    };
    assert_eq!(serde_json::from_str::<Entry>(json).unwrap(), expected);
}
