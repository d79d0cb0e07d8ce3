//! Writes the registered CSI drivers to the API: topology labels first, since provisioners look
//! them up by the CSINode's keys, then the CSINode, then the annotation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{View, errors};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::CSINode;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use node_base::context::Context;
use seams::{Backoff, Duty, Evidence, lock};
use serde_json::Value;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, timeout};

use super::Driver;
use super::info::NodeInfo;
use super::plan::{self, Collision, Wanted};
use crate::heartbeat::{bounded, own_node};
use crate::plugins::Endpoints;

/// How long the entries of an earlier agent wait for their drivers, which start late after a reboot.
const RESTART_GRACE: Duration = Duration::from_secs(300);
/// Nodes may not watch their CSINode, so a change by someone else is found by polling.
const RESYNC_PERIOD: Duration = Duration::from_secs(120);
/// How long an unreachable API delays a registration.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
pub(super) const DUTY: Duty = Duty::new("csi-node", "update the CSINode")
    .every(RESYNC_PERIOD)
    .quiet();

/// Why a driver's topology is not in the Node's labels.
#[derive(Debug, thiserror::Error)]
pub(super) enum LabelError {
    #[error(transparent)]
    Collision(#[from] Collision),
    #[error("cannot add the driver's topology labels to the Node: {0}")]
    Refused(String),
    /// A retry may succeed.
    #[error(transparent)]
    Api(#[from] kube::Error),
}

pub(super) struct Publisher {
    ctx: Context,
    nodes: Api<Node>,
    csi_nodes: Api<CSINode>,
    drivers: Endpoints<Arc<Driver>>,
    started: Instant,
    /// The drivers that have registered during the [`RESTART_GRACE`]. The lock serializes syncs.
    returned: Mutex<BTreeSet<String>>,
    wake: Notify,
}

impl Publisher {
    pub(super) fn new(ctx: &Context, drivers: Endpoints<Arc<Driver>>) -> Self {
        Self {
            ctx: ctx.clone(),
            nodes: Api::all(ctx.client.clone()),
            csi_nodes: Api::all(ctx.client.clone()),
            drivers,
            started: Instant::now(),
            returned: Mutex::default(),
            wake: Notify::new(),
        }
    }

    pub(super) async fn run(self: Arc<Self>, evidence: Evidence) {
        let this = self.clone();
        let _subscription = own_node(&self.ctx).on_change(move |old, new| {
            if old.map(|node| node.uid()) != new.map(|node| node.uid()) {
                this.wake.notify_one();
            }
        });
        let mut changes = self.drivers.changes();
        let mut backoff = BACKOFF;
        loop {
            let infos = self.infos();
            let delay = if evidence.attempt(bounded(self.sync())).await.is_ok() {
                backoff.reset();
                RESYNC_PERIOD
            } else {
                backoff.next(&*self.ctx.seams.rng)
            };
            // A driver that only reconnects causes no requests.
            let changed =
                async { while changes.changed().await.is_ok() && self.infos() == infos {} };
            tokio::select! {
                () = sleep(delay) => {}
                () = self.wake.notified() => {}
                () = changed => {}
            }
        }
    }

    /// Labels the Node for a new driver. It fails only if the labels are unacceptable, and leaves
    /// other errors to the next sync.
    pub(super) async fn admit(&self, info: &NodeInfo) -> Result<(), LabelError> {
        if info.topology.is_empty() {
            return Ok(());
        }
        let attempt = async {
            let mut node = self.nodes.get(&self.ctx.config.name).await?;
            self.label(&mut node, info).await
        };
        match timeout(ADMIT_TIMEOUT, attempt).await {
            Err(_) | Ok(Err(LabelError::Api(_))) => Ok(()),
            Ok(result) => result,
        }
    }

    /// Syncs now, and leaves a failure to [`run`](Self::run).
    pub(super) async fn flush(&self) {
        if bounded(self.sync()).await.is_err() {
            self.wake.notify_one();
        }
    }

    fn infos(&self) -> BTreeMap<String, NodeInfo> {
        let drivers = self.drivers.all().into_iter();
        drivers
            .map(|(name, driver)| (name, lock(&driver.value.info).clone()))
            .collect()
    }

    async fn sync(&self) -> kube::Result<()> {
        let mut returned = self.returned.lock().await;
        let (name, infos) = (&self.ctx.config.name, self.infos());
        let is_in_grace = self.started.elapsed() < RESTART_GRACE;
        if is_in_grace {
            returned.extend(infos.keys().cloned());
        }
        let Some(mut node) = self.nodes.get_opt(name).await? else {
            return Ok(());
        };
        let current = self.owned_csi_node(&node).await?;
        let mut wanted = Wanted::default();
        for entry in current.iter().flat_map(|current| &current.spec.drivers) {
            if is_in_grace && !returned.contains(&entry.name) {
                wanted.kept.insert(entry.name.clone());
            }
        }
        for (driver, info) in infos {
            match self.label(&mut node, &info).await {
                Ok(()) => {
                    wanted.drivers.insert(driver, info);
                }
                Err(LabelError::Api(error)) => return Err(error),
                Err(error) => {
                    tracing::warn!(driver, %error, "cannot update a driver in the CSINode");
                    wanted.kept.insert(driver);
                }
            }
        }
        let written = self.write_csi_node(&node, current, &wanted).await?;
        if let Some(patch) = plan::annotation_patch(&node, &written) {
            self.patch_node(patch).await?;
        }
        Ok(())
    }

    /// Deletes the CSINode of an earlier Node. If it were adopted, the garbage collector might still
    /// delete it.
    async fn owned_csi_node(&self, node: &Node) -> kube::Result<Option<CSINode>> {
        match self.csi_nodes.get_opt(node.name()).await? {
            Some(stale) if !plan::is_owned(&stale, node) => {
                let options = DeleteParams::default().preconditions(Preconditions {
                    uid: stale.metadata.uid,
                    resource_version: None,
                });
                errors::if_found(self.csi_nodes.delete(node.name(), &options).await)?;
                Ok(None)
            }
            current => Ok(current),
        }
    }

    async fn write_csi_node(
        &self,
        node: &Node,
        current: Option<CSINode>,
        wanted: &Wanted,
    ) -> kube::Result<CSINode> {
        let options = PostParams::default();
        let Some(mut current) = current else {
            return self
                .csi_nodes
                .create(&options, &wanted.new_csi_node(node))
                .await;
        };
        // An entry is replaced in two writes.
        for _ in 0..2 {
            let next = wanted.next_csi_node(&current);
            if next != current {
                current = self.csi_nodes.replace(node.name(), &options, &next).await?;
            }
        }
        Ok(current)
    }

    async fn label(&self, node: &mut Node, info: &NodeInfo) -> Result<(), LabelError> {
        if let Some(patch) = plan::label_patch(node, info)? {
            *node = self.patch_node(patch).await.map_err(|error| {
                if errors::is_forbidden(&error) || errors::is_invalid(&error) {
                    LabelError::Refused(errors::message(&error))
                } else {
                    LabelError::Api(error)
                }
            })?;
        }
        Ok(())
    }

    async fn patch_node(&self, patch: Value) -> kube::Result<Node> {
        let (options, patch) = (PatchParams::default(), Patch::Merge(patch));
        self.nodes
            .patch(&self.ctx.config.name, &options, &patch)
            .await
    }
}
