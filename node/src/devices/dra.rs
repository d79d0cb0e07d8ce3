//! Dynamic Resource Allocation (DRA): drivers prepare the ResourceClaims of pods, and name the CDI
//! devices for their containers.
//!
//! - `references`: the claims that a pod and its containers name.
//! - `state`: the claims in use and their transitions; `store`: its checkpoint.
//! - `operations`: preparing and unpreparing a pod's claims, under `locks`.
//! - `drivers`: registration and calls; `responses`: validation of their results.
//! - `health`: device health; `health_watch`: the streams that report it.
//! - `slices`: deletion of the ResourceSlices of absent drivers.

mod drivers;
mod error;
mod health;
mod health_watch;
mod locks;
mod operations;
mod references;
mod responses;
mod slices;
mod state;
mod store;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use client::View;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceStatus};
use node_base::context::Context;
use node_base::spec::PodExt;
use seams::metrics::{labels, write_values};
use seams::{Duty, lock};

use self::drivers::Drivers;
use self::error::Error;
use self::health::Health;
use self::locks::Locks;
use self::state::Device;
use self::store::Store;
use super::pod_resources::proto::{CdiDevice, ClaimResource, ContainerResources, DynamicResource};
use super::{Edits, Failure, Provider};
use crate::plugins::Handler;

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from lib/grpc-socket/proto/"
)]
mod proto {
    pub mod v1 {
        tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1");
    }
    pub mod v1beta1 {
        tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1beta1");
    }
    pub mod health {
        tonic::include_proto!("v1alpha1");
    }
}

/// The node's ResourceClaims and DRA drivers. Clones share them.
#[derive(Clone)]
pub(crate) struct Dra {
    ctx: Context,
    boot_id: String,
    drivers: Drivers,
    store: Arc<Store>,
    health: Arc<Mutex<Health>>,
    /// By pod UID: one operation at a time.
    pod_locks: Locks<String>,
    /// By driver and claim UID: pods that share a claim prepare it once.
    claim_locks: Locks<(String, String)>,
}

impl Dra {
    /// Loads the checkpoint. If it is unreadable, only pods with claims are affected.
    pub(crate) async fn start(ctx: &Context, boot_id: &str) -> Self {
        let dra = Self {
            ctx: ctx.clone(),
            boot_id: boot_id.into(),
            drivers: Drivers::new(ctx),
            store: Arc::new(Store::new(ctx)),
            health: Arc::default(),
            pod_locks: Locks::default(),
            claim_locks: Locks::default(),
        };
        if dra.store.load().await.is_err() {
            let store = dra.store.clone();
            ctx.keep(
                super::CHECKPOINT.of("ResourceClaims"),
                |evidence| async move {
                    while evidence.attempt(store.load()).await.is_err() {
                        tokio::time::sleep(super::CHECKPOINT_RETRY).await;
                    }
                },
            );
        }
        let health = health_watch::run(ctx.clone(), dra.drivers.clone(), dra.health.clone());
        // A failed stream makes only its driver's devices `Unknown`.
        let duty = Duty::new("device-health", "follow the health of DRA devices");
        ctx.keep(duty, |evidence| evidence.each_poll(health));
        ctx.keep(slices::DUTY, |evidence| {
            slices::run(ctx.clone(), dra.drivers.clone(), slices::GRACE, evidence)
        });
        dra
    }

    /// The handler of plugins of the type `DRAPlugin`.
    pub(crate) fn handler(&self) -> Arc<dyn Handler> {
        Arc::new(self.drivers.clone())
    }

    /// Whether a driver may have something prepared for the pod.
    pub(crate) fn holds_claims(&self, pod: &Pod) -> bool {
        // In this order: an operation saves its claims before it unlocks.
        self.pod_locks.is_locked(&pod.uid().to_string())
            || match self.store.current() {
                Some(state) => state.claims_of(pod.uid()).next().is_some(),
                None => references::has_claims(pod),
            }
    }

    /// Takes a stopped pod off its claims, and unprepares those that no other pod uses.
    pub(crate) async fn unprepare(&self, uid: &str) -> Result<(), Failure> {
        let result = operations::timed("UnprepareResources", self.unprepare_pod(uid)).await;
        result.map_err(|error| {
            let message = format!("Failed to unprepare dynamic resources: {error}");
            Failure::new("FailedUnprepareDynamicResources", message)
        })
    }

    /// Appends the gauge of prepared claims.
    pub(crate) fn write_metrics(&self, out: &mut String) {
        let Some(state) = self.store.current() else {
            return;
        };
        let counts = state.in_use(&self.boot_id).into_iter();
        write_values(
            out,
            "dra_resource_claims_in_use",
            "Prepared ResourceClaims, by driver and for <any> driver.",
            counts.map(|(driver, count)| (labels(&["driver_name"], &[driver]), f64::from(count))),
        );
    }

    fn cdi_names(&self, pod: &Pod, container: &Container) -> Result<Vec<String>, Error> {
        let (state, mut names) = (self.store.current().unwrap_or_default(), Vec::new());
        for usage in references::of_container(pod, container)? {
            let claim = state.find(pod.uid(), usage.claim);
            let claim = claim.filter(|claim| claim.is_prepared(&self.boot_id));
            let claim = claim.ok_or_else(|| Error::NotPrepared(usage.claim.into()))?;
            for (_, device) in claim.devices(usage.request) {
                names.extend(device.cdi_names.iter().cloned());
            }
        }
        Ok(names)
    }
}

#[async_trait]
impl Provider for Dra {
    async fn prepare(&self, pod: &Arc<Pod>) -> Result<(), Failure> {
        if !references::has_claims(pod) {
            return Ok(());
        }
        let result = operations::timed("PrepareResources", self.prepare_pod(pod)).await;
        result.map_err(|error| {
            let message = format!("Failed to prepare dynamic resources: {error}");
            Failure::new("FailedPrepareDynamicResources", message)
        })
    }

    async fn edit(&self, pod: &Pod, container: &Container, to: &mut Edits) -> Result<(), Failure> {
        let names = self.cdi_names(pod, container);
        let names = names.map_err(|error| Failure::new("CreateContainerConfigError", error))?;
        to.cdi_devices.extend(names);
        Ok(())
    }

    /// Claims have a step of their own, [`Dra::unprepare`], on which the terminal phase depends.
    async fn release(&self, _: &str) -> Result<(), Failure> {
        Ok(())
    }

    async fn pod_uids(&self) -> Vec<String> {
        // The next sweep tries an unreadable checkpoint again.
        self.store.load().await.unwrap_or_default().pod_uids()
    }

    fn health(&self, pod: &Pod, name: &str) -> Vec<ResourceStatus> {
        let mut containers = pod
            .init_containers()
            .iter()
            .chain(&pod.pod_spec().containers);
        let (Some(container), Some(state)) = (
            containers.find(|one| one.name == name),
            self.store.current(),
        ) else {
            return Vec::new();
        };
        let usages = references::of_container(pod, container).unwrap_or_default();
        let statuses = usages.into_iter().filter_map(|usage| {
            let devices = state.find(pod.uid(), usage.claim)?.devices(usage.request);
            lock(&self.health).status(usage.status_name?, devices)
        });
        statuses.collect()
    }

    async fn assigned(
        &self,
        pod: &Pod,
        container: &Container,
        to: &mut ContainerResources,
    ) -> Result<(), Failure> {
        // A claim that has no name yet holds nothing.
        let mut usages = references::of_container(pod, container).unwrap_or_default();
        usages.sort_by_key(|usage| usage.claim);
        usages.dedup_by_key(|usage| usage.claim);
        for usage in usages {
            let state = self.store.load().await;
            let state = state.map_err(|error| Failure::new("UnreadableCheckpoint", error))?;
            if let Some(claim) = state.find(pod.uid(), usage.claim) {
                to.dynamic_resources.push(DynamicResource {
                    claim_name: claim.name.clone(),
                    claim_namespace: claim.namespace.clone(),
                    claim_resources: claim
                        .devices(None)
                        .into_iter()
                        .map(claim_resource)
                        .collect(),
                });
            }
        }
        Ok(())
    }
}

fn claim_resource((driver, device): (&str, &Device)) -> ClaimResource {
    let names = device.cdi_names.iter().cloned();
    ClaimResource {
        cdi_devices: names.map(|name| CdiDevice { name }).collect(),
        driver_name: driver.into(),
        pool_name: device.pool.clone(),
        device_name: device.name.clone(),
        share_id: device.share_id.clone(),
    }
}
