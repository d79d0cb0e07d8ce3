//! Regions and zones of the members, the round-trip times between them, and the losses that the cluster survives.
//!
//! Every member reports its own view, and this module merges the views. [`survival`] judges the result.

mod survival;
mod takeover;

use std::time::Duration;

use raft_store::member::history::takeover::TakeoverStatus;
use raft_store::member::{Placement, Topology, TopologyMember};
use seams::{Finding, Weight};
use serde_json::{Value, json};

pub(crate) use self::survival::timeout_warning;
use self::takeover::Response;
pub(crate) use self::takeover::Sites;
use crate::base::output::table;

/// Members that are nearer than this are on one site; without labels, their distances are not shown.
const ONE_SITE: Duration = Duration::from_millis(5);

/// The code of the findings about the layout and the timeouts.
pub(crate) const LAYOUT: &str = "layout";
const EQUAL_SITES: &str = "the cluster survives the loss of either region after a takeover (`trireme region takeover`), \
                           with every acknowledged write. With a witness in a third region it needs no takeover";

/// What one member reports.
pub(crate) struct View {
    pub(crate) topology: Topology,
    pub(crate) has_leader: bool,
    pub(crate) takeover: raft_store::Result<Option<TakeoverStatus>>,
}

/// The merged views of the members.
pub(crate) struct Report {
    members: Vec<Member>,
    views: Vec<Topology>,
    /// Whether any member that responds has a leader.
    has_leader: bool,
}

#[derive(Debug, Clone)]
struct Member {
    id: String,
    name: String,
    placement: Placement,
    leader_regions: Vec<String>,
    is_voter: bool,
    /// In contact with the quorum; without a quorum, with any member that responds.
    is_up: bool,
    /// Its disk or network is so bad that a majority which needs it may commit nothing.
    is_impaired: bool,
    /// The names of the voters with which its link is cut in both directions. A pair is listed at its first name.
    cut_from: Vec<String>,
    /// It lost its vote in a takeover, and regains it when it is back.
    is_displaced: bool,
    takeover: Response,
}

impl Member {
    fn is_reliable(&self) -> bool {
        self.is_up && !self.is_impaired
    }
}

impl Report {
    /// `None` without a view.
    pub(crate) fn new(views: Vec<View>) -> Option<Self> {
        let (mut topologies, mut responses) = (Vec::new(), Vec::new());
        for view in views {
            responses.push((view.topology.id.clone(), Response::new(view.takeover)));
            topologies.push((view.topology, view.has_leader));
        }
        let mut report = Self::merge(topologies.clone())?;
        report.add_takeovers(responses);
        if report.is_split() {
            report.join_halves(topologies.into_iter().map(|(view, _)| view).collect());
            // The halves refuse each other, which is no fault of a link.
            report
                .members
                .iter_mut()
                .for_each(|one| one.cut_from.clear());
        }
        Some(report)
    }

    /// Each half of a split cluster takes the other's members for displaced, so only a member's own word counts.
    fn join_halves(&mut self, views: Vec<Topology>) {
        for own in views.iter().filter_map(|view| entry(view, &view.id)) {
            let known = self.members.iter().position(|one| one.id == own.id);
            let takeover = known.map_or(Response::Missing, |at| self.members.remove(at).takeover);
            self.members.push(Member {
                id: own.id.clone(),
                name: own.name.clone(),
                placement: own.placement.clone(),
                leader_regions: own.leader_regions.clone(),
                is_voter: own.voter,
                is_up: true,
                is_impaired: false,
                cut_from: Vec::new(),
                is_displaced: false,
                takeover,
            });
        }
        self.members.sort_by(|a, b| a.name.cmp(&b.name));
        self.views = views;
    }

    /// The warnings and notes about the layout that the cluster will have with one more voter.
    pub(crate) fn advice_with(
        self,
        name: &str,
        placement: Placement,
        leader_regions: &[String],
    ) -> Vec<String> {
        let mut members = self.members;
        members.retain(|member| member.name != name);
        members.push(Member {
            id: String::new(),
            name: name.to_owned(),
            placement,
            leader_regions: leader_regions.to_vec(),
            is_voter: true,
            is_up: true,
            is_impaired: false,
            cut_from: Vec::new(),
            is_displaced: false,
            takeover: Response::Missing,
        });
        let warnings = layout_warnings(&members).into_iter();
        let warnings = warnings.map(|line| format!("warning: {line}"));
        let note = takeover::no_margin(&members)
            .or_else(|| survival::has_equal_sites(&members).then(|| EQUAL_SITES.to_string()));
        let note = note.map(|line| format!("note: {line}"));
        warnings.chain(note).collect()
    }

    /// Takes each view with whether its member has a leader.
    fn merge(mut views: Vec<(Topology, bool)>) -> Option<Self> {
        views.sort_by_key(|(_, has_leader)| !has_leader);
        let (first, has_quorum) = views.first()?.clone();
        views.retain(|(view, _)| entry(&first, &view.id).is_some());
        let member = |listed: TopologyMember| {
            let seen = views.iter().filter_map(|(view, has_leader)| {
                Some((view, *has_leader, entry(view, &listed.id)?))
            });
            // A member's own word counts most, then that of a peer in contact with it, then a memory.
            let best = seen.clone().max_by_key(|(view, _, entry)| {
                let is_known = entry.placement != Placement::default();
                (view.id == entry.id, is_known, entry.connected)
            });
            let best = best.map_or(&listed, |(_, _, entry)| entry);
            let mut counted = seen.filter(|(_, has_leader, _)| *has_leader == has_quorum);
            Member {
                is_up: counted.any(|(_, _, entry)| entry.connected),
                is_impaired: best.impairments.iter().any(|one| one != "clock"),
                cut_from: Vec::new(),
                placement: best.placement.clone(),
                leader_regions: best.leader_regions.clone(),
                is_voter: listed.voter,
                is_displaced: false,
                takeover: Response::Missing,
                name: match listed.name.is_empty() {
                    true => listed.id.clone(),
                    false => listed.name.clone(),
                },
                id: listed.id.clone(),
            }
        };
        let mut members: Vec<Member> = first.members.into_iter().map(member).collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let views = views.into_iter().map(|(view, _)| view).collect();
        let mut report = Self {
            members,
            views,
            has_leader: has_quorum,
        };
        for at in 0..report.members.len() {
            report.members[at].cut_from = report.cut_from(&report.members[at]);
        }
        Some(report)
    }

    fn cut_from(&self, from: &Member) -> Vec<String> {
        let misses = |from, to| self.link(from, to).is_some_and(|link| !link.connected);
        let later = self.members.iter().filter(|to| from.name < to.name);
        let voters = later.filter(|to| from.is_voter && to.is_voter);
        let cut = voters.filter(|to| misses(from, to) && misses(to, from));
        cut.map(|to| to.name.clone()).collect()
    }

    /// Takes the members' responses with their IDs.
    fn add_takeovers(&mut self, responses: Vec<(String, Response)>) {
        for (id, response) in responses {
            for member in &mut self.members {
                let is_listed = response
                    .status()
                    .is_some_and(|status| status.displaced.contains(&member.name));
                member.is_displaced |= is_listed && !member.is_voter;
                if member.id == id {
                    member.takeover = response.clone();
                }
            }
        }
    }

    fn is_split(&self) -> bool {
        self.members
            .iter()
            .filter_map(|one| one.takeover.status())
            .any(|status| status.split)
    }

    /// The matrix and the losses; nothing for a cluster on one site without labels.
    pub(crate) fn tables(&self) -> Vec<String> {
        // Each half has its own voters.
        if self.is_split() {
            return Vec::new();
        }
        let mut placements = self.members.iter().map(|member| &member.placement);
        let is_placed = placements.any(|placement| *placement != Placement::default());
        if !is_placed && self.distances().all(|(time, ..)| time < ONE_SITE) {
            return Vec::new();
        }
        let names = self.members.iter().map(|member| member.name.as_str());
        let head: Vec<&str> = ["MEMBER", "REGION", "ZONE", "KIND"]
            .into_iter()
            .chain(names)
            .collect();
        let rows: Vec<_> = self.members.iter().map(|from| self.row(from)).collect();
        let losses = survival::rows(&self.members, self.has_leader);
        vec![table(&head, &rows), table(&survival::HEAD, &losses)]
    }

    fn row(&self, from: &Member) -> Vec<String> {
        let label = |label: &Option<String>| label.clone().unwrap_or_else(|| "-".into());
        let Placement { region, zone, .. } = &from.placement;
        let cell = |to: &Member| match self.link(from, to).or_else(|| self.link(to, from)) {
            _ if from.id == to.id => "-".into(),
            Some(link) if !link.connected => "unreachable".into(),
            link => match link.and_then(milliseconds) {
                Some(time) if time < 10.0 => format!("{time:.1} ms"),
                Some(time) => format!("{time:.0} ms"),
                None => "?".into(),
            },
        };
        let kind = if from.is_displaced {
            "displaced"
        } else {
            from.role()
        };
        let fixed = [from.name.clone(), label(region), label(zone), kind.into()];
        let cells = self.members.iter().map(cell);
        fixed.into_iter().chain(cells).collect()
    }

    pub(crate) fn document(&self) -> Value {
        let members = self.members.iter().map(|member| {
            json!({
                "id": member.id,
                "name": member.name,
                "region": member.placement.region,
                "zone": member.placement.zone,
                "role": member.role(),
                "up": member.is_up,
                "displaced": member.is_displaced,
                "takeoverMode": member.takeover.status().map(|status| status.mode),
            })
        });
        let round_trips = self.links().map(|(from, to, link)| {
            json!({
                "from": from.name,
                "to": to.name,
                "milliseconds": milliseconds(link),
                "connected": link.connected,
            })
        });
        let mut losses = survival::losses(&self.members);
        for loss in &mut losses {
            loss.survives_now &= self.has_leader;
        }
        let regions = losses.iter().filter(|loss| loss.kind == "region");
        let regions = Vec::from_iter(regions.map(|loss| loss.name.clone()));
        // Each half has its own voters.
        losses.retain(|_| !self.is_split());
        json!({
            "members": members.collect::<Vec<_>>(),
            "regions": regions,
            "roundTrips": round_trips.collect::<Vec<_>>(),
            "memberLossesSurvived": survival::members_spared(&self.members),
            "memberLossesSurvivedNow": survival::spared_now(&self.members, |_| false).filter(|_| self.has_leader).unwrap_or(0),
            "losses": losses,
            "hasLeader": self.has_leader,
            "equalSites": survival::has_equal_sites(&self.members),
            "warnings": self.warnings(),
        })
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        Finding::each(LAYOUT, Weight::Warning, self.warnings())
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = layout_warnings(&self.members);
        // Under `auto` the timeouts differ: each must suit the links of its own member.
        let too_short = self.distances().filter_map(|(time, from, to)| {
            let view = self.views.iter().find(|view| view.id == from.id)?;
            let mut ends = [from.name.as_str(), to.name.as_str()];
            ends.sort_unstable();
            let (timeout, ends) = (view.election_timeout_millis, ends.join(" and "));
            Some((time, survival::timeout_warning(timeout, time, &ends)?))
        });
        warnings.extend(too_short.max().map(|(_, warning)| warning));
        warnings
    }

    /// A warning for each pair of running voters that both miss the other.
    pub(crate) fn cut_links(&self) -> impl Iterator<Item = String> {
        let members = self.members.iter();
        let pairs = members.flat_map(|from| from.cut_from.iter().map(move |to| (&from.name, to)));
        pairs.map(|(from, to)| format!(
            "{from} and {to} cannot reach each other, so the loss of another voter may cost the quorum: check their link"
        ))
    }

    /// A witness has no endpoint, so only its peers can tell that it is down.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = String> {
        let witnesses = self.members.iter().filter(|one| one.placement.witness);
        let down = witnesses.filter(|witness| !witness.is_up);
        down.map(|witness| format!("{}: the witness is unreachable", witness.name))
    }

    /// Whether its peers are in contact with the member of this ID.
    pub(crate) fn is_up(&self, id: u64) -> bool {
        let id = format!("{id:016x}");
        self.members.iter().any(|one| one.id == id && one.is_up)
    }

    /// What one member reports of another.
    fn link(&self, from: &Member, to: &Member) -> Option<&TopologyMember> {
        let view = self.views.iter().find(|view| view.id == from.id)?;
        entry(view, &to.id).filter(|_| from.id != to.id)
    }

    fn links(&self) -> impl Iterator<Item = (&Member, &Member, &TopologyMember)> {
        self.members.iter().flat_map(move |from| {
            let others = self.members.iter();
            others.filter_map(move |to| Some((from, to, self.link(from, to)?)))
        })
    }

    /// The round trips between voters, in each direction that is reported.
    fn distances(&self) -> impl Iterator<Item = (Duration, &Member, &Member)> {
        let links = self.links().filter(|(a, b, _)| a.is_voter && b.is_voter);
        links.filter_map(|(from, to, link)| {
            // Both ends measure, and queueing only adds.
            let back = self.link(to, from).and_then(|back| back.round_trip_micros);
            let micros = link.round_trip_micros?.min(back.unwrap_or(u64::MAX));
            Some((Duration::from_micros(micros), from, to))
        })
    }
}

impl Member {
    fn role(&self) -> &'static str {
        match (self.is_voter, self.placement.witness) {
            (false, _) => "learner",
            (true, true) => "witness",
            (true, false) => "voter",
        }
    }
}

/// The warnings about the layout that the cluster has once its displaced members are back.
fn layout_warnings(members: &[Member]) -> Vec<String> {
    let mut members = members.to_vec();
    for member in &mut members {
        member.is_voter |= member.is_displaced;
    }
    let mut warnings = survival::warnings(&members);
    warnings.extend(survival::leader_warning(&members));
    warnings.extend(takeover::warnings(&members));
    warnings
}

fn entry<'a>(view: &'a Topology, id: &str) -> Option<&'a TopologyMember> {
    view.members.iter().find(|member| member.id == id)
}

fn milliseconds(link: &TopologyMember) -> Option<f64> {
    Some(link.round_trip_micros? as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The view of `own`: name, region, connected and milliseconds of each member.
    fn view(own: &str, members: [(&str, &str, bool, u64); 3]) -> Topology {
        let member = |(name, region, connected, millis): (&str, &str, bool, u64)| TopologyMember {
            id: name.into(),
            name: name.into(),
            voter: true,
            placement: Placement {
                region: Some(region.to_string()).filter(|region| !region.is_empty()),
                ..Placement::default()
            },
            connected,
            round_trip_micros: (name != own).then_some(millis * 1000),
            ..TopologyMember::default()
        };
        Topology {
            id: own.into(),
            election_timeout_millis: 300,
            members: members.map(member).into(),
        }
    }

    #[test]
    fn the_document_of_a_split_cluster_has_both_sites() {
        let half = |own: &str, other: &str| {
            let members = [
                ("x", "eu", true, 1),
                ("y", "us", true, 1),
                ("z", "us", true, 1),
            ];
            let mut topology = view(own, members);
            topology
                .members
                .retain(|one| one.id == own || one.id == other);
            for member in &mut topology.members {
                member.voter = member.id == own;
            }
            let status = TakeoverStatus {
                split: true,
                displaced: vec![other.into()],
                ..TakeoverStatus::default()
            };
            View {
                topology,
                has_leader: true,
                takeover: Ok(Some(status)),
            }
        };
        let halves = vec![half("x", "y"), half("y", "x"), half("z", "x")];
        let document = Report::new(halves).unwrap().document();
        let members = document["members"].as_array().unwrap().iter();
        let roles = members.map(|one| json!([one["name"], one["role"], one["displaced"]]));
        let expected = ["x", "y", "z"].map(|name| json!([name, "voter", false]));
        assert_eq!(Vec::from_iter(roles), expected);
        assert_eq!(document["losses"], json!([]));
    }

    #[test]
    fn views_are_merged_across_a_partition() {
        let cut = view(
            "x",
            [
                ("x", "a", true, 0),
                ("y", "b", false, 30),
                ("z", "c", false, 70),
            ],
        );
        let rest = view(
            "y",
            [
                ("x", "old", false, 31),
                ("y", "b", true, 0),
                ("z", "", true, 100),
            ],
        );
        let report = Report::merge(vec![(cut, false), (rest, true)]).unwrap();
        let members = report.members.iter();
        let members = members.map(|one| (one.placement.region.as_deref().unwrap(), one.is_up));
        assert_eq!(
            members.collect::<Vec<_>>(),
            [("a", false), ("b", true), ("c", true)]
        );
        assert_eq!(
            report.row(&report.members[2])[4..],
            ["unreachable", "100 ms", "-"]
        );
        let cut = Vec::from_iter(report.cut_links());
        assert!(
            matches!(&cut[..], [line] if line.starts_with("x and y cannot")),
            "{cut:?}"
        );
        let warnings = report.warnings();
        assert_eq!(warnings.len(), 1);
        assert!(
            warnings[0].contains("100ms between y and z"),
            "{warnings:?}"
        );
    }

    #[test]
    fn each_timeout_is_compared_with_the_links_of_its_own_member() {
        let warnings = |timeouts: [u64; 3]| {
            let rows = [
                ("x", [0, 30, 250]),
                ("y", [30, 0, 400]),
                ("z", [250, 400, 0]),
            ];
            let views = rows.into_iter().zip(timeouts).map(|((own, to), timeout)| {
                let members = [0, 1, 2].map(|at| (rows[at].0, rows[at].0, true, to[at]));
                let mut view = view(own, members);
                view.election_timeout_millis = timeout;
                (view, true)
            });
            Report::merge(views.collect()).unwrap().warnings()
        };
        assert_eq!(warnings([1250, 2000, 2000]), [""; 0]);
        let found = warnings([1250; 3]);
        assert_eq!(found.len(), 1);
        assert!(found[0].contains("400ms between y and z"), "{found:?}");
    }

    #[test]
    fn no_loss_is_survived_without_a_leader() {
        for has_leader in [true, false] {
            let members = ["x", "y", "z"].map(|name| (name, name, true, 1));
            let report = Report::merge(vec![(view("x", members), has_leader)]).unwrap();
            assert_eq!(report.tables()[1].contains("yes"), has_leader);
            assert_eq!(report.document()["losses"][0]["survivesNow"], has_leader);
            assert_eq!(report.document()["hasLeader"], has_leader);
        }
    }

    #[test]
    fn one_site_without_labels_has_no_tables() {
        let tables = |millis| {
            let members = [
                ("x", "", true, 0),
                ("y", "", true, 1),
                ("z", "", true, millis),
            ];
            Report::merge(vec![(view("x", members), true)])
                .unwrap()
                .tables()
        };
        assert_eq!((tables(1).len(), tables(30).len()), (0, 2));
    }
}
