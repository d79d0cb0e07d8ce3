//! The StorageClass `local-path`. It is created once in the life of a cluster, which a ConfigMap
//! records, so that a user's change or deletion lasts. The API server lets Rancher's class of the same
//! name replace it, and deletes the ConfigMap with that class (`registry/local_path_takeover.rs`).

use std::sync::Arc;
use std::time::Duration;

use client::{View, errors};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use serde_json::json;

use super::PROVISIONER;
use crate::volumes::{Class, Volume};

pub(super) const NAME: &str = "local-path";
/// The ConfigMap in `kube-system`.
const MARKER: &str = "trireme-local-path";
/// Set once nobody owns the fields in which a replacement differs. It also keeps `managedFields` from being empty,
/// which would make every field conflict.
const REPLACEABLE: &str = "trireme.io/replaceable";
/// Lets the API server create the replacement for which it has deleted the built-in class.
const TAKEOVER_GRACE: Duration = Duration::from_secs(2);

pub(super) async fn create_once(client: &kube::Client, is_default: bool) -> kube::Result<()> {
    let markers = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    let (classes, params) = (
        Api::<StorageClass>::all(client.clone()),
        PostParams::default(),
    );
    let is_recorded = markers.get_opt(MARKER).await?.is_some();
    if !is_recorded {
        match classes.create(&params, &storage_class(is_default)).await {
            Err(error) if !errors::is_already_exists(&error) => return Err(error),
            _ => {}
        }
    }
    let class = classes.get_opt(NAME).await?;
    let Some(class) = class.filter(|class| class.provisioner == PROVISIONER) else {
        return Ok(());
    };
    if !is_recorded {
        let mut marker = ConfigMap::default();
        marker.metadata.name = Some(MARKER.into());
        marker.data = Some([("created-storage-class".into(), NAME.into())].into());
        markers.create(&params, &marker).await?;
    }
    if class.annotation(REPLACEABLE).is_none() {
        classes
            .patch(
                NAME,
                &PatchParams::default(),
                &release_fields(class.metadata),
            )
            .await?;
    }
    Ok(())
}

/// The wait before [`create_once`] after the deletion of a class of this name.
pub(super) fn recreate_delay(deleted: &Class) -> Duration {
    match deleted.provisioner == PROVISIONER {
        true => TAKEOVER_GRACE,
        false => Duration::ZERO,
    }
}

/// A cluster with volumes of no class relies on claims without a class binding them, which a default
/// class would end, unless the class that it succeeds `was_default`.
pub(super) fn becomes_default(
    classes: &[Arc<Class>],
    volumes: &[Arc<Volume>],
    was_default: bool,
) -> bool {
    !classes.iter().any(|class| class.is_default())
        && (was_default || !volumes.iter().any(|volume| volume.class().is_empty()))
}

/// The patch after which a server-side apply of a replacement has no conflict with the class's creator.
fn release_fields(metadata: ObjectMeta) -> Patch<serde_json::Value> {
    let mut entries = metadata.managed_fields.unwrap_or_default();
    let updates = entries
        .iter_mut()
        .filter(|entry| entry.operation.as_deref() == Some("Update"));
    for fields in updates.filter_map(|entry| entry.fields_v1.as_mut()?.0.as_object_mut()) {
        fields.retain(|field, _| field == "f:metadata");
    }
    Patch::Merge(json!({"metadata": {
        "annotations": {REPLACEABLE: "true"},
        "managedFields": entries,
        "resourceVersion": metadata.resource_version,
    }}))
}

fn storage_class(is_default: bool) -> StorageClass {
    let mark = (
        "storageclass.kubernetes.io/is-default-class".into(),
        "true".into(),
    );
    StorageClass {
        metadata: ObjectMeta {
            name: Some(NAME.into()),
            annotations: is_default.then(|| [mark].into()),
            ..ObjectMeta::default()
        },
        provisioner: PROVISIONER.into(),
        reclaim_policy: Some("Delete".into()),
        volume_binding_mode: Some("WaitForFirstConsumer".into()),
        ..StorageClass::default()
    }
}
