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
        let limit = if version.is_some() {
            FIRST_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let renewed = timeout(limit, renew(&ctx, &leases, &node.uid, version.take())).await;
        let renewed = renewed.unwrap_or_else(|late| Err(kube::Error::Service(late.into())));
        evidence.record(&renewed);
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
