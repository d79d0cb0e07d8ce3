//! Resolves the ResourceClaims that a pod and its containers name, and checks the pod's right to them.

use client::View;
use k8s_openapi::api::core::v1::{
    Container, Pod, PodExtendedResourceClaimStatus, PodResourceClaim,
};
use k8s_openapi::api::resource::v1::ResourceClaim;
use node_base::spec::PodExt;

use super::error::Error;
use super::state::{Allocated, Claim};

/// A ResourceClaim in the pod's namespace.
pub(super) struct Reference<'a> {
    pub(super) name: &'a str,
    /// It was generated from a template, so the pod must own it.
    is_generated: bool,
}

/// A container's use of a ResourceClaim.
pub(super) struct Usage<'a> {
    pub(super) claim: &'a str,
    /// `None` stands for all requests.
    pub(super) request: Option<&'a str>,
    /// Its name in `allocatedResourcesStatus`. Extended resources have none.
    pub(super) status_name: Option<String>,
}

pub(super) fn has_claims(pod: &Pod) -> bool {
    entries(pod).next().is_some() || extended(pod).is_some()
}

/// All claims of a pod, also those that no container uses.
pub(super) fn of_pod(pod: &Pod) -> Result<Vec<Reference<'_>>, Error> {
    let extended = extended(pod).map(|status| Reference {
        name: &status.resource_claim_name,
        is_generated: false,
    });
    let named = entries(pod).filter_map(|entry| resolve(pod, entry).transpose());
    named.chain(extended.map(Ok)).collect()
}

pub(super) fn of_container<'a>(
    pod: &'a Pod,
    container: &'a Container,
) -> Result<Vec<Usage<'a>>, Error> {
    let mut usages = Vec::new();
    let resources = container.resources.iter();
    for used in resources.flat_map(|one| one.claims.iter().flatten()) {
        if let Some(entry) = entries(pod).find(|entry| entry.name == used.name)
            && let Some(reference) = resolve(pod, entry)?
        {
            let request = used.request.as_deref().filter(|name| !name.is_empty());
            usages.push(Usage {
                claim: reference.name,
                request,
                status_name: Some(match request {
                    Some(request) => format!("claim:{}/{request}", used.name),
                    None => format!("claim:{}", used.name),
                }),
            });
        }
    }
    if let Some(status) = extended(pod) {
        let mappings = status.request_mappings.iter();
        let own = mappings.filter(|mapping| mapping.container_name == container.name);
        usages.extend(own.map(|mapping| Usage {
            claim: &status.resource_claim_name,
            request: Some(mapping.request_name.as_str()),
            status_name: None,
        }));
    }
    Ok(usages)
}

impl Reference<'_> {
    /// The unprepared record of a claim that the pod may use.
    pub(super) fn verify(&self, pod: &Pod, claim: ResourceClaim) -> Result<Claim, Error> {
        let mut owners = claim.metadata.owner_references.iter().flatten();
        if self.is_generated
            && !owners.any(|one| one.controller == Some(true) && one.uid == pod.uid())
        {
            return Err(Error::NotOwned(self.name.into()));
        }
        let status = claim.status.unwrap_or_default();
        let is_reserved = status
            .reserved_for
            .iter()
            .flatten()
            .any(|one| one.uid == pod.uid());
        let allocation = status.allocation.filter(|_| is_reserved);
        let allocation = allocation.ok_or_else(|| Error::NotReserved(self.name.into()))?;
        let results = allocation.devices.and_then(|devices| devices.results);
        let mut record = Claim {
            uid: claim.metadata.uid.unwrap_or_default(),
            namespace: pod.namespace().into(),
            name: self.name.into(),
            ..Claim::default()
        };
        for result in results.into_iter().flatten() {
            record.drivers.entry(result.driver.clone()).or_default();
            record.allocation.push(Allocated {
                driver: result.driver,
                device: format!("{}/{}", result.pool, result.device),
                share_id: result.share_id,
                is_admin: result.admin_access == Some(true),
            });
        }
        Ok(record)
    }
}

fn entries(pod: &Pod) -> impl Iterator<Item = &PodResourceClaim> {
    pod.pod_spec().resource_claims.iter().flatten()
}

fn extended(pod: &Pod) -> Option<&PodExtendedResourceClaimStatus> {
    pod.status.as_ref()?.extended_resource_claim_status.as_ref()
}

/// `None` if the pod's status says that the entry needs no claim.
fn resolve<'a>(pod: &'a Pod, entry: &'a PodResourceClaim) -> Result<Option<Reference<'a>>, Error> {
    let is_generated = entry.resource_claim_name.is_none();
    let name = if is_generated {
        let mut statuses = pod
            .status
            .iter()
            .flat_map(|one| one.resource_claim_statuses.iter().flatten());
        let status = statuses.find(|status| status.name == entry.name);
        let status = status.ok_or_else(|| Error::NotCreated(entry.name.clone()))?;
        status.resource_claim_name.as_deref()
    } else {
        entry.resource_claim_name.as_deref()
    };
    Ok(name.map(|name| Reference { name, is_generated }))
}
