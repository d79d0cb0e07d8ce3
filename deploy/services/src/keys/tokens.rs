//! The tokens that a retirement ends: bootstrap tokens, with those of join secrets, and service account tokens in Secrets.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use apiserver_access::authentication::jwt::Token;
use apiserver_access::service_account_tokens::SigningKey;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::bootstrap_token::SECRET_TYPE;
use client::errors::{self, chain};
use deploy::keys::authorities::SERVICE_ACCOUNT_KEY;
use deploy::keys::keyring::Material;
use futures::future::join_all;
use kube::Client;
use seams::Backoff;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::objects::{self, created, list, name};

/// Tenants decide how many token Secrets there are, so they get no more of a retirement's time than this.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// Concurrent writes.
const CONCURRENCY: usize = 32;

/// Deletes the bootstrap tokens that were created until a time, in Unix seconds.
pub(super) async fn revoke_bootstrap_tokens(api: &Client, until: i64) -> Result<()> {
    for secret in bootstrap_tokens(api).await? {
        if created(&secret) <= until {
            let deleted = objects::delete(api, &path(&secret)).await;
            deleted.with_context(|| format!("cannot delete the Secret {}", name(&secret)))?;
        }
    }
    Ok(())
}

/// Has the token controller refill the Secrets of previous keys. It cannot fail: their tokens are rejected already,
/// and `certs retire` lists the Secrets that are left.
pub(super) async fn replace_in_secrets(api: &Client, active: &Material) {
    let attempts = async {
        let mut backoff = BACKOFF;
        while let Err(error) = clear_all(api, active).await {
            let error = chain(error.as_ref());
            tracing::warn!(error, "cannot replace the tokens in Secrets");
            sleep(backoff.next_exact()).await;
        }
    };
    if timeout(REPLACE_TIMEOUT, attempts).await.is_err() {
        tracing::warn!("not all tokens in Secrets were replaced in time");
    }
}

/// The namespace, name and UID of the service account token Secrets that another key than the active one signed.
pub(super) async fn previous_in_secrets(api: &Client, active: &Material) -> Result<Vec<Value>> {
    let key = active.part(SERVICE_ACCOUNT_KEY).unwrap_or_default();
    let key = SigningKey::from_pem(key.as_bytes()).map_err(|why| anyhow!(why))?;
    let is_previous = |secret: &Value| {
        let text =
            String::from_utf8(STANDARD.decode(secret["data"]["token"].as_str()?).ok()?).ok()?;
        if Token::parse(&text)?.is_signed_by(key.public()) {
            return None;
        }
        let all = &secret["metadata"];
        let kept = json!({"namespace": all["namespace"], "name": all["name"], "uid": all["uid"]});
        Some(json!({"metadata": kept}))
    };
    let fields = "type=kubernetes.io/service-account-token";
    let found = list(api, "/api/v1/secrets", fields, is_previous).await;
    found.context("cannot list the token Secrets")
}

/// The metadata of all bootstrap tokens.
pub(super) async fn bootstrap_tokens(api: &Client) -> Result<Vec<Value>> {
    let metadata = |secret: &Value| Some(json!({"metadata": secret["metadata"]}));
    let path = "/api/v1/namespaces/kube-system/secrets";
    let found = list(api, path, &format!("type={SECRET_TYPE}"), metadata).await;
    found.context("cannot list the bootstrap tokens")
}

/// Tries every Secret. It fails only if another attempt may help.
async fn clear_all(api: &Client, active: &Material) -> Result<()> {
    let secrets = previous_in_secrets(api, active).await?;
    let mut result = Ok(());
    for chunk in secrets.chunks(CONCURRENCY) {
        let writes: Vec<_> = chunk.iter().map(|secret| clear(api, secret)).collect();
        result = join_all(writes).await.into_iter().fold(result, Result::and);
    }
    result
}

async fn clear(api: &Client, secret: &Value) -> Result<()> {
    let body = json!({"metadata": {"uid": secret["metadata"]["uid"]}, "data": {"token": null}});
    let patched = objects::patch(api, &path(secret), "merge-patch+json", &body).await;
    match errors::if_unchanged(patched) {
        Err(error) if !errors::is_transient(&error) => {
            let error = chain(&error);
            let secret = name(secret);
            tracing::warn!(secret, error, "cannot replace the token in a Secret");
            Ok(())
        }
        patched => patched
            .map(drop)
            .with_context(|| format!("cannot update the Secret {}", name(secret))),
    }
}

fn path(secret: &Value) -> String {
    let name = name(secret).replacen('/', "/secrets/", 1);
    format!("/api/v1/namespaces/{name}")
}
