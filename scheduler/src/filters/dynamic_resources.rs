//! DynamicResources: devices that a pod's claims have, or can get on a node.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ContainerExtendedResourceRequest;
use k8s_openapi::api::resource::v1::{AllocationResult, DeviceRequest, ResourceClaim};

use crate::cycle::{Diagnosis, State};
use crate::devices::allocate::{Stuck, allocate};
use crate::devices::stock::Stock;
use crate::devices::{allocation, extended, is_only_for, is_ready, is_reserved_for, uid};
use crate::framework::{Action, Event, Failure, Object, Plugin, Rejection, Verdict};
use crate::snapshot::{NodeInfo, PodInfo, Snapshot};
use crate::views::{Pod, name, namespace};

use super::volume_binding::node_matches;

/// The most pods that can use one claim.
const RESERVED_MAX: usize = 256;

/// The claims of a pod.
#[derive(Debug, Default)]
pub(crate) struct Facts<'s> {
    allocated: Vec<&'s Arc<ResourceClaim>>,
    waiting: Vec<&'s Arc<ResourceClaim>>,
    /// The pod asks for extended resources that device classes serve.
    is_served: bool,
    /// An earlier attempt made a claim for them, which has to go.
    left_behind: Option<&'s Arc<ResourceClaim>>,
    /// What there is for those that wait.
    stock: Option<Stock<'s>>,
}

/// What has to be written before a pod can be bound to a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct DevicePlan {
    /// Claims that get devices, and which. One without a name is yet to be made.
    pub(crate) allocations: Vec<(Arc<ResourceClaim>, AllocationResult)>,
    /// Which containers use what the claim that is made has.
    pub(crate) mappings: Vec<ContainerExtendedResourceRequest>,
    /// Claims that have devices and have yet to be reserved for the pod.
    pub(crate) reservations: Vec<Arc<ResourceClaim>>,
}

impl DevicePlan {
    /// Nothing is to be written.
    pub(crate) fn is_empty(&self) -> bool {
        self.allocations.is_empty() && self.reservations.is_empty()
    }
}

fn rejected(reason: impl Into<std::borrow::Cow<'static, str>>) -> Failure {
    Rejection::last(Plugin::DynamicResources, reason).into()
}

/// Why a pod has to wait for its claims to exist.
pub(crate) fn gate(snapshot: &Snapshot, pod: &Pod) -> Option<String> {
    match claims(snapshot, pod) {
        Err(Failure::Rejected(rejection)) => Some(rejection.message()),
        Err(Failure::Error(error)) => Some(error),
        Ok(_) => None,
    }
}

fn claims<'s>(snapshot: &'s Snapshot, pod: &Pod) -> Result<Vec<&'s Arc<ResourceClaim>>, Failure> {
    let mut found = Vec::new();
    for one in pod.claims.iter().filter(|one| !one.is_unneeded) {
        let Some(wanted) = &one.claim else {
            return Err(rejected(format!(
                "pod \"{}/{}\": ResourceClaim not created yet",
                pod.namespace(),
                pod.name()
            )));
        };
        let Some(claim) = snapshot.devices.claim(pod.namespace(), wanted) else {
            return Err(rejected(format!(
                "resourceclaim.resource.k8s.io {wanted:?} not found"
            )));
        };
        if claim.metadata.deletion_timestamp.is_some() {
            return Err(rejected(format!(
                "resourceclaim {wanted:?} is being deleted"
            )));
        }
        let mut owners = claim.metadata.owner_references.iter().flatten();
        if one.is_own && !owners.any(|one| one.controller == Some(true) && one.uid == pod.uid()) {
            return Err(rejected(format!(
                "ResourceClaim {}/{wanted} was not created for Pod {}/{} (Pod is not owner)",
                pod.namespace(),
                pod.namespace(),
                pod.name()
            )));
        }
        found.push(claim);
    }
    Ok(found)
}

impl<'s> Facts<'s> {
    /// The pod's own claims.
    pub(crate) fn claims(&self) -> impl Iterator<Item = &'s Arc<ResourceClaim>> {
        self.allocated.iter().chain(&self.waiting).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.allocated.is_empty() && self.waiting.is_empty() && !self.is_served
    }

    pub(crate) fn new(snapshot: &'s Snapshot, pod: &PodInfo) -> Result<Self, Failure> {
        let mut facts = Facts::default();
        if snapshot.devices.may_serve(&pod.pod) {
            facts.is_served = true;
            facts.left_behind = snapshot.devices.left_behind(&pod.pod);
        }
        for claim in claims(snapshot, &pod.pod)? {
            if allocation(claim).is_some() {
                let status = claim.status.as_ref();
                let reserved = status
                    .and_then(|one| one.reserved_for.as_ref())
                    .map_or(0, Vec::len);
                if reserved >= RESERVED_MAX && !is_reserved_for(claim, &pod.pod) {
                    return Err(rejected("resourceclaim in use"));
                }
                facts.allocated.push(claim);
                continue;
            }
            if snapshot.devices.is_pending(claim) {
                return Err(rejected(format!(
                    "resource claim {}/{} is in the process of being allocated",
                    namespace(&claim.metadata),
                    name(&claim.metadata)
                )));
            }
            let devices = claim.spec.as_ref().and_then(|spec| spec.devices.as_ref());
            for request in devices
                .into_iter()
                .flat_map(|one| one.requests.iter().flatten())
            {
                classes_exist(snapshot, claim, request)?;
            }
            facts.waiting.push(claim);
        }
        if facts.is_served || !facts.waiting.is_empty() {
            facts.stock = Some(Stock::new(&snapshot.devices));
        }
        Ok(facts)
    }
}

fn classes_exist(
    snapshot: &Snapshot,
    claim: &ResourceClaim,
    request: &DeviceRequest,
) -> Result<(), Failure> {
    let exists = |name: String, class: &str| match snapshot.devices.class(class) {
        Some(_) => Ok(()),
        None => Err(rejected(format!(
            "request {name}: device class {class} does not exist"
        ))),
    };
    if let Some(exact) = &request.exactly {
        return exists(request.name.clone(), &exact.device_class_name);
    }
    let alternatives = request.first_available.as_deref().unwrap_or_default();
    if alternatives.is_empty() {
        return Err(rejected(format!(
            "resource claim {}/{}, request {}: unknown request type",
            namespace(&claim.metadata),
            name(&claim.metadata),
            request.name
        )));
    }
    alternatives.iter().try_for_each(|one| {
        exists(
            format!("{}/{}", request.name, one.name),
            &one.device_class_name,
        )
    })
}

pub(crate) fn filter(state: &State<'_>, node: &NodeInfo) -> Verdict {
    plan(state, node).map(|_| ())
}

/// Whether the devices that a claim has can be used from a node, and no driver has given them up.
fn is_available(claim: &ResourceClaim, node: &NodeInfo) -> bool {
    let selector = allocation(claim).and_then(|one| one.node_selector.as_ref());
    selector.is_none_or(|selector| node_matches(selector, &node.node)) && is_ready(claim).is_ok()
}

/// What giving a pod its devices on a node takes, or why it cannot be done.
pub(crate) fn plan(state: &State<'_>, node: &NodeInfo) -> Result<DevicePlan, Failure> {
    let mut plan = DevicePlan::default();
    if state.devices.left_behind.is_some() {
        return Err(rejected("cannot schedule extended resource claim"));
    }
    for claim in &state.devices.allocated {
        if !is_available(claim, node) {
            return Err(rejected("resourceclaim not available on the node"));
        }
        // Devices may still be on their way since another leader reserved them.
        if !is_reserved_for(claim, &state.pod.pod) || is_ready(claim) != Ok(true) {
            plan.reservations.push(Arc::clone(claim));
        }
    }
    let Some(stock) = &state.devices.stock else {
        return Ok(plan);
    };
    let waiting = state.devices.waiting.iter();
    let mut claims: Vec<_> = waiting.map(|claim| Arc::clone(claim)).collect();
    if state.devices.is_served
        && let Some(wanted) = extended::wanted(stock.devices, &state.pod.pod, &node.node)
    {
        claims.push(Arc::new(wanted.claim));
        plan.mappings = wanted.mappings;
    }
    if claims.is_empty() {
        return Ok(plan);
    }
    match allocate(stock, &node.node, &claims, state.profile.device_steps) {
        Ok(results) => {
            plan.allocations = claims.into_iter().zip(results).collect();
            Ok(plan)
        }
        Err(Stuck::Node) => Err(rejected("cannot allocate all claims")),
        Err(Stuck::Invalid) => Err(rejected("invalid resource pools were encountered")),
        Err(Stuck::Failed(error)) => Err(Failure::Error(error)),
        Err(Stuck::Late) => {
            let node = node.node.name();
            let error = format!("node {node}: timed out trying to allocate devices");
            Err(Failure::Error(error))
        }
    }
}

/// Runs PostFilter: what upstream says, and a claim whose devices had better be taken back, for the pod
/// could go elsewhere with others.
pub(crate) fn post_filter<'s>(
    state: &State<'s>,
    diagnosis: &Diagnosis,
) -> (&'static str, Option<&'s Arc<ResourceClaim>>) {
    let facts = &state.devices;
    if facts.is_empty() {
        return ("no new claims to deallocate", None);
    }
    if facts.left_behind.is_some() {
        return ("deletion of ResourceClaim completed", facts.left_behind);
    }
    let nodes = diagnosis.rejected_by(Plugin::DynamicResources);
    let nodes: Vec<_> = nodes.map(|id| state.snapshot.node(id)).collect();
    let mut claims = facts.allocated.iter().copied();
    let hinders = |claim: &&Arc<ResourceClaim>| {
        is_only_for(claim, &state.pod.pod) && !nodes.iter().all(|node| is_available(claim, node))
    };
    match claims.find(hinders) {
        Some(claim) => ("deallocation of ResourceClaim completed", Some(claim)),
        None => ("still not schedulable", None),
    }
}

pub(crate) fn hint(pod: &Pod, event: &Event<'_>) -> bool {
    let arrives = Action::ADD.or(Action::UPDATE);
    match event.object {
        Object::ResourceClaim(change) => {
            // Devices that somebody gave back may be what anyone waits for.
            let gave_back = change.old.is_some_and(|old| allocation(old).is_some())
                && change.new.is_none_or(|new| allocation(new).is_none());
            let Some(new) = change.new else {
                return gave_back;
            };
            let is_own = pod.namespace() == namespace(&new.metadata)
                && pod
                    .claims
                    .iter()
                    .any(|one| one.claim.as_deref() == new.metadata.name.as_deref());
            gave_back
                || (is_own
                    && change
                        .old
                        .is_none_or(|old| old.status != new.status || uid(old) != uid(new)))
        }
        Object::Pod(change) => {
            event.action.is_in(Action::POD_CLAIMS)
                && change.new.is_some_and(|new| new.uid() == pod.uid())
        }
        Object::Node(_) => {
            let helps = Action::ADD.or(Action::NODE_LABEL);
            event.action.is_in(helps.or(Action::NODE_ALLOCATABLE))
        }
        Object::DeviceClass(_) => event.action.is_in(arrives),
        // A pool may be complete once a slice too many is gone.
        Object::ResourceSlice(_) => true,
        // A new rule or a status update frees no device.
        Object::DeviceTaintRule(change) => change
            .old
            .is_some_and(|old| change.new.is_none_or(|new| old.spec != new.spec)),
        _ => false,
    }
}
