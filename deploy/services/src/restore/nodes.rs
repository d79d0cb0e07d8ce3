//! Whether a node may still run pods that a restore has removed.

use client::dynamic::{items, text};
use client::restore::HOLD_LABEL;
use controllers::taint::OUT_OF_SERVICE;
use kube::{Client, Error};

use crate::objects;

/// Whether a node has renewed its Lease since the backup of that revision.
pub(super) async fn has_reported(api: &Client, name: &str, revision: i64) -> Result<bool, Error> {
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{name}");
    let lease = objects::get(api, &path).await?;
    Ok(text(&lease["metadata"]["resourceVersion"])
        .parse()
        .is_ok_and(|renewed: i64| renewed > revision))
}

/// Whether the operator or fencing has declared a machine to be off.
pub(super) async fn is_off(api: &Client, name: &str) -> Result<bool, Error> {
    let node = objects::get(api, &format!("/api/v1/nodes/{name}")).await?;
    let mut taints = items(&node["spec"]["taints"]).iter();
    // Until the confirmation, the taint may be from the backup.
    let is_confirmed = node["metadata"]["labels"][HOLD_LABEL].is_null();
    Ok(node.is_null() || (is_confirmed && taints.any(|taint| taint["key"] == OUT_OF_SERVICE)))
}
