//! The choice of swaps, on layouts written as text.

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Members as `REGION/ZONE:MARK:MARK`, numbered from 0. The first one leads.
fn layout(text: &str) -> Vec<Peer> {
    let peer = |(id, text): (u64, &str)| {
        let (place, marks) = text.split_once(':').unwrap_or((text, ""));
        let (region, zone) = place.split_once('/').unwrap_or((place, ""));
        let label = |text: &str| (!text.is_empty()).then(|| text.to_string());
        let has = |mark: &str| marks.split(':').any(|one| one == mark);
        let time = if has("briefly") { TIMEOUT / 2 } else { TIMEOUT };
        Peer {
            id,
            name: text.into(),
            role: match id {
                0 => Role::Leader,
                _ if has("spare") || has("replica") => Role::Learner,
                _ if has("witness") => Role::Witness,
                _ => Role::Follower,
            },
            placement: Placement {
                region: label(region),
                zone: label(zone),
                witness: has("witness"),
            },
            state: if has("down") {
                State::Down(time)
            } else {
                State::Up(time)
            },
            is_registered: !has("replica") && !has("old"),
            is_healthy: !has("slow"),
            was_swapped: has("swapped"),
        }
    };
    (0..).zip(text.split(' ')).map(peer).collect()
}

/// Each case has the voter and the spare that swap.
fn check(cases: &[(&str, Option<(u64, u64)>)]) {
    check_with(None, cases);
}

/// The same for voters that the operator had put in the regions of `home`.
fn check_with(home: Option<&str>, cases: &[(&str, Option<(u64, u64)>)]) {
    let home = home.map(|text| regions(&layout(text)));
    let home = home.as_ref();
    for (text, expected) in cases {
        let peers = layout(text);
        let planned = plan(&peers, home, TIMEOUT).map(|plan| (plan.voter.id, plan.spare.id));
        assert_eq!(planned, *expected, "{text}");
        assert!(plan(&peers, home, Duration::ZERO).is_none(), "{text}");
    }
}

#[test]
fn only_a_ready_spare_replaces_only_a_dead_master() {
    check(&[
        ("/ / /:down /:spare", Some((2, 3))),
        ("/ / /:down:old /:spare", Some((2, 3))),
        ("/ / /:down:briefly /:spare", None),
        ("/ / /:slow /:spare", None),
        ("/ / /:down:witness /:spare", None),
        (
            "/ / /:down /:replica /:spare:slow /:spare:down /:spare:old",
            None,
        ),
    ]);
}

#[test]
fn the_spare_that_keeps_the_spread_is_chosen() {
    check(&[
        ("a b c:down a:spare d:spare c:spare", Some((2, 5))),
        ("a b c:down a:spare d:spare c:spare:slow", Some((2, 4))),
        ("/1 /2 /3:down /:spare /1:spare /4:spare", Some((2, 5))),
        ("a/1 a/2 a/3:down b/1:spare a/4:spare", Some((2, 4))),
        ("a/1 b/1 c/1:down a/1:spare a/2:spare", Some((2, 4))),
        ("a b c:down a:spare", Some((2, 3))),
        ("a b b c:down a:down a:spare", Some((4, 5))),
    ]);
}

#[test]
fn a_returned_voter_is_promoted_only_for_a_better_spread() {
    check(&[
        ("b a a:swapped c:spare:swapped", Some((2, 3))),
        ("a:swapped a b c:spare:swapped", Some((1, 3))),
        ("a:swapped a:old b c:spare:swapped", Some((0, 3))),
        ("a b c:swapped c:spare:swapped", None),
        ("/ / /:swapped /:spare:swapped", None),
        ("b a a:swapped c:spare:swapped:briefly", None),
        ("a b:down:briefly a:swapped c:spare:swapped", None),
        ("a b:slow a:swapped c:spare:swapped", None),
        ("a a a b:spare", None),
    ]);
}

#[test]
fn a_vote_returns_to_its_region_and_stays_there() {
    check_with(
        Some("a a b b"),
        &[
            ("a b b c:swapped a:spare:swapped", Some((3, 4))),
            ("a b b c:swapped a:spare", Some((3, 4))),
            ("c:swapped a b b a:spare:swapped", Some((0, 4))),
            ("a b b c:swapped a:spare:swapped:briefly", None),
            ("a b b c:swapped b:spare:swapped d:spare", None),
            ("a b b a:swapped c:spare:swapped", None),
            ("a b c:swapped d:swapped b:spare:swapped", Some((2, 4))),
        ],
    );
    check_with(
        Some("a a a"),
        &[("a a b:swapped a:spare:swapped", Some((2, 3)))],
    );
    check_with(
        Some("a a b"),
        &[("a a c:swapped b:spare:swapped", Some((2, 3)))],
    );
    let zones = [("a/2 a/1 a/1:swapped a/3:spare:swapped", Some((2, 3)))];
    check_with(Some("a a a"), &zones);
}
