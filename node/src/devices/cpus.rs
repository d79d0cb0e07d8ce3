//! The CPU manager: the provider of exclusive CPUs, by the rules of `resources::cpus`.
//!
//! `manager` owns the `state`, and `pinning` calls the runtime.

mod manager;
mod metrics;
mod pinning;
mod state;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use client::{EventType, View};
use k8s_openapi::api::core::v1::{Container, Pod};
use node_base::checkpoint::Checkpoint;
use node_base::config::CpuSet;
use node_base::context::{Context, saving};
use node_base::pod_table::PodTable;
use node_base::spec::PodExt;
use tokio::time::timeout;

use super::pod_resources::proto::{AllocatableResourcesResponse, ContainerResources};
use super::{Edits, Failure, Provider};
use crate::resources::cpus::{
    AlignmentError, Policy, allows_resize, exclusive_count, online_cpus, peak_count,
};
use crate::runtime::Runtime;
use manager::Manager;
pub(crate) use manager::RECONCILE_PERIOD;
pub(crate) use metrics::count_rejection;
use pinning::Pinning;
use state::State;

/// How long a container waits for the others to leave its CPUs.
const VACATE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
#[error("cannot list the online CPUs: {0}")]
pub(crate) struct StartError(io::Error);

/// Without a policy there is no provider, and only the effects of an earlier policy are undone.
pub(crate) async fn start(
    ctx: &Context,
    policy: Option<Arc<Policy>>,
    runtime: Arc<dyn Runtime>,
    table: &PodTable,
) -> Result<Option<Arc<dyn Provider>>, StartError> {
    let (checkpoint, pinning) = (Checkpoint::<State>::new(ctx, "cpus"), Pinning::new(runtime));
    let stored = checkpoint.update(|state| state.clone()).await;
    let stored = stored.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the CPU assignments; containers may move to other CPUs");
        State::unknown()
    });
    let Some(policy) = policy else {
        if stored.is_pinned {
            let online = ctx.tasks.blocking(online_cpus).await.map_err(StartError)?;
            ctx.keep(manager::DUTY, |evidence| {
                manager::unpin_all(online, checkpoint, pinning, evidence)
            });
        }
        return Ok(None);
    };
    let manager = Arc::new(Manager::new(policy, stored));
    let saves = ctx.tasks.declare(saving("CPU assignments"));
    ctx.keep(manager::DUTY, |evidence| {
        manager
            .clone()
            .run(table.clone(), checkpoint, pinning, evidence, saves)
    });
    let cpus: Arc<dyn Provider> = Arc::new(Cpus {
        ctx: ctx.clone(),
        table: table.clone(),
        manager,
    });
    Ok(Some(cpus))
}

struct Cpus {
    ctx: Context,
    table: PodTable,
    manager: Arc<Manager>,
}

impl Cpus {
    /// Assigns the pod's CPUs, and waits until other containers have left them. A container that
    /// cannot be moved only causes a warning, since it would otherwise block all such pods.
    async fn acquire(&self, pod: &Pod, container: &str) -> Result<(), Failure> {
        // A force-deleted pod may still be stopping, or the node has lost CPUs since the admission.
        if !self.manager.assign(pod) {
            metrics::count_failure();
            let message = format!(
                "too few CPUs are free for exclusive use: the pod needs {}",
                peak_count(pod)
            );
            return Err(Failure::new("CreateContainerConfigError", message));
        }
        let cause = match timeout(VACATE_TIMEOUT, self.manager.vacated(pod.uid())).await {
            Ok(None) => return Ok(()),
            Ok(Some(error)) => error.to_string(),
            Err(_) => "moving them timed out".into(),
        };
        let subject = pod.container_reference(container);
        let message = format!("Other containers may still run on the container's CPUs: {cause}");
        self.ctx
            .recorder
            .event(&subject, EventType::Warning, "CPUsNotExclusive", message);
        Ok(())
    }
}

#[async_trait]
impl Provider for Cpus {
    fn admit(&self, pod: &Pod, others: &[Arc<Pod>]) -> Result<(), Failure> {
        let admitted = self.manager.policy.admit(pod, others);
        admitted.map_err(|error| Failure::new(AlignmentError::REASON, error))
    }

    fn admit_resize(&self, wanted: &Pod) -> Result<(), Failure> {
        let current = self
            .table
            .list()
            .into_iter()
            .find(|entry| entry.pod.uid() == wanted.uid());
        let Some(current) = current else {
            return Err(Failure::new(
                "Deferred",
                "The node has not adopted the pod yet",
            ));
        };
        if allows_resize(&current.pod, wanted) {
            return Ok(());
        }
        let message =
            r#"Resize is infeasible for Guaranteed Pods alongside CPU Manager policy "static""#;
        Err(Failure::new("Infeasible", message))
    }

    /// Only `edit` reports a lack of CPUs, so that a pod which is already running keeps its probes.
    async fn prepare(&self, pod: &Arc<Pod>) -> Result<(), Failure> {
        self.manager.assign(pod);
        Ok(())
    }

    async fn edit(
        &self,
        pod: &Pod,
        container: &Container,
        edits: &mut Edits,
    ) -> Result<(), Failure> {
        if exclusive_count(pod, container) > 0 {
            self.acquire(pod, &container.name).await?;
        }
        let state = self.manager.state.borrow();
        edits.cpuset = match state.exclusive(pod.uid(), &container.name) {
            Some(cpus) => cpus.to_string(),
            None => self
                .manager
                .policy
                .shared_pool(&state.assigned())
                .to_string(),
        };
        Ok(())
    }

    async fn release(&self, uid: &str) -> Result<(), Failure> {
        self.manager
            .state
            .send_if_modified(|state| state.pods.remove(uid).is_some());
        Ok(())
    }

    async fn pod_uids(&self) -> Vec<String> {
        self.manager.state.borrow().pods.keys().cloned().collect()
    }

    async fn assigned(
        &self,
        pod: &Pod,
        container: &Container,
        to: &mut ContainerResources,
    ) -> Result<(), Failure> {
        let state = self.manager.state.borrow();
        to.cpu_ids = state
            .exclusive(pod.uid(), &container.name)
            .map(ids)
            .unwrap_or_default();
        Ok(())
    }

    fn allocatable(&self, to: &mut AllocatableResourcesResponse) {
        to.cpu_ids = ids(&self.manager.policy.allocatable());
    }
}

fn ids(cpus: &CpuSet) -> Vec<i64> {
    cpus.iter().copied().map(i64::from).collect()
}
