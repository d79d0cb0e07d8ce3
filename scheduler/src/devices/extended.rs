//! Extended resources that device classes serve: the claim by which a pod gets devices for them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ContainerExtendedResourceRequest;
use k8s_openapi::api::resource::v1::{
    DeviceClaim, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::Devices;
use crate::views::pod::Extended;
use crate::views::{Node, Pod, name};

/// Marks such a claim.
pub(crate) const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// A claim that is yet to be made, and which container gets what it requests.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    pub(crate) claim: ResourceClaim,
    pub(crate) mappings: Vec<ContainerExtendedResourceRequest>,
}

/// The pod that a claim was made for by the scheduler; None of others' claims.
pub(crate) fn pod_uid(claim: &ResourceClaim) -> Option<&str> {
    let annotations = claim.metadata.annotations.as_ref()?;
    annotations.get(ANNOTATION).filter(|text| *text == "true")?;
    let mut owners = claim.metadata.owner_references.iter().flatten();
    let owner = owners.find(|one| one.controller == Some(true))?;
    Some(&owner.uid)
}

/// What a pod needs of devices on a node, whose agent may offer the same resources in the old way.
pub(crate) fn wanted(devices: &Devices, pod: &Pod, node: &Node) -> Option<Wanted> {
    let resources: BTreeSet<_> = pod.extended.iter().map(|one| &*one.resource).collect();
    let (mut requests, mut mappings) = (BTreeMap::new(), Vec::new());
    for resource in resources {
        if node.allocatable.get(resource) > 0 {
            continue;
        }
        let Some(class) = devices.class_serving(resource) else {
            continue;
        };
        let of_resource = pod.extended.iter().filter(|one| one.resource == resource);
        for (request, count) in share_out(of_resource, &mut mappings) {
            let exactly = ExactDeviceRequest {
                device_class_name: name(&class.metadata).to_string(),
                allocation_mode: Some("ExactCount".to_string()),
                count: Some(count),
                ..Default::default()
            };
            requests.insert(request, exactly);
        }
    }
    let requests = requests.into_iter().map(|(name, exactly)| DeviceRequest {
        name: name.to_string(),
        exactly: Some(exactly),
        first_available: None,
    });
    let requests: Vec<_> = requests.collect();
    (!requests.is_empty()).then(|| Wanted {
        claim: claim(pod, requests),
        mappings,
    })
}

/// The requests for one resource, and who uses which. Containers that run at once have devices of
/// their own. An init container uses those of whoever starts after it; what it lacks then comes from
/// one request for all init containers, the largest.
fn share_out<'p>(
    of_resource: impl Iterator<Item = &'p Extended>,
    mappings: &mut Vec<ContainerExtendedResourceRequest>,
) -> Vec<(&'p str, i64)> {
    let mut map = |one: &Extended, request: &str| {
        mappings.push(ContainerExtendedResourceRequest {
            container_name: one.container.clone(),
            resource_name: one.resource.clone(),
            request_name: request.to_string(),
        });
    };
    let (brief, lasting): (Vec<_>, Vec<_>) = of_resource.partition(|one| one.is_brief);
    lasting.iter().for_each(|one| map(one, &one.request));
    let lacks = |one: &Extended| {
        let later = lasting.iter().filter(|other| other.at > one.at);
        one.count - later.map(|other| other.count).sum::<i64>()
    };
    let mut most: Option<(&str, i64)> = None;
    for one in &brief {
        if lacks(one) > most.map_or(0, |(_, count)| count) {
            most = Some((&one.request, lacks(one)));
        }
    }
    for one in brief {
        let mut missing = one.count;
        for other in lasting.iter().filter(|other| other.at > one.at) {
            if missing > 0 {
                map(one, &other.request);
                missing -= other.count;
            }
        }
        if let Some((request, _)) = most.filter(|_| missing > 0) {
            map(one, request);
        }
    }
    let lasting = lasting.into_iter().map(|one| (&*one.request, one.count));
    lasting.chain(most).collect()
}

fn claim(pod: &Pod, requests: Vec<DeviceRequest>) -> ResourceClaim {
    ResourceClaim {
        metadata: ObjectMeta {
            namespace: Some(pod.namespace().to_string()),
            generate_name: Some(format!("{}-extended-resources-", pod.name())),
            annotations: Some([(ANNOTATION.to_string(), "true".to_string())].into()),
            owner_references: Some(vec![OwnerReference {
                api_version: "v1".to_string(),
                kind: "Pod".to_string(),
                name: pod.name().to_string(),
                uid: pod.uid().to_string(),
                controller: Some(true),
                block_owner_deletion: None,
            }]),
            ..Default::default()
        },
        spec: Some(ResourceClaimSpec {
            devices: Some(DeviceClaim {
                requests: Some(requests),
                ..Default::default()
            }),
        }),
        status: None,
    }
}
