//! One of two sites continues alone, online and with every acknowledged write. See `docs/design/two-sites.md`.
//!
//! - `plan`: whether this site can take over; `authority`: whether it may; `automatic`: the loop that does it.
//! - `split`: the cluster has two histories.

mod authority;
mod automatic;
mod plan;
mod split;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use seams::lock;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{timeout, timeout_at};

pub use self::authority::Mode;
pub(in crate::member) use self::automatic::automate;
use self::plan::Report;
pub use self::plan::{Obstacle, Plan, Voter};
pub(crate) use self::split::SPLIT_FILE;
pub(in crate::member) use self::split::is_marked_split;
use crate::consensus::election::condition::Condition;
use crate::consensus::election::leading::STALL_MAX;
use crate::consensus::takeover::{Interruption, peer_failed};
use crate::consensus::types::log_id_from_pb;
use crate::member::Member;
use crate::pb::peer::{DescribeReply, LogId, TakeOverRequest};

/// Why a site did not take over.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TakeoverError {
    /// No takeover is needed.
    #[error("the cluster has a leader, or enough responding voters to elect one")]
    HasQuorum,
    /// No takeover would help.
    #[error(
        "nothing commits although a quorum responds, and this site cannot continue alone: check the links between the masters, and their MTU"
    )]
    Stalled,
    /// A voter in another region responds.
    #[error("{0} responds from another region: repair that site, or stop its masters")]
    OtherSiteResponds(String),
    /// The member that was asked cannot take over.
    #[error("this member has no vote, or only witnesses are left: run this on a voting master")]
    NotAVoter,
    /// A survivor cannot take part.
    #[error(
        "{0} is damaged, or its disk is full or hangs: repair or stop it, or take over at the other site"
    )]
    Unfit(String),
    /// The site may lack acknowledged writes.
    #[error("{0}")]
    MayLoseWrites(Obstacle),
    /// The arbiter has not confirmed that the other site stays out. Forcing overrides this.
    #[error("{0}")]
    Unconfirmed(String),
    /// The attempt failed, and may be planned again. It may also still complete.
    #[error("the takeover was interrupted: {0}")]
    Interrupted(String),
}

/// What one member knows about takeovers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TakeoverStatus {
    /// Who decides.
    pub mode: Mode,
    /// Why an automatic takeover would fail now, or has failed.
    pub problem: Option<String>,
    /// Whether the problem is [`Obstacle::Superseded`].
    pub superseded: bool,
    /// The names of the members that have lost their vote in a takeover, and not regained it.
    pub displaced: Vec<String>,
    /// Whether it rejects writes, because the cluster has two histories.
    pub split: bool,
    /// The ID of the cluster that still served when a recovery or restore made this one, if that is the other history.
    pub original: Option<u64>,
    /// Why it cannot compare its epoch with those in the backup target.
    pub target_problem: Option<String>,
}

impl TakeoverStatus {
    /// The IDs of the displaced ones among these members.
    pub fn displaced_ids(&self, members: &[crate::pb::etcdserverpb::Member]) -> Vec<u64> {
        let learners = members.iter().filter(|one| one.is_learner);
        let displaced = learners.filter(|one| self.displaced.contains(&one.name));
        displaced.map(|one| one.id).collect()
    }
}

pub(in crate::member) struct State {
    problem: Mutex<Option<TakeoverError>>,
    /// The ID of the log that this member would ask: 0 for none, and `None` until it has read that.
    arbiter: Mutex<Option<u64>>,
    /// The latest plan that the arbiter has denied.
    denied: Mutex<Option<Plan>>,
    /// The peers whose latest reply came from a release older than 0.3.0.
    outdated: Mutex<BTreeSet<u64>>,
    is_split_saved: AtomicBool,
    /// One attempt at a time.
    gate: tokio::sync::Mutex<()>,
}

impl State {
    pub(in crate::member) fn new(mode: Mode) -> Self {
        let unchecked = TakeoverError::Unconfirmed("not checked yet".to_owned());
        Self {
            problem: Mutex::new((mode == Mode::Arbiter).then_some(unchecked)),
            arbiter: Mutex::new((mode == Mode::Manual).then_some(0)),
            outdated: Mutex::default(),
            denied: Mutex::default(),
            is_split_saved: AtomicBool::new(false),
            gate: tokio::sync::Mutex::default(),
        }
    }

    pub(in crate::member) fn record_release(&self, reply: &DescribeReply) {
        let mut outdated = lock(&self.outdated);
        match reply.log {
            Some(_) => outdated.remove(&reply.member_id),
            None => outdated.insert(reply.member_id),
        };
    }

    /// An obstacle that the members' present reports do not show.
    fn known_obstacle(&self, plan: &Plan) -> Option<Obstacle> {
        let is_same = |denied: &Plan| {
            denied.last == plan.last
                && denied.memberships == plan.memberships
                && denied.survivors == plan.survivors
        };
        if lock(&self.denied).as_ref().is_some_and(is_same) {
            return Some(Obstacle::Superseded);
        }
        let outdated = lock(&self.outdated);
        plan.lost
            .iter()
            .any(|voter| outdated.contains(&voter.id))
            .then_some(Obstacle::EarlierRelease)
    }
}

impl Member {
    /// What this member knows about takeovers. It needs no quorum.
    pub fn takeover_status(&self) -> TakeoverStatus {
        let membership = self.consensus().committed_membership();
        let learners = membership
            .non_write_voter_ids()
            .filter_map(|id| membership.get_node(&id));
        let displaced = learners.filter(|node| node.displaced && node.promote);
        let problem = lock(&self.0.takeover.problem).clone();
        TakeoverStatus {
            mode: self.config().takeover,
            problem: problem.as_ref().map(ToString::to_string),
            superseded: problem == Some(TakeoverError::MayLoseWrites(Obstacle::Superseded)),
            displaced: displaced.map(|node| node.name.clone()).collect(),
            split: self.is_split(),
            original: self.original(),
            target_problem: self.target_problem(),
        }
    }

    /// Probes all members and plans a takeover by this member's site. It changes nothing.
    ///
    /// # Errors
    ///
    /// If the site needs no takeover or cannot make one. One that may lose writes is a plan with an obstacle.
    pub fn plan_takeover(&self) -> BoxFuture<'_, Result<Plan, TakeoverError>> {
        Box::pin(async move {
            let members = self.members_now().into_iter();
            let known: Vec<Voter> = members
                .map(|member| Voter {
                    id: member.id,
                    name: member.name,
                    region: match member.id == self.id() {
                        true => self.0.placements.own.region.clone(),
                        false => self.0.placements.region(member.id),
                    },
                })
                .collect();
            let replies = self
                .describe_all(&known.iter().map(|member| member.id).collect())
                .await;
            let reports = replies.into_iter().map(|(id, reply)| {
                let report = Report {
                    leader: reply.leader,
                    is_fit: reply.log.is_some() && reply.condition() >= Condition::Impaired,
                    is_witness: reply.placement.is_some_and(|placement| placement.witness),
                    log: reply.log.unwrap_or_default(),
                };
                (id, report)
            });
            let own = Report {
                leader: self.consensus().leader().unwrap_or_default(),
                is_fit: self.check_replicating().is_ok() && self.0.wal.floor().is_none(),
                is_witness: self.0.placements.own.witness,
                log: self.consensus().log_summary(),
            };
            #[cfg(feature = "mutants")]
            let reports = reports.map(|(id, mut report)| {
                report
                    .log
                    .last
                    .take_if(|_| self.config().mutants.takeover_ignores_logs);
                (id, report)
            });
            let reports = reports.chain([(self.id(), own)]).collect();
            let plan = plan::plan(self.id(), &known, &reports)?;
            let replaced = (!self.view().rivals.is_empty()).then_some(Obstacle::Superseded);
            Ok(Plan {
                obstacle: plan
                    .obstacle
                    .or(replaced)
                    .or(self.0.takeover.known_obstacle(&plan)),
                mode: self.config().takeover,
                original: self.original(),
                revision: self.0.mvcc.revision(),
                ..plan
            })
        })
    }

    /// Carries out a plan, and waits until this member has a quorum. With `force` or in the manual mode, the caller
    /// vouches that the other site has not taken over and will not.
    ///
    /// # Errors
    ///
    /// If the plan has an obstacle or is out of date, or the backup target denies it.
    pub fn take_over<'a>(
        &'a self,
        plan: &'a Plan,
        force: bool,
    ) -> BoxFuture<'a, Result<(), TakeoverError>> {
        Box::pin(async move {
            if let Some(obstacle) = plan.obstacle {
                return Err(TakeoverError::MayLoseWrites(obstacle));
            }
            // An idle disk hangs unnoticed, and a grant that this site cannot use would keep the other one out.
            let synced = timeout(STALL_MAX, self.0.wal.next_sync()).await;
            synced.map_err(|_| TakeoverError::Unfit(self.name().to_owned()))?;
            let id = self.authorize_takeover(plan, force).await?;
            let interrupted = |error: Interruption| TakeoverError::Interrupted(error.to_string());
            self.call_candidate(plan, id).await.map_err(interrupted)?;
            self.read_barrier()
                .await
                .map_err(|_| interrupted(Interruption::Timeout))?;
            let lost: Vec<&str> = plan.lost.iter().map(|voter| voter.name.as_str()).collect();
            tracing::warn!(?lost, mode = ?plan.mode, force, "this site has taken over");
            Ok(())
        })
    }

    async fn call_candidate(&self, plan: &Plan, id: u64) -> Result<(), Interruption> {
        let (term, index) = plan.last;
        let request = TakeOverRequest {
            survivors: plan.survivors.iter().map(|voter| voter.id).collect(),
            last: Some(LogId { term, index }),
            id,
        };
        if plan.candidate == self.id() {
            return self.take_over_here(request).await;
        }
        let consensus = self.consensus();
        let membership = consensus.membership();
        let node = membership
            .get_node(&plan.candidate)
            .ok_or(Interruption::Changed)?;
        let mut client = consensus.connections.client(plan.candidate, node);
        match timeout_at(consensus.deadline(), client.take_over(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(peer_failed(plan.candidate, &status)),
            Err(_) => Err(Interruption::Timeout),
        }
    }

    pub(in crate::member) async fn take_over_here(
        &self,
        request: TakeOverRequest,
    ) -> Result<(), Interruption> {
        let attempt = async {
            let _one_at_a_time = self.0.takeover.gate.lock().await;
            let survivors: BTreeSet<u64> = request.survivors.into_iter().collect();
            let replies = self.describe_all(&survivors).await.into_iter();
            let others: BTreeMap<_, _> = replies
                .filter_map(|(id, reply)| Some((id, reply.log?)))
                .collect();
            if others.len() + 1 != survivors.len() {
                return Err(Interruption::Changed);
            }
            let last = log_id_from_pb(&request.last.unwrap_or_default());
            let id = match request.id {
                0 => self.seams().rng.next_u64(),
                id => id,
            };
            self.consensus().take_over(id, last, &others).await
        };
        let done = timeout_at(self.consensus().deadline(), Box::pin(attempt)).await;
        done.unwrap_or(Err(Interruption::Timeout))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_voter_is_an_obstacle_until_it_is_upgraded() {
        let state = State::new(Mode::Manual);
        let plan = Plan {
            lost: vec![Voter {
                id: 2,
                name: "m2".into(),
                region: None,
            }],
            ..Plan::default()
        };
        for (log, expected) in [
            (None, Some(Obstacle::EarlierRelease)),
            (Some(Default::default()), None),
        ] {
            state.record_release(&DescribeReply {
                member_id: 2,
                log,
                ..DescribeReply::default()
            });
            assert_eq!(state.known_obstacle(&plan), expected);
        }
    }
}
