//! The API objects that carry the authorities to nodes, joining machines and aggregated API servers. `kube-root-ca.crt`
//! follows the file by itself.

use anyhow::{Context, Result, anyhow};
use apiserver::authentication::jwt::Token;
use apiserver::in_process::InProcess;
use apiserver::service_account_tokens::SigningKey;
use apiserver::user::{MASTERS, User};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::bootstrap_token::{CLUSTER_INFO, CLUSTER_INFO_NAMESPACE, KUBECONFIG_KEY, SECRET_TYPE};
use client::errors;
use client::transport::transport;
use deploy::keys::AUTHORITIES;
use deploy::keys::authorities::{
    self, API_CERTIFICATE, API_KEY, FRONT_PROXY_CERTIFICATE, SERVICE_ACCOUNT_KEY,
};
use deploy::keys::keyring::{Held, Material};
use deploy::keys::ring::{Phase, Ring};
use deploy::kubeconfig;
use deploy::pki::rotation::append;
use http::Method;
use http::header::CONTENT_TYPE;
use kube::Client;
use serde_json::{Value, json};

use super::agent::Live;

const NAME: &str = "trireme-authorities";
const USER: &str = "trireme-keys";
const SYSTEM: &str = "/api/v1/namespaces/kube-system";
const RBAC: &str = "rbac.authorization.k8s.io";
const LIST_LIMIT: usize = 200;

/// Brings the objects to a ring that all masters have acknowledged.
pub(super) async fn publish(live: &Live, ring: &Ring, held: &Held) -> Result<()> {
    let own = InProcess::new(live.api.clone(), User::new(USER, &[MASTERS]));
    let api = Client::new(transport(own), "default");
    let generation = ring.active.as_ref().context("no authority is active")?;
    let (active, bundle) = (
        held.get(generation)?,
        authorities::bundle(ring, held, API_CERTIFICATE)?,
    );
    // Before any node gets a serving certificate of the new one.
    node_serving_authorities(&api, ring, held).await?;
    cluster_info(&api, &bundle).await?;
    let data = json!({"ca.crt": bundle, "signer.crt": active.part(API_CERTIFICATE), "generation": generation});
    for_nodes(&api, data).await?;
    if ring.phase == Phase::Drop {
        aggregation_authorities(&api, live, active).await?;
        for secret in previous_token_secrets(&api, active).await? {
            // The token controller fills it again.
            patch(&api, &secret_path(&secret), &secret, json!({"token": null})).await?;
        }
        for secret in bootstrap_tokens(&api).await? {
            if created(&secret) <= ring.since {
                let request = http::Request::delete(secret_path(&secret)).body(Vec::new())?;
                errors::if_found(api.request::<Value>(request).await)?;
            }
        }
    }
    Ok(())
}

async fn for_nodes(api: &Client, data: Value) -> Result<()> {
    let metadata = json!({"name": NAME});
    let role = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "Role", "metadata": metadata,
        "rules": [{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME], "verbs": ["get"]}],
    });
    let binding = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": NAME},
        "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": "system:nodes"}],
    });
    for (resource, object) in [("roles", role), ("rolebindings", binding)] {
        let path = format!("/apis/{RBAC}/v1/namespaces/kube-system/{resource}/{NAME}");
        apply(api, &path, &object).await?;
    }
    apply(api, AUTHORITIES, &config_map(NAME, data)).await
}

async fn node_serving_authorities(api: &Client, ring: &Ring, held: &Held) -> Result<()> {
    const MAP: &str = "trireme-node-serving-ca";
    let (path, mut bundle) = (format!("{SYSTEM}/configmaps/{MAP}"), String::new());
    for id in ring.ordered() {
        let key = held.get(id)?.part(API_KEY).unwrap_or_default();
        let derived = controllers::certificates::node_serving_authority(key.as_bytes());
        append(&mut bundle, &derived.map_err(|why| anyhow!(why))?);
    }
    if ring.phase != Phase::Drop
        && let Some(map) = get(api, &path).await?
    {
        append(
            &mut bundle,
            map["data"]["ca.crt"].as_str().unwrap_or_default(),
        );
    }
    apply(api, &path, &config_map(MAP, json!({"ca.crt": bundle}))).await
}

/// The bootstrap signer signs it again.
async fn cluster_info(api: &Client, bundle: &str) -> Result<()> {
    let path = format!("/api/v1/namespaces/{CLUSTER_INFO_NAMESPACE}/configmaps/{CLUSTER_INFO}");
    let Some(map) = get(api, &path).await? else {
        return Ok(());
    };
    let text = map["data"][KUBECONFIG_KEY].as_str().unwrap_or_default();
    match kubeconfig::with_authority(text, bundle.as_bytes()) {
        Some(text) => patch(api, &path, &map, json!({KUBECONFIG_KEY: text})).await,
        // Nobody can join by it, and `token create` replaces it.
        None => Ok(()),
    }
}

/// API servers only ever add to this ConfigMap.
async fn aggregation_authorities(api: &Client, live: &Live, active: &Material) -> Result<()> {
    let path = format!("{SYSTEM}/configmaps/extension-apiserver-authentication");
    let Some(map) = get(api, &path).await? else {
        return Ok(());
    };
    let mut data = json!({"client-ca-file": active.part(API_CERTIFICATE)});
    let front_proxy = live.config.requestheader_client_ca_file.as_deref();
    let api_ca = live.config.api_client_ca_file.as_deref();
    if front_proxy
        == api_ca
            .map(|ca| ca.with_file_name(FRONT_PROXY_CERTIFICATE))
            .as_deref()
    {
        data["requestheader-client-ca-file"] = active.part(FRONT_PROXY_CERTIFICATE).into();
    }
    patch(api, &path, &map, data).await
}

/// The metadata of the service account token Secrets that another key than the active one signed.
pub(super) async fn previous_token_secrets(api: &Client, active: &Material) -> Result<Vec<Value>> {
    let key = SigningKey::from_pem(
        active
            .part(SERVICE_ACCOUNT_KEY)
            .unwrap_or_default()
            .as_bytes(),
    );
    let key = key.map_err(|why| anyhow!(why))?;
    let is_previous = |secret: &Value| {
        let text =
            String::from_utf8(STANDARD.decode(secret["data"]["token"].as_str()?).ok()?).ok()?;
        let is_current = Token::parse(&text)?.is_signed_by(key.public());
        (!is_current).then(|| json!({"metadata": secret["metadata"]}))
    };
    list(
        api,
        "/api/v1/secrets",
        "type=kubernetes.io/service-account-token",
        is_previous,
    )
    .await
}

/// The metadata of all bootstrap tokens.
pub(super) async fn bootstrap_tokens(api: &Client) -> Result<Vec<Value>> {
    let metadata = |secret: &Value| Some(json!({"metadata": secret["metadata"]}));
    list(
        api,
        &format!("{SYSTEM}/secrets"),
        &format!("type={SECRET_TYPE}"),
        metadata,
    )
    .await
}

/// Lists a collection page by page, and keeps what `select` returns.
pub(super) async fn list<T>(
    api: &Client,
    path: &str,
    fields: &str,
    select: impl Fn(&Value) -> Option<T>,
) -> Result<Vec<T>> {
    let (mut all, mut next) = (Vec::new(), String::new());
    loop {
        let url = format!("{path}?limit={LIST_LIMIT}&fieldSelector={fields}&continue={next}");
        let page = api
            .request::<Value>(http::Request::get(url).body(Vec::new())?)
            .await;
        let page = page.with_context(|| format!("cannot list {path}"))?;
        all.extend(
            page["items"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(&select),
        );
        next = page["metadata"]["continue"]
            .as_str()
            .unwrap_or_default()
            .into();
        if next.is_empty() {
            return Ok(all);
        }
    }
}

/// An object's `NAMESPACE/NAME`, or its name alone.
pub(super) fn name(object: &Value) -> String {
    let parts = ["namespace", "name"].map(|field| object["metadata"][field].as_str());
    parts.into_iter().flatten().collect::<Vec<_>>().join("/")
}

/// When an object was created, in Unix seconds.
pub(super) fn created(object: &Value) -> i64 {
    let text = object["metadata"]["creationTimestamp"]
        .as_str()
        .unwrap_or_default();
    text.parse::<jiff::Timestamp>()
        .map_or(0, |time| time.as_second())
}

fn secret_path(secret: &Value) -> String {
    format!(
        "/api/v1/namespaces/{}",
        name(secret).replacen('/', "/secrets/", 1)
    )
}

fn config_map(name: &str, data: Value) -> Value {
    let mut map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    map["data"] = data;
    map
}

async fn get(api: &Client, path: &str) -> Result<Option<Value>> {
    let found = api
        .request(http::Request::get(path).body(Vec::new())?)
        .await;
    errors::if_found(found).with_context(|| format!("cannot read {path}"))
}

async fn apply(api: &Client, path: &str, object: &Value) -> Result<()> {
    send(
        api,
        &format!("{path}?fieldManager={USER}&force=true"),
        "application/apply-patch+yaml",
        object,
    )
    .await
}

/// Patches `data`, provided that the object is still the one that was read.
async fn patch(api: &Client, path: &str, read: &Value, data: Value) -> Result<()> {
    let mut patch = json!({"metadata": {"resourceVersion": read["metadata"]["resourceVersion"]}});
    patch["data"] = data;
    send(api, path, "application/merge-patch+json", &patch).await
}

async fn send(api: &Client, url: &str, content_type: &str, body: &Value) -> Result<()> {
    let request = http::Request::builder().method(Method::PATCH).uri(url);
    let request = request
        .header(CONTENT_TYPE, content_type)
        .body(serde_json::to_vec(body)?)?;
    let sent = api.request::<Value>(request).await;
    sent.map(drop)
        .with_context(|| format!("cannot update {url}"))
}
