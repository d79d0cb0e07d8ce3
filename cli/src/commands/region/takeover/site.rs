//! Chooses the member that plans a takeover, without waiting for the lost site's endpoints.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use raft_store::member::TopologyMember;
use raft_store::member::history::takeover::Plan;
use raft_store::remote::RemoteStore;
use tokio::time::sleep;

use super::text::refusal;
use crate::base::output::chain;

/// How long other endpoints may take after the first. It passes during the plan's probe, which has the same limit.
const RESPONSE_WINDOW: Duration = Duration::from_secs(1);

struct Responder {
    store: RemoteStore,
    /// As it sees itself.
    member: TopologyMember,
}

/// A member of the surviving site, and its plan.
pub(super) async fn plan(all: &RemoteStore, region: Option<&str>) -> Result<(RemoteStore, Plan)> {
    let mut responses: FuturesUnordered<_> = (0..all.endpoints().len())
        .map(|index| identify(all, index))
        .collect();
    let chosen = choose(&mut responses, region).await?;
    if region.is_some() {
        responses.clear();
    }
    let others = responses
        .take_until(sleep(RESPONSE_WINDOW))
        .collect::<Vec<_>>();
    let (plan, others) = tokio::join!(chosen.store.plan_takeover(), others);
    let plan = plan.context("cannot plan the takeover")?.map_err(refusal)?;
    let survives = |id: &str| {
        plan.survivors
            .iter()
            .any(|voter| format!("{:016x}", voter.id) == id)
    };
    let mut others = others.into_iter().flatten().map(|other| other.member);
    if let Some(other) = others.find(|other| other.voter && !survives(&other.id)) {
        bail!(
            "both sites respond, at {} and {}: choose one with --region, or pass only its --endpoints",
            describe(&chosen.member),
            describe(&other)
        );
    }
    Ok((chosen.store, plan))
}

async fn identify(all: &RemoteStore, index: usize) -> Result<Responder> {
    let store = all.at(index);
    let endpoint = &all.endpoints()[index];
    let topology = match store.takeover_topology().await {
        Err(raft_store::Error::Remote { code, .. })
            if code == tonic::Code::Unimplemented as i32 =>
        {
            bail!("{endpoint} runs a release without takeovers: see `trireme recover`")
        }
        result => result.with_context(|| endpoint.clone())?,
    };
    let member = topology
        .members
        .iter()
        .find(|member| member.id == topology.id)
        .cloned();
    let member = member.with_context(|| format!("{endpoint} is not a member yet"))?;
    Ok(Responder { store, member })
}

/// The first voter of the region. Failing that a learner, since a displaced member may be all that is left.
async fn choose(
    responses: &mut (impl Stream<Item = Result<Responder>> + Unpin),
    region: Option<&str>,
) -> Result<Responder> {
    let mut learner = None;
    let mut problems = Vec::new();
    while let Some(response) = responses.next().await {
        match response {
            Ok(one) if region.is_some() && one.member.placement.region.as_deref() != region => {
                problems.push(format!("{} does not match --region", describe(&one.member)));
            }
            Ok(one) if one.member.voter => return Ok(one),
            Ok(one) => learner = Some(one),
            Err(error) => problems.push(chain(&error)),
        }
    }
    learner.ok_or_else(|| anyhow!("no member can plan the takeover: {}", problems.join("; ")))
}

fn describe(member: &TopologyMember) -> String {
    super::text::member(&member.name, member.placement.region.as_deref())
}
