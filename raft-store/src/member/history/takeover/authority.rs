//! Makes sure that only one site takes over: the one whose grant the shared backup target has.

use std::collections::BTreeSet;
use std::time::Duration;

use seams::lock;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::plan::term_and_index;
use super::{Obstacle, Plan, TakeoverError};
use crate::consensus::takeover::Interruption;
use crate::epoch::{Claim, Denial, Grant, Log, Step};
use crate::member::Member;
use crate::member::history::epochs::committed;
use crate::member::history::target::TargetError;
use crate::pb::peer::LogSummary;

/// How long an operator's takeover waits for its grant.
const VOUCHED_TIMEOUT: Duration = Duration::from_secs(3);
/// The creates of one claim. Each but the last has lost to another entry.
const APPENDS_MAX: usize = 4;

/// The authority that grants a takeover.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Mode {
    /// The shared backup target, for the first site that asks.
    Arbiter,
    /// An operator.
    #[default]
    #[serde(other)]
    Manual,
}

impl From<TargetError> for TakeoverError {
    fn from(error: TargetError) -> Self {
        Self::Unconfirmed(error.to_string())
    }
}

impl From<Denial> for TakeoverError {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Superseded => Self::MayLoseWrites(Obstacle::Superseded),
            other => Self::Unconfirmed(other.to_string()),
        }
    }
}

impl Member {
    /// Returns the ID for the takeover.
    pub(super) async fn authorize_takeover(
        &self,
        plan: &Plan,
        force: bool,
    ) -> Result<u64, TakeoverError> {
        let id = self.seams().rng.next_u64().max(1);
        let outcome = if force || self.config().takeover == Mode::Manual {
            // The grant still keeps the other site from taking over. Without it, the epoch is recorded later.
            let outcome = timeout(VOUCHED_TIMEOUT, self.claim(plan, id, true)).await;
            if outcome.is_err() {
                self.report_target(Some(&TargetError::Timeout));
            }
            match outcome {
                Ok(Err(TakeoverError::Unconfirmed(_))) | Err(_) => Ok(id),
                Ok(decided) => decided,
            }
        } else {
            self.claim(plan, id, false).await
        };
        if outcome == Err(Denial::Superseded.into()) {
            #[cfg(feature = "mutants")]
            if self.config().mutants.takeover_ignores_holder {
                return Ok(id);
            }
            *lock(&self.0.takeover.denied) = Some(plan.clone());
        }
        outcome
    }

    async fn claim(
        &self,
        plan: &Plan,
        id: u64,
        is_vouched_for: bool,
    ) -> Result<u64, TakeoverError> {
        let open = self.open_log()?;
        let candidate = self.log_of_candidate(plan).await?;
        let claim = Claim {
            id,
            grant: Grant {
                survivors: plan.survivors.iter().map(|voter| voter.id).collect(),
                after: plan.last,
            },
            takeovers: candidate.takeovers().to_vec(),
            arbiters: arbiters(&candidate),
            is_vouched_for,
        };
        for _ in 0..=APPENDS_MAX {
            let log = open.read().await?;
            let mut view = self.view_with(&candidate);
            view.learn_log(
                &log,
                self.checked_at(),
                self.quorum(),
                &committed(plan.candidate, &candidate),
            );
            let step = log.step(&view, &claim)?;
            // Before the create and after it, since a service may stop enforcing the condition.
            if !is_vouched_for {
                open.probe().await?;
            }
            match step {
                Step::Granted(id) => return Ok(id),
                Step::Append(epoch) => open.append(&log, epoch).await?,
            }
        }
        Err(TakeoverError::Unconfirmed(
            "the backup target does not return the grant that it has accepted".to_owned(),
        ))
    }

    /// Fails if that log has changed since the plan.
    async fn log_of_candidate(&self, plan: &Plan) -> Result<LogSummary, TakeoverError> {
        let log = if plan.candidate == self.id() {
            Some(self.consensus().log_summary())
        } else {
            let mut replies = self.describe_all(&[plan.candidate].into()).await;
            replies.remove(&plan.candidate).and_then(|reply| reply.log)
        };
        let current = log.filter(|log| term_and_index(log.last) == plan.last);
        current.ok_or_else(|| TakeoverError::Interrupted(Interruption::Changed.to_string()))
    }

    /// While there is a leader: publishes which log this member would ask, and reports whether that would decide.
    pub(in crate::member::history) async fn prepare_takeover(&self, log: Result<Log, TargetError>) {
        if self.config().takeover == Mode::Arbiter {
            self.report_takeover(self.check_arbiter(log).await);
        }
    }

    async fn check_arbiter(&self, log: Result<Log, TargetError>) -> Result<(), TakeoverError> {
        let log = log?;
        self.open_log()?.probe().await?;
        if lock(&self.0.takeover.arbiter).replace(log.id()) != Some(log.id()) {
            // Publication is repeated every few seconds, and the check below shows if it is missing.
            let _ = self.publish().await;
        }
        let arbiters = arbiters(&self.consensus().log_summary());
        Ok(log.check_arbiter(&self.epoch(), &arbiters)?)
    }

    /// The value for [`crate::consensus::types::Node::arbiter`]; `None` while it is not known.
    pub(in crate::member) fn own_arbiter(&self) -> Option<u64> {
        *lock(&self.0.takeover.arbiter)
    }
}

/// Two sites share at least one of the two memberships, so they cannot both find their own log in all of these.
fn arbiters(log: &LogSummary) -> BTreeSet<u64> {
    let memberships = log
        .committed_membership
        .iter()
        .chain(&log.newest_membership);
    memberships
        .flat_map(|one| one.arbiters.iter().copied())
        .collect()
}
