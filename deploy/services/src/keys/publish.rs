//! The API objects that carry the authorities to nodes, joining machines and aggregated API servers. `kube-root-ca.crt`
//! follows the file by itself.

use anyhow::{Context, Result, anyhow};
use apiserver_protocol::user::{KEY_ROTATION, NODES};
use client::bootstrap_token::KUBECONFIG_KEY;
use client::errors::{self, chain};
use deploy::join::objects::cluster_info_path;
use deploy::keys::AUTHORITIES;
use deploy::keys::authorities::{self, API_CERTIFICATE, API_KEY, FRONT_PROXY_CERTIFICATE};
use deploy::keys::keyring::{Held, Material};
use deploy::keys::ring::{Phase, Ring};
use deploy::keys::trust_bundle::SignedBundle;
use deploy::kubeconfig;
use deploy::pki::rotation::append;
use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use super::agent::Live;
use super::tokens;
use crate::objects::{delete, get, is_locked, patch, set_data};

/// The store's key of [`AUTHORITIES`].
pub(super) const STORE_KEY: &str = "/registry/configmaps/kube-system/trireme-authorities";
const NAME: &str = "trireme-authorities";
const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Brings the objects to a ring that all masters have acknowledged. A write that the API rejects is only logged, so
/// nobody who controls one of the objects can hold up the ring.
pub(super) async fn publish(live: &Live, ring: &Ring, held: &Held) -> Result<()> {
    let api = live.client();
    let active = held.get(ring.active.as_ref().context("no authority is active")?)?;
    let bundle = authorities::bundle(ring, held, API_CERTIFICATE)?;
    // Before any node gets a serving certificate of the new one.
    let written = node_serving_authorities(&api, ring, held).await;
    unless_rejected("trireme-node-serving-ca", written)?;
    unless_rejected("cluster-info", cluster_info(&api, &bundle).await)?;
    unless_rejected(NAME, for_nodes(&api, ring, held).await)?;
    if ring.phase == Phase::Drop {
        let written = aggregation_authorities(&api, live, active).await;
        unless_rejected("extension-apiserver-authentication", written)?;
        tokens::replace_in_secrets(&api, active).await;
    }
    Ok(())
}

/// Writes the bundle that nodes follow unless it is intact, and lets them read it. One failure does not stop the other
/// write.
pub(super) async fn for_nodes(api: &Client, ring: &Ring, held: &Held) -> Result<()> {
    let granted = grant_to_nodes(api).await;
    let map = get(api, AUTHORITIES).await?;
    if !is_current(&map, ring, held) || is_locked(&map) {
        let data = serde_json::to_value(SignedBundle::of(ring, held)?)?;
        set_data(api, AUTHORITIES, &map, data).await?;
        tracing::info!(phase = ?ring.phase, "published the signed authorities for nodes");
    }
    granted
}

/// Whether nodes can read the bundle of this ring.
pub async fn is_published(api: &Client, ring: &Ring, held: &Held) -> Result<bool> {
    for (path, object) in grant() {
        let found = get(api, &path).await?;
        let is_equal = |field: &str| found[field] == object[field];
        if !["rules", "roleRef", "subjects"].into_iter().all(is_equal) {
            return Ok(false);
        }
    }
    Ok(is_current(&get(api, AUTHORITIES).await?, ring, held))
}

fn is_current(map: &Value, ring: &Ring, held: &Held) -> bool {
    SignedBundle::deserialize(&map["data"]).is_ok_and(|found| found.is_of(ring, held))
}

/// The paths and contents of the Role and the RoleBinding by which nodes read the bundle.
fn grant() -> [(String, Value); 2] {
    let path = |resource| format!("/apis/{RBAC}/v1/namespaces/kube-system/{resource}/{NAME}");
    let metadata = json!({"name": NAME});
    let role = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "Role", "metadata": metadata,
        "rules": [{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME], "verbs": ["get"]}],
    });
    let binding = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": NAME},
        "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": NODES}],
    });
    [(path("roles"), role), (path("rolebindings"), binding)]
}

async fn grant_to_nodes(api: &Client) -> Result<()> {
    for (path, object) in grant() {
        // `roleRef` is immutable.
        let found = get(api, &path).await?;
        if !found.is_null() && found["roleRef"] != object["roleRef"] {
            delete(api, &path).await?;
            tracing::warn!(path, "deleted a RoleBinding that named another role");
        }
        let url = format!("{path}?fieldManager={KEY_ROTATION}&force=true");
        patch(api, &url, "apply-patch+yaml", &object).await?;
    }
    Ok(())
}

/// The node serving authorities that belong to keys of the API's CAs, as PEM.
pub(super) fn node_serving_bundle(keys: &[String]) -> Result<String> {
    let mut bundle = String::new();
    for key in keys {
        let derived = controllers::certificates::node_serving_authority(key.as_bytes());
        append(&mut bundle, &derived.map_err(|why| anyhow!(why))?);
    }
    Ok(bundle)
}

fn unless_rejected(config_map: &str, written: Result<()>) -> Result<()> {
    let Err(error) = written else {
        return Ok(());
    };
    if error.downcast_ref().is_none_or(errors::is_transient) {
        return Err(error.context(format!("cannot update the ConfigMap {config_map}")));
    }
    let error = chain(error.as_ref());
    tracing::warn!(config_map, error, "cannot publish the authorities");
    Ok(())
}

async fn node_serving_authorities(api: &Client, ring: &Ring, held: &Held) -> Result<()> {
    let mut keys = Vec::new();
    for id in ring.ordered() {
        keys.extend(held.get(id)?.part(API_KEY).map(String::from));
    }
    let mut bundle = node_serving_bundle(&keys)?;
    let path = format!("{MAPS}/trireme-node-serving-ca");
    let map = get(api, &path).await?;
    if ring.phase != Phase::Drop {
        let earlier = map["data"]["ca.crt"].as_str();
        append(&mut bundle, earlier.unwrap_or_default());
    }
    Ok(set_data(api, &path, &map, json!({"ca.crt": bundle})).await?)
}

/// The bootstrap signer signs it again.
async fn cluster_info(api: &Client, bundle: &str) -> Result<()> {
    let path = cluster_info_path();
    let map = get(api, &path).await?;
    let text = map["data"][KUBECONFIG_KEY].as_str().unwrap_or_default();
    // Otherwise it is current; or nobody can join by it, and `token create` replaces it.
    if let Some(text) = kubeconfig::with_authority(text, bundle.as_bytes()) {
        set_data(api, &path, &map, json!({KUBECONFIG_KEY: text})).await?;
    }
    Ok(())
}

/// API servers only ever add to this ConfigMap.
async fn aggregation_authorities(api: &Client, live: &Live, active: &Material) -> Result<()> {
    let path = format!("{MAPS}/extension-apiserver-authentication");
    let map = get(api, &path).await?;
    if map.is_null() {
        return Ok(());
    }
    let mut data = map["data"].clone();
    data["client-ca-file"] = active.part(API_CERTIFICATE).into();
    let front_proxy = live.config.requestheader_client_ca_file.as_deref();
    let api_ca = live.config.api_client_ca_file.as_deref();
    if front_proxy
        == api_ca
            .map(|ca| ca.with_file_name(FRONT_PROXY_CERTIFICATE))
            .as_deref()
    {
        data["requestheader-client-ca-file"] = active.part(FRONT_PROXY_CERTIFICATE).into();
    }
    Ok(set_data(api, &path, &map, data).await?)
}
