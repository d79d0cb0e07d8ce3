//! Decides from the members' reports whether a site can take over. No IO.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{Mode, TakeoverError};
use crate::consensus::election::leading::STALL_MAX;
use crate::epoch::takeovers::{has_missed, have_diverged};
use crate::pb::peer::{LogId, LogSummary};

/// An election and a commit take fewer syncs, so disks that are all slow cause no takeover.
const SYNCS_PER_COMMIT: u32 = 10;

/// A takeover, valid until the survivors' log changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The voters that continue.
    pub survivors: Vec<Voter>,
    /// The voters that lose their vote until they return.
    pub lost: Vec<Voter>,
    /// The ID of the survivor with the newest log.
    pub candidate: u64,
    /// Why the survivors may lack acknowledged writes. Only a recovery can then continue with them.
    pub obstacle: Option<Obstacle>,
    /// Who must allow it.
    pub mode: Mode,
    /// The revision that the planning member has applied.
    pub revision: i64,
    /// The ID of the cluster that has outlived this one. It stops if an operator chooses this one.
    #[serde(default)]
    pub original: Option<u64>,
    /// The term and index of the candidate's last entry.
    pub(super) last: (u64, u64),
    /// Those of its committed and its newest membership.
    pub(super) memberships: BTreeSet<(u64, u64)>,
}

/// A member in a [`Plan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    /// Its ID.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The last region that it reported.
    pub region: Option<String>,
}

/// Why a site cannot prove that it has every acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Obstacle {
    /// The lost voters are a quorum.
    #[error("writes may be missing: the voters that do not respond could commit without this site")]
    Minority,
    /// Another member, or the backup target, knows of a takeover without this site.
    #[error("writes may be missing: the other site has taken over, or was granted that")]
    Superseded,
    /// A lost voter ran a release that changes voters without a joint membership.
    #[error(
        "writes may be missing: a lost voter runs an earlier release, which can change the voters without this site"
    )]
    EarlierRelease,
    /// Both sites took over, or the cluster that this one was made from still serves.
    #[error("writes are missing: the cluster has two histories, and each lacks the other's writes")]
    Split,
}

/// The state of a member that responds.
pub(super) struct Report {
    pub(super) log: LogSummary,
    /// The leader that it follows, or 0.
    pub(super) leader: u64,
    pub(super) is_fit: bool,
    pub(super) is_witness: bool,
}

/// Plans for the member `own`. `known` are all members, and `reports` includes its own.
pub(super) fn plan(
    own: u64,
    known: &[Voter],
    reports: &BTreeMap<u64, Report>,
) -> Result<Plan, TakeoverError> {
    let own_log = &reports[&own].log;
    let member = |id: &u64| {
        let found = known.iter().find(|member| member.id == *id).cloned();
        found.unwrap_or_else(|| Voter {
            id: *id,
            name: format!("{id:x}"),
            region: None,
        })
    };
    let own_voters = voters(own_log);
    let is_stalled = is_stalled(own, reports);
    let mut present: BTreeSet<u64> = reports.keys().copied().collect();
    // Responding proves nothing then: a hung disk or a link that drops large packets lets a probe through.
    if is_stalled {
        present.retain(|id| *id == own || !is_too_long(reports[id].log.sync_millis));
        let mut site = present.clone();
        // Two voters are two sites, also without regions.
        site.retain(|id| {
            *id == own || own_voters.len() > 2 && member(id).region == member(&own).region
        });
        if own_log
            .newest_membership
            .iter()
            .all(|newest| newest.needs(&site))
        {
            present = site;
        }
    }
    let is_eligible = |(id, report): &(&u64, &Report)| {
        (**id == own || own_voters.contains(id) && present.contains(id))
            && !have_diverged(own_log.takeovers(), report.log.takeovers())
    };
    // Among equal logs the planning member is preferred, since a recovery has to run at the candidate.
    let rank = |(id, report): &(&u64, &Report)| {
        (term_and_index(report.log.last), **id == own, Reverse(**id))
    };
    let newest = reports.iter().filter(is_eligible).max_by_key(rank);
    let (candidate, log) = newest.map_or((own, own_log), |(id, report)| (*id, &report.log));
    let (mut survivors, lost): (BTreeSet<u64>, BTreeSet<u64>) =
        voters(log).into_iter().partition(|id| present.contains(id));

    if !own_log.split {
        if is_too_long(own_log.stall_millis) && is_too_long(own_log.sync_millis) {
            return Err(TakeoverError::Unfit(member(&own).name));
        }
        if let Some(id) = survivors.iter().find(|id| !reports[id].is_fit) {
            return Err(TakeoverError::Unfit(member(id).name));
        }
        let can_elect = log
            .newest_membership
            .iter()
            .all(|newest| newest.is_quorum(&survivors));
        // A leader that has lost its quorum still sends heartbeats for a while. If it responds, its own report counts.
        let hears_quorum = |id: &u64| {
            let report = &reports[id];
            report.log.hears_quorum
                && reports
                    .get(&report.leader)
                    .is_none_or(|leader| leader.log.hears_quorum)
        };
        if can_elect && is_stalled {
            return Err(TakeoverError::Stalled);
        }
        if can_elect || !is_stalled && survivors.iter().chain([&own]).any(hears_quorum) {
            return Err(TakeoverError::HasQuorum);
        }
        if let Some(other) = survivors
            .iter()
            .map(member)
            .find(|other| other.region != member(&own).region)
        {
            return Err(TakeoverError::OtherSiteResponds(other.name));
        }
    }
    let memberships = || {
        log.committed_membership
            .iter()
            .chain(&log.newest_membership)
    };
    let obstacle = if own_log.split {
        Some(Obstacle::Split)
    } else if reports
        .values()
        .any(|other| has_missed(log.takeovers(), other.log.committed_takeovers()))
    {
        Some(Obstacle::Superseded)
    } else {
        memberships()
            .any(|membership| !membership.needs(&survivors))
            .then_some(Obstacle::Minority)
    };
    // A displaced member may be all that is left.
    if survivors.is_empty() {
        survivors.insert(own);
    }
    if !survivors.contains(&own)
        || !survivors.contains(&candidate)
        || survivors.iter().all(|id| reports[id].is_witness)
    {
        return Err(TakeoverError::NotAVoter);
    }
    Ok(Plan {
        survivors: survivors.iter().map(member).collect(),
        lost: lost.iter().map(member).collect(),
        candidate,
        obstacle,
        last: term_and_index(log.last),
        memberships: memberships()
            .map(|membership| term_and_index(membership.id))
            .collect(),
        ..Plan::default()
    })
}

/// Whether all voters that respond have seen no commit for long, and the disk of `own` does not explain that.
fn is_stalled(own: u64, reports: &BTreeMap<u64, Report>) -> bool {
    let log = &reports[&own].log;
    let mut responding = voters(log).into_iter().filter_map(|id| reports.get(&id));
    responding.all(|report| is_too_long(report.log.stall_millis))
        && is_too_long(log.stall_millis)
        && log.sync_millis <= log.stall_millis / SYNCS_PER_COMMIT
}

fn is_too_long(millis: u32) -> bool {
    Duration::from_millis(millis.into()) >= STALL_MAX
}

fn voters(log: &LogSummary) -> BTreeSet<u64> {
    let newest = log.newest_membership.iter();
    newest.flat_map(|membership| membership.voters()).collect()
}

pub(super) fn term_and_index(id: Option<LogId>) -> (u64, u64) {
    id.map_or((0, 0), |id| (id.term, id.index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::log::Voters;
    use crate::pb::peer::MembershipSummary;

    const EVEN: &[u64] = &[1, 2, 3, 4];

    fn membership(index: u64, sets: &[&[u64]]) -> MembershipSummary {
        MembershipSummary {
            id: Some(LogId { term: 1, index }),
            configs: sets
                .iter()
                .map(|ids| Voters { ids: ids.to_vec() })
                .collect(),
            ..MembershipSummary::default()
        }
    }

    /// Member 1 plans. Members 1 and 2 are in one region, and a higher ID has a longer log.
    fn planned(responding: &[u64], edit: impl Fn(u64, &mut Report)) -> Result<Plan, TakeoverError> {
        let known = [1, 2, 3, 4, 5].map(|id| Voter {
            id,
            name: format!("m{id}"),
            region: Some((id > 2).to_string()),
        });
        let reports = responding.iter().map(|id| {
            let log = LogSummary {
                last: Some(LogId {
                    term: 1,
                    index: 10 + id,
                }),
                committed_membership: Some(membership(1, &[EVEN])),
                newest_membership: Some(membership(1, &[EVEN])),
                ..LogSummary::default()
            };
            let mut report = Report {
                log,
                leader: 0,
                is_fit: true,
                is_witness: false,
            };
            edit(*id, &mut report);
            (*id, report)
        });
        plan(1, &known, &reports.collect())
    }

    #[test]
    fn the_voter_with_the_newest_log_is_the_candidate() {
        let plan = planned(&[1, 2, 5], |_, _| {}).unwrap();
        assert_eq!(
            (plan.candidate, plan.last, plan.obstacle),
            (2, (1, 12), None)
        );
        assert_eq!(
            plan.lost.iter().map(|voter| voter.id).collect::<Vec<_>>(),
            [3, 4]
        );
    }

    #[test]
    fn a_needless_or_impossible_takeover_is_rejected() {
        use TakeoverError::{HasQuorum, NotAVoter, OtherSiteResponds, Unfit};
        assert_eq!(planned(&[1, 2, 3], |_, _| {}), Err(HasQuorum));
        assert_eq!(
            planned(&[1, 2], |id, report| report.log.hears_quorum = id == 2),
            Err(HasQuorum)
        );
        assert_eq!(
            planned(&[1, 3], |_, _| {}),
            Err(OtherSiteResponds("m3".into()))
        );
        assert_eq!(
            planned(&[1, 2], |id, report| report.is_fit = id == 1),
            Err(Unfit("m2".into()))
        );
        assert_eq!(
            planned(&[1, 2], |_, report| report.is_witness = true),
            Err(NotAVoter)
        );
    }

    #[test]
    fn a_site_that_works_takes_over_from_members_that_respond_while_nothing_commits() {
        let stalled = |syncs: [u32; 4], stall_of_last| {
            let plan = planned(EVEN, |id, report| {
                report.log.hears_quorum = true;
                report.log.stall_millis = if id == 4 { stall_of_last } else { 12_000 };
                report.log.sync_millis = syncs[id as usize - 1];
            });
            plan.map(|plan| (plan.candidate, plan.lost.len(), plan.obstacle))
        };
        assert_eq!(stalled([3; 4], 12_000), Ok((2, 2, None)));
        assert_eq!(
            stalled([12_000, 3, 3, 3], 12_000),
            Err(TakeoverError::Unfit("m1".into()))
        );
        assert_eq!(stalled([3; 4], 0), Err(TakeoverError::HasQuorum));
        assert_eq!(stalled([8000; 4], 12_000), Err(TakeoverError::HasQuorum));
        assert_eq!(
            stalled([3, 12_000, 3, 3], 12_000),
            Err(TakeoverError::Stalled)
        );
    }

    #[test]
    fn the_survivors_must_be_half_of_every_voter_set() {
        assert_eq!(
            planned(&[1], |_, _| {}).unwrap().obstacle,
            Some(Obstacle::Minority)
        );
        let changing = |committed: &[u64], newest: &[&[u64]]| {
            let plan = planned(&[1, 2], |_, report| {
                report.log.committed_membership = Some(membership(1, &[committed]));
                report.log.newest_membership = Some(membership(2, newest));
            });
            let plan = plan.unwrap();
            assert_eq!(plan.memberships, [(1, 1), (1, 2)].into());
            plan.obstacle
        };
        assert_eq!(changing(EVEN, &[EVEN, &[1, 2, 3]]), None);
        assert_eq!(
            changing(EVEN, &[EVEN, &[1, 3, 4]]),
            Some(Obstacle::Minority)
        );
        assert_eq!(changing(&[1, 3, 4], &[EVEN]), Some(Obstacle::Minority));
    }

    #[test]
    fn a_learner_reveals_the_takeover_of_the_other_site() {
        let plan = planned(&[1, 2, 5], |id, report| {
            report.log.committed_membership.as_mut().unwrap().takeovers =
                Vec::from_iter((id == 5).then_some(7));
        });
        assert_eq!(plan.unwrap().obstacle, Some(Obstacle::Superseded));
    }
}
