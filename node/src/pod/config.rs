//! The CRI configurations of a pod's sandbox and containers.

mod security;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use client::View;
use k8s_openapi::api::core::v1::{Container, ContainerPort, Pod};
use node_base::config::Config;
use node_base::spec::PodExt;
use ring::digest::{SHA256, digest};

use super::user_namespaces::IdRange;
use crate::runtime::{cri, labels};
pub(super) use security::{APPARMOR_ANNOTATION, normalize_sysctl};

/// On each container: `image` as the spec had it when the container was created.
pub(crate) const IMAGE_ANNOTATION: &str = "trireme.io/image";

/// A spec that cannot be run as it is: the message of `CreateContainerConfigError`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("{violation} (pod: \"{pod}\", container: {container})")]
    RunAsNonRoot {
        violation: String,
        pod: String,
        container: String,
    },
    #[error("localhostProfile must be set if {0} type is Localhost")]
    MissingProfile(&'static str),
    #[error("unsupported {0}: {1:?}")]
    Unsupported(&'static str, String),
    #[error("hostUsers is false, but the pod has no ID range for a user namespace")]
    MissingIdRange,
}

/// The inputs of a sandbox's configuration, besides the pod.
pub(crate) struct SandboxInputs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) attempt: u32,
    /// Ignored on the host network.
    pub(crate) hostname: String,
    pub(crate) dns: cri::DnsConfig,
    pub(crate) cgroup_parent: String,
    /// The groups that the pod's volumes require.
    pub(crate) extra_groups: &'a [i64],
    pub(crate) overhead: Option<cri::LinuxContainerResources>,
    pub(crate) resources: Option<cri::LinuxContainerResources>,
    /// Required if `hostUsers` is false.
    pub(crate) id_mappings: Option<IdRange>,
}

/// The inputs of a container's configuration, besides its spec.
pub(crate) struct ContainerInputs<'a> {
    pub(crate) config: &'a Config,
    /// The restart count.
    pub(crate) attempt: u32,
    pub(crate) image: &'a cri::Image,
    pub(crate) env: &'a [(String, String)],
    /// Volumes and `/etc/hosts`.
    pub(crate) mounts: Vec<cri::Mount>,
    /// Raw block volumes.
    pub(crate) devices: Vec<cri::Device>,
    pub(crate) resources: cri::LinuxContainerResources,
    /// The groups that the pod's volumes require.
    pub(crate) extra_groups: &'a [i64],
    /// For an ephemeral container, the ID of the container whose processes it sees.
    pub(crate) target_id: Option<String>,
    /// Required if `hostUsers` is false.
    pub(crate) id_mappings: Option<IdRange>,
}

pub(crate) fn sandbox_config(
    pod: &Pod,
    inputs: SandboxInputs<'_>,
) -> Result<cri::PodSandboxConfig, ConfigError> {
    let mut labels = pod.metadata.labels.clone().unwrap_or_default();
    labels.extend(pod_labels(pod));
    let linux = cri::LinuxPodSandboxConfig {
        security_context: Some(security::of_sandbox(pod, &inputs)?),
        sysctls: security::sysctls(pod),
        cgroup_parent: inputs.cgroup_parent,
        overhead: inputs.overhead,
        resources: inputs.resources,
    };
    Ok(cri::PodSandboxConfig {
        metadata: Some(cri::PodSandboxMetadata {
            name: pod.name().into(),
            uid: pod.uid().into(),
            namespace: pod.namespace().into(),
            attempt: inputs.attempt,
        }),
        hostname: if pod.is_host_network() {
            String::new()
        } else {
            inputs.hostname
        },
        log_directory: inputs.config.pod_log_dir(pod).display().to_string(),
        dns_config: Some(inputs.dns),
        port_mappings: port_mappings(pod),
        labels,
        annotations: pod.metadata.annotations.clone().unwrap_or_default(),
        linux: Some(linux),
    })
}

/// `command` and `args` must be expanded already. The caller creates the termination log.
pub(crate) fn container_config(
    pod: &Pod,
    container: &Container,
    inputs: ContainerInputs<'_>,
) -> Result<cri::ContainerConfig, ConfigError> {
    let security_context = security::of_container(pod, container, &inputs)?;
    let (name, attempt) = (&container.name, inputs.attempt);
    let mut mounts = inputs.mounts;
    let message_path = container.termination_message_path.clone();
    if let Some(container_path) = message_path.filter(|path| !path.is_empty()) {
        let host_path = inputs.config.termination_log(pod.uid(), name, attempt);
        mounts.push(cri::Mount {
            container_path,
            host_path: host_path.display().to_string(),
            selinux_relabel: true,
            ..Default::default()
        });
    }
    if let Some(range) = inputs.id_mappings {
        for mount in &mut mounts {
            (mount.uid_mappings, mount.gid_mappings) = (range.mappings(), range.mappings());
        }
    }
    let mut labels = pod_labels(pod);
    labels.insert(labels::CONTAINER_NAME.into(), name.clone());
    let envs = inputs.env.iter().map(|(key, value)| cri::KeyValue {
        key: key.clone(),
        value: value.clone().into(),
    });
    Ok(cri::ContainerConfig {
        metadata: Some(cri::ContainerMetadata {
            name: name.clone(),
            attempt,
        }),
        image: Some(cri::ImageSpec {
            image: inputs.image.id.clone(),
            user_specified_image: container.image.clone().unwrap_or_default(),
            ..Default::default()
        }),
        command: container.command.clone().unwrap_or_default(),
        args: container.args.clone().unwrap_or_default(),
        working_dir: container.working_dir.clone().unwrap_or_default(),
        envs: envs.collect(),
        mounts,
        devices: inputs.devices,
        labels,
        annotations: container_annotations(pod, container, attempt),
        log_path: format!("{name}/{attempt}.log"),
        stdin: container.stdin == Some(true),
        stdin_once: container.stdin_once == Some(true),
        tty: container.tty == Some(true),
        cdi_devices: Vec::new(),
        linux: Some(cri::LinuxContainerConfig {
            resources: Some(inputs.resources),
            security_context: Some(security_context),
        }),
    })
}

pub(super) fn port_mappings(pod: &Pod) -> Vec<cri::PortMapping> {
    let mut mappings: Vec<_> = pod.ports().map(port_mapping).collect();
    mappings.sort_by_key(|one| {
        (
            one.container_port,
            one.protocol,
            one.host_port,
            one.host_ip.clone(),
        )
    });
    mappings.dedup();
    mappings
}

fn port_mapping(port: &ContainerPort) -> cri::PortMapping {
    let protocol = port
        .protocol
        .as_deref()
        .and_then(cri::Protocol::from_str_name);
    cri::PortMapping {
        protocol: protocol.unwrap_or(cri::Protocol::Tcp).into(),
        container_port: port.container_port,
        host_port: port.host_port.unwrap_or(0),
        host_ip: port.host_ip.clone().unwrap_or_default(),
    }
}

fn pod_labels(pod: &Pod) -> BTreeMap<String, String> {
    let labels = [
        (labels::POD_NAME, pod.name()),
        (labels::POD_NAMESPACE, pod.namespace()),
        (labels::POD_UID, pod.uid()),
    ];
    labels.map(|(key, value)| (key.into(), value.into())).into()
}

fn container_annotations(
    pod: &Pod,
    container: &Container,
    attempt: u32,
) -> BTreeMap<String, String> {
    let image = container.image.clone().unwrap_or_default();
    let hash = digest(&SHA256, format!("{} {image}", container.name).as_bytes());
    let pre_stop = container
        .lifecycle
        .as_ref()
        .and_then(|hooks| hooks.pre_stop.as_ref());
    let ports = container.ports.as_ref().filter(|ports| !ports.is_empty());
    let number = |seconds: Option<i64>| seconds.map(|seconds| seconds.to_string());
    let annotations = [
        ("container.hash", Some(hex::encode(&hash.as_ref()[..4]))),
        ("container.restartCount", Some(attempt.to_string())),
        (
            "container.terminationMessagePath",
            container.termination_message_path.clone(),
        ),
        (
            "container.terminationMessagePolicy",
            container.termination_message_policy.clone(),
        ),
        (
            "container.preStopHandler",
            pre_stop.and_then(|hook| serde_json::to_string(hook).ok()),
        ),
        (
            "container.ports",
            ports.and_then(|ports| serde_json::to_string(ports).ok()),
        ),
        (
            "pod.terminationGracePeriod",
            number(pod.pod_spec().termination_grace_period_seconds),
        ),
        (
            "pod.deletionGracePeriod",
            number(pod.metadata.deletion_grace_period_seconds),
        ),
    ];
    annotations
        .into_iter()
        .filter_map(|(key, value)| Some((format!("io.kubernetes.{key}"), value?)))
        .chain([(IMAGE_ANNOTATION.into(), image)])
        .collect()
}
