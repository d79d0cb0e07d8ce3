//! What claims ask for, made plain: requests, each with its alternatives.

use std::collections::BTreeMap;

use k8s_openapi::api::resource::v1::{
    CapacityRequirements, DeviceConstraint, DeviceRequest, DeviceSelector, DeviceToleration,
    ResourceClaim,
};

use super::Devices;
use crate::views::{name, namespace};

/// The most devices that one claim may get.
pub(super) const DEVICES_MAX: usize = 32;

/// One request, or one alternative of one.
pub(super) struct Want<'c> {
    /// As results name it: `gpu`, or `gpu/large` for an alternative.
    pub(super) name: String,
    /// As constraints name it.
    pub(super) of: &'c str,
    /// The class of its devices.
    pub(super) class: &'c str,
    pub(super) count: usize,
    /// It wants all devices that have as much as is asked for.
    pub(super) is_all: bool,
    /// It takes nothing from others.
    pub(super) is_admin: bool,
    pub(super) tolerations: &'c [DeviceToleration],
    /// How much of each device.
    pub(super) capacity: Option<&'c CapacityRequirements>,
    pub(super) class_selectors: &'c [DeviceSelector],
    pub(super) selectors: &'c [DeviceSelector],
    /// Devices of the node that come into question.
    pub(super) among: Vec<usize>,
    /// The errors of those among them for which a selector failed.
    pub(super) failures: BTreeMap<usize, String>,
}

impl Want<'_> {
    /// As errors name it: without the request that it is an alternative of.
    pub(super) fn own_name(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or(&self.name)
    }
}

/// What a claim asks for.
pub(super) struct Asked<'c> {
    pub(super) claim: &'c ResourceClaim,
    /// By request: the alternatives, best first; mostly one.
    pub(super) requests: Vec<Vec<Want<'c>>>,
}

/// A claim, as errors name it.
pub(super) fn key(claim: &ResourceClaim) -> String {
    format!("{}/{}", namespace(&claim.metadata), name(&claim.metadata))
}

impl<'c> Asked<'c> {
    pub(super) fn new(devices: &'c Devices, claim: &'c ResourceClaim) -> Self {
        let spec = claim.spec.iter().flat_map(|spec| &spec.devices);
        let requests = spec.flat_map(|one| one.requests.iter().flatten());
        let requests = requests.map(|request| wants(devices, request)).collect();
        Asked { claim, requests }
    }

    pub(super) fn constraints(&self) -> &'c [DeviceConstraint] {
        let spec = self.claim.spec.as_ref();
        let constraints = spec.and_then(|spec| spec.devices.as_ref()?.constraints.as_deref());
        constraints.unwrap_or_default()
    }

    /// The fewest devices that will do.
    pub(super) fn least(&self) -> usize {
        let requests = self.requests.iter();
        let least = requests.map(|wants| wants.iter().map(|want| want.count).min().unwrap_or(0));
        least.sum()
    }
}

fn wants<'c>(devices: &'c Devices, request: &'c DeviceRequest) -> Vec<Want<'c>> {
    let of = &*request.name;
    let want = |name: String, class: &'c str, selectors: Option<&'c [DeviceSelector]>| {
        let of_class = devices
            .class(class)
            .and_then(|class| class.spec.as_ref()?.selectors.as_deref());
        Want {
            name,
            of,
            class,
            count: 1,
            is_all: false,
            is_admin: false,
            tolerations: &[],
            capacity: None,
            class_selectors: of_class.unwrap_or_default(),
            selectors: selectors.unwrap_or_default(),
            among: Vec::new(),
            failures: BTreeMap::new(),
        }
    };
    let count = |count: Option<i64>| usize::try_from(count.unwrap_or(1)).unwrap_or(0);
    let is_all = |mode: &Option<String>| mode.as_deref() == Some("All");
    if let Some(exact) = &request.exactly {
        let selectors = exact.selectors.as_deref();
        return vec![Want {
            count: count(exact.count),
            is_all: is_all(&exact.allocation_mode),
            is_admin: exact.admin_access == Some(true),
            tolerations: exact.tolerations.as_deref().unwrap_or_default(),
            capacity: exact.capacity.as_ref(),
            ..want(of.to_string(), &exact.device_class_name, selectors)
        }];
    }
    let alternatives = request.first_available.iter().flatten();
    let alternatives = alternatives.map(|one| {
        let name = format!("{of}/{}", one.name);
        Want {
            count: count(one.count),
            is_all: is_all(&one.allocation_mode),
            tolerations: one.tolerations.as_deref().unwrap_or_default(),
            capacity: one.capacity.as_ref(),
            ..want(name, &one.device_class_name, one.selectors.as_deref())
        }
    });
    alternatives.collect()
}
