//! Moves running containers to their CPUs through the runtime. It writes only changes, since an
//! update makes runc rewrite the device rules, which takes GPUs away from some containers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use node_base::config::CpuSet;
use tokio::time::timeout;

use super::state::State;
use crate::resources::values::NO_QUOTA;
use crate::runtime::{Runtime, RuntimeError, cri, labels};

/// Each update starts a process of the OCI runtime.
const MAX_PARALLEL_UPDATES: usize = 8;
/// A container with a hung shim must not hold up the others for CRI's two minutes.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(super) enum PinError {
    #[error("cannot list the containers: {0}")]
    List(RuntimeError),
    #[error("cannot set the CPUs of container {0}: {1}")]
    Update(String, RuntimeError),
    #[error("timed out setting the CPUs of container {0}")]
    Timeout(String),
}

pub(super) struct Pinning {
    runtime: Arc<dyn Runtime>,
    /// The CPUs that running containers are known to have, by container ID.
    applied: BTreeMap<String, CpuSet>,
}

struct Target {
    id: String,
    cpus: CpuSet,
    is_exclusive: bool,
}

impl Pinning {
    pub(super) fn new(runtime: Arc<dyn Runtime>) -> Self {
        Self {
            runtime,
            applied: BTreeMap::new(),
        }
    }

    /// Tries all containers, and returns one of the errors. Containers that have not started are
    /// left for a later call: containerd loses an update that races with the start.
    pub(super) async fn apply(&mut self, state: &State, shared: &CpuSet) -> Result<(), PinError> {
        let containers = self
            .runtime
            .list_containers(None)
            .await
            .map_err(PinError::List)?;
        let known = std::mem::take(&mut self.applied);
        let mut updates = Vec::new();
        for target in containers
            .iter()
            .filter_map(|one| target(one, state, shared))
        {
            if known.get(&target.id) == Some(&target.cpus) {
                self.applied.insert(target.id, target.cpus);
            } else {
                updates.push(pin(self.runtime.clone(), target));
            }
        }
        let mut outcomes = stream::iter(updates).buffer_unordered(MAX_PARALLEL_UPDATES);
        let mut result = Ok(());
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(target) => drop(self.applied.insert(target.id, target.cpus)),
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

fn target(container: &cri::Container, state: &State, shared: &CpuSet) -> Option<Target> {
    let uid = container.labels.get(labels::POD_UID)?;
    let exclusive = state.exclusive(uid, &container.metadata.as_ref()?.name);
    (container.state() == cri::ContainerState::ContainerRunning).then(|| Target {
        id: container.id.clone(),
        cpus: exclusive.unwrap_or(shared).clone(),
        is_exclusive: exclusive.is_some(),
    })
}

async fn pin(runtime: Arc<dyn Runtime>, target: Target) -> Result<Target, PinError> {
    let result = timeout(UPDATE_TIMEOUT, update(&*runtime, &target)).await;
    match result {
        Ok(Err(error)) if !error.is_not_found() => Err(PinError::Update(target.id, error)),
        Ok(_) => Ok(target),
        Err(_) => Err(PinError::Timeout(target.id)),
    }
}

async fn update(runtime: &dyn Runtime, target: &Target) -> Result<(), RuntimeError> {
    let status = runtime.container_status(&target.id, false).await?.status;
    let current = status
        .and_then(|status| status.resources?.linux)
        .unwrap_or_default();
    let cpuset_cpus = target.cpus.to_string();
    // A container that was started under the policy `none`.
    let lifts_quota = target.is_exclusive && current.cpu_quota > 0;
    if current.cpuset_cpus == cpuset_cpus && !lifts_quota {
        return Ok(());
    }
    // The runtime leaves the fields that are zero as they are.
    let resources = cri::LinuxContainerResources {
        cpuset_cpus,
        cpu_quota: if lifts_quota { NO_QUOTA } else { 0 },
        ..Default::default()
    };
    runtime
        .update_container_resources(&target.id, resources)
        .await
}
