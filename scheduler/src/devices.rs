//! Devices: claims, slices and classes as the API has them, overlaid by allocations that are not
//! written yet; and the allocator, which finds devices of a node for claims.

pub(crate) mod allocate;
mod capacity;
pub(crate) mod extended;
mod result;
mod selectors;
pub(crate) mod stock;
mod want;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use client::taint::selects_device;
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceClass, DeviceRequestAllocationResult, DeviceTaint, DeviceTaintRule,
    ResourceClaim, ResourceSlice,
};

use selectors::Selectors;

use crate::views::pod::OF_CLASS;
use crate::views::{Pod, name, namespace, version};

/// A device: driver, pool, name.
pub(crate) type DeviceId<'s> = (&'s str, &'s str, &'s str);

/// Claims, slices and classes.
#[derive(Debug, Default)]
pub(crate) struct Devices {
    claims: HashMap<String, Arc<ResourceClaim>>,
    /// Allocations decided on and not yet seen, by [`pending_key`].
    pending: HashMap<String, Pending>,
    /// By name: the order in which devices are tried.
    slices: BTreeMap<String, Arc<ResourceSlice>>,
    classes: HashMap<String, Arc<DeviceClass>>,
    /// The classes that serve extended resources, by resource.
    serving: HashMap<String, Arc<DeviceClass>>,
    taint_rules: BTreeMap<String, Arc<DeviceTaintRule>>,
    selectors: Selectors,
}

/// An allocation that the API does not show yet.
#[derive(Debug)]
struct Pending {
    allocation: AllocationResult,
    /// The pod does not need it any more, but it was written: it counts until that version is seen.
    until: Option<u64>,
}

fn key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// The unique id of a claim.
pub(crate) fn uid(claim: &ResourceClaim) -> &str {
    claim.metadata.uid.as_deref().unwrap_or_default()
}

/// What tells the claim of an allocation that is pending: its uid, or that of the pod for which the
/// scheduler makes it.
pub(crate) fn pending_key(claim: &ResourceClaim) -> &str {
    extended::pod_uid(claim).unwrap_or_else(|| uid(claim))
}

/// The devices that a claim has.
pub(crate) fn allocation(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

pub(crate) fn is_reserved_for(claim: &ResourceClaim, pod: &Pod) -> bool {
    let status = claim.status.iter();
    let mut reserved = status.flat_map(|status| status.reserved_for.iter().flatten());
    reserved.any(|one| one.uid == pod.uid())
}

/// Nobody else counts on a claim's devices.
pub(crate) fn is_only_for(claim: &ResourceClaim, pod: &Pod) -> bool {
    let status = claim.status.as_ref();
    let mut reserved = status
        .into_iter()
        .flat_map(|one| one.reserved_for.iter().flatten());
    reserved.all(|one| one.uid == pod.uid())
}

/// Whether drivers have prepared a claim's devices as far as a pod must wait for that.
///
/// # Errors
///
/// What a driver says if it could not.
pub(crate) fn is_ready(claim: &ResourceClaim) -> Result<bool, String> {
    let allocated = allocation(claim).and_then(|one| one.devices.as_ref());
    let results = allocated.into_iter().flat_map(|one| one.results.iter());
    let statuses = claim.status.as_ref().and_then(|one| one.devices.as_deref());
    let mut is_ready = true;
    for result in results.flatten() {
        let awaited = result.binding_conditions.as_deref().unwrap_or_default();
        if awaited.is_empty() {
            continue;
        }
        let mut known = statuses.into_iter().flatten();
        let status = known.find(|one| {
            (&one.driver, &one.pool, &one.device) == (&result.driver, &result.pool, &result.device)
        });
        let conditions = status.and_then(|one| one.conditions.as_deref());
        let held = |name: &String| {
            let mut conditions = conditions.into_iter().flatten();
            conditions.find(|one| one.type_ == *name && one.status == "True")
        };
        let mut failures = result.binding_failure_conditions.iter().flatten();
        if let Some(failure) = failures.find_map(held) {
            return Err(format!(
                "claim={}, reason={}, message={:?}",
                name(&claim.metadata),
                failure.reason,
                failure.message
            ));
        }
        is_ready &= awaited.iter().all(|one| held(one).is_some());
    }
    Ok(is_ready)
}

impl Devices {
    /// A claim.
    pub(crate) fn claim(&self, namespace: &str, name: &str) -> Option<&Arc<ResourceClaim>> {
        self.claims.get(&key(namespace, name))
    }

    /// A class.
    pub(crate) fn class(&self, name: &str) -> Option<&Arc<DeviceClass>> {
        self.classes.get(name)
    }

    /// The class that serves an extended resource: the newest, if there are several.
    pub(crate) fn class_serving(&self, resource: &str) -> Option<&Arc<DeviceClass>> {
        match resource.strip_prefix(OF_CLASS) {
            Some(class) => self.class(class),
            None => self.serving.get(resource),
        }
    }

    /// Whether devices may serve something that a pod asks for.
    pub(crate) fn may_serve(&self, pod: &Pod) -> bool {
        let mut asked = pod.extended.iter();
        asked.any(|one| self.class_serving(&one.resource).is_some())
    }

    /// The claim that an earlier attempt made for a pod's extended resources.
    pub(crate) fn left_behind(&self, pod: &Pod) -> Option<&Arc<ResourceClaim>> {
        let mut claims = self.claims.values();
        claims.find(|claim| extended::pod_uid(claim) == Some(pod.uid()))
    }

    /// Slices by name.
    fn slices(&self) -> impl Iterator<Item = &ResourceSlice> {
        self.slices.values().map(|slice| &**slice)
    }

    /// Whether an allocation for a claim is being written.
    pub(crate) fn is_pending(&self, claim: &ResourceClaim) -> bool {
        self.pending.contains_key(pending_key(claim))
    }

    /// What everybody has, but for administrators, who take nothing from others.
    fn results(&self) -> impl Iterator<Item = &DeviceRequestAllocationResult> {
        let written = self.claims.values().filter_map(|claim| allocation(claim));
        let pending = self.pending.values().map(|one| &one.allocation);
        let results = written
            .chain(pending)
            .filter_map(|one| one.devices.as_ref())
            .flat_map(|devices| devices.results.iter().flatten());
        results.filter(|one| one.admin_access != Some(true))
    }

    /// A claim that is new or has changed.
    pub(crate) fn set_claim(&mut self, claim: &Arc<ResourceClaim>) {
        let pending = self.pending.get(pending_key(claim));
        let until = pending.and_then(|pending| pending.until);
        if allocation(claim).is_some()
            || until.is_some_and(|until| until <= version(&claim.metadata))
        {
            self.pending.remove(pending_key(claim));
        }
        let key = key(namespace(&claim.metadata), name(&claim.metadata));
        self.claims.insert(key, Arc::clone(claim));
    }

    /// A claim that is gone.
    pub(crate) fn remove_claim(&mut self, namespace: &str, name: &str) {
        if let Some(claim) = self.claims.remove(&key(namespace, name)) {
            self.pending.remove(pending_key(&claim));
        }
    }

    /// A slice that is new or has changed.
    pub(crate) fn set_slice(&mut self, slice: &Arc<ResourceSlice>) {
        self.selectors.forget(name(&slice.metadata));
        self.slices
            .insert(name(&slice.metadata).to_string(), Arc::clone(slice));
    }

    /// A slice that is gone.
    pub(crate) fn remove_slice(&mut self, name: &str) {
        self.selectors.forget(name);
        self.slices.remove(name);
    }

    /// A class that is new or has changed.
    pub(crate) fn set_class(&mut self, class: &Arc<DeviceClass>) {
        self.classes
            .insert(name(&class.metadata).to_string(), Arc::clone(class));
        self.serve();
    }

    /// A class that is gone.
    pub(crate) fn remove_class(&mut self, name: &str) {
        self.classes.remove(name);
        self.serve();
    }

    pub(crate) fn set_taint_rule(&mut self, rule: &Arc<DeviceTaintRule>) {
        self.taint_rules
            .insert(name(&rule.metadata).to_string(), Arc::clone(rule));
    }

    pub(crate) fn remove_taint_rule(&mut self, name: &str) {
        self.taint_rules.remove(name);
    }

    /// The taints that rules add to a device.
    fn rule_taints(&self, (driver, pool, device): DeviceId<'_>) -> Vec<&DeviceTaint> {
        let rules = self.taint_rules.values();
        let rules = rules.filter(|rule| selects_device(rule, driver, pool, device));
        rules.map(|rule| &rule.spec.taint).collect()
    }

    /// An allocation that is being written.
    pub(crate) fn assume(&mut self, claim: &ResourceClaim, allocation: AllocationResult) {
        let pending = Pending {
            allocation,
            until: None,
        };
        self.pending.insert(pending_key(claim).to_string(), pending);
    }

    /// An allocation that its pod needs no more. If it was written, the devices are free only once the
    /// API shows so. Tells whether they are free now.
    pub(crate) fn forget(
        &mut self,
        claim: &ResourceClaim,
        written: Option<&ResourceClaim>,
    ) -> bool {
        let is_unseen = |written: &&ResourceClaim| {
            let seen = self.claim(namespace(&written.metadata), name(&written.metadata));
            seen.is_none_or(|seen| version(&seen.metadata) < version(&written.metadata))
        };
        let until = written.filter(is_unseen).map(|one| version(&one.metadata));
        match self.pending.get_mut(pending_key(claim)) {
            Some(pending) if until.is_some() => pending.until = until,
            _ => drop(self.pending.remove(pending_key(claim))),
        }
        written.is_none()
    }

    /// A pod that is gone, perhaps before the claim was seen that was made for it.
    pub(crate) fn forget_pod(&mut self, uid: &str) {
        self.pending.remove(uid);
    }

    fn serve(&mut self) {
        let mut classes: Vec<_> = self.classes.values().collect();
        classes.sort_by_key(|class| {
            let metadata = &class.metadata;
            (metadata.creation_timestamp.clone(), Reverse(&metadata.name))
        });
        let served = classes.into_iter().filter_map(|class| {
            let resource = class.spec.as_ref()?.extended_resource_name.clone()?;
            Some((resource, Arc::clone(class)))
        });
        self.serving = served.collect();
    }
}

#[cfg(test)]
mod tests;
