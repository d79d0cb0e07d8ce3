//! The scale of any object that has one, by its kind: what autoscalers and budgets ask for.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use api::resources::split_group_version;
use client::errors;
use client::path::segment;
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIGroup;
use kube::Client;
use kube::core::GroupVersionKind;
use kube::discovery::{ApiCapabilities, ApiResource, pinned_kind};
use kube::error::DiscoveryError;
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
    /// It may differ from the one in a reference.
    api_version: String,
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
        let (group, _) = target.group_version();
        let (resource, can) = discover(&self.client, group, target.kind).await?;
        let kind = Kind {
            api_version: resource.api_version,
            plural: resource.plural,
            has_scale: has_scale(&can),
            expires: Instant::now() + KIND_TTL,
        };
        let mut kinds = lock(&self.kinds);
        kinds.retain(|_, known| Instant::now() < known.expires);
        kinds.insert(key, kind.clone());
        Ok(kind)
    }

    async fn path(&self, target: &Target<'_>) -> Result<String, kube::Error> {
        let Kind {
            api_version,
            plural,
            ..
        } = self.kind(target).await?;
        let Target {
            namespace, name, ..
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

fn has_scale(can: &ApiCapabilities) -> bool {
    can.subresources
        .iter()
        .any(|(part, _)| part.plural == "scale")
}

/// How a kind is served: in the most preferred version with a scale, or else in the most preferred one. References
/// outlive the versions that they name.
pub(crate) async fn discover(
    client: &Client,
    group: &str,
    kind: &str,
) -> kube::Result<(ApiResource, ApiCapabilities)> {
    let mut found = Err(kube::Error::Discovery(DiscoveryError::MissingKind(
        format!("{kind} in group {group:?}"),
    )));
    for version in versions(client, group).await? {
        match pinned_kind(
            client,
            &GroupVersionKind::gvk(group, &segment(&version)?, kind),
        )
        .await
        {
            Ok(served) if has_scale(&served.1) => return Ok(served),
            Err(kube::Error::Discovery(DiscoveryError::MissingKind(_))) => {}
            other => found = found.or(other),
        }
    }
    found
}

/// The versions of a group, by preference.
async fn versions(client: &Client, group: &str) -> kube::Result<Vec<String>> {
    if group.is_empty() {
        return Ok(vec!["v1".into()]);
    }
    let request = http::Request::get(format!("/apis/{}", segment(group)?)).body(Vec::new());
    let group: APIGroup = client
        .request(request.map_err(kube::Error::HttpError)?)
        .await?;
    Ok(group.versions.into_iter().map(|it| it.version).collect())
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
            api_version: "apps/v1".into(),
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

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_target_is_found_by_group_and_kind() {
        let cluster = Cluster::start().await;
        let scales = Scales::new(cluster.admin.clone());
        let path = async |api_version, kind| {
            scales
                .path(&Target {
                    api_version,
                    kind,
                    namespace: "a",
                    name: "b",
                })
                .await
        };
        let old = path("apps/v1beta2", "Deployment").await.unwrap();
        assert_eq!(old, "/apis/apps/v1/namespaces/a/deployments/b/scale");
        let core = path("", "ReplicationController").await.unwrap();
        assert_eq!(core, "/api/v1/namespaces/a/replicationcontrollers/b/scale");
        path("batch/v1", "Deployment").await.unwrap_err();
        path("extensions/v1beta1", "Deployment").await.unwrap_err();
    }
}
