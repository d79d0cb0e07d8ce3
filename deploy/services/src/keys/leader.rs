//! The coordinator applies the ring's plan. Its work is idempotent and the ring is replaced by compare-and-swap, so
//! a second leader, or a new one after a crash, does no harm.

use std::time::Duration;

use anyhow::{Context, Result};
use client::errors::chain;
use deploy::keys::keyring::{Held, Keyring};
use deploy::keys::ring::{Kind, Phase, Plan, Ring};
use tokio::time::timeout;

use super::agent::{Live, Master};
use super::board::Board;
use super::{now, publish, rewrite, tokens};

/// An attempt that takes longer is repeated; it finds less to do.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(120);
/// The rings wait for a repair or a revocation no longer than this.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(30);

/// Ends the current phase if all masters have acknowledged it.
pub(super) async fn lead(master: &Master, live: &Live, board: &Board, ring: &Ring) -> Result<()> {
    let reports: Vec<_> = board
        .masters
        .iter()
        .map(|one| board.report(one.id))
        .collect();
    let kind = board.kind;
    // First, and without waiting for the other masters: a join secret can fetch the new keys.
    if kind == Kind::Authorities && ring.phase.is_retiring() {
        let api = live.client();
        let revoked = tokens::revoke_bootstrap_tokens(&api, ring.since);
        let revoked = timeout(REQUESTS_TIMEOUT, revoked).await;
        revoked.context("revoking the bootstrap tokens timed out")??;
    }
    let mut next = match ring.plan(&reports) {
        Plan::Wait => return Ok(()),
        Plan::Revert(next) => next,
        Plan::Generate(base) => {
            let now = now(&master.seams);
            base.with_key(master.files(move |local| local.generate(kind, now)).await?)
        }
        Plan::Advance(next) => {
            complete(master, live, board, ring).await?;
            next
        }
    };
    next.since = now(&master.seams);
    if board.replace(&master.member, &next).await? {
        let (keys, phase) = (kind.name(), next.phase);
        tracing::info!(
            keys,
            ?phase,
            refused = next.refused,
            "the rotation entered a new phase"
        );
    }
    Ok(())
}

/// Restores the nodes' bundle of an idle ring if it was changed or deleted, or is unsigned. Returns whether it is
/// intact. A failure is no problem of this master, which would hold up a retirement.
pub(super) async fn repair(master: &Master, live: &Live, ring: &Ring) -> bool {
    let attempt = async {
        let held = held(master).await?;
        publish::for_nodes(&live.client(), ring, &held).await
    };
    let repaired = timeout(REQUESTS_TIMEOUT, attempt).await;
    let Err(error) = repaired.context("the API did not respond").flatten() else {
        return true;
    };
    let error = chain(error.as_ref());
    tracing::warn!(error, "cannot repair the ConfigMap trireme-authorities");
    false
}

/// Gives a restored or recovered cluster the ring that this master's files stand for.
pub(super) async fn resume(master: &Master, live: &Live, board: &Board) -> Result<()> {
    let kind = board.kind;
    if let Some(ring) = master.files(move |local| local.resumed(kind)).await? {
        // The restored objects may be as old as the restored ring.
        if kind == Kind::Authorities {
            publish(master, live, &ring).await?;
        }
        board.replace(&master.member, &ring).await?;
    }
    Ok(())
}

/// The cluster-wide work of a phase.
async fn complete(master: &Master, live: &Live, board: &Board, ring: &Ring) -> Result<()> {
    match (board.kind, ring.phase) {
        (Kind::Secrets, Phase::Switch) => rewrite::rewrite(master, live, ring).await,
        (Kind::Secrets, Phase::Retire) => {
            // Again: a write with the previous key may have been in flight.
            rewrite::rewrite(master, live, ring).await?;
            rewrite::compact(master, board.revision).await
        }
        (Kind::Authorities, Phase::Trust | Phase::Switch | Phase::Drop) => {
            publish(master, live, ring).await
        }
        _ => Ok(()),
    }
}

async fn publish(master: &Master, live: &Live, ring: &Ring) -> Result<()> {
    let held = held(master).await?;
    let published = timeout(PUBLISH_TIMEOUT, publish::publish(live, ring, &held)).await;
    published.context("publishing the authorities timed out")?
}

async fn held(master: &Master) -> Result<Held> {
    master
        .files(|local| Keyring::load(local.pki(), Kind::Authorities))
        .await
}
