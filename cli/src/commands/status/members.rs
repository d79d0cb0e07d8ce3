//! The members of the store, each asked itself.

use std::collections::BTreeSet;

use anyhow::Result;
use diagnosis::status::quorum::{Contact, Quorum, Voter};
use futures::future::{select_ok, try_join_all};
use raft_store::member::STALLED;
use raft_store::pb::etcdserverpb::{Member, StatusResponse};
use raft_store::release::Release;
use raft_store::{Error, Store};
use serde_json::{Value, json};

use super::leaders;
use crate::base::access::Cluster;
use crate::base::client::Client;
use crate::base::units::size;
use crate::commands::survey::release_text;

/// The membership, and the reports of the members that have an endpoint.
#[derive(Default)]
pub(super) struct Members {
    /// Empty if no member responds.
    listed: Vec<Member>,
    pub(super) reports: Vec<Report>,
    /// The silent members that write through a witness.
    bridged: BTreeSet<u64>,
}

/// What one member says of itself.
pub(super) struct Report {
    pub(super) endpoint: String,
    answer: Result<StatusResponse, Error>,
    release: Option<Release>,
    /// The membership by a linearizable read, which needs a quorum.
    current: Option<Vec<Member>>,
    /// How its answer contradicts another member's.
    conflict: Option<String>,
    /// The paths of the damaged files that its repairs have kept.
    damaged_copies: Vec<String>,
}

/// Asks all members.
pub(super) async fn ask(client: &Client) -> Result<Members> {
    // Any member's view names whom to ask, so that an outage costs one timeout and not one for each step.
    let presumed = async {
        let listed = any_membership(client).await.unwrap_or_default();
        let mut others = endpoints(&listed);
        others.retain(|url| !client.endpoints().contains(url));
        anyhow::Ok((listed, ask_each(client, &others).await?))
    };
    let ((presumed, others), mut asked) =
        tokio::try_join!(presumed, ask_each(client, client.endpoints()))?;
    asked.extend(others);
    // That view may be outdated: a member that was just removed does not know it.
    let own = asked.iter().find_map(cluster);
    let listed = asked
        .iter()
        .filter(|one| cluster(one) == own)
        .find_map(|one| one.current.clone())
        .unwrap_or(presumed);
    let mut urls = endpoints(&listed);
    if urls.is_empty() {
        urls = client.endpoints().to_vec();
    }
    let mut new = urls.clone();
    new.retain(|url| asked.iter().all(|one| one.endpoint != *url));
    asked.extend(ask_each(client, &new).await?);
    let (mut reports, unlisted): (Vec<Report>, Vec<Report>) = asked
        .into_iter()
        .partition(|one| urls.contains(&one.endpoint));
    reports.sort_by_key(|one| urls.iter().position(|url| *url == one.endpoint));
    // An endpoint that was named may be missing from the list, because it is in another cluster.
    for report in unlisted {
        let is_known = reports
            .iter()
            .any(|known| cluster(known) == cluster(&report));
        if cluster(&report).is_some() && !is_known {
            reports.push(report);
        }
    }
    mark_conflicts(&mut reports);
    Ok(Members {
        listed,
        reports,
        bridged: BTreeSet::new(),
    })
}

impl Members {
    /// A leading witness has no endpoint, and may be the only link to a silent master. That one then renews its Lease.
    pub(super) async fn find_bridged(&mut self, cluster: &Cluster) {
        let mut answers = self
            .reports
            .iter()
            .filter_map(|one| one.answer.as_ref().ok());
        let is_witness = |id| {
            self.listed
                .iter()
                .any(|one| one.id == id && one.client_ur_ls.is_empty())
        };
        if !answers.any(|status| is_witness(status.leader)) {
            return;
        }
        for member in &self.listed {
            let is_silent = |one: &Report| {
                member.client_ur_ls.contains(&one.endpoint) && contact(one) == Contact::Silent
            };
            if self.reports.iter().any(is_silent)
                && leaders::has_renewed(cluster, &member.name).await
            {
                self.bridged.insert(member.id);
            }
        }
    }

    /// `is_seen` tells by ID whether its peers reach a member. The API servers decide if no member responds.
    pub(super) fn quorum(
        &self,
        is_seen: impl Fn(u64) -> bool,
        api_reaches_store: Option<bool>,
    ) -> Quorum {
        if self.listed.is_empty() {
            let stopped = self
                .reports
                .iter()
                .filter(|one| contact(one) == Contact::Stopped);
            let stopped = Vec::from_iter(stopped.map(|one| one.endpoint.as_str()));
            return Quorum::of_api(api_reaches_store, &stopped);
        }
        let voter = |member: &Member| {
            let by_id = |one: &&Report| {
                one.answer
                    .as_ref()
                    .is_ok_and(|status| id(status) == member.id)
            };
            let by_url =
                |one: &&Report| one.answer.is_err() && member.client_ur_ls.contains(&one.endpoint);
            let report = self
                .reports
                .iter()
                .find(by_id)
                .or_else(|| self.reports.iter().find(by_url));
            Voter {
                name: match member.name.is_empty() {
                    true => format!("{:016x}", member.id),
                    false => member.name.clone(),
                },
                contact: match report.map_or(Contact::Silent, contact) {
                    Contact::Silent if is_seen(member.id) || self.bridged.contains(&member.id) => {
                        Contact::Indirect
                    }
                    contact => contact,
                },
            }
        };
        let mut voters =
            Vec::from_iter(self.listed.iter().filter(|one| !one.is_learner).map(voter));
        voters.sort_by(|a, b| a.name.cmp(&b.name));
        Quorum::of_voters(
            &voters,
            self.reports
                .iter()
                .any(|one| contact(one) == Contact::Serving),
        )
    }
}

fn contact(report: &Report) -> Contact {
    match &report.answer {
        Ok(status) if status.errors.iter().any(|error| error == STALLED) => Contact::Leaderless,
        _ if report.current.is_some() => Contact::Serving,
        Ok(status) if status.leader != 0 => Contact::Following,
        Ok(_) => Contact::Leaderless,
        // The store's client keeps only the text of a transport error.
        Err(Error::Unreachable(message)) if message.contains("Connection refused") => {
            Contact::Stopped
        }
        Err(_) => Contact::Silent,
    }
}

async fn ask_each(client: &Client, endpoints: &[String]) -> Result<Vec<Report>> {
    let asked = endpoints.iter().map(async |endpoint| {
        let store = client.of_one(endpoint)?.store;
        let (answer, releases, current, copies) = tokio::join!(
            store.status(),
            store.releases(),
            store.members(true),
            store.damaged_copies()
        );
        let own = answer.as_ref().ok().map(id);
        let mut releases = releases.into_iter().flatten();
        anyhow::Ok(Report {
            endpoint: endpoint.clone(),
            release: releases.find(|release| Some(release.member) == own),
            answer,
            current: current.ok().map(|list| list.members),
            damaged_copies: copies.unwrap_or_default(),
            conflict: None,
        })
    });
    try_join_all(asked).await
}

/// Marks the members that show a split: another cluster than the first one's, or a second leader.
fn mark_conflicts(reports: &mut [Report]) {
    let mut first: Option<(u64, String)> = None;
    let mut leader: Option<(u64, String)> = None;
    for report in reports {
        let (Some(own), Ok(status)) = (cluster(report), &report.answer) else {
            continue;
        };
        let (first, at) = first.get_or_insert((own, report.endpoint.clone()));
        if *first != own {
            report.conflict = Some(format!(
                "split cluster: it is in cluster {own:x}, and {at} in cluster {first:x}"
            ));
        } else if role(status) == "leader" {
            let (first, at) = leader.get_or_insert((id(status), report.endpoint.clone()));
            report.conflict = (*first != id(status))
                .then(|| format!("split cluster: both it and {at} claim to be the leader"));
        }
    }
}

fn cluster(report: &Report) -> Option<u64> {
    Some(report.answer.as_ref().ok()?.header.as_ref()?.cluster_id)
}

fn endpoints(members: &[Member]) -> Vec<String> {
    let urls = members.iter().filter_map(|one| one.client_ur_ls.first());
    urls.cloned().collect()
}

/// The membership in the view of the first member to respond, with or without a quorum.
async fn any_membership(client: &Client) -> Result<Vec<Member>> {
    let asked = client.endpoints().iter().map(|endpoint| {
        Box::pin(async move {
            let one = client.of_one(endpoint)?;
            anyhow::Ok(one.store.members(false).await?.members)
        })
    });
    Ok(select_ok(asked).await?.0)
}

pub(super) const HEAD: [&str; 13] = [
    "ENDPOINT", "ID", "ROLE", "VERSION", "DISK", "LIVE", "QUOTA", "TERM", "INDEX", "APPLIED",
    "LAG", "BEHIND", "RELEASE",
];

/// A row of the table; `leader` is what [`leader_index`] found.
pub(super) fn row(report: &Report, leader: Option<u64>) -> Vec<String> {
    let Ok(status) = &report.answer else {
        return vec![report.endpoint.clone(), String::new(), "unreachable".into()];
    };
    vec![
        report.endpoint.clone(),
        format!("{:016x}", id(status)),
        role(status).into(),
        status.version.clone(),
        size(status.db_size),
        size(status.db_size_in_use),
        size(status.db_size_quota),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        lag(status).to_string(),
        behind(status, leader).map_or(String::new(), |entries| entries.to_string()),
        report.release.as_ref().map_or(String::new(), release_text),
    ]
}

/// The same for scripts.
pub(super) fn document(report: &Report, leader: Option<u64>) -> Value {
    match &report.answer {
        Err(error) => json!({ "endpoint": report.endpoint, "errors": [error.to_string()] }),
        Ok(status) => json!({
            "endpoint": report.endpoint,
            "id": format!("{:016x}", id(status)),
            "role": role(status),
            "leader": format!("{:016x}", status.leader),
            "version": status.version,
            "release": report.release.as_ref().and_then(|release| release.version.as_ref()),
            "formatLevel": report.release.as_ref().map(|release| release.newest_level),
            "revision": status.header.as_ref().map_or(0, |header| header.revision),
            "diskBytes": status.db_size,
            "liveBytes": status.db_size_in_use,
            "quotaBytes": status.db_size_quota,
            "term": status.raft_term,
            "index": status.raft_index,
            "appliedIndex": status.raft_applied_index,
            "lag": lag(status),
            "behindLeader": behind(status, leader),
            "errors": status.errors.iter().chain(&report.conflict).collect::<Vec<_>>(),
        }),
    }
}

/// What is wrong with a member.
pub(super) fn troubles(report: &Report) -> Vec<String> {
    match &report.answer {
        Err(error) => vec![error.to_string()],
        Ok(status) if status.leader == 0 && status.errors.is_empty() => {
            vec![Error::NoLeader.to_string()]
        }
        Ok(status) => status
            .errors
            .iter()
            .chain(&report.conflict)
            .cloned()
            .collect(),
    }
}

/// A line about completed repairs. Current damage is among the [`troubles`].
pub(super) fn repair_note(report: &Report) -> Option<String> {
    let errors = &report.answer.as_ref().ok()?.errors;
    let is_damaged = errors.iter().any(|error| error.starts_with("damaged: "));
    let endpoint = &report.endpoint;
    let paths = report.damaged_copies.join(", ");
    (!is_damaged && !paths.is_empty()).then(|| {
        format!("{endpoint}: had damaged files and repaired itself; check its disk; delete {paths}")
    })
}

/// Whether a member has a leader; `None` if it does not respond.
pub(super) fn has_leader(report: &Report) -> Option<bool> {
    Some(report.answer.as_ref().ok()?.leader != 0)
}

/// Whether a further request to the member would probably only wait as well.
pub(super) fn has_timed_out(report: &Report) -> bool {
    let error = report.answer.as_ref().err();
    error.is_some_and(|error| error.to_string().contains("timed out"))
}

/// How far the log of the leader goes, as it says itself.
pub(super) fn leader_index(reports: &[Report]) -> Option<u64> {
    let answers = reports.iter().filter_map(|one| one.answer.as_ref().ok());
    let mut leaders = answers.filter(|status| role(status) == "leader");
    leaders.next().map(|status| status.raft_index)
}

/// Entries that a member has and has not applied.
fn lag(status: &StatusResponse) -> u64 {
    status.raft_index.saturating_sub(status.raft_applied_index)
}

/// Entries that the leader has and a member has not; members were asked one after the other, as it were.
fn behind(status: &StatusResponse, leader: Option<u64>) -> Option<u64> {
    leader.map(|index| index.saturating_sub(status.raft_index))
}

fn id(status: &StatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.member_id)
}

fn role(status: &StatusResponse) -> &'static str {
    match (
        status.leader == id(status) && status.leader != 0,
        status.is_learner,
    ) {
        (true, _) => "leader",
        (false, true) => "learner",
        (false, false) => "follower",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_store::pb::etcdserverpb::ResponseHeader;

    fn report(leader: u64, errors: &[&str]) -> Report {
        let header = Some(ResponseHeader {
            member_id: 7,
            ..ResponseHeader::default()
        });
        let errors = errors.iter().map(ToString::to_string).collect();
        let status = StatusResponse {
            header,
            leader,
            errors,
            ..StatusResponse::default()
        };
        Report {
            endpoint: "https://a:1".into(),
            answer: Ok(status),
            damaged_copies: Vec::new(),
            release: None,
            current: None,
            conflict: None,
        }
    }

    #[test]
    fn a_stalled_member_that_serves_reads_proves_no_quorum() {
        let serving = |errors| Report {
            current: Some(Vec::new()),
            ..report(7, errors)
        };
        assert_eq!(contact(&serving(&[])), Contact::Serving);
        assert_eq!(contact(&serving(&[STALLED])), Contact::Leaderless);
    }

    #[test]
    fn a_member_without_leader_or_with_an_alarm_is_not_well() {
        assert!(troubles(&report(7, &[])).is_empty());
        assert_eq!(troubles(&report(0, &[])), ["etcdserver: no leader"]);
        assert_eq!(troubles(&report(7, &["alarm:NOSPACE"])), ["alarm:NOSPACE"]);
        let down = Report {
            endpoint: "x".into(),
            answer: Err(Error::Timeout),
            ..report(0, &[])
        };
        assert_eq!(troubles(&down).len(), 1);
        assert_eq!(row(&down, None)[2], "unreachable");
    }

    #[test]
    fn damage_is_a_fault_and_a_completed_repair_is_a_note() {
        let with_copy = |errors: &[&str]| Report {
            damaged_copies: vec!["/data/damaged/1".into()],
            ..report(7, errors)
        };
        let damaged = with_copy(&["damaged: bad checksum"]);
        assert_eq!(troubles(&damaged), ["damaged: bad checksum"]);
        assert_eq!(repair_note(&damaged), None);
        let repaired = with_copy(&[]);
        assert!(troubles(&repaired).is_empty());
        let note = repair_note(&repaired).unwrap();
        assert!(note.ends_with("delete /data/damaged/1"), "{note}");
        assert_eq!(repair_note(&report(7, &[])), None);
    }

    #[test]
    fn another_cluster_or_a_second_leader_is_a_split() {
        let member = |cluster_id, member_id, leader| {
            let mut one = report(leader, &[]);
            let header = one.answer.as_mut().unwrap().header.as_mut().unwrap();
            (header.cluster_id, header.member_id) = (cluster_id, member_id);
            one
        };
        let splits = |mut all: [Report; 2]| {
            mark_conflicts(&mut all);
            all.iter().flat_map(troubles).count()
        };
        assert_eq!(splits([member(1, 7, 7), member(1, 8, 7)]), 0);
        assert_eq!(splits([member(1, 7, 7), member(2, 8, 9)]), 1);
        assert_eq!(splits([member(1, 7, 7), member(1, 8, 8)]), 1);
    }

    #[test]
    fn the_leader_is_known_by_its_own_id() {
        assert_eq!(row(&report(7, &[]), None)[2], "leader");
        assert_eq!(row(&report(8, &[]), None)[2], "follower");
        assert_eq!(
            document(&report(8, &[]), None)["leader"],
            "0000000000000008"
        );
    }

    #[test]
    fn lag_is_told_of_the_own_log_and_of_the_leader_s() {
        let at = |leader, index, applied| {
            let mut one = report(leader, &[]);
            let status = one.answer.as_mut().unwrap();
            (status.raft_index, status.raft_applied_index) = (index, applied);
            one
        };
        let all = [at(8, 90, 80), at(7, 100, 100)];
        let leader = leader_index(&all);
        assert_eq!(leader, Some(100));
        assert_eq!(row(&all[0], leader)[10..12], ["10", "10"]);
        assert_eq!(document(&all[1], leader)["behindLeader"], 0);
        assert_eq!(row(&all[0], leader_index(&all[..1]))[11], "");
    }
}
