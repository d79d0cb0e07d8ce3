//! The setting `ingress`: keeps the embedded Traefik manifest applied, or deletes its objects.
//!
//! It has its own Lease and field manager, so it and a directory of manifests never delete each other's objects.
//!
//! - `plan`: the objects; `placement`: the nodes that run Traefik; `nodes`: their labels in the API

mod nodes;
mod placement;
mod plan;
#[cfg(test)]
mod tests;

use client::{EventType, Recorder, errors};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::IngressClass;
use kube::api::{DynamicObject, ListParams};
use kube::{Api, Client, ResourceExt};
use seams::{Backoff, Seams, Tasks};
use serde_json::Value;
use tokio::time::sleep;

use super::inventory::{Item, NAMESPACE};
use super::objects::{Failure, Objects, bounded, is_managed_by};
use super::{REPAIR, RETRY};
pub use nodes::warning;
pub(crate) use placement::OFF;
pub use placement::{NODE_LABEL, no_node_warning};
pub use plan::has_bundle;

/// The path and query that list Traefik's pods.
pub const PODS: &str = "/api/v1/namespaces/kube-system/pods?labelSelector=app.kubernetes.io/name=traefik,app.kubernetes.io/instance=trireme";
/// The path of the ConfigMap with their CA bundle.
pub const BUNDLE: &str = "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt";
const DAEMON_SET: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets/traefik";
const SERVICE: &str = "/api/v1/namespaces/kube-system/services/traefik";
const FORWARDER: &str = "traefik-forward";

/// The desired state of the built-in ingress controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuiltInIngress {
    /// Traefik runs.
    Traefik {
        /// Replaces the pinned image.
        image: Option<String>,
    },
    /// Its objects are deleted.
    Removed,
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum IngressError {
    #[error("the embedded manifest is invalid: {0}")]
    Manifest(String),
    #[error("cannot read {0}: {1}")]
    Read(&'static str, String),
    #[error("the ConfigMap kube-system/kube-root-ca.crt is not published yet")]
    NoBundle,
    #[error("cannot label the Node {0}: {1}")]
    Label(String, String),
    #[error(
        "{0} belongs to another installation, so nothing is applied: delete it, or unset `ingress`"
    )]
    Foreign(Item),
    #[error("cannot {verb} {item}: {cause}")]
    Request {
        verb: &'static str,
        item: Item,
        cause: String,
    },
}

impl IngressError {
    fn read(what: &'static str) -> impl FnOnce(Failure) -> Self {
        move |failure| Self::Read(what, failure.into())
    }
}

impl BuiltInIngress {
    /// The name of the Lease, the field manager and the source of events.
    pub const COMPONENT: &str = "trireme-ingress";

    /// Reconciles until the tasks end. Failures are logged, recorded as events and retried.
    pub fn run<'a>(
        &'a self,
        client: &'a Client,
        seams: &'a Seams,
        tasks: &'a Tasks,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let events = Recorder::start(client, Self::COMPONENT, "", seams, tasks);
            let reconcile = async {
                let mut backoff = Backoff::new(RETRY.0, RETRY.1);
                loop {
                    let delay = match self.reconcile(client).await {
                        Ok(()) if *self == Self::Removed => break,
                        Ok(()) => {
                            backoff.reset();
                            REPAIR
                        }
                        // Usual in a new cluster.
                        Err(error @ IngressError::NoBundle) => {
                            tracing::info!(%error, "the built-in ingress controller waits");
                            backoff.next(&*seams.rng).min(REPAIR)
                        }
                        Err(error) => {
                            report(&events, &error);
                            backoff.next(&*seams.rng)
                        }
                    };
                    sleep(delay).await;
                }
            };
            tokio::select! {
                // Returning would end the term, and start another election.
                () = reconcile => tasks.cancelled().await,
                () = tasks.cancelled() => {}
            }
        })
    }

    async fn reconcile(&self, client: &Client) -> Result<(), IngressError> {
        let objects = Objects::managed_by(client, Self::COMPONENT);
        let Self::Traefik { image } = self else {
            return remove(&objects).await;
        };
        let api = Api::<IngressClass>::all(client.clone());
        let classes = bounded(api.list(&ListParams::default())).await;
        let classes = classes.map_err(IngressError::read("the IngressClasses"))?;
        let map = read(client, BUNDLE).await?;
        let bundle = map["data"]["ca.crt"]
            .as_str()
            .ok_or(IngressError::NoBundle)?;
        let manifests = plan::manifests(image.as_deref(), &classes.items, bundle)?;
        let mut has_forwarded = false;
        // All are checked first: the binding must not give another installation's account access to Secrets.
        for manifest in &manifests {
            let item = &manifest.item;
            let found = objects.get(item).await.map_err(failed("read", item))?;
            has_forwarded |= found.is_some() && item.name == FORWARDER;
            if found.is_some_and(|object| !is_ours(&object)) {
                return Err(IngressError::Foreign(item.clone()));
            }
        }
        nodes::relabel(client, has_forwarded).await?;
        for mut manifest in manifests {
            if manifest.item.name == FORWARDER {
                plan::follow(&mut manifest.object, &read(client, SERVICE).await?);
            }
            let applied = objects.apply(&manifest).await;
            applied.map_err(failed("apply", &manifest.item))?;
        }
        Ok(())
    }
}

async fn remove(objects: &Objects<'_>) -> Result<(), IngressError> {
    for manifest in plan::manifests(None, &[], "")?.into_iter().rev() {
        let item = &manifest.item;
        let found = objects.get(item).await.map_err(failed("read", item))?;
        if found.as_ref().is_some_and(is_ours) {
            objects.delete(item).await.map_err(failed("delete", item))?;
            tracing::info!("deleted {item}, since the setting `ingress` is none");
        }
    }
    Ok(())
}

/// An object; null if it does not exist.
async fn read(client: &Client, path: &'static str) -> Result<Value, IngressError> {
    let found = bounded(async {
        let request = http::Request::get(path).body(Vec::new());
        let request = request.map_err(kube::Error::HttpError)?;
        errors::if_found(client.request::<Value>(request).await)
    });
    Ok(found
        .await
        .map_err(IngressError::read(path))?
        .unwrap_or_default())
}

fn is_ours(object: &DynamicObject) -> bool {
    let (key, owner) = plan::OWNER_LABEL;
    is_managed_by(object, BuiltInIngress::COMPONENT)
        && object.labels().get(key).is_some_and(|value| value == owner)
}

fn failed(verb: &'static str, item: &Item) -> impl FnOnce(String) -> IngressError {
    let item = item.clone();
    move |cause| IngressError::Request { verb, item, cause }
}

/// The event is about the Lease, the only object that is sure to exist.
fn report(events: &Recorder, error: &IngressError) {
    tracing::warn!(%error, "cannot reconcile the built-in ingress controller");
    let lease = ObjectReference {
        api_version: Some("coordination.k8s.io/v1".into()),
        kind: Some("Lease".into()),
        namespace: Some(NAMESPACE.into()),
        name: Some(BuiltInIngress::COMPONENT.into()),
        ..ObjectReference::default()
    };
    events.event(
        &lease,
        EventType::Warning,
        "IngressSetupFailed",
        error.to_string(),
    );
}
