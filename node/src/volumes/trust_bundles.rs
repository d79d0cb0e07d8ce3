//! The `clusterTrustBundle` source of projected volumes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::selector::LabelSelector;
use client::Informer;
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::{ClusterTrustBundleProjection, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use node_base::spec::PodExt;
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;
use x509::pem;

use super::state::PodState;
use super::{Cause, Volumes};
use crate::objects::{ObjectError, require};

const KIND: &str = "clustertrustbundle";
/// As for a ConfigMap.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// A ClusterTrustBundle, parsed once for all pods.
#[derive(Clone, Deserialize)]
#[serde(from = "ClusterTrustBundle")]
pub(super) struct Bundle {
    metadata: ObjectMeta,
    signer: Option<String>,
    /// One canonical PEM block each.
    anchors: Vec<String>,
}

client::view!(Bundle, ClusterTrustBundle);

impl From<ClusterTrustBundle> for Bundle {
    fn from(mut bundle: ClusterTrustBundle) -> Self {
        bundle.metadata.annotations = None;
        Self {
            anchors: pem_blocks(&bundle.spec.trust_bundle).collect(),
            metadata: bundle.metadata,
            signer: bundle.spec.signer_name,
        }
    }
}

/// The blocks of a text that the API server has validated as certificates, without headers and comments.
pub(super) fn pem_blocks(text: &str) -> impl Iterator<Item = String> + use<> {
    let blocks = pem::blocks(text.as_bytes()).into_iter();
    blocks.map(|block| pem::encode(pem::CERTIFICATE, &block.bytes))
}

impl Volumes {
    /// The content of a source's file, sorted and deduplicated. From now on, a change of a bundle refreshes the pod.
    pub(super) async fn trust_anchors(
        &self,
        state: &Arc<PodState>,
        source: &ClusterTrustBundleProjection,
    ) -> Result<String, Cause> {
        let (watch, _) = state.trust_bundles.get_or_init(|| {
            let watch = self.trust_bundles.open();
            let changed = state.changed.clone();
            let pod = state.pod();
            let subscription = watch.informer.on_change(move |old, new| {
                if new.or(old).is_some_and(|bundle| may_use(&pod, bundle)) {
                    changed.notify_one();
                }
            });
            (watch, subscription)
        });
        let informer = &watch.informer;
        if timeout(SYNC_TIMEOUT, informer.synced()).await.is_err() {
            return Err(ObjectError::SyncTimeout { kind: KIND.into() }.into());
        }
        let bundles = select(informer, source)?;
        let anchors = bundles.iter().flat_map(|bundle| &bundle.anchors);
        let distinct = BTreeSet::from_iter(anchors.map(String::as_str));
        Ok(String::from_iter(distinct))
    }
}

/// Whether a pod names a bundle or its signer. Neither can change.
fn may_use(pod: &Pod, bundle: &Bundle) -> bool {
    let volumes = pod.pod_spec().volumes.iter().flatten();
    let sources = volumes.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
    let mut sources = sources.flatten().flat_map(|one| &one.cluster_trust_bundle);
    sources.any(|source| match source.name {
        Some(_) => source.name == bundle.metadata.name,
        None => source.signer_name == bundle.signer,
    })
}

fn select(
    informer: &Informer<Bundle>,
    source: &ClusterTrustBundleProjection,
) -> Result<Vec<Arc<Bundle>>, Cause> {
    for unreadable in informer.unreadable() {
        let name = unreadable.metadata.name.clone().unwrap_or_default();
        if source.name.as_ref().is_none_or(|wanted| *wanted == name) {
            let kind = KIND.into();
            return Err(ObjectError::Unreadable { kind, name }.into());
        }
    }
    let is_optional = source.optional == Some(true);
    if let Some(name) = &source.name {
        let found = require(informer.get("", name), name, is_optional)?;
        return Ok(Vec::from_iter(found));
    }
    let mut bundles = Vec::new();
    if let Some(selector) = &source.label_selector {
        let selector = api::codec::json::parse(json!(selector).to_string().into_bytes())
            .map_err(|error| Cause::Invalid(error.to_string()))?;
        let selector = LabelSelector::from_node(selector.root()).map_err(Cause::Invalid)?;
        bundles = informer.list();
        bundles.retain(|bundle| {
            let labels = bundle.metadata.labels.as_ref();
            bundle.signer == source.signer_name
                && selector.matches_by(|key| labels?.get(key).map(String::as_str))
        });
    }
    match bundles.is_empty() && !is_optional {
        true => Err(Cause::NoTrustBundle),
        false => Ok(bundles),
    }
}
