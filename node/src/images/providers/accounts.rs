//! The service accounts and tokens of pods, for providers with `tokenAttributes`.

use std::collections::BTreeMap;
use std::sync::Mutex;

use client::View;
use k8s_openapi::api::core::v1::{Pod, ServiceAccount, ServiceAccountTokenProjection};
use kube::Api;
use node_base::context::Context;
use node_base::spec::PodExt;
use seams::lock;

use super::config::TokenAttributes;
use crate::volumes::requests;
use crate::volumes::tokens::{self, Token};

/// A pod's service account, as a provider receives it.
pub(super) struct Account {
    pub(super) identity: Identity,
    pub(super) token: String,
}

/// Pods with equal identities share credentials.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    pub(super) uid: String,
    pub(super) annotations: BTreeMap<String, String>,
    /// Only under the cache type `Token`.
    pub(super) token: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AccountError {
    #[error("not run, since the pod has no service account")]
    Absent,
    #[error("not run, since the pod's service account lacks the annotation {0}")]
    Annotation(String),
    #[error("{0}")]
    Api(String),
}

/// The cached service account of each pod, by pod UID.
pub(crate) struct Accounts {
    ctx: Context,
    pods: Mutex<BTreeMap<String, Known>>,
}

#[derive(Default)]
struct Known {
    uid: String,
    /// By audience.
    tokens: BTreeMap<String, Token>,
}

impl Accounts {
    pub(super) fn new(ctx: &Context) -> Self {
        Self {
            ctx: ctx.clone(),
            pods: Mutex::default(),
        }
    }

    /// The UID of the pod's account. It is read once, so that containers restart without the API.
    pub(crate) async fn uid(&self, pod: &Pod) -> Result<Option<String>, AccountError> {
        let known = lock(&self.pods)
            .get(pod.uid())
            .map(|known| known.uid.clone());
        match known {
            Some(uid) => Ok(Some(uid)),
            None => Ok(self
                .read(pod)
                .await?
                .and_then(|account| account.metadata.uid)),
        }
    }

    pub(crate) fn forget(&self, pod_uid: &str) {
        lock(&self.pods).remove(pod_uid);
    }

    /// `None` for a pod that names no account, if the provider runs without one.
    pub(super) async fn get(
        &self,
        pod: &Pod,
        attributes: &TokenAttributes,
    ) -> Result<Option<Account>, AccountError> {
        if account_name(pod).is_none() && attributes.require_service_account == Some(false) {
            return Ok(None);
        }
        let metadata = self.read(pod).await?.ok_or(AccountError::Absent)?.metadata;
        let mut annotations = metadata.annotations.unwrap_or_default();
        let TokenAttributes {
            required_keys,
            optional_keys,
            ..
        } = attributes;
        annotations.retain(|key, _| required_keys.contains(key) || optional_keys.contains(key));
        if let Some(key) = required_keys
            .iter()
            .find(|key| !annotations.contains_key(*key))
        {
            return Err(AccountError::Annotation(key.clone()));
        }
        let token = self.token(pod, &attributes.audience).await?;
        let identity = Identity {
            uid: metadata.uid.unwrap_or_default(),
            annotations,
            token: attributes.caches_by_token().then(|| token.clone()),
        };
        Ok(Some(Account { identity, token }))
    }

    async fn read(&self, pod: &Pod) -> Result<Option<ServiceAccount>, AccountError> {
        let Some(name) = account_name(pod) else {
            return Ok(None);
        };
        let api = Api::<ServiceAccount>::namespaced(self.ctx.client.clone(), pod.namespace());
        let account = requests::fetch(&self.ctx, "service account", || api.get_opt(name)).await;
        let account = account.map_err(|error| AccountError::Api(error.to_string()))?;
        if let Some(uid) = account.as_ref().and_then(|one| one.metadata.uid.clone()) {
            let mut pods = lock(&self.pods);
            let known = pods.entry(pod.uid().into()).or_default();
            // The tokens of a deleted account are void, even if its name is in use again.
            if known.uid != uid {
                *known = Known {
                    uid,
                    tokens: BTreeMap::new(),
                };
            }
        }
        Ok(account)
    }

    async fn token(&self, pod: &Pod, audience: &str) -> Result<String, AccountError> {
        let cached = lock(&self.pods)
            .get(pod.uid())
            .and_then(|known| known.tokens.get(audience).cloned());
        if let Some(token) = cached.filter(|token| token.is_fresh(&self.ctx)) {
            return Ok(token.value);
        }
        let source = ServiceAccountTokenProjection {
            audience: Some(audience.into()),
            ..Default::default()
        };
        let token = tokens::request(&self.ctx, pod, &source).await;
        let token = token.map_err(|error| AccountError::Api(error.to_string()))?;
        if let Some(known) = lock(&self.pods).get_mut(pod.uid()) {
            known.tokens.insert(audience.into(), token.clone());
        }
        Ok(token.value)
    }
}

fn account_name(pod: &Pod) -> Option<&str> {
    pod.pod_spec()
        .service_account_name
        .as_deref()
        .filter(|name| !name.is_empty())
}
