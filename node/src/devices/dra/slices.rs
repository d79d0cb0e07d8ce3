//! Deletes the node's ResourceSlices of a driver that has been absent for a while, so that no pods
//! are scheduled for devices that nobody can prepare. A returning driver publishes them again.
//!
//! The kubelet also deletes all slices when it starts. Here a driver gets the usual time to
//! register, so a restart of the agent does not disturb scheduling.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::FusedFuture;
use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use node_base::context::Context;
use seams::{Backoff, Duty, Evidence};
use tokio::time::{Instant, sleep, sleep_until};

use super::drivers::Drivers;
use crate::volumes::requests::fetch;

/// Upstream's allowance for replacing a driver's pod.
pub(super) const GRACE: Duration = Duration::from_secs(30);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// A cluster need not serve ResourceSlices.
pub(super) const DUTY: Duty = Duty::new(
    "resource-slices",
    "delete the ResourceSlices of absent drivers",
)
.optional();

/// The drivers that may have slices, with the time of their deletion unless they are connected.
#[derive(Default)]
struct Schedule {
    due: BTreeMap<String, Option<Instant>>,
    /// Whether each registered driver was connected at the last observation.
    registered: BTreeMap<String, bool>,
}

impl Schedule {
    /// A driver that has just become absent is due at `deadline`.
    fn observe(&mut self, registered: BTreeMap<String, bool>, deadline: Instant) {
        for name in registered.keys().chain(self.registered.keys()) {
            if registered.get(name) != self.registered.get(name) {
                self.due.entry(name.clone()).or_default();
            }
        }
        for (name, due) in &mut self.due {
            let is_absent = registered.get(name) != Some(&true);
            *due = is_absent.then_some(due.unwrap_or(deadline));
        }
        self.registered = registered;
    }

    fn next(&self) -> Option<(Instant, String)> {
        let entries = self.due.iter();
        entries
            .filter_map(|(name, due)| Some(((*due)?, name.clone())))
            .min()
    }
}

pub(super) async fn run(ctx: Context, drivers: Drivers, grace: Duration, evidence: Evidence) {
    let api = Api::<ResourceSlice>::all(ctx.client.clone());
    let (mut schedule, mut backoff, mut changes) = (Schedule::default(), RETRY, drivers.changes());
    let mut listed = pin!(publishers(&ctx, &api, &evidence).fuse());
    loop {
        let registered = drivers
            .all()
            .into_iter()
            .map(|(name, client)| (name, client.is_some()));
        schedule.observe(registered.collect(), Instant::now() + grace);
        let next = schedule.next();
        if next.is_none() && listed.is_terminated() {
            evidence.succeeded();
        }
        let due = async move {
            let (at, driver) = next?;
            sleep_until(at).await;
            Some(driver)
        };
        tokio::select! {
            biased;
            Ok(()) = changes.changed() => {}
            names = &mut listed => for name in names {
                schedule.due.entry(name).or_default();
            },
            Some(driver) = due => if delete(&ctx, &api, &driver, &evidence).await {
                schedule.due.remove(&driver);
                backoff.reset();
            } else {
                let retry_at = Instant::now() + backoff.next(&*ctx.seams.rng);
                schedule.due.insert(driver, Some(retry_at));
            },
        }
    }
}

/// The drivers that have slices on this node. Waits for the API server.
async fn publishers(
    ctx: &Context,
    api: &Api<ResourceSlice>,
    evidence: &Evidence,
) -> BTreeSet<String> {
    let own = ListParams::default().fields(&format!("spec.nodeName={}", ctx.config.name));
    let mut backoff = RETRY;
    loop {
        let list = || client::lenient::list(api, &own);
        if let Ok(slices) = evidence
            .attempt(fetch(ctx, "the node's ResourceSlices", list))
            .await
        {
            return slices.into_iter().map(|one| one.spec.driver).collect();
        }
        sleep(backoff.next(&*ctx.seams.rng)).await;
    }
}

/// Returns whether it succeeded.
async fn delete(
    ctx: &Context,
    api: &Api<ResourceSlice>,
    driver: &str,
    evidence: &Evidence,
) -> bool {
    let fields = format!("spec.nodeName={},spec.driver={driver}", ctx.config.name);
    let (params, selector) = (
        DeleteParams::default(),
        ListParams::default().fields(&fields),
    );
    let request = || api.delete_collection(&params, &selector);
    let result = fetch(ctx, "the driver's ResourceSlices", request).await;
    evidence.record(&result);
    match &result {
        Ok(_) => tracing::info!(driver, "deleted the ResourceSlices of an absent DRA driver"),
        Err(error) => tracing::warn!(driver, %error, "cannot delete ResourceSlices; retrying"),
    }
    result.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_absence_is_due() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        let at = |step: u32| start + GRACE * step;
        for (step, is_connected, due) in [
            (1, Some(false), Some(1)),
            (2, Some(true), None),
            (3, Some(false), Some(3)),
            (4, None, Some(3)),
            (5, Some(true), None),
            (6, None, Some(6)),
        ] {
            let registered = is_connected.map(|is| ("d".to_string(), is));
            schedule.observe(registered.into_iter().collect(), at(step));
            assert_eq!(schedule.next().map(|(due, _)| due), due.map(at), "{step}");
        }
    }
}
