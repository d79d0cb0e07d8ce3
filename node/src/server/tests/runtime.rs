//! A runtime with one container, and a streaming server that echoes.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use seams::{BoxedStream, Seams, Tasks, lock};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, split};

use crate::runtime::cri::{self, ContainerState};
use crate::runtime::{Result, Runtime, RuntimeError, labels};

pub(super) struct FakeRuntime {
    /// The state of the container `app`; `None` while the runtime is down.
    pub(super) state: Mutex<Option<ContainerState>>,
    pub(super) log_path: Mutex<String>,
    /// The streaming requests, in debug format.
    pub(super) requests: Mutex<Vec<String>>,
    streaming: SocketAddr,
}

impl FakeRuntime {
    pub(super) async fn start(seams: &Seams, tasks: &Tasks) -> Self {
        let mut listener = seams.net.listen("127.0.0.1:0").await.unwrap();
        let streaming = listener.local_addr().unwrap();
        let owner = tasks.clone();
        tasks.spawn("streaming server", async move {
            while let Ok((stream, _)) = listener.accept().await {
                owner.spawn("stream", echo(stream));
            }
        });
        Self {
            state: Mutex::new(Some(ContainerState::ContainerRunning)),
            log_path: Mutex::default(),
            requests: Mutex::default(),
            streaming,
        }
    }

    fn state(&self) -> Result<i32> {
        lock(&self.state).map(i32::from).ok_or_else(unavailable)
    }

    fn url(&self, request: impl std::fmt::Debug) -> Result<String> {
        lock(&self.requests).push(format!("{request:?}"));
        Ok(format!("http://{}/stream/token", self.streaming))
    }
}

/// Accepts any protocol but v5. The first bytes of the stream, written together with the response,
/// repeat the request.
async fn echo(mut stream: BoxedStream) {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    if head.contains("v5.channel") {
        let response = "HTTP/1.1 403 Forbidden\r\nX-Accepted: v4\r\nContent-Length: 2\r\n\r\nno";
        return stream.write_all(response.as_bytes()).await.unwrap();
    }
    let response =
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nX-Chosen: v4\r\n\r\n";
    let response = format!("{response}{head}");
    stream.write_all(response.as_bytes()).await.unwrap();
    let (mut from, mut to) = split(stream);
    copy(&mut from, &mut to).await.unwrap();
}

fn unavailable() -> RuntimeError {
    RuntimeError::new(tonic::Code::Unavailable, "down")
}

/// Implements [`Runtime`] with the given methods; the calls listed after them fail.
macro_rules! runtime {
    ({ $($methods:tt)* } $($name:ident($($argument:ty),*) -> $output:ty;)*) => {
        #[async_trait]
        impl Runtime for FakeRuntime {
            $($methods)*
            $(async fn $name(&self, $(_: $argument),*) -> Result<$output> { Err(unavailable()) })*
        }
    };
}

runtime! {
    {
        async fn list_sandboxes(&self, _: Option<&str>) -> Result<Vec<cri::PodSandbox>> {
            self.state().map(|_| Vec::new())
        }

        async fn list_containers(&self, _: Option<&str>) -> Result<Vec<cri::Container>> {
            let labels = [(labels::POD_UID, "uid"), (labels::POD_NAME, "web")];
            Ok(vec![cri::Container {
                id: "new".into(),
                metadata: Some(cri::ContainerMetadata { name: "app".into(), attempt: 1 }),
                state: self.state()?,
                labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
                ..Default::default()
            }])
        }

        async fn container_status(&self, id: &str, _: bool) -> Result<cri::ContainerStatusResponse> {
            let status = cri::ContainerStatus {
                state: self.state()?,
                log_path: lock(&self.log_path).clone(),
                ..Default::default()
            };
            if id != "new" {
                return Err(RuntimeError::new(tonic::Code::NotFound, id));
            }
            Ok(cri::ContainerStatusResponse { status: Some(status), ..Default::default() })
        }

        async fn exec(&self, request: cri::ExecRequest) -> Result<String> {
            self.url(request)
        }

        async fn attach(&self, request: cri::AttachRequest) -> Result<String> {
            self.url(request)
        }

        async fn port_forward(&self, request: cri::PortForwardRequest) -> Result<String> {
            self.url(request)
        }
    }
    version() -> cri::VersionResponse;
    status(bool) -> cri::StatusResponse;
    cgroup_driver() -> Option<cri::CgroupDriver>;
    set_pod_cidrs(&str) -> ();
    run_sandbox(cri::PodSandboxConfig, &str) -> String;
    stop_sandbox(&str) -> ();
    remove_sandbox(&str) -> ();
    sandbox_status(&str, bool) -> cri::PodSandboxStatusResponse;
    update_sandbox_resources(cri::UpdatePodSandboxResourcesRequest) -> ();
    create_container(cri::CreateContainerRequest) -> String;
    start_container(&str) -> ();
    stop_container(&str, Duration) -> ();
    remove_container(&str) -> ();
    update_container_resources(&str, cri::LinuxContainerResources) -> ();
    reopen_container_log(&str) -> ();
    list_container_stats() -> Vec<cri::ContainerStats>;
    exec_sync(&str, &[String], Duration) -> cri::ExecSyncResponse;
    list_images() -> Vec<cri::Image>;
    image_status(cri::ImageSpec) -> Option<cri::Image>;
    pull_image(cri::PullImageRequest) -> String;
    remove_image(&str) -> ();
    image_fs_info() -> cri::ImageFsInfoResponse;
}
