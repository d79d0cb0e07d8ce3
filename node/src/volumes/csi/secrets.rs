//! The credentials in calls to a driver: Secrets and service account tokens. They stay in memory.

use std::collections::BTreeMap;

use client::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Secret, SecretReference, ServiceAccountTokenProjection};
use k8s_openapi::api::storage::v1::TokenRequest;
use kube::Api;
use node_base::context::Context;
use serde_json::{Map, Value, json};

use crate::volumes::tokens::{self, Token};
use crate::volumes::{Cause, requests};

/// The tokens of one volume's pods, by pod UID and [`tokens::key`].
#[derive(Default)]
pub(super) struct Tokens(BTreeMap<(String, String), Token>);

/// The current data of a Secret; empty without a reference.
pub(super) async fn read(
    ctx: &Context,
    reference: Option<&SecretReference>,
) -> Result<BTreeMap<String, String>, Cause> {
    let Some(reference) = reference else {
        return Ok(BTreeMap::new());
    };
    let namespace = reference.namespace.as_deref().unwrap_or_default();
    let name = reference.name.as_deref().unwrap_or_default();
    let secrets = Api::<Secret>::namespaced(ctx.client.clone(), namespace);
    let what = format!("Secret {namespace}/{name}");
    let secret = requests::fetch(ctx, &what, || secrets.get(name)).await?;
    let data = secret.data.into_iter().flatten();
    data.map(|(key, value)| match String::from_utf8(value.0) {
        Ok(text) => Ok((key, text)),
        Err(_) => Err(Cause::Invalid(format!(
            "{what}: {key} is not UTF-8, which CSI requires"
        ))),
    })
    .collect()
}

impl Tokens {
    /// The pod's tokens as JSON by audience; `None` if the driver requests none.
    pub(super) async fn json(
        &mut self,
        ctx: &Context,
        pod: &Pod,
        requests: &[TokenRequest],
    ) -> Result<Option<String>, Cause> {
        let now = ctx.now().as_second();
        self.0.retain(|_, token| token.expires_at > now);
        let mut by_audience = Map::new();
        for request in requests {
            let token = self.current(ctx, pod, request).await?;
            let expiry = Timestamp::from_second(token.expires_at).unwrap_or_default();
            let status = json!({ "token": token.value, "expirationTimestamp": expiry.to_string() });
            by_audience.insert(request.audience.clone(), status);
        }
        Ok((!by_audience.is_empty()).then(|| Value::Object(by_audience).to_string()))
    }

    pub(super) fn forget(&mut self, uid: &str) {
        self.0.retain(|(pod, _), _| pod != uid);
    }

    /// If a renewal fails, the old token serves until it expires.
    async fn current(
        &mut self,
        ctx: &Context,
        pod: &Pod,
        request: &TokenRequest,
    ) -> Result<Token, Cause> {
        let projection = ServiceAccountTokenProjection {
            audience: Some(request.audience.clone()),
            expiration_seconds: request.expiration_seconds,
            ..Default::default()
        };
        let key = (pod.uid().to_string(), tokens::key(&projection));
        let old = self.0.get(&key).cloned();
        if let Some(token) = &old
            && token.is_fresh(ctx)
        {
            return Ok(token.clone());
        }
        let renewed = tokens::request(ctx, pod, &projection).await;
        let token = renewed.or_else(|error| old.ok_or(error))?;
        self.0.insert(key, token.clone());
        Ok(token)
    }
}
