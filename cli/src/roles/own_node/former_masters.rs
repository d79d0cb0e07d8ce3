//! Takes the role label from the Nodes of masters that have left the store. With it they would keep running Traefik,
//! which reads all Secrets, also after a `reset` and a join as a plain node.

use anyhow::Result;
use client::{Informer, Informers, Selection, errors};
use controllers::node::Node;
use kube::api::{Patch, PatchParams};
use raft_store::member::Member;
use serde_json::json;
use tokio::time::timeout;

use super::{REQUEST_TIMEOUT, ROLE_LABEL};

/// The ID of the member that set the role label. A role label without it is an administrator's, and stays.
pub(super) const MEMBER_LABEL: &str = "node-restriction.kubernetes.io/member";

/// The value of [`MEMBER_LABEL`].
pub(super) fn label_of(member_id: u64) -> String {
    format!("{member_id:016x}")
}

pub(super) struct FormerMasters {
    member: Member,
    labelled: Informer<Node>,
}

impl FormerMasters {
    pub(super) fn watch(member: Member, informers: &Informers) -> Self {
        let labelled = informers.selected(Selection {
            labels: Some(MEMBER_LABEL.into()),
            ..Selection::default()
        });
        Self { member, labelled }
    }

    pub(super) async fn unlabel(&self, api: &kube::Api<Node>) -> Result<()> {
        let mut nodes = self.labelled.list();
        // The local list rules out the usual case. Only a quorum can confirm that a member is gone.
        for is_linearizable in [false, true] {
            let members = timeout(REQUEST_TIMEOUT, self.member.members(is_linearizable)).await??;
            for member in members {
                nodes.retain(|node| node.label(MEMBER_LABEL) != Some(&*label_of(member.id)));
            }
            if nodes.is_empty() {
                return Ok(());
            }
        }
        for node in nodes {
            let patch = Patch::Merge(json!({"metadata": {
                "resourceVersion": node.metadata.resource_version,
                "labels": {ROLE_LABEL: null, MEMBER_LABEL: null},
            }}));
            let (name, options) = (node.name(), PatchParams::default());
            let patched = timeout(REQUEST_TIMEOUT, api.patch(name, &options, &patch)).await?;
            if errors::if_unchanged(patched)?.is_some() {
                tracing::info!(node = name, "removed the role label of a former master");
            }
        }
        Ok(())
    }
}
