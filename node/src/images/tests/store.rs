//! A runtime that has only images, with a registry behind it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use api::image::Reference;
use seams::lock;

use crate::runtime::{Result, Runtime, RuntimeError, cri};

/// Images are known by their normalized names, which also serve as IDs.
#[derive(Default)]
pub(super) struct ImageStore {
    pub(super) present: Mutex<BTreeMap<String, cri::Image>>,
    /// Each pull as `USER@IMAGE`.
    pub(super) pulls: Mutex<Vec<String>>,
}

impl ImageStore {
    pub(super) fn add(&self, name: &str) -> String {
        let id = normalized(name);
        let image = cri::Image {
            id: id.clone(),
            repo_tags: vec![id.clone()],
            size: 100,
            ..Default::default()
        };
        lock(&self.present).insert(id.clone(), image);
        id
    }

    /// Only `alice` may pull from `private.example`, and pulls of names with `stalled` never end.
    async fn pull(&self, request: cri::PullImageRequest) -> Result<String> {
        let name = request.image.unwrap().image;
        let user = request.auth.unwrap_or_default().username;
        lock(&self.pulls).push(format!("{user}@{name}"));
        if name.contains("stalled") {
            std::future::pending::<()>().await;
        }
        if name.starts_with("private.example/") && user != "alice" {
            return Err(RuntimeError::new(tonic::Code::Unknown, "access denied"));
        }
        Ok(self.add(&name))
    }
}

fn normalized(name: &str) -> String {
    Reference::parse(name).unwrap().normalized()
}

/// Implements the image calls, and makes the listed ones panic.
macro_rules! image_runtime {
    ($($name:ident($($argument:ty),*) -> $output:ty;)*) => {
        #[async_trait::async_trait]
        impl Runtime for ImageStore {
            async fn list_images(&self) -> Result<Vec<cri::Image>> {
                Ok(lock(&self.present).values().cloned().collect())
            }

            async fn image_status(&self, spec: cri::ImageSpec) -> Result<Option<cri::Image>> {
                Ok(lock(&self.present).get(&normalized(&spec.image)).cloned())
            }

            async fn pull_image(&self, request: cri::PullImageRequest) -> Result<String> {
                self.pull(request).await
            }

            async fn remove_image(&self, id: &str) -> Result<()> {
                lock(&self.present).remove(id);
                Ok(())
            }

            async fn list_containers(&self, _: Option<&str>) -> Result<Vec<cri::Container>> {
                Ok(Vec::new())
            }

            $(async fn $name(&self, $(_: $argument),*) -> Result<$output> {
                panic!("unexpected call of {}", stringify!($name))
            })*
        }
    };
}

image_runtime! {
    version() -> cri::VersionResponse;
    status(bool) -> cri::StatusResponse;
    cgroup_driver() -> Option<cri::CgroupDriver>;
    set_pod_cidrs(&str) -> ();
    run_sandbox(cri::PodSandboxConfig, &str) -> String;
    stop_sandbox(&str) -> ();
    remove_sandbox(&str) -> ();
    sandbox_status(&str, bool) -> cri::PodSandboxStatusResponse;
    list_sandboxes(Option<&str>) -> Vec<cri::PodSandbox>;
    update_sandbox_resources(cri::UpdatePodSandboxResourcesRequest) -> ();
    create_container(cri::CreateContainerRequest) -> String;
    start_container(&str) -> ();
    stop_container(&str, Duration) -> ();
    remove_container(&str) -> ();
    container_status(&str, bool) -> cri::ContainerStatusResponse;
    update_container_resources(&str, cri::LinuxContainerResources) -> ();
    reopen_container_log(&str) -> ();
    list_container_stats() -> Vec<cri::ContainerStats>;
    exec_sync(&str, &[String], Duration) -> cri::ExecSyncResponse;
    exec(cri::ExecRequest) -> String;
    attach(cri::AttachRequest) -> String;
    port_forward(cri::PortForwardRequest) -> String;
    image_fs_info() -> cri::ImageFsInfoResponse;
}
