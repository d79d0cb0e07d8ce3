//! Makes sure that only one site takes over.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::try_join_all;
use seams::{error_chain, lock};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::plan::term_and_index;
use super::{Obstacle, Plan, TakeoverError};
use crate::member::Member;

/// The deadline of one call to an authority.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a forced takeover waits for its grant.
const FORCED_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time without a quorum, people may have forced a takeover at the other site before it went off.
const QUORUM_AGE_MAX: Duration = Duration::from_secs(300);

/// Why an authority gave no answer.
pub type AuthorityError = Box<dyn std::error::Error + Send + Sync>;

/// Write-once registers that both sites share. Keys are relative paths; keys and values are short ASCII.
#[async_trait]
pub trait Arbiter: Send + Sync {
    /// Atomically sets `key` unless it is set, and returns the value that it then has.
    async fn claim(&self, key: &str, value: &str) -> Result<String, AuthorityError>;
    /// The value of `key`.
    async fn get(&self, key: &str) -> Result<Option<String>, AuthorityError>;
}

/// The power states of the members' machines.
#[async_trait]
pub trait PowerStates: Send + Sync {
    /// Whether the machine of the member `name` is confirmed to be off now. An unknown machine is an error.
    async fn is_off(&self, name: &str) -> Result<bool, AuthorityError>;
}

/// What allows a takeover.
#[derive(Clone)]
pub enum Authority {
    /// The first site that asks gets it.
    Arbiter(Arc<dyn Arbiter>),
    /// The machines of the other site are off.
    Provider(Arc<dyn PowerStates>),
}

/// The kind of a member's [`Authority`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Mode {
    /// It has none.
    #[default]
    Manual,
    /// [`Authority::Arbiter`].
    Arbiter,
    /// [`Authority::Provider`].
    Provider,
}

impl Authority {
    pub(super) fn mode(&self) -> Mode {
        match self {
            Self::Arbiter(_) => Mode::Arbiter,
            Self::Provider(_) => Mode::Provider,
        }
    }
}

impl Member {
    pub(super) async fn authorize_takeover(
        &self,
        plan: &Plan,
        force: bool,
    ) -> Result<(), TakeoverError> {
        match (&self.0.takeover.authority, force) {
            (None, _) | (Some(Authority::Provider(_)), true) => Ok(()),
            (Some(Authority::Provider(provider)), false) => {
                self.confirm_off(&**provider, plan).await
            }
            (Some(Authority::Arbiter(arbiter)), false) => {
                let voters = plan.survivors.iter().chain(&plan.lost);
                try_join_all(
                    voters.map(|voter| self.check_registered(&**arbiter, voter.id, &voter.name)),
                )
                .await?;
                self.claim_grants(&**arbiter, plan).await
            }
            // The grant still keeps the other site from taking over by itself.
            (Some(Authority::Arbiter(arbiter)), true) => {
                match timeout(FORCED_TIMEOUT, self.claim_grants(&**arbiter, plan)).await {
                    Ok(Err(TakeoverError::Unconfirmed(_))) | Err(_) => {
                        *lock(&self.0.takeover.ungranted) = Some(plan.clone());
                        Ok(())
                    }
                    Ok(decided) => decided,
                }
            }
        }
    }

    /// While there is a quorum: prepares for a takeover, and fails if the authority would prevent one.
    pub(super) async fn prepare_takeover(
        &self,
        authority: &Authority,
    ) -> Result<(), TakeoverError> {
        let mut voters = self.members_now();
        voters.retain(|member| !member.is_learner && member.id != self.id());
        match authority {
            Authority::Provider(provider) => {
                try_join_all(
                    voters
                        .iter()
                        .map(|voter| call(PROVIDER, provider.is_off(&voter.name))),
                )
                .await?;
            }
            Authority::Arbiter(arbiter) => {
                self.claim_late(&**arbiter).await?;
                call(
                    ARBITER,
                    arbiter.claim(&self.registration_key(self.id()), "registered"),
                )
                .await?;
                self.void_unused_grant(&**arbiter).await?;
                try_join_all(
                    voters
                        .iter()
                        .map(|voter| self.check_registered(&**arbiter, voter.id, &voter.name)),
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn confirm_off(
        &self,
        provider: &dyn PowerStates,
        plan: &Plan,
    ) -> Result<(), TakeoverError> {
        if lock(&self.0.takeover.quorum_at).is_none_or(|at| at.elapsed() > QUORUM_AGE_MAX) {
            return Err(TakeoverError::Unconfirmed(
                "this master has had no quorum since its start or for five minutes, so the other site may have taken over meanwhile".to_owned(),
            ));
        }
        let states = try_join_all(
            plan.lost
                .iter()
                .map(|voter| call(PROVIDER, provider.is_off(&voter.name))),
        )
        .await?;
        match plan.lost.iter().zip(states).find(|(_, is_off)| !is_off) {
            Some((voter, _)) => Err(TakeoverError::Unconfirmed(format!(
                "{PROVIDER} does not report {} as off",
                voter.name
            ))),
            None => Ok(()),
        }
    }

    async fn check_registered(
        &self,
        arbiter: &dyn Arbiter,
        id: u64,
        name: &str,
    ) -> Result<(), TakeoverError> {
        let registration = call(ARBITER, arbiter.get(&self.registration_key(id))).await?;
        registration.map(drop).ok_or_else(|| {
            TakeoverError::Unconfirmed(format!(
                "{name} is not registered at {ARBITER}: all voters must use the same one"
            ))
        })
    }

    /// Both sites claim in the same order, so one of them gets all that it needs.
    async fn claim_grants(&self, arbiter: &dyn Arbiter, plan: &Plan) -> Result<(), TakeoverError> {
        let ids: Vec<String> = plan
            .survivors
            .iter()
            .map(|voter| format!("{:016x}", voter.id))
            .collect();
        let site = ids.join(",");
        for membership in &plan.memberships {
            let is_granted =
                call(ARBITER, arbiter.claim(&self.grant_key(*membership), &site)).await? == site;
            #[cfg(feature = "mutants")]
            let is_granted = is_granted || self.config().mutants.takeover_ignores_holder;
            if !is_granted {
                *lock(&self.0.takeover.denied) = Some(plan.clone());
                return Err(TakeoverError::MayLoseWrites(Obstacle::Superseded));
            }
        }
        Ok(())
    }

    /// Claims the grants of a takeover that was forced while the arbiter was down.
    async fn claim_late(&self, arbiter: &dyn Arbiter) -> Result<(), TakeoverError> {
        let ungranted = &self.0.takeover.ungranted;
        let Some(plan) = lock(ungranted).clone() else {
            return Ok(());
        };
        let outcome = self.claim_grants(arbiter, &plan).await;
        if !matches!(outcome, Err(TakeoverError::Unconfirmed(_))) {
            *lock(ungranted) = None;
        }
        outcome
    }

    /// A grant for the current membership would keep the other site from ever taking over. The leader writes that
    /// membership again, which needs both sites.
    async fn void_unused_grant(&self, arbiter: &dyn Arbiter) -> Result<(), TakeoverError> {
        let current = self
            .consensus()
            .log_summary()
            .newest_membership
            .unwrap_or_default();
        if !self.is_leader()
            || call(
                ARBITER,
                arbiter.get(&self.grant_key(term_and_index(current.id))),
            )
            .await?
            .is_none()
        {
            return Ok(());
        }
        let _gate = self.0.membership_gate.lock().await;
        let rewritten = self.leave_joint().await;
        rewritten.map_err(|error| {
            TakeoverError::Unconfirmed(format!("cannot void an unused grant: {error}"))
        })
    }

    fn registration_key(&self, member: u64) -> String {
        format!("{:016x}/member-{member:016x}", self.cluster_id())
    }

    fn grant_key(&self, (term, index): (u64, u64)) -> String {
        format!("{:016x}/grant-{term}-{index}", self.cluster_id())
    }
}

const ARBITER: &str = "the arbiter";
const PROVIDER: &str = "the machine provider";

async fn call<T>(
    name: &str,
    call: impl Future<Output = Result<T, AuthorityError>>,
) -> Result<T, TakeoverError> {
    match timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(TakeoverError::Unconfirmed(format!(
            "{name} failed: {}",
            error_chain(&*error)
        ))),
        Err(_) => Err(TakeoverError::Unconfirmed(format!(
            "{name} did not respond"
        ))),
    }
}
