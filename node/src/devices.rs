//! The hardware that containers get for themselves.
//!
//! - `provider`: the interface of a source of such hardware. [`Devices`] calls all providers for
//!   the pod lifecycle.
//! - `dra`: ResourceClaims, which DRA drivers prepare.
//! - `plugin`: device plugins.
//! - `socket`: serves the sockets that plugins and agents connect to.
//! - `cpus`: exclusive CPUs under the static policy.
//! - `pod_resources`: the API that reports the assignments to monitoring agents and CNI plugins.

pub(crate) mod cpus;
mod dra;
mod plugin;
pub(crate) mod pod_resources;
mod provider;
mod socket;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceStatus};
use node_base::context::Amounts;
use seams::Duty;

pub(crate) use dra::Dra;
pub(crate) use plugin::{DeviceCounts, DevicePlugins, Users, is_backed_by_claim};
pub(crate) use provider::{Edits, Failure, Provider};

/// It exists only while a checkpoint is unreadable.
const CHECKPOINT: Duty = Duty::new("device-checkpoint", "read the device assignments")
    .tolerance(Duration::ZERO)
    .remedy("pods with such devices cannot start: repair the file, and restart the agent");
const CHECKPOINT_RETRY: Duration = Duration::from_secs(10);

/// All providers. Each method calls the [`Provider`] method of its name. Clones are cheap.
#[derive(Clone, Default)]
pub(crate) struct Devices(Arc<[Arc<dyn Provider>]>);

impl Devices {
    pub(crate) fn new(providers: Vec<Arc<dyn Provider>>) -> Self {
        Self(providers.into())
    }

    pub(crate) fn capacity(&self) -> Amounts {
        self.0.iter().flat_map(|one| one.capacity()).collect()
    }

    pub(crate) fn admit(&self, pod: &Pod, others: &[Arc<Pod>]) -> Result<(), Failure> {
        self.0.iter().try_for_each(|one| one.admit(pod, others))
    }

    pub(crate) fn admit_resize(&self, wanted: &Pod) -> Result<(), Failure> {
        self.0.iter().try_for_each(|one| one.admit_resize(wanted))
    }

    pub(crate) async fn prepare(&self, pod: &Arc<Pod>) -> Result<(), Failure> {
        for provider in self.0.iter() {
            provider.prepare(pod).await?;
        }
        Ok(())
    }

    pub(crate) async fn edit(&self, pod: &Pod, container: &Container) -> Result<Edits, Failure> {
        let mut edits = Edits::default();
        for provider in self.0.iter() {
            provider.edit(pod, container, &mut edits).await?;
        }
        Ok(edits)
    }

    /// A provider that fails or hangs does not keep the others from releasing.
    pub(crate) async fn release(&self, uid: &str) -> Result<(), Failure> {
        let results = join_all(self.0.iter().map(|one| one.release(uid))).await;
        results.into_iter().collect()
    }

    pub(crate) async fn pod_uids(&self) -> Vec<String> {
        let lists = join_all(self.0.iter().map(|one| one.pod_uids())).await;
        lists.concat()
    }

    pub(crate) fn health(&self, pod: &Pod, container: &str) -> Vec<ResourceStatus> {
        let lists = self.0.iter().map(|one| one.health(pod, container));
        lists.flatten().collect()
    }
}
