//! [`Runtime`] over one gRPC channel to a Unix socket. The channel reconnects by itself.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use node_base::metrics::{RUNTIME_CALLS, RUNTIME_DURATIONS, RUNTIME_ERRORS, Timer};
use spans::Span;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::cri::image_service_client::ImageServiceClient;
use super::cri::runtime_service_client::RuntimeServiceClient;
use super::{Result, Runtime, RuntimeError, cri, labels};

pub(crate) const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// Passes the current span on to the runtime.
type Traced = InterceptedService<Channel, fn(Request<()>) -> tonic::Result<Request<()>>>;

/// A CRI client.
pub(crate) struct CriRuntime {
    channel: Traced,
    timeout: Duration,
}

impl CriRuntime {
    /// Connects on first use.
    pub(crate) fn new(socket: &Path, timeout: Duration) -> Self {
        Self {
            channel: Traced::new(crate::grpc::connect(socket), |mut request| {
                spans::inject(request.metadata_mut().as_mut());
                Ok(request)
            }),
            timeout,
        }
    }

    async fn call<T>(&self, operation: &str, reply: impl Future<Output = Reply<T>>) -> Result<T> {
        call_within(operation, self.timeout, reply).await
    }

    fn pods(&self) -> RuntimeServiceClient<Traced> {
        RuntimeServiceClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    fn images(&self) -> ImageServiceClient<Traced> {
        ImageServiceClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

type Reply<T> = std::result::Result<Response<T>, Status>;

/// `operation` is the kubelet's name for the call in metrics.
async fn call_within<T>(
    operation: &str,
    limit: Duration,
    reply: impl Future<Output = Reply<T>>,
) -> Result<T> {
    let _timer = Timer::start(&RUNTIME_DURATIONS, &[operation]);
    RUNTIME_CALLS.of(&[operation]).inc();
    let reply = Span::client(format_args!("cri {operation}")).run(reply);
    let expired = |_| RuntimeError::timeout();
    let reply = tokio::time::timeout(limit, reply).await.map_err(expired);
    let has_failed = match &reply {
        // The health check keeps asking older runtimes for optional features.
        Ok(Err(status)) => status.code() != Code::Unimplemented,
        other => other.is_err(),
    };
    RUNTIME_ERRORS.of(&[operation]).inc_by(has_failed.into());
    Ok(reply??.into_inner())
}

fn ignore_not_found(result: Result<cri::Empty>) -> Result<()> {
    match result {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

fn by_id(id: &str) -> cri::Id {
    cri::Id { id: id.into() }
}

fn inspect(id: &str, verbose: bool) -> cri::InspectRequest {
    let id = id.into();
    cri::InspectRequest { id, verbose }
}

fn pod_selector(uid: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(labels::POD_UID.into(), uid.into())])
}

/// Whole seconds, rounded up.
fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis().div_ceil(1000)).unwrap_or(i64::MAX)
}

#[async_trait]
impl Runtime for CriRuntime {
    async fn version(&self) -> Result<cri::VersionResponse> {
        let version = "0.1.0".into();
        self.call(
            "version",
            self.pods().version(cri::VersionRequest { version }),
        )
        .await
    }

    async fn status(&self, verbose: bool) -> Result<cri::StatusResponse> {
        self.call("status", self.pods().status(cri::StatusRequest { verbose }))
            .await
    }

    async fn cgroup_driver(&self) -> Result<Option<cri::CgroupDriver>> {
        match self
            .call("runtime_config", self.pods().runtime_config(cri::Empty {}))
            .await
        {
            Ok(config) => Ok(config.linux.map(|linux| linux.cgroup_driver())),
            Err(error) if error.code == Code::Unimplemented => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn set_pod_cidrs(&self, cidrs: &str) -> Result<()> {
        let pod_cidr = cidrs.into();
        let network_config = Some(cri::NetworkConfig { pod_cidr });
        let runtime_config = Some(cri::RuntimeConfig { network_config });
        let request = cri::UpdateRuntimeConfigRequest { runtime_config };
        self.call(
            "update_runtime_config",
            self.pods().update_runtime_config(request),
        )
        .await?;
        Ok(())
    }

    async fn run_sandbox(&self, config: cri::PodSandboxConfig, handler: &str) -> Result<String> {
        let request = cri::RunPodSandboxRequest {
            config: Some(config),
            runtime_handler: handler.into(),
        };
        Ok(self
            .call("run_podsandbox", self.pods().run_pod_sandbox(request))
            .await?
            .id)
    }

    async fn stop_sandbox(&self, id: &str) -> Result<()> {
        ignore_not_found(
            self.call("stop_podsandbox", self.pods().stop_pod_sandbox(by_id(id)))
                .await,
        )
    }

    async fn remove_sandbox(&self, id: &str) -> Result<()> {
        ignore_not_found(
            self.call(
                "remove_podsandbox",
                self.pods().remove_pod_sandbox(by_id(id)),
            )
            .await,
        )
    }

    async fn sandbox_status(
        &self,
        id: &str,
        verbose: bool,
    ) -> Result<cri::PodSandboxStatusResponse> {
        self.call(
            "podsandbox_status",
            self.pods().pod_sandbox_status(inspect(id, verbose)),
        )
        .await
    }

    async fn list_sandboxes(&self, pod_uid: Option<&str>) -> Result<Vec<cri::PodSandbox>> {
        let filter = pod_uid.map(|uid| cri::PodSandboxFilter {
            label_selector: pod_selector(uid),
            ..Default::default()
        });
        let request = cri::ListPodSandboxRequest { filter };
        Ok(self
            .call("list_podsandbox", self.pods().list_pod_sandbox(request))
            .await?
            .items)
    }

    async fn update_sandbox_resources(
        &self,
        request: cri::UpdatePodSandboxResourcesRequest,
    ) -> Result<()> {
        // Some containerd versions report "not implemented" with the code `Unknown`.
        let is_unsupported = |error: &RuntimeError| {
            error.code == Code::Unimplemented || error.message.contains("not implemented")
        };
        match self
            .call(
                "update_podsandbox_resources",
                self.pods().update_pod_sandbox_resources(request),
            )
            .await
        {
            Err(error) if !is_unsupported(&error) => Err(error),
            _ => Ok(()),
        }
    }

    async fn create_container(&self, request: cri::CreateContainerRequest) -> Result<String> {
        Ok(self
            .call("create_container", self.pods().create_container(request))
            .await?
            .id)
    }

    async fn start_container(&self, id: &str) -> Result<()> {
        self.call("start_container", self.pods().start_container(by_id(id)))
            .await?;
        Ok(())
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<()> {
        let request = cri::StopContainerRequest {
            container_id: id.into(),
            timeout: seconds(grace),
        };
        let limit = self.timeout.saturating_add(grace);
        ignore_not_found(
            call_within("stop_container", limit, self.pods().stop_container(request)).await,
        )
    }

    async fn remove_container(&self, id: &str) -> Result<()> {
        ignore_not_found(
            self.call("remove_container", self.pods().remove_container(by_id(id)))
                .await,
        )
    }

    async fn list_containers(&self, pod_uid: Option<&str>) -> Result<Vec<cri::Container>> {
        let filter = pod_uid.map(|uid| cri::ContainerFilter {
            label_selector: pod_selector(uid),
            ..Default::default()
        });
        let request = cri::ListContainersRequest { filter };
        Ok(self
            .call("list_containers", self.pods().list_containers(request))
            .await?
            .containers)
    }

    async fn container_status(
        &self,
        id: &str,
        verbose: bool,
    ) -> Result<cri::ContainerStatusResponse> {
        self.call(
            "container_status",
            self.pods().container_status(inspect(id, verbose)),
        )
        .await
    }

    async fn update_container_resources(
        &self,
        id: &str,
        resources: cri::LinuxContainerResources,
    ) -> Result<()> {
        let request = cri::UpdateContainerResourcesRequest {
            container_id: id.into(),
            linux: Some(resources),
            ..Default::default()
        };
        self.call(
            "update_container",
            self.pods().update_container_resources(request),
        )
        .await?;
        Ok(())
    }

    async fn reopen_container_log(&self, id: &str) -> Result<()> {
        self.call(
            "reopen_container_log",
            self.pods().reopen_container_log(by_id(id)),
        )
        .await?;
        Ok(())
    }

    async fn list_container_stats(&self) -> Result<Vec<cri::ContainerStats>> {
        let response = self
            .call(
                "list_container_stats",
                self.pods().list_container_stats(cri::Empty {}),
            )
            .await?;
        Ok(response.stats)
    }

    async fn exec_sync(
        &self,
        id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<cri::ExecSyncResponse> {
        let request = cri::ExecSyncRequest {
            container_id: id.into(),
            cmd: command.to_vec(),
            timeout: seconds(timeout),
        };
        if timeout.is_zero() {
            return call_within("exec_sync", Duration::MAX, self.pods().exec_sync(request)).await;
        }
        let limit = self.timeout.saturating_add(timeout);
        call_within("exec_sync", limit, self.pods().exec_sync(request)).await
    }

    async fn exec(&self, request: cri::ExecRequest) -> Result<String> {
        Ok(self.call("exec", self.pods().exec(request)).await?.url)
    }

    async fn attach(&self, request: cri::AttachRequest) -> Result<String> {
        Ok(self.call("attach", self.pods().attach(request)).await?.url)
    }

    async fn port_forward(&self, request: cri::PortForwardRequest) -> Result<String> {
        Ok(self
            .call("port_forward", self.pods().port_forward(request))
            .await?
            .url)
    }

    async fn list_images(&self) -> Result<Vec<cri::Image>> {
        Ok(self
            .call("list_images", self.images().list_images(cri::Empty {}))
            .await?
            .images)
    }

    async fn image_status(&self, image: cri::ImageSpec) -> Result<Option<cri::Image>> {
        let request = cri::ImageRequest { image: Some(image) };
        Ok(self
            .call("image_status", self.images().image_status(request))
            .await?
            .image)
    }

    async fn pull_image(&self, request: cri::PullImageRequest) -> Result<String> {
        let response = call_within(
            "pull_image",
            Duration::MAX,
            self.images().pull_image(request),
        )
        .await?;
        Ok(response.image_ref)
    }

    async fn remove_image(&self, id: &str) -> Result<()> {
        let image = Some(cri::ImageSpec {
            image: id.into(),
            ..Default::default()
        });
        let request = cri::ImageRequest { image };
        ignore_not_found(
            self.call("remove_image", self.images().remove_image(request))
                .await,
        )
    }

    async fn image_fs_info(&self) -> Result<cri::ImageFsInfoResponse> {
        self.call("image_fs_info", self.images().image_fs_info(cri::Empty {}))
            .await
    }
}
