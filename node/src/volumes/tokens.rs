//! Service account tokens that are bound to a pod, and the time to renew them.

use std::time::Duration;

use client::View;
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount, ServiceAccountTokenProjection};
use kube::Api;
use kube::api::PostParams;
use node_base::context::Context;
use node_base::spec::PodExt;
use serde::{Deserialize, Serialize};

use super::{Cause, requests};
use crate::clock::uptime;

const DEFAULT_LIFETIME_SECONDS: i64 = 3600;
/// Even a long-lived token is replaced daily.
const MAX_AGE_SECONDS: i64 = 24 * 3600;
/// Keeps a node whose clock is far ahead from renewing in a loop.
const MIN_AGE_SECONDS: i64 = 60;
/// Spreads the renewals of pods that started together.
const JITTER_SECONDS: u64 = 10;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Token {
    pub(crate) value: String,
    /// Seconds since the epoch.
    pub(super) renew_at: i64,
    /// The same moment as an uptime. Tokens are kept on a tmpfs, so it is of this boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    renew_at_uptime: Option<Duration>,
    /// Seconds since the epoch; 0 in the record of an earlier release.
    #[serde(default)]
    pub(super) expires_at: i64,
    /// The generation of the cluster's keys when it was requested.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) generation: String,
}

impl Token {
    /// Whether it needs no renewal yet.
    pub(crate) fn is_fresh(&self, ctx: &Context) -> bool {
        self.generation == ctx.config.keys().generation
            && !self
                .until_renewal(ctx.now().as_second(), uptime())
                .is_zero()
    }

    /// The earlier of both clocks counts: the wall clock may be set back, and the uptime stops
    /// while a virtual machine is paused.
    pub(super) fn until_renewal(&self, now: i64, uptime: Duration) -> Duration {
        let by_wall = Duration::from_secs((self.renew_at - now).max(0).unsigned_abs());
        self.renew_at_uptime
            .map_or(by_wall, |at| at.saturating_sub(uptime).min(by_wall))
    }
}

/// Projections of one pod with the same key share a token.
pub(super) fn key(source: &ServiceAccountTokenProjection) -> String {
    let audience = source.audience.as_deref().unwrap_or_default();
    format!("{}/{audience}", lifetime(source))
}

fn lifetime(source: &ServiceAccountTokenProjection) -> i64 {
    let requested = source.expiration_seconds;
    requested.unwrap_or(DEFAULT_LIFETIME_SECONDS)
}

/// The age at which a token is renewed: 80 % of its life.
fn renewal_age(lifetime: i64) -> i64 {
    (lifetime - lifetime / 5).clamp(MIN_AGE_SECONDS, MAX_AGE_SECONDS)
}

pub(crate) async fn request(
    ctx: &Context,
    pod: &Pod,
    source: &ServiceAccountTokenProjection,
) -> Result<Token, Cause> {
    let generation = ctx.config.keys().generation;
    let audience = source.audience.clone().filter(|one| !one.is_empty());
    let request = TokenRequest {
        spec: Some(TokenRequestSpec {
            audiences: audience.map(|audience| vec![audience]),
            expiration_seconds: Some(lifetime(source)),
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".into()),
                kind: Some("Pod".into()),
                name: Some(pod.name().into()),
                uid: Some(pod.uid().into()),
            }),
            attestations: None,
        }),
        ..Default::default()
    };
    let accounts = Api::<ServiceAccount>::namespaced(ctx.client.clone(), pod.namespace());
    let account = pod.pod_spec().service_account_name.as_deref();
    let (account, params) = (account.unwrap_or("default"), PostParams::default());
    let create = || accounts.create_token_request(account, &params, &request);
    let response = requests::fetch(ctx, "token", create).await?;
    let status = response.status.unwrap_or_default();
    let (Some(value), Some(expiry)) = (status.token, status.expiration_timestamp) else {
        return Err(Cause::Invalid("the API server returned no token".into()));
    };
    let now = ctx.now().as_second();
    // The server may grant less than was requested. A slow local clock must not extend the life.
    let lifetime = lifetime(source).min(expiry.0.as_second() - now);
    let jitter = ctx.seams.rng.below(JITTER_SECONDS).cast_signed();
    let age = renewal_age(lifetime) - jitter;
    Ok(Token {
        value,
        renew_at: now + age,
        expires_at: expiry.0.as_second(),
        renew_at_uptime: Some(uptime() + Duration::from_secs(age.unsigned_abs())),
        generation,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_renewed_at_four_fifths_of_their_life_or_daily() {
        assert_eq!(
            [600, 3600, 1 << 32, -5].map(renewal_age),
            [480, 2880, 86_400, 60]
        );
    }

    #[test]
    fn a_token_of_an_earlier_release_is_due_by_the_wall_clock() {
        let token: Token = client::from_slice(br#"{"value":"t","renew_at":9000}"#).unwrap();
        assert_eq!(token.until_renewal(8900, Duration::MAX).as_secs(), 100);
    }

    #[test]
    fn a_token_is_due_by_either_clock() {
        let token = Token {
            value: String::new(),
            renew_at: 9000,
            expires_at: 9720,
            renew_at_uptime: Some(Duration::from_secs(500)),
            generation: String::new(),
        };
        let left = |(now, uptime)| {
            token
                .until_renewal(now, Duration::from_secs(uptime))
                .as_secs()
        };
        assert_eq!(
            [(8900, 400), (0, 400), (0, 501), (9001, 400)].map(left),
            [100, 100, 0, 0]
        );
    }
}
