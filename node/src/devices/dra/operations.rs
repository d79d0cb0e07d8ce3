//! Prepares and unprepares the claims of one pod. Its worker retries a failed operation.
//!
//! Drivers are called side by side, and each result is saved as it arrives. An operation that has
//! begun to write outlives its caller, so an unprepare call never overtakes a prepare call.

use std::collections::BTreeSet;

use client::View;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::Api;
use node_base::metrics::DRA_OPERATIONS;
use tokio::time::{Instant, timeout};

use super::drivers::{CALL_TIMEOUT, PREPARE, UNPREPARE};
use super::error::{Error, Fault};
use super::state::{Claim, Prepared, State};
use super::{Dra, references};
use crate::volumes::requests::fetch;

impl Dra {
    pub(super) async fn prepare_pod(&self, pod: &Pod) -> Result<(), Error> {
        let state = self.store.load().await?;
        let saved: Vec<&Claim> = state.claims_of(pod.uid()).collect();
        // After a restart of the agent, neither the API nor the drivers are needed.
        if !saved.is_empty() && saved.iter().all(|one| one.is_prepared(&self.boot_id)) {
            return Ok(());
        }
        let claims = self.fetch_claims(pod).await?;
        // Nothing is saved while a driver is absent, so that the pod can be deleted without it.
        let mut planned = State::clone(&*self.store.load().await?);
        planned.join(pod.uid(), &claims)?;
        for driver in planned.to_prepare(pod.uid(), &self.boot_id).into_keys() {
            self.drivers.client(&driver).await?;
        }
        let operation = self.clone().join_and_prepare(pod.uid().into(), claims);
        self.run_to_end(pod.uid(), operation.boxed()).await
    }

    pub(super) async fn unprepare_pod(&self, pod: &str) -> Result<(), Error> {
        let operation = self.clone().leave_and_unprepare(pod.into());
        self.run_to_end(pod, operation.boxed()).await
    }

    async fn fetch_claims(&self, pod: &Pod) -> Result<Vec<Claim>, Error> {
        let api = Api::<ResourceClaim>::namespaced(self.ctx.client.clone(), pod.namespace());
        let mut claims = Vec::new();
        for reference in references::of_pod(pod)? {
            let what = format!("ResourceClaim {}", reference.name);
            let claim = fetch(&self.ctx, &what, || api.get(reference.name)).await;
            claims.push(reference.verify(pod, claim.map_err(Error::Fetch)?)?);
        }
        Ok(claims)
    }

    /// Waits for the pod's previous operation, whose calls have deadlines. A panic is an error.
    async fn run_to_end(
        &self,
        pod: &str,
        operation: BoxFuture<'static, Result<(), Error>>,
    ) -> Result<(), Error> {
        let guard = self.pod_locks.lock([pod.to_string()].into()).await;
        let stop = self.ctx.tasks.token();
        let task = self.ctx.tasks.spawn("DRA operation", async move {
            let _guard = guard;
            stop.run_until_cancelled(operation).await
        });
        task.await.ok().flatten().ok_or(Error::Interrupted)?
    }

    async fn join_and_prepare(self, pod: String, claims: Vec<Claim>) -> Result<(), Error> {
        let uid = pod.clone();
        self.store
            .update(move |state| state.join(&uid, &claims))
            .await??;
        let batches = self.store.load().await?.to_prepare(&pod, &self.boot_id);
        let calls = batches
            .into_iter()
            .map(|(driver, claims)| self.prepare_batch(&pod, driver, claims));
        join_all(calls).await.into_iter().collect()
    }

    async fn prepare_batch(
        &self,
        pod: &str,
        driver: String,
        claims: Vec<Claim>,
    ) -> Result<(), Error> {
        let keys: BTreeSet<_> = claims
            .into_iter()
            .map(|one| (driver.clone(), one.uid))
            .collect();
        let Ok(_guard) = timeout(CALL_TIMEOUT, self.claim_locks.lock(keys)).await else {
            return outcome(PREPARE, driver, Some(Fault::Busy));
        };
        // Another pod may have prepared them meanwhile.
        let mut batches = self.store.load().await?.to_prepare(pod, &self.boot_id);
        let Some(claims) = batches.remove(&driver) else {
            return Ok(());
        };
        let results = self.drivers.client(&driver).await?.prepare(&claims).await;
        let boot_id = self.boot_id.clone();
        let save = move |state: &mut State| {
            for (uid, devices) in results.done {
                let boot_id = boot_id.clone();
                state.prepared(&uid, &driver, Prepared { boot_id, devices });
            }
            outcome(PREPARE, driver, results.fault)
        };
        self.store.update(save).await?
    }

    async fn leave_and_unprepare(self, pod: String) -> Result<(), Error> {
        let batches = self.store.update(move |state| state.leave(&pod)).await?;
        let calls = batches
            .into_iter()
            .map(|(driver, claims)| self.unprepare_batch(driver, claims));
        join_all(calls).await.into_iter().collect()
    }

    /// Needs no lock on the claims: they have no other pod, and none can join.
    async fn unprepare_batch(&self, driver: String, claims: Vec<Claim>) -> Result<(), Error> {
        let results = self.drivers.client(&driver).await?.unprepare(&claims).await;
        let save = move |state: &mut State| {
            for (uid, ()) in results.done {
                state.unprepared(&uid, &driver);
            }
            outcome(UNPREPARE, driver, results.fault)
        };
        self.store.update(save).await?
    }
}

/// Records the duration of an operation.
pub(super) async fn timed(
    name: &str,
    operation: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let started = Instant::now();
    let result = operation.await;
    let histogram = DRA_OPERATIONS.of(&[result.is_err().to_string().as_str(), name]);
    histogram.observe(started.elapsed().as_secs_f64());
    result
}

fn outcome(method: &'static str, driver: String, fault: Option<Fault>) -> Result<(), Error> {
    match fault {
        Some(fault) => Err(Error::Driver {
            method,
            driver,
            fault,
        }),
        None => Ok(()),
    }
}
