//! Renews the node's Lease, four times per lease duration.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::PostParams;
use node_base::context::Context;
use seams::{Duty, Evidence};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{REQUEST_TIMEOUT, Registration, backoff, changed};
use crate::node_objects::{LEASE_NAMESPACE, lease};

const RENEWALS_PER_DURATION: u32 = 4;
/// For the attempt after a success. With slack, pings find a silent master only after the default `fencing-delay` has passed.
const FIRST_TIMEOUT: Duration = Duration::from_secs(6);
pub(super) const DUTY: Duty = Duty::new("node-lease", "renew the node lease").quiet();
const IDENTITY: Duty = Duty::new("node-identity", "be the only agent of this Node")
    .tolerance(Duration::ZERO)
    .remedy("stop the other agent: a copy of a machine must join under a name of its own");
/// Of the last eight renewals. Nothing else writes the Lease, but a restore or a restart explains one conflict.
const CONFLICTS_MAX: u32 = 2;

/// During an outage the node controller may mark the node unknown, and the watch that would show
/// it may be backing off. So for one lease duration after a failure, each renewal notifies `verify`.
pub(super) async fn run(
    ctx: Context,
    mut registration: watch::Receiver<Option<Registration>>,
    verify: Arc<Notify>,
    evidence: Evidence,
) {
    let leases = Api::namespaced(ctx.client.clone(), LEASE_NAMESPACE);
    let interval = ctx.config.lease_duration / RENEWALS_PER_DURATION;
    let (mut version, mut backoff, mut verifications) = (None, backoff(), 0);
    let (identity, mut conflicts) = (ctx.tasks.declare(IDENTITY), 0_u8);
    identity.succeeded();
    loop {
        let Some(node) = registration.borrow_and_update().clone() else {
            if timeout(REQUEST_TIMEOUT, changed(&mut registration))
                .await
                .is_err()
            {
                evidence.failed("the Node is not registered");
            }
            continue;
        };
        let knows_version = version.is_some();
        let limit = if knows_version {
            FIRST_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let renewed = timeout(limit, renew(&ctx, &leases, &node.uid, version.take())).await;
        let renewed = renewed.unwrap_or_else(|late| Err(kube::Error::Service(late.into())));
        let is_conflict = renewed.as_ref().is_err_and(client::errors::is_conflict);
        if knows_version && (is_conflict || renewed.is_ok()) {
            conflicts = (conflicts << 1) | u8::from(is_conflict);
            match conflicts.count_ones() > CONFLICTS_MAX {
                true => identity.failed("another one renews its Lease too"),
                false => identity.succeeded(),
            }
        }
        // The masters have responded, and a failure would hold back the node's findings.
        if !(knows_version && is_conflict) {
            evidence.record(&renewed);
        }
        let pause = match renewed {
            Ok(lease) => {
                version = lease.metadata.resource_version;
                backoff.reset();
                if verifications > 0 {
                    verifications -= 1;
                    verify.notify_one();
                }
                // Jitter adds up to a half, and spreads the nodes of a cluster over the interval.
                ctx.seams.rng.jitter(interval * 4 / 5)
            }
            Err(_) => {
                verifications = RENEWALS_PER_DURATION;
                backoff.next(&*ctx.seams.rng)
            }
        };
        tokio::select! {
            () = sleep(pause) => {}
            () = changed(&mut registration) => {}
        }
    }
}

/// `version` is the resourceVersion of the last renewal; without it the Lease is read first.
async fn renew(
    ctx: &Context,
    leases: &Api<Lease>,
    node_uid: &str,
    mut version: Option<String>,
) -> kube::Result<Lease> {
    let (name, options) = (&ctx.config.name, PostParams::default());
    if version.is_none() {
        let existing = leases.get_opt(name).await?;
        version = existing.and_then(|lease| lease.metadata.resource_version);
    }
    let renewed = lease(
        name,
        node_uid,
        ctx.config.lease_duration,
        version,
        ctx.now(),
    );
    match renewed.metadata.resource_version {
        Some(_) => leases.replace(name, &options, &renewed).await,
        None => leases.create(&options, &renewed).await,
    }
}
