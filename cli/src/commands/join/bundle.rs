//! Fetches the keys, settings and files that a joining master needs.

use anyhow::{Context, Result, bail};
use apiserver::instance::JOIN_PATH;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::bootstrap_token::{SECRET_NAMESPACE, Token};
use client::errors;
use deploy::join::bundle::{Bundle, BundleKey};
use deploy::join::handover::{Recipient, Response};
use deploy::join::objects::{BUNDLE_KEY, bundle_name};
use deploy::join::secret::JoinSecret;
use kube::Client;

use crate::commands::discovery::get;

/// The bundle that `token create --master` uploaded.
pub(super) async fn download(api: &Client, token: &Token, key: &BundleKey) -> Result<Bundle> {
    let name = bundle_name(token);
    let path = format!("/api/v1/namespaces/{SECRET_NAMESPACE}/secrets/{name}");
    let secret = get(api, &path).await;
    let secret = secret.context("cannot read the certificate bundle of this token: run `trireme token create --master` on a master")?;
    let sealed = secret["data"][BUNDLE_KEY].as_str().unwrap_or_default();
    Ok(Bundle::open(&STANDARD.decode(sealed)?, key)?)
}

/// The current bundle of a running master.
pub(super) async fn request(api: &Client, secret: &JoinSecret) -> Result<Bundle> {
    let recipient = Recipient::new(secret)?;
    let request = http::Request::post(JOIN_PATH)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(serde_json::to_vec(&recipient.request)?)?;
    match api.request::<Response>(request).await {
        Ok(response) => Ok(recipient.open(&response)?),
        Err(error) => match errors::status(&error).map(|status| status.code) {
            Some(401 | 403) => bail!(
                "this join secret does not admit masters: use the one that `trireme init --secret-file` \
                 or `trireme token create --master --secret-file` was given"
            ),
            _ => Err(error).context("cannot get the cluster's keys"),
        },
    }
}
