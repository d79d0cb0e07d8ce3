//! Devices before a pod is bound: allocations are written, claims reserved and, for extended
//! resources, made; then drivers may have something to prepare.

use std::time::Duration;

use client::{EventType, clock, errors};
use k8s_openapi::api::resource::v1::{
    AllocationResult, ResourceClaim, ResourceClaimConsumerReference, ResourceClaimStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Api;
use kube::api::PostParams;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{Binding, Progress, WRITE_TIMEOUT, Writer, explained};
use crate::devices::{allocation, extended, is_only_for, is_ready, is_reserved_for};
use crate::views::{Pod, name, namespace};

/// Keeps a claim from vanishing while it has devices.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// How often a claim that changes meanwhile is tried.
const CLAIM_TRIES: usize = 5;
/// Between looks at whether devices are ready.
const DEVICE_INTERVAL: Duration = Duration::from_millis(250);

impl Writer {
    /// Reserves devices, and waits until they are ready.
    pub(super) async fn bind_devices(
        &self,
        binding: &Binding,
        progress: &mut Progress,
    ) -> Result<(), String> {
        self.reserve_devices(binding, progress).await?;
        let claims = progress.claims.iter();
        let claims = claims.filter(|claim| is_ready(claim) != Ok(true));
        let claims: Vec<_> = claims.cloned().collect();
        if claims.is_empty() {
            return Ok(());
        }
        let node = &binding.node;
        let note = format!("waiting for binding conditions for device on node {node}");
        let (kind, reason) = (EventType::Normal, "BindingConditionsPending");
        self.event(&binding.pod, kind, reason, "Scheduling", &note);
        progress.wait(self, self.until_ready(binding, claims)).await
    }

    /// Writes allocations and reserves claims for the pod.
    async fn reserve_devices(
        &self,
        binding: &Binding,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let (pod, plan) = (&*binding.pod, &binding.reservation.devices);
        for (claim, allocation) in &plan.allocations {
            let allocation = self.signed(allocation);
            match claim.metadata.name {
                Some(_) => {
                    let written = self.reserve(pod, claim, Some(&allocation)).await?;
                    progress.claims.push(written);
                }
                None => self.make(binding, claim, &allocation, progress).await?,
            }
        }
        for claim in &plan.reservations {
            let written = self.reserve(pod, claim, None).await?;
            progress.claims.push(written);
        }
        Ok(())
    }

    /// An allocation with its time, and names for the shares of devices.
    fn signed(&self, allocation: &AllocationResult) -> AllocationResult {
        let mut allocation = allocation.clone();
        allocation.allocation_timestamp = Some(Time(clock::now(&*self.seams.clock)));
        let devices = allocation.devices.iter_mut();
        for result in devices.flat_map(|devices| devices.results.iter_mut().flatten()) {
            if let Some(share) = &mut result.share_id {
                *share = client::election::uuid(&*self.seams.rng);
            }
        }
        allocation
    }

    /// Makes the claim for a pod's extended resources, and tells the pod's node which container gets
    /// what. If the pod cannot be bound after all, its next attempt finds the claim and has it deleted.
    async fn make(
        &self,
        binding: &Binding,
        claim: &ResourceClaim,
        allocation: &AllocationResult,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let pod = &binding.pod;
        let claims: Api<ResourceClaim> = Api::namespaced(self.client.clone(), pod.namespace());
        let mut claim = claim.clone();
        claim.metadata.finalizers = Some(vec![FINALIZER.to_string()]);
        let params = PostParams::default();
        let made = timeout(WRITE_TIMEOUT, claims.create(&params, &claim)).await;
        let made = made.map_err(|elapsed| elapsed.to_string())?;
        let made = made.map_err(|error| {
            format!(
                "create claim for extended resources {}/{}: {}",
                pod.namespace(),
                pod.name(),
                explained(&error)
            )
        })?;
        let made = self.reserve(pod, &made, Some(allocation)).await?;
        let status = json!({"extendedResourceClaimStatus": {
            "resourceClaimName": made.metadata.name,
            "requestMappings": binding.reservation.devices.mappings,
        }});
        progress.claims.push(made);
        let told = self.patch_status(pod, status).await;
        told.map_err(|error| explained(&error))
    }

    /// Claims are not kept for a pod that is not coming, so that they can be taken back for others. Those
    /// that were made for it wait for its next attempt.
    pub(super) async fn unreserve(&self, pod: &Pod, claims: &[ResourceClaim]) {
        for claim in claims.iter().filter(|one| extended::pod_uid(one).is_none()) {
            let kind = "application/strategic-merge-patch+json";
            let user = json!([{"$patch": "delete", "uid": pod.uid()}]);
            let free =
                json!({"metadata": {"uid": claim.metadata.uid}, "status": {"reservedFor": user}});
            let path = format!("{}/status", path(claim));
            let freed = self.send("PATCH", path, kind, &free).await;
            if let Err(error) = freed
                && !errors::is_not_found(&error)
            {
                let claim = name(&claim.metadata);
                tracing::warn!(claim, %error, "cannot unreserve a ResourceClaim");
            }
        }
    }

    async fn reserve(
        &self,
        pod: &Pod,
        claim: &ResourceClaim,
        allocation: Option<&AllocationResult>,
    ) -> Result<ResourceClaim, String> {
        let claims: Api<ResourceClaim> =
            Api::namespaced(self.client.clone(), namespace(&claim.metadata));
        let mut current = claim.clone();
        for _ in 0..CLAIM_TRIES {
            let written = write_claim(&claims, pod, current, allocation);
            match timeout(WRITE_TIMEOUT, written).await {
                Ok(Ok(written)) => return Ok(written),
                Ok(Err(ClaimError::Final(error))) => return Err(error),
                // It is newer than known, perhaps by this very write.
                Ok(Err(ClaimError::Unknown)) | Err(_) => {}
            }
            let read = timeout(WRITE_TIMEOUT, claims.get(name(&claim.metadata))).await;
            let read = read.map_err(|elapsed| elapsed.to_string())?;
            current = read.map_err(|error| explained(&error))?;
            if is_written(&current, pod, allocation) {
                return Ok(current);
            }
        }
        Err(format!(
            "claim {} changes all the time",
            name(&claim.metadata)
        ))
    }

    /// Waits for drivers. Devices that do not become ready are given back, so that the pod gets others.
    async fn until_ready(
        &self,
        binding: &Binding,
        mut claims: Vec<ResourceClaim>,
    ) -> Result<(), String> {
        let late = self.seams.clock.now() + binding.device_timeout;
        while let Some(claim) = claims.last_mut() {
            let key = (namespace(&claim.metadata), name(&claim.metadata));
            if let Some(shown) = self.resource_claims.get(key.0, key.1)
                && allocation(&shown) == allocation(claim)
            {
                *claim = (*shown).clone();
            }
            let error = match is_ready(claim) {
                Ok(true) => {
                    claims.pop();
                    continue;
                }
                Ok(false) if self.seams.clock.now() < late && !self.is_late(binding, claim) => {
                    sleep(DEVICE_INTERVAL).await;
                    continue;
                }
                Ok(false) => format!("device binding timeout: claim={}", name(&claim.metadata)),
                Err(error) => format!("device binding failed: {error}"),
            };
            if is_only_for(claim, &binding.pod) {
                self.release(claim).await;
            }
            return Err(error);
        }
        Ok(())
    }

    /// Whether a claim has had its devices for too long, if only under another leader.
    fn is_late(&self, binding: &Binding, claim: &ResourceClaim) -> bool {
        let since = allocation(claim).and_then(|one| one.allocation_timestamp.as_ref());
        let now = clock::now(&*self.seams.clock);
        since.is_some_and(|since| {
            let age = now.duration_since(since.0);
            Duration::try_from(age).is_ok_and(|age| age > binding.device_timeout)
        })
    }

    /// Takes a claim's devices back, in a task of its own.
    pub(crate) fn release_soon(&self, claim: &ResourceClaim) {
        let (writer, claim) = (self.clone(), claim.clone());
        self.tasks
            .spawn("release", async move { writer.release(&claim).await });
    }

    /// Takes a claim's devices back; one that the scheduler made goes altogether.
    async fn release(&self, claim: &ResourceClaim) {
        let path = path(claim);
        let released = if extended::pod_uid(claim).is_some() {
            let kind = "application/strategic-merge-patch+json";
            let free = json!({"metadata": {
                "uid": claim.metadata.uid,
                "$deleteFromPrimitiveList/finalizers": [FINALIZER],
            }});
            match self.send("PATCH", path.clone(), kind, &free).await {
                Ok(_) => {
                    let options = json!({"kind": "DeleteOptions", "apiVersion": "v1",
                        "preconditions": {"uid": claim.metadata.uid}});
                    self.send("DELETE", path, "application/json", &options)
                        .await
                }
                refused => refused,
            }
        } else {
            let kind = "application/merge-patch+json";
            let free = json!({
                "metadata": {"resourceVersion": claim.metadata.resource_version},
                "status": {"allocation": null, "reservedFor": null, "devices": null},
            });
            self.send("PATCH", format!("{path}/status"), kind, &free)
                .await
        };
        if let Err(error) = released {
            let claim = name(&claim.metadata);
            tracing::warn!(claim, %error, "cannot deallocate a ResourceClaim");
        }
    }
}

fn path(claim: &ResourceClaim) -> String {
    let (namespace, name) = (namespace(&claim.metadata), name(&claim.metadata));
    format!("/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims/{name}")
}

/// Whether a claim has what was to be written. Shares have names of their own, so that devices tell.
fn is_written(claim: &ResourceClaim, pod: &Pod, allocated: Option<&AllocationResult>) -> bool {
    let devices = allocation(claim).map(|one| &one.devices);
    devices.is_some()
        && allocated.is_none_or(|allocated| devices == Some(&allocated.devices))
        && is_reserved_for(claim, pod)
}

async fn write_claim(
    claims: &Api<ResourceClaim>,
    pod: &Pod,
    mut claim: ResourceClaim,
    allocated: Option<&AllocationResult>,
) -> Result<ResourceClaim, ClaimError> {
    let name = name(&claim.metadata).to_string();
    let key = format!("{}/{name}", namespace(&claim.metadata));
    let elsewhere = |what| {
        Err(ClaimError::Final(format!(
            "claim {key} got {what} in the meantime"
        )))
    };
    if claim.metadata.deletion_timestamp.is_some() {
        return elsewhere("deleted");
    }
    match (allocated, allocation(&claim)) {
        (Some(_), Some(_)) => return elsewhere("allocated elsewhere"),
        (None, None) => return elsewhere("deallocated elsewhere"),
        _ => {}
    }
    let params = PostParams::default();
    let finalizers = claim.metadata.finalizers.get_or_insert_default();
    if allocated.is_some() && !finalizers.iter().any(|one| one == FINALIZER) {
        finalizers.push(FINALIZER.to_string());
        let written = claims.replace(&name, &params, &claim).await;
        claim = written.map_err(|error| ClaimError::of(&error, "add finalizer to", &key))?;
    }
    let is_reserved = is_reserved_for(&claim, pod);
    let status = claim
        .status
        .get_or_insert_with(ResourceClaimStatus::default);
    let mut what = "add reservation to";
    if let Some(allocated) = allocated {
        status.allocation = Some(allocated.clone());
        what = "add allocation and reservation to";
    }
    if !is_reserved {
        let reserved = status.reserved_for.get_or_insert_default();
        reserved.push(ResourceClaimConsumerReference {
            api_group: None,
            name: pod.name().to_string(),
            resource: "pods".to_string(),
            uid: pod.uid().to_string(),
        });
    }
    let written = claims.replace_status(&name, &params, &claim).await;
    written.map_err(|error| ClaimError::of(&error, what, &key))
}

/// Why a claim is not written.
enum ClaimError {
    /// It is newer than known, or nobody knows whether it was written.
    Unknown,
    Final(String),
}

impl ClaimError {
    fn of(error: &kube::Error, what: &str, claim: &str) -> Self {
        match errors::is_conflict(error) || errors::is_transient(error) {
            true => ClaimError::Unknown,
            false => ClaimError::Final(format!("{what} claim {claim}: {}", explained(error))),
        }
    }
}
