//! The description of a published volume that expansion and statistics need.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::config::Config;

use super::Csi;
use super::client::DriverClient;
use super::layout::{Staging, Target};
use super::messages::Mount;
use super::plan::{Progress, State};
use super::proto::VolumeCapability;
use super::proto::node_rpc::Type::StageUnstageVolume;
use super::source::Source;

#[derive(Clone)]
pub(super) struct Published {
    pub(super) client: DriverClient,
    pub(super) handle: String,
    /// The target of `NodePublishVolume`.
    pub(super) path: PathBuf,
    pub(super) staging_path: Option<PathBuf>,
    pub(super) capability: VolumeCapability,
    pub(super) is_read_only: bool,
    pub(super) pod: Arc<Pod>,
    /// The name of a claim in the pod's namespace.
    pub(super) claim: Option<String>,
    pub(super) volume_name: String,
}

impl Published {
    pub(super) fn new(
        config: &Config,
        client: DriverClient,
        state: &State,
        pod: &Arc<Pod>,
        source: &Source,
    ) -> Self {
        let is_staged = state.stage != Progress::Absent && client.supports(StageUnstageVolume);
        let staging = Staging::new(config, &state.volume, state.staged_block.as_deref());
        let capabilities = &client.capabilities;
        let capability = Mount {
            pod,
            source,
            capabilities,
        }
        .capability();
        Self {
            client,
            handle: state.volume.handle.clone(),
            path: Target::new(config, pod.uid(), source).path,
            staging_path: is_staged.then_some(staging.path),
            capability,
            is_read_only: source.is_read_only,
            pod: pod.clone(),
            claim: source.claim.clone(),
            volume_name: source.name.clone(),
        }
    }
}

impl Csi {
    /// The volume that is ready at a path of a pod, if its driver responds.
    pub(super) async fn published(&self, uid: &str, path: &Path) -> Option<Published> {
        let (volume, id) = self.user_at(uid, path)?;
        let source = volume.borrow().users.get(&id)?.source.clone();
        let client = DriverClient::connect(&self.drivers, &source.csi.driver, source.is_migrated);
        let client = client.await.ok()?;
        let state = volume.borrow();
        let pod = state.users.get(&id).filter(|user| user.is_ready())?.pod()?;
        Some(Published::new(
            &self.ctx.config,
            client,
            &state,
            pod,
            &source,
        ))
    }
}
