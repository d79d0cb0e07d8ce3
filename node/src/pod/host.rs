//! Everything on the machine that a pod needs besides the runtime: cgroups, volumes, images, files
//! and the CRI configurations made from them. Story tests replace it, and so need no root.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Container, Pod};
use node_network::policy::PodUpdate;

use crate::devices::Failure;
use crate::runtime::cri;

/// A failed step, as an event and a waiting container report it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct HostError {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// `None` leaves the delay to the worker's back-off.
    pub(crate) retry_after: Option<Duration>,
    /// From `prepare`: the pod cannot run on this node, and fails with this reason.
    pub(crate) is_fatal: bool,
}

impl HostError {
    pub(crate) fn new(reason: &'static str, error: impl ToString) -> Self {
        Self {
            reason,
            message: error.to_string(),
            retry_after: None,
            is_fatal: false,
        }
    }
}

impl From<Failure> for HostError {
    fn from(failure: Failure) -> Self {
        Self::new(failure.reason, failure.message)
    }
}

/// One run of a container that is about to be created.
pub(crate) struct NewContainer<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) container: &'a Container,
    pub(crate) attempt: u32,
    pub(crate) sandbox: &'a cri::RunPodSandboxRequest,
    pub(crate) pod_ips: &'a [IpAddr],
    /// The container whose process namespace an ephemeral container joins.
    pub(crate) target_id: Option<String>,
}

/// All calls are idempotent, and may be cancelled.
#[async_trait]
pub(crate) trait Host: Send + Sync {
    /// Sets up cgroup, directories, volumes and devices, or adopts them after a restart.
    async fn prepare(&self, pod: &Arc<Pod>) -> Result<(), HostError>;
    /// The pod's metadata, resources or ephemeral containers have changed.
    fn update(&self, pod: &Arc<Pod>);
    /// Waits until a sandbox for the pod can get a network.
    async fn network_ready(&self, pod: &Pod);
    async fn sandbox(
        &self,
        pod: &Pod,
        attempt: u32,
    ) -> Result<cri::RunPodSandboxRequest, HostError>;
    /// Reports a pod's sandbox and labels, to which NetworkPolicies apply.
    fn track_network(&self, update: &PodUpdate<'_>);
    /// Waits a few seconds until the pod's NetworkPolicies are in force. An error says why they are not.
    async fn policies_ready(&self, pod: &Pod) -> Result<(), HostError>;
    /// Removes a sandbox's rules and flows, before its addresses are freed.
    async fn withdraw_network(&self, uid: &str, sandbox_id: &str);
    /// Pulls images and creates the container's files. Emits the events of its errors.
    async fn container(&self, new: NewContainer<'_>) -> Result<cri::ContainerConfig, HostError>;
    fn resources(&self, pod: &Pod, container: &Container) -> cri::LinuxContainerResources;
    /// Grows the pod's cgroup, and rejects memory limits below usage. `running` has names and IDs.
    async fn begin_resize(&self, pod: &Pod, running: &[(String, String)]) -> Result<(), String>;
    /// Shrinks the pod's cgroup.
    async fn end_resize(&self, pod: &Pod) -> Result<(), String>;
    /// Whether the pod needs `unprepare` once it has stopped.
    fn holds_claims(&self, pod: &Pod) -> bool;
    /// Returns the devices of the pod's ResourceClaims to their drivers.
    async fn unprepare(&self, uid: &str) -> Result<(), HostError>;
    /// Frees devices, and removes volumes and cgroup.
    async fn release(&self, uid: &str) -> Result<(), String>;
    /// Removes the pod's directories.
    async fn purge(&self, uid: &str) -> Result<(), String>;
    /// The pods that have a directory, a cgroup or a device.
    async fn pod_uids(&self) -> Vec<String>;
    /// Whether the pod's runtime handler supports recursive read-only mounts.
    fn has_recursive_read_only(&self, pod: &Pod) -> bool;
}
