//! Takes a machine from the decision to remove it to the point of no return. Every check reads from the API server.

use std::collections::BTreeSet;

use client::{View, errors};
use controllers::node::Node;
use controllers::taint::{self, NO_SCHEDULE};
use k8s_openapi::api::core::v1::{Pod, Taint};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::core::Request;
use scheduler::explain::list_in_pages;
use serde_json::{Value, json};

use super::blockers::{self, Blocker, CONFIRM_RESTORE, Storage};
use super::plan::Decision;
use super::record::{self, Phase, Record};
use super::resource::NodePool;
use super::{Error, Pools};

const DRAIN_TAINT: &str = "trireme.io/draining";
/// The taint's value if the node was already cordoned, and must stay so when the drain is cancelled.
const WAS_CORDONED: &str = "was-cordoned";

pub(super) fn is_draining(node: &Node) -> bool {
    node.has_taint(DRAIN_TAINT, NO_SCHEDULE)
}

pub(super) fn is_cordoned_by_operator(node: &Node) -> bool {
    let own = node
        .spec
        .taints
        .iter()
        .find(|taint| taint.key == DRAIN_TAINT);
    node.spec.unschedulable && own.is_none_or(|taint| taint.value.as_deref() == Some(WAS_CORDONED))
}

/// Lets all pools act on their records from before the restore that made the store `store_id`.
pub async fn confirm_restore(client: &kube::Client, store_id: u64) -> kube::Result<()> {
    let api = kube::Api::<NodePool>::all(client.clone());
    let patch = Patch::Merge(
        json!({"metadata": {"annotations": {CONFIRM_RESTORE: format!("{store_id:016x}")}}}),
    );
    // Without a provider, the type is not installed.
    for pool in errors::if_found(api.list(&ListParams::default()).await)?
        .into_iter()
        .flatten()
    {
        errors::if_found(
            api.patch(pool.name(), &PatchParams::default(), &patch)
                .await,
        )?;
    }
    Ok(())
}

impl Pools {
    /// Claims come first, so a volume that is provisioned between the lists is in one of them.
    pub(super) async fn read_storage(&self) -> Result<Storage, Error> {
        let claims = list_in_pages(&self.context.client, None, ListParams::default()).await?;
        let volumes = list_in_pages(&self.context.client, None, ListParams::default()).await?;
        Ok(Storage {
            claims,
            volumes,
            nodes: self.nodes.list(),
        })
    }

    /// A backup does not know the volumes that were created after it.
    pub(super) fn is_unconfirmed(&self, record: &Record, pool: Option<&NodePool>) -> bool {
        let id = self.store_id();
        record.store_id != id
            && pool.and_then(|pool| pool.annotation(CONFIRM_RESTORE)) != Some(id.as_str())
    }

    /// Fails with [`Error::Blocked`] if the machine must stay. Otherwise tells whether it can be deleted without a drain.
    pub(super) async fn check_removal(
        &self,
        record: &Record,
        decision: Decision,
        storage: &Storage,
    ) -> Result<bool, Error> {
        if self.is_unconfirmed(record, self.pool(&record.pool).as_deref()) {
            return Err(Blocker::Restored.into());
        }
        if record
            .create_epoch
            .is_some_and(|epoch| epoch != self.context.since)
            && !self.has_outlasted_calls()
        {
            return Err(Blocker::CreateInFlight.into());
        }
        let node = self.api::<Node>().get_opt(&record.name).await?;
        if node.is_none() && record.phase == Phase::Running {
            blockers::check_deleted_node(storage)?;
        }
        let node = node.unwrap_or_else(|| {
            let mut node = Node::default();
            node.metadata.name = Some(record.name.clone());
            node.metadata.labels = Some(record.template.node_labels(&record.pool));
            node
        });
        let pods = self.pods_on(&record.name).await?;
        blockers::check_node(&node, &pods, storage)?;
        match decision.is_dead {
            true => Ok(!node.is_ready()),
            false => self.evict(&pods, decision, true).await,
        }
    }

    /// Takes one step, and tells whether the machine can be deleted now.
    pub(super) async fn drain(
        &self,
        record: &Record,
        node: Option<&Node>,
        decision: Decision,
    ) -> Result<bool, Error> {
        if let Some(node) = node.filter(|node| !is_draining(node) || !node.spec.unschedulable) {
            self.check_provider(record, true).await?;
            self.set_draining(node, true).await?;
            // Bindings that were in flight land before the next step.
            tokio::time::sleep(self.config.tick).await;
            return Ok(false);
        }
        if !decision.is_dead {
            let pods = self.pods_on(&record.name).await?;
            match self.evict(&pods, decision, false).await {
                Ok(true) => {}
                // A disruption budget that lets one pod go at a time is no reason to cancel the drain.
                Err(Error::Blocked(blocker @ Blocker::Eviction { .. })) => {
                    return Err(Error::Waiting(blocker));
                }
                other => return other,
            }
        }
        self.check_provider(record, node.is_some()).await?;
        let storage = self.read_storage().await?;
        let is_empty = self.check_removal(record, decision, &storage).await?;
        if is_empty && !decision.is_dead {
            let attachments =
                list_in_pages(&self.context.client, None, ListParams::default()).await?;
            let pods = self.pods_on(&record.name).await?;
            blockers::check_detached(&record.name, &attachments, &pods, &storage)
                .map_err(Error::Waiting)?;
        }
        Ok(is_empty)
    }

    /// A provider that omits working machines may be looking in the wrong place. Its `delete` would then succeed while
    /// the machine runs.
    pub(super) async fn list_machines(&self, pool: &str) -> Result<BTreeSet<String>, Error> {
        let before = self.working_machines();
        let listed = self.machines.list().await?;
        let omitted = &(&before & &self.working_machines()) - &listed;
        if listed.is_empty() && !omitted.is_empty() {
            return Err(Error::EmptyList);
        }
        match omitted
            .into_iter()
            .find(|name| record::pool_of(name) == Some(pool))
        {
            Some(name) => Err(Error::NotListed(name)),
            None => Ok(listed),
        }
    }

    pub(super) fn working_machines(&self) -> BTreeSet<String> {
        let groups = record::group(&self.cached_records.list());
        let records = groups.into_values().flat_map(|group| group.records);
        let names = records
            .filter(|one| one.phase <= Phase::Running)
            .map(|one| one.name);
        names
            .filter(|name| self.nodes.get("", name).is_some_and(|node| node.is_ready()))
            .collect()
    }

    async fn check_provider(&self, record: &Record, has_node: bool) -> Result<(), Error> {
        let _permit = self.permit()?;
        let listed = self.list_machines(&record.pool).await?;
        // After a `delete`, the Node outlasts its machine.
        match listed.is_empty() && has_node && record.phase < Phase::Deleting {
            true => Err(Error::EmptyList),
            false => Ok(()),
        }
    }

    pub(super) async fn set_draining(&self, node: &Node, is_draining: bool) -> Result<(), Error> {
        let was_cordoned = is_cordoned_by_operator(node);
        let mut taints = node.spec.taints.clone();
        taints.retain(|taint| taint.key != DRAIN_TAINT);
        taints.extend(is_draining.then(|| Taint {
            value: was_cordoned.then(|| WAS_CORDONED.to_string()),
            ..taint::taint(DRAIN_TAINT, NO_SCHEDULE)
        }));
        let patch = json!({
            "metadata": {"resourceVersion": node.metadata.resource_version},
            "spec": {"taints": taints, "unschedulable": is_draining || was_cordoned},
        });
        self.patch_node(node, patch).await
    }

    pub(super) async fn patch_node(&self, node: &Node, patch: Value) -> Result<(), Error> {
        self.api::<Node>()
            .patch(node.name(), &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        Ok(())
    }

    async fn pods_on(&self, node: &str) -> Result<Vec<Pod>, Error> {
        let params = ListParams::default().fields(&format!("spec.nodeName={node}"));
        Ok(client::lenient::list(&self.api::<Pod>(), &params)
            .await?
            .items)
    }

    /// Evicts the pods that must leave, and tells whether there were none.
    async fn evict(&self, pods: &[Pod], decision: Decision, dry_run: bool) -> Result<bool, Error> {
        let running = Vec::from_iter(
            pods.iter()
                .filter(|pod| blockers::must_leave(pod) && !pod.is_deleted()),
        );
        for pod in &running {
            blockers::check_pod(pod, decision.reason)?;
        }
        let mut result = Ok(!pods.iter().any(blockers::must_leave));
        for pod in running {
            let eviction = json!({
                "apiVersion": "policy/v1",
                "kind": "Eviction",
                "metadata": {"name": pod.name(), "namespace": pod.namespace()},
                "deleteOptions": {"preconditions": {"uid": pod.uid()}},
            });
            let params = PostParams {
                dry_run,
                ..PostParams::default()
            };
            let request = Request::new(format!("/api/v1/namespaces/{}/pods", pod.namespace()))
                .create_subresource(
                    "eviction",
                    pod.name(),
                    &params,
                    eviction.to_string().into_bytes(),
                )
                .map_err(kube::Error::BuildRequest)?;
            if let Err(error) =
                errors::if_unchanged(self.context.client.request_text(request).await)
            {
                let (pod, message) = (client::Key::of(pod).to_string(), errors::message(&error));
                result = Err(Blocker::Eviction { pod, message });
            }
        }
        Ok(result?)
    }
}
