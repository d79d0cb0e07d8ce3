//! The interface between the pod lifecycle and a source of exclusive hardware.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceStatus};
use node_base::context::Amounts;

use super::pod_resources::proto::{AllocatableResourcesResponse, ContainerResources};
use crate::runtime::{Capabilities, NoCdi, cri};

/// A failed step, as the pod's event or status reports it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Failure {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(reason: &'static str, error: impl ToString) -> Self {
        Self {
            reason,
            message: error.to_string(),
        }
    }
}

/// Additions to a container's configuration. What the pod's spec sets takes precedence.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Edits {
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) mounts: Vec<cri::Mount>,
    pub(crate) devices: Vec<cri::Device>,
    pub(crate) annotations: BTreeMap<String, String>,
    /// Fully qualified CDI names.
    pub(crate) cdi_devices: Vec<String>,
    /// The CPUs on which the container may run; empty for all.
    pub(crate) cpuset: String,
}

impl Edits {
    /// Adds the variables. They come before [`Self::apply`], since commands and subpaths may refer to them.
    pub(crate) fn extend_env(&self, env: &mut Vec<(String, String)>) {
        for (name, value) in &self.env {
            if env.iter().all(|(own, _)| own != name) {
                env.push((name.clone(), value.clone()));
            }
        }
    }

    /// Merges all but the variables. `id_mappings` are those of the pod's user namespace.
    pub(crate) fn apply(
        mut self,
        config: &mut cri::ContainerConfig,
        id_mappings: &[cri::IdMapping],
        runtime: &Capabilities,
    ) -> Result<(), NoCdi> {
        self.mounts.retain(|new| {
            config
                .mounts
                .iter()
                .all(|own| own.container_path != new.container_path)
        });
        config
            .mounts
            .extend(self.mounts.into_iter().map(|mount| cri::Mount {
                uid_mappings: id_mappings.to_vec(),
                gid_mappings: id_mappings.to_vec(),
                ..mount
            }));
        config.devices.extend(self.devices);
        config.cdi_devices = runtime.cdi_devices(self.cdi_devices)?;
        for (key, value) in self.annotations {
            config.annotations.entry(key).or_insert(value);
        }
        let linux = config.linux.get_or_insert_default();
        linux.resources.get_or_insert_default().cpuset_cpus = self.cpuset;
        Ok(())
    }
}

/// Every method is called for every pod, and must not fail or wait for one that does not use the
/// provider. Asynchronous methods are idempotent and may be cancelled; the others do no IO.
#[async_trait]
pub(crate) trait Provider: Send + Sync {
    /// Extended resources for which admission uses these amounts instead of the Node's.
    fn capacity(&self) -> Amounts {
        Amounts::new()
    }

    /// Called under the admission lock, after all other checks. An error fails the pod for good.
    /// `others` lacks the force-deleted pods that are still stopping. A pod that the node has
    /// admitted before a restart or reboot is not admitted again.
    fn admit(&self, _pod: &Pod, _others: &[Arc<Pod>]) -> Result<(), Failure> {
        Ok(())
    }

    /// Called under the admission lock, before the other checks of a resize. The reason of an
    /// error is `Infeasible` or `Deferred`.
    fn admit_resize(&self, _wanted: &Pod) -> Result<(), Failure> {
        Ok(())
    }

    /// Called before the sandbox is created, and again after each start of the agent. An error
    /// becomes an event and is retried; no container starts or restarts meanwhile.
    async fn prepare(&self, pod: &Arc<Pod>) -> Result<(), Failure>;

    /// Called before each run of a container is created. An error is its waiting state.
    async fn edit(&self, _: &Pod, _: &Container, _: &mut Edits) -> Result<(), Failure> {
        Ok(())
    }

    /// Called once the pod's containers have stopped for good, also if it was never prepared.
    async fn release(&self, uid: &str) -> Result<(), Failure>;

    /// The pods that hold something. Those that no longer exist are stopped and released.
    async fn pod_uids(&self) -> Vec<String>;

    /// A container's `allocatedResourcesStatus`. `Context::device_health` announces changes.
    fn health(&self, _pod: &Pod, _container: &str) -> Vec<ResourceStatus> {
        Vec::new()
    }

    /// Adds what a container holds to a response of the pod-resources API.
    async fn assigned(
        &self,
        pod: &Pod,
        container: &Container,
        to: &mut ContainerResources,
    ) -> Result<(), Failure>;

    /// Adds what can be assigned, in use or not, to a response of the pod-resources API.
    fn allocatable(&self, _to: &mut AllocatableResourcesResponse) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spec_takes_precedence_over_edits() {
        let mount = |container_path: &str, host_path: &str| cri::Mount {
            container_path: container_path.into(),
            host_path: host_path.into(),
            ..cri::Mount::default()
        };
        let pair = |name: &str, value: &str| (name.to_string(), value.to_string());
        let edits = Edits {
            env: [pair("A", "device"), pair("B", "device")].into(),
            mounts: vec![mount("/a", "/device"), mount("/b", "/device")],
            cpuset: "2-3".into(),
            ..Edits::default()
        };
        let mut env = vec![pair("A", "spec")];
        edits.extend_env(&mut env);
        assert_eq!(env, [pair("A", "spec"), pair("B", "device")]);

        let mut config = cri::ContainerConfig::default();
        config.mounts.push(mount("/a", "/spec"));
        let ids = [cri::IdMapping::default()];
        edits
            .apply(&mut config, &ids, &Capabilities::default())
            .unwrap();
        let sources: Vec<_> = config.mounts.iter().map(|one| &one.host_path).collect();
        assert_eq!(sources, ["/spec", "/device"]);
        assert_eq!(config.mounts[1].uid_mappings, ids);
        assert_eq!(config.linux.unwrap().resources.unwrap().cpuset_cpus, "2-3");
    }
}
