//! The container runtime behind one trait: `grpc` speaks CRI v1, `scripted` stands in for tests.
//!
//! Calls have a deadline of two minutes; a stop gets its grace period on top, and a pull has none
//! (the caller cancels it). Stopping or removing something that is gone succeeds.

mod capabilities;
mod cdi;
mod grpc;
pub(crate) mod labels;
#[cfg(test)]
pub(crate) mod scripted;

use std::time::Duration;

use async_trait::async_trait;

pub(crate) use capabilities::{Capabilities, CgroupDriver};
pub(crate) use cdi::NoCdi;
pub(crate) use grpc::{CriRuntime, MAX_MESSAGE_BYTES};

/// The messages of CRI v1.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from proto/"
)]
pub(crate) mod cri {
    tonic::include_proto!("runtime.v1");
}

/// A failed runtime call.
pub(crate) type RuntimeError = crate::grpc::CallError;

pub(crate) type Result<T> = std::result::Result<T, RuntimeError>;

/// The CRI calls that the agent makes.
#[async_trait]
pub(crate) trait Runtime: Send + Sync {
    async fn version(&self) -> Result<cri::VersionResponse>;
    async fn status(&self, verbose: bool) -> Result<cri::StatusResponse>;
    /// The runtime's cgroup driver; `None` if it does not implement `RuntimeConfig`.
    async fn cgroup_driver(&self) -> Result<Option<cri::CgroupDriver>>;
    /// `cidrs` is comma-separated.
    async fn set_pod_cidrs(&self, cidrs: &str) -> Result<()>;

    /// Returns the sandbox ID.
    async fn run_sandbox(&self, config: cri::PodSandboxConfig, handler: &str) -> Result<String>;
    async fn stop_sandbox(&self, id: &str) -> Result<()>;
    async fn remove_sandbox(&self, id: &str) -> Result<()>;
    async fn sandbox_status(
        &self,
        id: &str,
        verbose: bool,
    ) -> Result<cri::PodSandboxStatusResponse>;
    /// All sandboxes, or those of one pod.
    async fn list_sandboxes(&self, pod_uid: Option<&str>) -> Result<Vec<cri::PodSandbox>>;
    /// Succeeds on runtimes that do not implement the call.
    async fn update_sandbox_resources(
        &self,
        request: cri::UpdatePodSandboxResourcesRequest,
    ) -> Result<()>;

    /// Returns the container ID.
    async fn create_container(&self, request: cri::CreateContainerRequest) -> Result<String>;
    async fn start_container(&self, id: &str) -> Result<()>;
    /// Sends the stop signal, and SIGKILL after `grace`.
    async fn stop_container(&self, id: &str, grace: Duration) -> Result<()>;
    async fn remove_container(&self, id: &str) -> Result<()>;
    /// All containers, or those of one pod.
    async fn list_containers(&self, pod_uid: Option<&str>) -> Result<Vec<cri::Container>>;
    async fn container_status(
        &self,
        id: &str,
        verbose: bool,
    ) -> Result<cri::ContainerStatusResponse>;
    async fn update_container_resources(
        &self,
        id: &str,
        resources: cri::LinuxContainerResources,
    ) -> Result<()>;
    async fn reopen_container_log(&self, id: &str) -> Result<()>;
    async fn list_container_stats(&self) -> Result<Vec<cri::ContainerStats>>;

    /// Runs a command to its end. A zero `timeout` means none; an expired one is an error for
    /// which [`RuntimeError::is_timeout`] holds.
    async fn exec_sync(
        &self,
        id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<cri::ExecSyncResponse>;
    /// This and the next two return a single-use URL of the runtime's streaming server.
    async fn exec(&self, request: cri::ExecRequest) -> Result<String>;
    async fn attach(&self, request: cri::AttachRequest) -> Result<String>;
    async fn port_forward(&self, request: cri::PortForwardRequest) -> Result<String>;

    async fn list_images(&self) -> Result<Vec<cri::Image>>;
    /// `None` if the image is not present.
    async fn image_status(&self, image: cri::ImageSpec) -> Result<Option<cri::Image>>;
    /// Returns the image reference.
    async fn pull_image(&self, request: cri::PullImageRequest) -> Result<String>;
    async fn remove_image(&self, id: &str) -> Result<()>;
    async fn image_fs_info(&self) -> Result<cri::ImageFsInfoResponse>;
}
