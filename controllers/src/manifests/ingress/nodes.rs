//! Reads the nodes and pods that [`placement`] decides on, and writes the nodes' labels.

use client::{View, errors};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::placement::{self, Change, NODE_LABEL, OFF, Observed};
use super::plan::{self, OWNER_LABEL};
use super::{DAEMON_SET, IngressError, PODS, read};
use crate::manifests::objects::{Failure, bounded};
use crate::node::{CONTROL_PLANE_LABEL, Node};
use crate::pod::Pod;

/// What an administrator must do about Traefik's nodes. With `is_expected`, the masters may be yet to create it.
pub async fn warning(client: &Client, is_expected: bool) -> Option<String> {
    let check = async {
        let mut daemon_set = read(client, DAEMON_SET).await?;
        if daemon_set.is_null() && is_expected {
            daemon_set = plan::daemon_set()?;
        }
        if daemon_set["metadata"]["labels"][OWNER_LABEL.0] != OWNER_LABEL.1 {
            return Ok(None);
        }
        let nodes = labelled(client).await?;
        Ok::<_, IngressError>(placement::warning(&daemon_set, &nodes))
    };
    check.await.unwrap_or_else(|error| Some(error.to_string()))
}

/// Labels the nodes before the DaemonSet is restricted, and releases them afterwards. `has_forwarded` tells that the
/// forwarding Service exists.
pub(super) async fn relabel(client: &Client, has_forwarded: bool) -> Result<(), IngressError> {
    let daemon_set = read(client, DAEMON_SET).await?;
    if daemon_set.is_null() {
        return Ok(());
    }
    let is_restricted = placement::is_restricted(&daemon_set);
    let nodes = if is_restricted {
        labelled(client).await?
    } else {
        list_nodes(client, "").await?
    };
    if is_restricted && !(has_forwarded && nodes.iter().any(placement::is_kept)) {
        return Ok(());
    }
    let observed = Observed {
        wanted: placement::of(&plan::daemon_set()?),
        nodes: &nodes,
        pods: active_pods(client, &daemon_set).await?,
    };
    let changes = if is_restricted {
        observed.handover()
    } else {
        observed.before_restriction(&placement::of(&daemon_set), has_forwarded)
    };
    for change in changes {
        set_label(client, change).await?;
    }
    Ok(())
}

/// The nodes of masters, and those with the label.
async fn labelled(client: &Client) -> Result<Vec<Node>, IngressError> {
    let mut nodes = list_nodes(client, &format!("{NODE_LABEL},{NODE_LABEL}!={OFF}")).await?;
    nodes.extend(list_nodes(client, &format!("{CONTROL_PLANE_LABEL},!{NODE_LABEL}")).await?);
    Ok(nodes)
}

async fn list_nodes(client: &Client, selector: &str) -> Result<Vec<Node>, IngressError> {
    let api = Api::<Node>::all(client.clone());
    let listed = bounded(api.list(&ListParams::default().labels(selector))).await;
    Ok(listed.map_err(IngressError::read("the Nodes"))?.items)
}

/// A node can give a mirror pod labels, but no other owner than itself.
async fn active_pods(client: &Client, daemon_set: &Value) -> Result<Vec<Pod>, IngressError> {
    let listed = read(client, PODS).await?["items"].take();
    let mut pods: Vec<Pod> =
        client::from_value(listed).map_err(|error| IngressError::Read(PODS, error.to_string()))?;
    let uid = &daemon_set["metadata"]["uid"];
    pods.retain(|pod| pod.is_active() && pod.controller().is_some_and(|owner| *uid == owner.uid));
    Ok(pods)
}

async fn set_label(client: &Client, (node, value): Change<'_>) -> Result<(), IngressError> {
    let (api, name) = (Api::<Node>::all(client.clone()), node.name());
    let metadata = json!({"uid": node.uid(), "labels": {NODE_LABEL: value}});
    let patch = Patch::Merge(json!({"metadata": metadata}));
    match bounded(api.patch(name, &PatchParams::default(), &patch)).await {
        Ok(_) => tracing::info!(node = name, value, "changed the label {NODE_LABEL}"),
        // A node that makes its Node unwritable must not hold up the restriction.
        Err(Failure::Api(error))
            if !errors::is_transient(&error) && !errors::is_stale_fence(&error) =>
        {
            let error = errors::message(&error);
            tracing::warn!(node = name, error, "cannot change the label {NODE_LABEL}");
        }
        Err(failure) => return Err(IngressError::Label(name.into(), failure.into())),
    }
    Ok(())
}
