//! Takes the role label from the Nodes of masters that have left the store. With it they would keep running Traefik,
//! which reads all Secrets, also after a `reset` and a join as a plain node.

use std::sync::Arc;

use anyhow::{Context, Result};
use client::{Informer, Informers, Selection, errors};
use controllers::node::Node;
use kube::api::{Patch, PatchParams};
use raft_store::member::Member;
use ring::digest::{SHA256, digest};
use serde_json::json;
use services::restore::Record;
use tokio::time::timeout;

use super::{REQUEST_TIMEOUT, ROLE_LABEL};

/// The member that set the role label. A role label without it is an administrator's, and stays.
pub(super) const MEMBER_LABEL: &str = "node-restriction.kubernetes.io/member";

/// The value of [`MEMBER_LABEL`]. A restore gives every member a new ID, but keeps its peer URLs.
fn label_of(peer_url: &str) -> String {
    hex::encode(&digest(&SHA256, peer_url.as_bytes()).as_ref()[..8])
}

fn drop_nodes_of(peer_urls: &[String], nodes: &mut Vec<Arc<Node>>) {
    for url in peer_urls {
        nodes.retain(|node| node.label(MEMBER_LABEL) != Some(&*label_of(url)));
    }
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

    /// The value of [`MEMBER_LABEL`] for this master's node.
    pub(super) async fn own_label(&self) -> Result<String> {
        let members = self.member.members(false).await?;
        let own = members.iter().find(|one| one.id == self.member.id());
        let url = own.and_then(|own| own.peer_ur_ls.first());
        Ok(label_of(url.context("this master is no member")?))
    }

    /// The labelled Nodes whose member neither exists nor is expected to follow a restore.
    async fn orphans(&self) -> Result<Vec<Arc<Node>>> {
        let mut nodes = self.labelled.list();
        // The local list rules out the usual case. Only a quorum can confirm that a member is gone.
        for member in self.member.members(false).await? {
            drop_nodes_of(&member.peer_ur_ls, &mut nodes);
        }
        if nodes.is_empty() {
            return Ok(nodes);
        }
        // In this order, since a follower leaves the record only after it has become a member.
        if let Some((restore, _)) = Record::read(&self.member).await? {
            drop_nodes_of(&restore.missing_members, &mut nodes);
        }
        for member in self.member.members(true).await? {
            drop_nodes_of(&member.peer_ur_ls, &mut nodes);
        }
        Ok(nodes)
    }

    pub(super) async fn unlabel(&self, api: &kube::Api<Node>) -> Result<()> {
        for node in timeout(REQUEST_TIMEOUT, self.orphans()).await?? {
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
