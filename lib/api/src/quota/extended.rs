//! The extended resources that ResourceClaims use. A device of a DeviceClass counts under the
//! class's implicit and explicit resource names, whether a claim or a container requests it.

use std::collections::BTreeMap;

use super::Amounts;
use super::usage::{BY_DEVICE_CLASS, IMPLICIT_RESOURCE, of_pod, of_resource_claim};
use crate::at::At;
use crate::values::time::Moment;

/// Marks the claim that the scheduler creates for a pod's extended resources.
const GENERATED: &str = "resource.kubernetes.io/extended-resource-claim";

/// Computes the usage of claims. Add the classes and the owning pods first.
#[derive(Debug, Default)]
pub struct ExtendedUsage {
    /// The explicit resource names, by class.
    names: BTreeMap<String, String>,
    /// By pod UID, the requests that are already charged to the pod.
    charged: BTreeMap<String, Amounts>,
}

impl ExtendedUsage {
    /// Adds a DeviceClass.
    pub fn add_class(&mut self, class: At<'_>) {
        let resource = class.path(&["spec", "extendedResourceName"]).str();
        if !resource.is_empty() {
            let name = class.path(&["metadata", "name"]).str();
            self.names.insert(name.into(), resource.into());
        }
    }

    /// Adds a pod that may own a claim.
    pub fn add_pod(&mut self, pod: At<'_>, now: Moment) {
        let requests = of_pod(pod, now).only(|name| name.contains('/'));
        if !requests.0.is_empty() {
            let uid = pod.path(&["metadata", "uid"]).str();
            self.charged.insert(uid.into(), requests);
        }
    }

    /// A claim's usage beyond the requests of its pod. Only a pod's first claim gets that deduction.
    pub fn charge(&mut self, claim: At<'_>) -> Amounts {
        let mut used = Amounts::default();
        for (name, devices) in of_resource_claim(claim.get("spec")).0 {
            let class = name.strip_suffix(BY_DEVICE_CLASS).unwrap_or(&name);
            let mut of_class = Amounts::default();
            if let Some(resource) = self.names.get(class) {
                of_class.set(format!("requests.{resource}"), devices.clone());
            }
            of_class.set(format!("requests.{IMPLICIT_RESOURCE}{class}"), devices);
            used.add(&of_class);
        }
        let charged = owning_pod(claim).and_then(|pod| self.charged.remove(pod.get("uid").str()));
        used.beyond(&charged.unwrap_or_default())
    }
}

/// The owner reference of a claim that stands for a pod's extended resources.
pub fn owning_pod(claim: At<'_>) -> Option<At<'_>> {
    let metadata = claim.get("metadata");
    let mark = metadata.get("annotations").entry(GENERATED)?;
    let mut owners = metadata.get("ownerReferences").items();
    let owner = owners.find(|owner| owner.get("controller").opt_flag() == Some(true))?;
    (mark.str() == "true" && owner.get("kind").str() == "Pod").then_some(owner)
}
