//! Accessors for pod specs.

use std::net::IpAddr;
use std::sync::LazyLock;

use client::View;
use k8s_openapi::api::core::v1::{
    Container, ContainerPort, ContainerState, ContainerStatus, ObjectReference, Pod, PodSpec,
};

/// Has the value `file` on static pods.
pub const SOURCE_ANNOTATION: &str = "kubernetes.io/config.source";

/// The waiting reason of a container whose process has ended without an exit in the runtime.
pub const EXIT_UNREPORTED: &str = "ContainerStatusUnknown";

/// Accessors that hide the optional fields of k8s-openapi.
pub trait PodExt {
    /// Empty if the pod has none.
    fn pod_spec(&self) -> &PodSpec;
    /// Init containers, sidecars included.
    fn init_containers(&self) -> &[Container];
    /// Whether it shares the node's network namespace.
    fn is_host_network(&self) -> bool;
    /// The ports of the containers that run for the pod's whole life, sidecars included.
    fn ports(&self) -> impl Iterator<Item = &ContainerPort>;
    /// Those in its status.
    fn addresses(&self) -> impl Iterator<Item = IpAddr>;
    /// The subject of events about the pod.
    fn reference(&self) -> ObjectReference;
    /// The subject of events about one of its containers.
    fn container_reference(&self, container: &str) -> ObjectReference;
}

impl PodExt for Pod {
    fn pod_spec(&self) -> &PodSpec {
        static EMPTY: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
        self.spec.as_ref().unwrap_or(&EMPTY)
    }

    fn init_containers(&self) -> &[Container] {
        let containers = self.pod_spec().init_containers.as_deref();
        containers.unwrap_or_default()
    }

    fn is_host_network(&self) -> bool {
        self.pod_spec().host_network == Some(true)
    }

    fn ports(&self) -> impl Iterator<Item = &ContainerPort> {
        let sidecars = self.init_containers().iter().filter(|one| is_sidecar(one));
        let containers = sidecars.chain(&self.pod_spec().containers);
        containers.flat_map(|container| container.ports.iter().flatten())
    }

    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let listed = self
            .status
            .iter()
            .flat_map(|status| status.pod_ips.iter().flatten());
        listed.filter_map(|one| one.ip.parse().ok())
    }

    fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Pod".into()),
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
            ..Default::default()
        }
    }

    fn container_reference(&self, container: &str) -> ObjectReference {
        let is_named = |one: &Container| one.name == container;
        let list = if self.pod_spec().containers.iter().any(is_named) {
            "containers"
        } else if self.init_containers().iter().any(is_named) {
            "initContainers"
        } else {
            "ephemeralContainers"
        };
        ObjectReference {
            field_path: Some(format!("spec.{list}{{{container}}}")),
            ..self.reference()
        }
    }
}

/// Whether a pod comes from a manifest. The annotation alone does not tell, since users can set it.
pub fn is_static(pod: &Pod) -> bool {
    pod.annotation(SOURCE_ANNOTATION) == Some("file") && pod.metadata.resource_version.is_none()
}

/// Whether the pod's status shows a resize in progress.
pub fn is_resizing(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|one| one.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "PodResizeInProgress")
}

/// Whether an init container keeps running beside the regular ones.
pub fn is_sidecar(init_container: &Container) -> bool {
    init_container.restart_policy.as_deref() == Some("Always")
}

/// The statuses of all containers, each with its kind as metrics name it.
pub fn statuses(pod: &Pod) -> impl Iterator<Item = (&'static str, &ContainerStatus)> {
    let lists = pod.status.iter().flat_map(|status| {
        [
            ("container", &status.container_statuses),
            ("init_container", &status.init_container_statuses),
            ("ephemeral_container", &status.ephemeral_container_statuses),
        ]
    });
    lists.flat_map(|(kind, list)| list.iter().flatten().map(move |status| (kind, status)))
}

/// Whether a container's current run has started and has no exit yet.
pub fn awaits_exit(state: &ContainerState) -> bool {
    let reason = state.waiting.as_ref().and_then(|one| one.reason.as_deref());
    state.running.is_some() || reason == Some(EXIT_UNREPORTED)
}

/// The runtime's IDs of the runs that a status shows as terminated.
pub fn terminated_ids(pod: &Pod) -> impl Iterator<Item = &str> {
    let states =
        statuses(pod).flat_map(|(_, status)| status.state.iter().chain(&status.last_state));
    states.filter_map(|state| {
        Some(runtime_id(
            state.terminated.as_ref()?.container_id.as_ref()?,
        ))
    })
}

/// A status's container ID without the runtime's scheme.
pub fn runtime_id(id: &str) -> &str {
    id.split_once("://").map_or(id, |(_, id)| id)
}
