//! Which losses a layout of members survives, and warnings about it.
//!
//! A cluster survives if a majority of its voters is left, and one of them is no witness. Otherwise the rest may take over.

use std::collections::BTreeSet;
use std::time::Duration;

use deploy::config::StoreConfig;
use deploy::config::values::Span;
use serde::Serialize;

use super::Member;

pub(super) const HEAD: [&str; 3] = ["LOSS OF", "MEMBERS", "SURVIVED"];

/// An election timeout spans at least this many round trips.
const ROUND_TRIPS_PER_TIMEOUT: u64 = 5;
/// Up to this round trip the shortest timeout of `auto` is enough as an explicit one (`raft-store/tests/suite/distance.rs`).
const DEFAULT_SUFFICES: Duration = Duration::from_millis(200);
/// Suggested timeouts are multiples of this many milliseconds, so that a third is a round number too.
const TIMEOUT_STEP_MILLIS: u64 = 150;

/// The loss of a region or a zone.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Loss {
    pub(super) kind: &'static str,
    pub(super) name: String,
    members: Vec<String>,
    survives: bool,
    /// Without the members that are down or impaired.
    pub(super) survives_now: bool,
    takeover: Option<Takeover>,
    takeover_now: Option<Takeover>,
    #[serde(skip)]
    voters: usize,
    /// The voters whose labels leave open whether they are there. They count as lost.
    #[serde(skip)]
    unplaced: Vec<String>,
}

/// How the voters of one region continue without a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Takeover {
    Manual,
    Automatic,
    /// They are fewer than half, or the other site has taken over, so they may lack the latest writes.
    Lossy,
}

/// A region, or a zone with its region: zone names repeat across regions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Domain<'a> {
    zone: Option<&'a str>,
    region: Option<&'a str>,
}

impl<'a> Domain<'a> {
    fn of(member: &'a Member) -> Self {
        Self {
            zone: member.placement.zone.as_deref(),
            region: member.placement.region.as_deref(),
        }
    }

    fn contains(self, member: &Member) -> bool {
        let own = Domain::of(member);
        own.region == self.region && (self.zone.is_none() || own.zone == self.zone)
    }

    fn may_contain(self, member: &Member) -> bool {
        let own = Domain::of(member);
        let fits = |a: Option<&str>, b: Option<&str>| a.zip(b).is_none_or(|(a, b)| a == b);
        fits(self.region, own.region) && fits(self.zone, own.zone)
    }
}

/// All regions, then all zones.
pub(super) fn losses(members: &[Member]) -> Vec<Loss> {
    let labels = members.iter().map(Domain::of);
    let domains = labels.flat_map(|own| [Domain { zone: None, ..own }, own]);
    let domains: BTreeSet<_> = domains
        .filter(|one| one.region.or(one.zone).is_some())
        .collect();
    let loss = |domain: &Domain<'_>| {
        let namesakes = domains.iter().filter(|other| other.zone == domain.zone);
        let (kind, name) = match (domain.region, domain.zone) {
            (Some(region), Some(zone)) if namesakes.count() > 1 => {
                ("zone", format!("{region}/{zone}"))
            }
            (_, Some(zone)) => ("zone", zone.to_string()),
            (region, None) => ("region", region.unwrap_or_default().to_string()),
        };
        let inside = members.iter().filter(|one| domain.contains(one));
        let unplaced =
            voters(members).filter(|one| domain.may_contain(one) && !domain.contains(one));
        Loss {
            kind,
            name,
            members: inside.clone().map(|one| one.name.clone()).collect(),
            survives: survives(members, |one| domain.may_contain(one)),
            survives_now: spared_now(members, |one| domain.may_contain(one)).is_some(),
            takeover: takeover(members, |one| domain.may_contain(one)),
            takeover_now: takeover(members, |one| domain.may_contain(one) || !one.is_reliable()),
            voters: inside.filter(|one| one.is_voter).count(),
            unplaced: unplaced.map(|one| one.name.clone()).collect(),
        }
    };
    domains.iter().map(loss).collect()
}

/// How many members may be lost, whichever they are.
pub(super) fn members_spared(members: &[Member]) -> usize {
    spared(members, |_| true).unwrap_or(0)
}

/// How many more of the counted voters may be lost; `None` if they are too few already.
fn spared(members: &[Member], counts: impl Fn(&Member) -> bool) -> Option<usize> {
    let quorum = voters(members).count() / 2 + 1;
    let left: Vec<&Member> = voters(members).filter(|one| counts(one)).collect();
    let masters = left.iter().filter(|one| !one.placement.witness).count();
    Some(left.len().checked_sub(quorum)?.min(masters.checked_sub(1)?))
}

/// As [`spared`] after a loss, with today's faults. Each cut link between the rest counts as one more lost voter.
pub(super) fn spared_now(members: &[Member], is_lost: impl Fn(&Member) -> bool) -> Option<usize> {
    let is_left = |one: &Member| one.is_reliable() && !is_lost(one);
    let left = Vec::from_iter(voters(members).filter(|one| is_left(one)));
    let ends = left.iter().flat_map(|one| &one.cut_from);
    let cut = ends.filter(|name| left.iter().any(|one| one.name == **name));
    spared(members, is_left)?.checked_sub(cut.count())
}

fn survives(members: &[Member], is_lost: impl Fn(&Member) -> bool) -> bool {
    spared(members, |one| !is_lost(one)).is_some()
}

/// `None` if the voters that are left need no takeover, or cannot make one.
pub(super) fn takeover(members: &[Member], is_lost: impl Fn(&Member) -> bool) -> Option<Takeover> {
    let all = voters(members).count();
    let left: Vec<&Member> = voters(members).filter(|one| !is_lost(one)).collect();
    let master = left.iter().find(|one| !one.placement.witness)?;
    let is_elsewhere = |one: &Member| one.placement.region != master.placement.region;
    if left.len() * 2 > all || left.iter().copied().any(is_elsewhere) {
        None
    } else if left.len() * 2 < all || left.iter().any(|one| one.takeover.is_superseded()) {
        voters(members).any(is_elsewhere).then_some(Takeover::Lossy)
    } else if left.iter().any(|one| one.takeover.is_automatic()) {
        Some(Takeover::Automatic)
    } else {
        Some(Takeover::Manual)
    }
}

/// If the voters are in two regions with a master each: their numbers of voters and their names, the smaller first.
fn two_sites(members: &[Member]) -> Option<[(usize, &str); 2]> {
    let regions: BTreeSet<_> = voters(members)
        .map(|one| one.placement.region.as_deref())
        .collect();
    let mut sites = Vec::new();
    for region in regions {
        let inside =
            Vec::from_iter(voters(members).filter(|one| one.placement.region.as_deref() == region));
        if inside.iter().all(|one| one.placement.witness) {
            return None;
        }
        sites.push((inside.len(), region?));
    }
    sites.sort_unstable();
    sites.try_into().ok()
}

/// Whether each of two regions has half of the voters, and so every acknowledged write.
pub(super) fn has_equal_sites(members: &[Member]) -> bool {
    two_sites(members).is_some_and(|[(fewer, _), (more, _)]| fewer == more)
}

fn voters(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|member| member.is_voter)
}

pub(super) fn rows(members: &[Member], has_leader: bool) -> Vec<Vec<String>> {
    let verdict = |survives, now| match (survives, now) {
        (true, true) if has_leader => "yes".to_string(),
        (true, true) => "not without a leader".to_string(),
        (true, false) => "not while members or links fail".to_string(),
        (false, _) => "no".to_string(),
    };
    let count = members_spared(members);
    let now = spared_now(members, |_| false).is_some_and(|now| now >= count);
    let any = match count {
        0 | 1 => "any member".to_string(),
        count => format!("any {count} members"),
    };
    let losses = losses(members);
    let is_pair = count == 0 && has_equal_sites(members);
    let outcome = match is_pair
        && losses
            .iter()
            .all(|loss| loss.survives_now || loss.takeover_now.is_some())
    {
        true => "after a takeover".to_string(),
        false => verdict(count > 0, now),
    };
    let any = vec![any, "-".into(), outcome];
    let row = |loss: Loss| {
        let name = format!("{} {}", loss.kind, loss.name);
        let outcome = match (loss.takeover, loss.takeover_now) {
            (None, _) => verdict(loss.survives, loss.survives_now),
            (Some(takeover), None) => verdict(takeover != Takeover::Lossy, false),
            (_, Some(Takeover::Manual)) => "after a takeover (manual)".into(),
            (_, Some(Takeover::Automatic)) => "after a takeover (automatic)".into(),
            (_, Some(Takeover::Lossy)) => "no; a takeover may lose writes".into(),
        };
        vec![name, loss.members.join(","), outcome]
    };
    std::iter::once(any)
        .chain(losses.into_iter().map(row))
        .collect()
}

/// Labels with several regions or zones suggest that the cluster survives the loss of one.
pub(super) fn warnings(members: &[Member]) -> Vec<String> {
    let losses = losses(members);
    let unplaced: BTreeSet<&String> = losses.iter().flat_map(|loss| &loss.unplaced).collect();
    if !unplaced.is_empty() {
        let warning = |name| {
            format!(
                "{name} lacks a region or zone, so it counts as lost with each that it may be in: set `region` and \
                 `zone` in its settings and restart it"
            )
        };
        return unplaced.into_iter().map(warning).collect();
    }
    if let Some([(fewer, small), (more, large)]) = two_sites(members) {
        let all = fewer + more;
        let add = match all {
            3 => format!("a fourth master in {small}"),
            _ => format!("masters in {small} until both regions have {more}"),
        };
        let warning = format!(
            "the cluster does not survive the loss of region {large}, which has {more} of {all} voters: a takeover by \
             {small} may lose the latest writes. The loss of {small} needs no action. Join {add}, so that either \
             region can take over with every write"
        );
        return Vec::from_iter((fewer < more).then_some(warning));
    }
    let of_kind = |kind: &str| {
        let all: Vec<&Loss> = losses.iter().filter(|loss| loss.kind == kind).collect();
        let fatal = all.iter().filter(|loss| all.len() > 1 && !loss.survives);
        let warnings = fatal.map(|loss| loss.warning(voters(members).count()));
        warnings.collect::<Vec<_>>()
    };
    // Spreading over regions also spreads over zones.
    let regions = Some(of_kind("region")).filter(|warnings| !warnings.is_empty());
    regions.unwrap_or_else(|| of_kind("zone"))
}

impl Loss {
    fn warning(&self, all: usize) -> String {
        let Self {
            kind, name, voters, ..
        } = self;
        let start = format!("the cluster does not survive the loss of {kind} {name}");
        match voters * 2 >= all {
            true => format!(
                "{start}, which has {voters} of {all} voters: keep fewer than half of them in each {kind}. That \
                 takes three {kind}s, and a witness is enough in the third (`trireme join --witness`)"
            ),
            false => {
                format!("{start}, which leaves only witnesses: add a master in another {kind}")
            }
        }
    }
}

/// A warning if `leader-regions` has no effect.
pub(super) fn leader_warning(members: &[Member]) -> Option<String> {
    let set = voters(members).filter(|one| !one.leader_regions.is_empty());
    let set: Vec<&Member> = set.collect();
    let regions = &set.first()?.leader_regions;
    if set.iter().any(|one| one.leader_regions != *regions) {
        let setting = |one: &&Member| format!("{}: {}", one.name, one.leader_regions.join(","));
        let settings: Vec<String> = set.iter().map(setting).collect();
        return Some(format!(
            "voters disagree on leader-regions ({}), so the leader is not moved: give all the same list",
            settings.join("; ")
        ));
    }
    let masters = voters(members).filter(|one| !one.placement.witness);
    let mut placed = masters.filter_map(|one| one.placement.region.as_ref());
    (!placed.any(|region| regions.contains(region))).then(|| {
        format!(
            "no master is in one of leader-regions ({}): correct the list, or the masters' `region`",
            regions.join(",")
        )
    })
}

/// A warning if the election timeout is too short for the longest round trip, which is between `ends`.
pub(crate) fn timeout_warning(
    timeout_millis: u64,
    longest: Duration,
    ends: &str,
) -> Option<String> {
    let default = StoreConfig::default().least_election_timeout();
    if longest <= DEFAULT_SUFFICES && Span::from_millis(timeout_millis) >= default {
        return None;
    }
    let longest = u64::try_from(longest.as_millis()).ok()?;
    let needed = longest.checked_mul(ROUND_TRIPS_PER_TIMEOUT)?;
    let suggested = needed.checked_next_multiple_of(TIMEOUT_STEP_MILLIS)?;
    let [timeout, longest, election, heartbeat] =
        [timeout_millis, longest, suggested, suggested / 3].map(Span::from_millis);
    (timeout_millis < needed).then(|| {
        format!(
            "election-timeout {timeout} is less than five round trips of {longest} between {ends}, so elections can \
             fail or start needlessly: on every member set `election-timeout: auto`, or \
             `election-timeout: {election}` and `heartbeat-interval: {heartbeat}`"
        )
    })
}

#[cfg(test)]
pub(super) mod tests {
    use raft_store::member::Placement;

    use super::super::takeover::Response;
    use super::*;

    /// Members as `REGION/ZONE`; the marks are `w` for a witness, `l` for a learner and `d` for one that is down.
    pub(in crate::topology) fn layout(text: &str) -> Vec<Member> {
        let member = |(at, text): (usize, &str)| {
            let (labels, marks) = text.split_once(':').unwrap_or((text, ""));
            let (region, zone) = labels.split_once('/').unwrap_or((labels, ""));
            let label = |text: &str| Some(text.to_string()).filter(|text| !text.is_empty());
            Member {
                id: at.to_string(),
                name: format!("m{at}"),
                placement: Placement {
                    region: label(region),
                    zone: label(zone),
                    witness: marks.contains('w'),
                },
                leader_regions: Vec::new(),
                is_voter: !marks.contains('l'),
                is_up: !marks.contains('d'),
                is_impaired: marks.contains('i'),
                cut_from: Vec::new(),
                is_displaced: false,
                takeover: Response::Missing,
            }
        };
        text.split(' ').enumerate().map(member).collect()
    }

    #[test]
    fn layouts_survive_what_leaves_a_quorum_with_a_master() {
        // The layout, the members it can lose, its fatal losses, and its first warning.
        for (text, spared, fatal, warning) in [
            ("a b c", 1, "", None),
            ("a a b b c", 2, "", None),
            ("a b c:w", 1, "", None),
            ("a b c d:l", 1, "", None),
            ("a a a", 1, "a", None),
            ("a/1 a/2 a/3", 1, "a", None),
            ("/ / /", 1, "", None),
            ("a/1 b/1 c:w", 1, "", None),
            ("a a b", 1, "a", Some("region a, which has 2 of 3 voters")),
            ("a a b c", 1, "a", Some("2 of 4 voters")),
            ("a b", 0, "a b", None),
            ("a/1 a/1 b/2 b/3", 1, "a b 1", None),
            ("a b b", 1, "b", Some("a fourth master in a")),
            ("a b:w", 0, "a b", Some("1 of 2 voters")),
            ("a a a b:l", 1, "a", Some("3 of 3 voters")),
            ("a b:w c:w", 0, "a", Some("only witnesses")),
            ("/1 /1 /2", 1, "1", Some("zone 1, which has 2 of 3")),
            ("a/1 a/1 b/1", 1, "a a/1", Some("region a")),
            ("a b /", 1, "a b", Some("m2 lacks a region")),
        ] {
            let members = layout(text);
            let lost = losses(&members).into_iter().filter(|loss| !loss.survives);
            let lost: Vec<_> = lost.map(|loss| loss.name).collect();
            assert_eq!(
                (members_spared(&members), &*lost.join(" ")),
                (spared, fatal),
                "{text}"
            );
            let warnings = warnings(&members);
            assert_eq!(
                warnings.is_empty(),
                warning.is_none(),
                "{text}: {warnings:?}"
            );
            assert!(
                warning.is_none_or(|part| warnings[0].contains(part)),
                "{warnings:?}"
            );
        }
    }

    #[test]
    fn a_member_that_is_down_or_impaired_uses_up_the_margin() {
        for members in ["a b c:d", "a b c:i"] {
            let rows = rows(&layout(members), true);
            let verdicts: Vec<_> = rows.iter().map(|row| row[2].as_str()).collect();
            let not_now = "not while members or links fail";
            assert_eq!(verdicts, [not_now, not_now, not_now, "yes"]);
        }
    }

    #[test]
    fn the_only_link_between_two_voters_cannot_be_spared() {
        let mut members = layout("a b c:w");
        members[0].cut_from = vec!["m1".into()];
        let rows = rows(&members, true);
        let is_survived = Vec::from_iter(rows.iter().map(|row| row[2] == "yes"));
        assert_eq!(is_survived, [false, true, true, false]);
    }

    #[test]
    fn leader_regions_must_agree_and_name_a_master() {
        let warning = |lists: [&str; 4]| {
            let mut members = layout("a b c:w d:l");
            for (member, list) in members.iter_mut().zip(lists) {
                member.leader_regions = list.chars().map(String::from).collect();
            }
            leader_warning(&members).unwrap_or_default()
        };
        assert_eq!(warning(["", "", "", ""]), "");
        assert_eq!(warning(["ba", "", "ba", "d"]), "");
        assert!(warning(["ba", "", "ab", ""]).contains("(m0: b,a; m2: a,b)"));
        assert!(warning(["cd"; 4]).contains("no master is in one of leader-regions (c,d)"));
    }

    #[test]
    fn the_suggested_timeout_is_long_enough() {
        let warning = |timeout, millis| timeout_warning(timeout, Duration::from_millis(millis), "");
        assert_eq!(warning(450, 200), None);
        assert!(warning(450, 201).is_some());
        assert_eq!(warning(150, 30), None);
        let text = warning(300, 101).unwrap();
        assert!(
            text.contains("timeout: 600ms` and `heartbeat-interval: 200ms`"),
            "{text}"
        );
        assert_eq!(warning(1050, 201), None);
    }
}
