//! Writes the API objects by which machines join. Every function is idempotent.

use anyhow::{Context, Result, ensure};
use client::bootstrap_token::{
    KUBECONFIG_KEY, SECRET_NAMESPACE, SECRET_PREFIX, SIGNATURE_PREFIX, Token, TokenSecret,
};
use client::errors;
use client::path::segment;
use deploy::join::objects::{self, JOINING_MASTERS, Object};
use deploy::join::secret::Registration;
use deploy::kubeconfig::{Credentials, Entry};
use kube::{Api, Client};
use raft_store::Store;
use serde_json::{Value, json};

use super::grants::{Grant, Grants};
use crate::objects::{delete, get, is_locked, patch, set_data};

const FIELD_MANAGER: &str = "trireme";

/// Applies an object, and returns it as it is stored.
pub async fn apply(client: &Client, object: &Object) -> Result<Value> {
    let path = format!(
        "{}/{}?fieldManager={FIELD_MANAGER}&force=true",
        object.collection,
        segment(object.name())?,
    );
    let applied = patch(client, &path, "apply-patch+yaml", &object.object).await;
    applied.with_context(|| format!("cannot apply {} {}", object.object["kind"], object.name()))
}

/// Creates a binding. One that exists stays as it is, since an administrator may have taken its right away.
pub(super) async fn create_if_missing(client: &Client, binding: &Object) -> Result<()> {
    let path = format!("{}/{}", binding.collection, segment(binding.name())?);
    let found = get(client, &path).await;
    let found = found.with_context(|| format!("cannot read the binding {}", binding.name()))?;
    if found.is_null() {
        apply(client, binding).await?;
    }
    Ok(())
}

/// Publishes the cluster's URL and CA in `cluster-info`, with the roles of joining machines. It signs with `tokens`
/// at once; the bootstrap signer adds all other signatures.
pub async fn publish(
    client: &Client,
    server: &str,
    authority: &[u8],
    tokens: &[Token],
) -> Result<()> {
    let entry = Entry {
        name: "trireme".into(),
        server: server.into(),
        authority: authority.into(),
        user: Credentials::Nobody,
    };
    let kubeconfig = entry.text();
    drop_stale_signatures(client, &kubeconfig).await?;
    for object in objects::of_cluster(&kubeconfig) {
        match object.object["kind"].as_str() {
            Some("ClusterRoleBinding") => create_if_missing(client, &object).await?,
            _ => drop(apply(client, &object).await?),
        }
    }
    for token in tokens {
        let key = format!("{SIGNATURE_PREFIX}{}", token.id);
        let signature = json!({"data": {key: token.sign(&kubeconfig)}});
        let signed = patch(
            client,
            &objects::cluster_info_path(),
            "merge-patch+json",
            &signature,
        )
        .await;
        signed.context("cannot sign cluster-info")?;
    }
    Ok(())
}

/// Creates the token of a join secret, and its grant if it admits masters. `expiration` is RFC 3339, or empty.
pub async fn register(
    client: &Client,
    store: &dyn Store,
    secret: &Registration,
    description: &str,
    expiration: &str,
) -> Result<Token> {
    let token: Token = secret.token.parse()?;
    let for_masters = secret.master_key.is_some();
    let secrets: Api<TokenSecret> = Api::namespaced(client.clone(), SECRET_NAMESPACE);
    if let Some(existing) = errors::if_found(secrets.get(&token.secret_name()).await)? {
        let was_for_masters = existing.data.auth_extra_groups.0.contains(JOINING_MASTERS);
        ensure!(
            was_for_masters == for_masters,
            "this is already a {}: use another secret, or run `trireme token delete {}` first",
            objects::purpose(was_for_masters),
            token.id
        );
    }
    let object = objects::secret_token(&token, for_masters, description, expiration);
    let stored = apply(client, &object).await?;
    if let Some(master_key) = secret.master_key.clone() {
        for object in objects::of_joining_masters(apiserver::instance::JOIN_PATH) {
            apply(client, &object).await?;
        }
        let uid = stored["metadata"]["uid"].as_str();
        let uid = uid.context("the token's Secret has no UID")?.to_string();
        let (id, grant) = (token.id.clone(), Grant { uid, master_key });
        Grants::update(store, |grants| drop(grants.masters.insert(id, grant))).await?;
    }
    Ok(token)
}

/// Deletes a token, even one with finalizers. Returns whether it existed.
pub async fn revoke(client: &Client, id: &str) -> Result<bool, kube::Error> {
    let name = segment(&format!("{SECRET_PREFIX}{id}"))?;
    let path = format!("/api/v1/namespaces/{SECRET_NAMESPACE}/secrets/{name}");
    delete(client, &path).await
}

/// Replaces the kubeconfig in `cluster-info`, if it differs, and its signatures in one write. A machine that joins with
/// an earlier token then waits for the new signature, instead of taking the old one for a forgery.
async fn drop_stale_signatures(client: &Client, kubeconfig: &str) -> Result<()> {
    let path = objects::cluster_info_path();
    let info = get(client, &path).await;
    let info = info.context("cannot read cluster-info")?;
    if info.is_null() || (info["data"][KUBECONFIG_KEY] == kubeconfig && !is_locked(&info)) {
        return Ok(());
    }
    let written = set_data(client, &path, &info, json!({KUBECONFIG_KEY: kubeconfig})).await;
    written.context("cannot update cluster-info")
}
