//! Device plugins as a [`Provider`].

use std::sync::Arc;

use async_trait::async_trait;
use client::View;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceHealth, ResourceStatus};
use node_base::context::Amounts;
use seams::lock;

use super::allocation::{Allocation, FAILED_ALLOCATE};
use super::choice::Ids;
use super::demand::{demands, peak};
use super::error::Error;
use super::inventory::Listing;
use super::ledger::Grant;
use super::{DevicePlugins, State};
use crate::devices::pod_resources::proto::{
    AllocatableResourcesResponse, ContainerDevices, ContainerResources, NumaNode, TopologyInfo,
};
use crate::devices::{Edits, Failure, Provider};

const CONFIG_ERROR: &str = "CreateContainerConfigError";
/// Plugins that share out memory have a device per megabyte, and a pod's status must stay writable.
const MAX_REPORTED_DEVICES: usize = 128;

#[async_trait]
impl Provider for DevicePlugins {
    fn capacity(&self) -> Amounts {
        lock(&self.state).ledger.capacity.clone()
    }

    /// A pod waits for a plugin that is away. If the plugin reports too few healthy devices, the pod
    /// fails, so that its controller can replace it on another node.
    fn admit(&self, pod: &Pod, others: &[Arc<Pod>]) -> Result<(), Failure> {
        for (resource, demands) in demands(pod) {
            let (requested, available) = (
                peak(&demands),
                unclaimed(&lock(&self.state), &resource, others),
            );
            if let Some(available) = available.filter(|available| *available < requested) {
                let shortage = Error::Shortage {
                    requested,
                    available,
                };
                return Err(failure("UnexpectedAdmissionError", &resource, &shortage));
            }
        }
        Ok(())
    }

    async fn prepare(&self, pod: &Arc<Pod>) -> Result<(), Failure> {
        self.allocate(pod, FAILED_ALLOCATE).await
    }

    async fn edit(
        &self,
        pod: &Pod,
        container: &Container,
        edits: &mut Edits,
    ) -> Result<(), Failure> {
        // The plugin may have registered for the first time since the pod was prepared.
        self.allocate(pod, CONFIG_ERROR).await?;
        let grants: Vec<_> = lock(&self.state)
            .ledger
            .grants(pod.uid(), &container.name)
            .map(|(resource, all, grant)| (resource.clone(), all.needs_pre_start, grant.clone()))
            .collect();
        for (resource, needs_pre_start, grant) in grants {
            let client = lock(&self.state)
                .inventory
                .plugin(&resource)
                .map(|(client, _)| client.clone());
            let result = match client {
                Some(client) => client.pre_start(&grant.ids()).await,
                None if needs_pre_start => Err(Error::NotRegistered),
                None => Ok(()),
            };
            result.map_err(|error| failure(CONFIG_ERROR, &resource, &error))?;
            grant.add_to(edits);
        }
        Ok(())
    }

    /// Never fails: a full disk must not keep a pod from being evicted.
    async fn release(&self, uid: &str) -> Result<(), Failure> {
        if lock(&self.state).ledger.pods.contains_key(uid) {
            self.change(|state| state.ledger.pods.remove(uid));
            self.save_or_log().await;
        }
        Ok(())
    }

    async fn pod_uids(&self) -> Vec<String> {
        lock(&self.state).ledger.pods.keys().cloned().collect()
    }

    fn health(&self, pod: &Pod, container: &str) -> Vec<ResourceStatus> {
        let state = lock(&self.state);
        let grants = state.ledger.grants(pod.uid(), container);
        let statuses = grants.map(|(resource, _, grant)| {
            let listing = state.inventory.plugin(resource).map(|(_, listing)| listing);
            ResourceStatus {
                name: resource.clone(),
                resources: Some(health(grant, listing)),
            }
        });
        statuses.collect()
    }

    async fn assigned(
        &self,
        pod: &Pod,
        container: &Container,
        to: &mut ContainerResources,
    ) -> Result<(), Failure> {
        if let Err(error) = &self.checkpoint
            && let Some(resource) = demands(pod).keys().next()
        {
            return Err(failure(FAILED_ALLOCATE, resource, error));
        }
        for (resource, _, grant) in lock(&self.state).ledger.grants(pod.uid(), &container.name) {
            for (id, numa_nodes) in &grant.devices {
                to.devices.extend(entries(resource, id, numa_nodes));
            }
        }
        Ok(())
    }

    fn allocatable(&self, to: &mut AllocatableResourcesResponse) {
        for (resource, listing) in lock(&self.state).inventory.listings() {
            for (id, device) in listing.healthy() {
                to.devices.extend(entries(resource, id, &device.numa_nodes));
            }
        }
    }
}

impl DevicePlugins {
    /// All pods take their resources in the order of the names, so none wait for each other.
    async fn allocate(&self, pod: &Pod, reason: &'static str) -> Result<(), Failure> {
        for (resource, demands) in &demands(pod) {
            let allocation = Allocation {
                plugins: self,
                pod,
                resource,
                demands,
            };
            let result = allocation.ensure().await;
            result.map_err(|error| failure(reason, resource, &error))?;
        }
        Ok(())
    }
}

fn failure(reason: &'static str, resource: &str, error: &Error) -> Failure {
    Failure::new(reason, format!("resource {resource}: {error}"))
}

/// The number of healthy devices that `pods` neither hold nor wait for; `None` without a plugin.
fn unclaimed(state: &State, resource: &str, pods: &[Arc<Pod>]) -> Option<usize> {
    let (_, listing) = state.inventory.plugin(resource)?;
    let (mut held, mut awaited) = (Ids::new(), 0_usize);
    for pod in pods {
        if let Some(assignment) = state.ledger.get(pod.uid(), resource) {
            held.extend(assignment.ids());
        } else if let Some(demands) = demands(pod).get(resource) {
            awaited = awaited.saturating_add(peak(demands));
        }
    }
    Some(listing.healthy_except(&held).len().saturating_sub(awaited))
}

fn health(grant: &Grant, listing: Option<&Listing>) -> Vec<ResourceHealth> {
    let of = |id: &String| match listing.and_then(|listing| listing.0.get(id)) {
        Some(device) if device.is_healthy => "Healthy",
        Some(_) => "Unhealthy",
        None => "Unknown",
    };
    let mut devices = Vec::from_iter(grant.devices.keys().map(|id| (id, of(id))));
    if devices.len() > MAX_REPORTED_DEVICES {
        devices.sort_by_key(|(_, health)| *health == "Healthy");
        devices.truncate(MAX_REPORTED_DEVICES);
    }
    let entries = devices.into_iter().map(|(id, health)| ResourceHealth {
        resource_id: id.clone(),
        health: Some(health.into()),
        message: None,
    });
    entries.collect()
}

/// Clients expect the kubelet's form: one entry for each device and NUMA node.
fn entries(resource: &str, id: &str, numa_nodes: &[i64]) -> Vec<ContainerDevices> {
    let entry = |node: Option<&i64>| ContainerDevices {
        resource_name: resource.into(),
        device_ids: vec![id.into()],
        topology: node.map(|&id| TopologyInfo {
            nodes: vec![NumaNode { id }],
        }),
    };
    match numa_nodes {
        [] => vec![entry(None)],
        nodes => nodes.iter().map(Some).map(entry).collect(),
    }
}
