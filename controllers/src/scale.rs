//! The scale of any object that has one, by its kind: what autoscalers and budgets ask for.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use api::resources::split_group_version;
use client::errors;
use client::path::segment;
use k8s_openapi::api::autoscaling::v1::Scale;
use kube::Client;
use kube::core::GroupVersionKind;
use kube::discovery::{ApiCapabilities, ApiResource, pinned_kind};
use seams::lock;
use tokio::time::Instant;

/// How long discovery's answer is used. A CRD may gain or lose its scale subresource at any time.
const KIND_TTL: Duration = Duration::from_secs(60);

/// Asks for scales and sets them. Remembers for a while how kinds are served.
pub struct Scales {
    client: Client,
    kinds: Mutex<HashMap<(String, String), Kind>>,
}

/// How a kind is served.
#[derive(Clone)]
struct Kind {
    plural: String,
    has_scale: bool,
    expires: Instant,
}

/// An object that has a scale.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    /// `apps/v1`.
    pub api_version: &'a str,
    /// `Deployment`.
    pub kind: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
}

impl Target<'_> {
    /// The group, empty for the core, and the version.
    fn group_version(&self) -> (&str, &str) {
        split_group_version(self.api_version)
    }
}

impl Scales {
    /// Asks in someone's name.
    pub fn new(client: Client) -> Scales {
        Scales {
            client,
            kinds: Mutex::default(),
        }
    }

    fn key(target: &Target<'_>) -> (String, String) {
        (target.api_version.to_owned(), target.kind.to_owned())
    }

    async fn kind(&self, target: &Target<'_>) -> Result<Kind, kube::Error> {
        let key = Self::key(target);
        let known = lock(&self.kinds).get(&key).cloned();
        if let Some(known) = known.filter(|known| Instant::now() < known.expires) {
            return Ok(known);
        }
        let (group, version) = target.group_version();
        let (resource, can) = discover(&self.client, group, version, target.kind).await?;
        let mut parts = can.subresources.iter();
        let kind = Kind {
            plural: resource.plural,
            has_scale: parts.any(|(part, _)| part.plural == "scale"),
            expires: Instant::now() + KIND_TTL,
        };
        let mut kinds = lock(&self.kinds);
        kinds.retain(|_, known| Instant::now() < known.expires);
        kinds.insert(key, kind.clone());
        Ok(kind)
    }

    async fn path(&self, target: &Target<'_>) -> Result<String, kube::Error> {
        let Kind { plural, .. } = self.kind(target).await?;
        let Target {
            api_version,
            namespace,
            name,
            ..
        } = target;
        let name = segment(name)?;
        let root = match target.group_version() {
            ("", _) => "/api",
            _ => "/apis",
        };
        Ok(format!(
            "{root}/{api_version}/namespaces/{namespace}/{plural}/{name}/scale"
        ))
    }

    /// What objects of the target's kind are called, as `jobs.batch`, if they have no scale.
    pub async fn scaleless(&self, target: &Target<'_>) -> Result<Option<String>, kube::Error> {
        let Kind {
            plural, has_scale, ..
        } = self.kind(target).await?;
        let name = match target.group_version() {
            ("", _) => plural,
            (group, _) => format!("{plural}.{group}"),
        };
        Ok((!has_scale).then_some(name))
    }

    /// The scale of an object.
    pub async fn get(&self, target: &Target<'_>) -> Result<Scale, kube::Error> {
        let request = http::Request::get(self.path(target).await?).body(Vec::new());
        let got = self
            .client
            .request(request.map_err(kube::Error::HttpError)?)
            .await;
        if got.as_ref().is_err_and(errors::is_not_found) {
            // The kind may have been made anew, under another name.
            lock(&self.kinds).remove(&Self::key(target));
        }
        got
    }

    /// Sets the scale of an object.
    pub async fn set(&self, target: &Target<'_>, scale: &Scale) -> Result<Scale, kube::Error> {
        let body = serde_json::to_vec(scale).map_err(kube::Error::SerdeError)?;
        let request = http::Request::put(self.path(target).await?)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(body);
        self.client
            .request(request.map_err(kube::Error::HttpError)?)
            .await
    }
}

/// How the kind in a reference is served. Its group and version become part of a path.
pub(crate) async fn discover(
    client: &Client,
    group: &str,
    version: &str,
    kind: &str,
) -> kube::Result<(ApiResource, ApiCapabilities)> {
    let group = match group {
        "" => String::new(),
        group => segment(group)?,
    };
    pinned_kind(
        client,
        &GroupVersionKind::gvk(&group, &segment(version)?, kind),
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn expired_kinds_are_discovered_again_or_dropped() {
        let cluster = Cluster::start().await;
        let scales = Scales::new(cluster.admin.clone());
        let target = |kind| Target {
            api_version: "apps/v1",
            kind,
            namespace: "a",
            name: "b",
        };
        let expired = Kind {
            plural: "old".into(),
            has_scale: false,
            expires: Instant::now(),
        };
        for kind in ["Deployment", "Gone"] {
            lock(&scales.kinds).insert(Scales::key(&target(kind)), expired.clone());
        }
        assert_eq!(scales.scaleless(&target("Deployment")).await.unwrap(), None);
        assert_eq!(lock(&scales.kinds).len(), 1);
    }
}
