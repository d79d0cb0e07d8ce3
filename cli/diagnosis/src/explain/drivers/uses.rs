//! The volumes and devices of a pod, and the objects to read in order to find their drivers.

use std::collections::BTreeSet;

use api::in_tree::Plugin;

use super::super::facts::{Facts, Object, Reference, items, text};
use super::super::pods::{containers, node_name};
use super::super::volumes::claim_names;

/// A volume of a CSI driver.
pub(super) struct Volume<'a> {
    /// As in events: the name of the PersistentVolume, or of an inline volume.
    pub(super) name: &'a str,
    pub(super) driver: &'a str,
    pub(super) persistent: Option<&'a Object>,
}

impl Volume<'_> {
    pub(super) fn waits_at(&self, step: &str, detail: &str) -> String {
        let Self { name, driver, .. } = self;
        format!("volume {name} waits at step {step} of CSI driver {driver}: {detail}")
    }

    /// False if that is unknown. A driver without a CSIDriver needs it.
    pub(super) fn needs_attachment(&self, facts: &Facts) -> bool {
        self.persistent.is_some()
            && match facts
                .referenced
                .get(&Reference::CsiDriver(self.driver.into()))
            {
                Some(Some(driver)) => driver.spec()["attachRequired"] != false,
                Some(None) => true,
                None => false,
            }
    }
}

/// Whether the pod is still before its sandbox. Afterwards, events about its volumes are outdated.
pub(in super::super) fn is_preparing(pod: &Object) -> bool {
    !matches!(text(&pod.status()["phase"]), "Succeeded" | "Failed")
        && pod.holds("PodReadyToStartContainers").is_none()
        && !containers(pod).any(|container| container["state"]["running"].is_object())
}

/// The objects that the pod refers to, directly or through those that have been read.
pub(in super::super) fn references(facts: &Facts, pod: &Object) -> Vec<Reference> {
    let mut all = Vec::from_iter(claim_names(pod).map(Reference::Claim));
    if node_name(pod).is_empty() {
        return all;
    }
    all.extend(resource_claims(pod));
    all.extend(claims(facts, pod).into_iter().filter_map(bound_volume));
    for volume in volumes(facts, pod) {
        all.push(Reference::CsiDriver(volume.driver.into()));
        all.push(Reference::CsiNode(node_name(pod).into()));
    }
    all
}

pub(in super::super) fn needs_attachments(facts: &Facts, pod: &Object) -> bool {
    let mut volumes = volumes(facts, pod).into_iter();
    !pod.is_terminating() && volumes.any(|volume| volume.needs_attachment(facts))
}

pub(super) fn claims<'a>(facts: &'a Facts, pod: &Object) -> Vec<&'a Object> {
    claim_names(pod)
        .filter_map(|name| facts.get(Reference::Claim(name)))
        .collect()
}

pub(super) fn volumes<'a>(facts: &'a Facts, pod: &'a Object) -> Vec<Volume<'a>> {
    let persistent = claims(facts, pod).into_iter().filter_map(|claim| {
        let volume = facts.get(bound_volume(claim)?)?;
        let spec = volume.spec();
        let migrated = Plugin::ALL
            .into_iter()
            .find(|plugin| spec[plugin.field()].is_object());
        Some(Volume {
            name: volume.name(),
            driver: spec["csi"]["driver"]
                .as_str()
                .or(migrated.map(Plugin::driver))?,
            persistent: Some(volume),
        })
    });
    let inline = items(&pod.spec()["volumes"]).iter().filter_map(|volume| {
        Some(Volume {
            name: text(&volume["name"]),
            driver: volume["csi"]["driver"].as_str()?,
            persistent: None,
        })
    });
    persistent.chain(inline).collect()
}

pub(super) fn device_drivers<'a>(facts: &'a Facts, pod: &Object) -> BTreeSet<&'a str> {
    resource_claims(pod)
        .filter_map(|claim| facts.get(claim))
        .flat_map(|claim| items(&claim.status()["allocation"]["devices"]["results"]))
        .map(|device| text(&device["driver"]))
        .collect()
}

fn bound_volume(claim: &Object) -> Option<Reference> {
    Some(Reference::Volume(
        claim.spec()["volumeName"].as_str()?.into(),
    ))
}

fn resource_claims(pod: &Object) -> impl Iterator<Item = Reference> {
    let status = pod.status();
    items(&pod.spec()["resourceClaims"])
        .iter()
        .chain(items(&status["resourceClaimStatuses"]))
        .chain([&status["extendedResourceClaimStatus"]])
        .filter_map(|entry| entry["resourceClaimName"].as_str())
        .map(|name| Reference::ResourceClaim(name.into()))
}
