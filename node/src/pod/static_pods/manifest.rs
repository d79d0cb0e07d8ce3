//! From the bytes of a manifest to a static pod.

use std::path::Path;

use api::codec::{DecodeError, Encoding, Incoming, json};
use api::conform::Unknown;
use api::doc::Doc;
use api::minor::Minor;
use client::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use ring::digest::{Context, SHA256};

use super::validate::validate;
use super::{HASH_ANNOTATION, MIRROR_ANNOTATION, SEEN_ANNOTATION, SOURCE_ANNOTATION};

#[derive(Debug, thiserror::Error)]
pub(super) enum ManifestError {
    #[error(transparent)]
    NotText(#[from] plain_text::NotText),
    #[error("{0}")]
    Decode(DecodeError),
    #[error("expected a v1 Pod, found apiVersion {0:?} and kind {1:?}")]
    NotAPod(String, String),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("invalid pod: {0}")]
    Invalid(String),
}

/// Decodes, defaults and validates a YAML or JSON manifest. Unknown fields are ignored.
pub(super) fn decode(
    bytes: &[u8],
    path: &Path,
    node: &str,
    now: Timestamp,
) -> Result<Pod, ManifestError> {
    let text = plain_text::decode(bytes)?;
    let read = |encoding| Incoming::read(text.as_bytes().to_vec(), encoding);
    let incoming = read(Encoding::Json).or_else(|_| read(Encoding::Yaml));
    let incoming = incoming.map_err(ManifestError::Decode)?;
    let (version, kind) = (incoming.api_version(), incoming.kind());
    let schema = api::schema::kind("", version, kind).filter(|_| kind == "Pod");
    let schema = schema.ok_or_else(|| ManifestError::NotAPod(version.into(), kind.into()))?;
    let (mut doc, _) = incoming
        .decode(schema, Unknown::Drop)
        .map_err(ManifestError::Decode)?;

    let uid = uid(&doc, path, node);
    // The served minor is unknown without the API, and a new default would restart the containers.
    api::defaults::apply(&mut doc, schema, &format!("{now:.0}"), Minor::OLDEST);
    let mut pod: Pod = client::from_slice(&to_json(&doc))?;
    if pod.name().is_empty() {
        return Err(ManifestError::Invalid("metadata.name is required".into()));
    }
    bind(&mut pod, uid, node, now);
    validate(&pod).map_err(ManifestError::Invalid)?;
    Ok(pod)
}

/// Hashes the content before defaulting, so that neither formatting nor a new default in a later
/// release restarts the pod.
fn uid(doc: &Doc, path: &Path, node: &str) -> String {
    let mut hash = Context::new(&SHA256);
    for part in [
        &to_json(doc),
        path.as_os_str().as_encoded_bytes(),
        node.as_bytes(),
    ] {
        hash.update(part);
        hash.update(&[0]);
    }
    hex::encode(&hash.finish().as_ref()[..16])
}

fn to_json(doc: &Doc) -> Vec<u8> {
    let mut bytes = Vec::new();
    json::write(doc.root(), &mut bytes);
    bytes
}

/// Gives the pod its identity on this node, and drops what an API server would have set.
fn bind(pod: &mut Pod, uid: String, node: &str, now: Timestamp) {
    let name = format!("{}-{}", pod.name(), node.to_lowercase());
    let written = std::mem::take(&mut pod.metadata);
    let mut annotations = written.annotations.unwrap_or_default();
    annotations.remove(MIRROR_ANNOTATION);
    annotations.insert(SOURCE_ANNOTATION.into(), "file".into());
    annotations.insert(HASH_ANNOTATION.into(), uid.clone());
    annotations.insert(SEEN_ANNOTATION.into(), now.to_string());
    let namespace = written.namespace.filter(|name| !name.is_empty());
    pod.metadata = ObjectMeta {
        name: Some(name),
        namespace: Some(namespace.unwrap_or("default".into())),
        uid: Some(uid),
        creation_timestamp: Timestamp::from_second(now.as_second()).ok().map(Time),
        labels: written.labels,
        annotations: Some(annotations),
        ..Default::default()
    };
    pod.status = Some(PodStatus {
        phase: Some("Pending".into()),
        ..Default::default()
    });

    let spec = pod.spec.get_or_insert_default();
    spec.node_name = Some(node.into());
    // Otherwise the taint eviction controller would delete the mirror over and over.
    let tolerations = spec.tolerations.get_or_insert_default();
    client::taint::tolerate_forever(tolerations, None, "NoExecute");
}
