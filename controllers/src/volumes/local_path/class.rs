//! The StorageClass `local-path`. It is created once in the life of a cluster, which a ConfigMap
//! records, so that a user's change or deletion lasts.

use std::sync::Arc;

use client::errors;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use kube::api::{ObjectMeta, PostParams};

use super::PROVISIONER;
use crate::volumes::{Class, Volume};

const NAME: &str = "local-path";
/// The ConfigMap in `kube-system`.
const MARKER: &str = "trireme-local-path";

pub(super) async fn create_once(
    client: &kube::Client,
    classes: &[Arc<Class>],
    volumes: &[Arc<Volume>],
) -> kube::Result<()> {
    let markers = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    if markers.get_opt(MARKER).await?.is_some() {
        return Ok(());
    }
    let class = storage_class(becomes_default(classes, volumes));
    let params = PostParams::default();
    match Api::all(client.clone()).create(&params, &class).await {
        Err(error) if !errors::is_already_exists(&error) => return Err(error),
        _ => {}
    }
    let mut marker = ConfigMap::default();
    marker.metadata.name = Some(MARKER.into());
    marker.data = Some([("created-storage-class".into(), NAME.into())].into());
    markers.create(&params, &marker).await.map(drop)
}

/// A cluster with volumes of no class relies on claims without a class binding them, which a default
/// class would end.
pub(super) fn becomes_default(classes: &[Arc<Class>], volumes: &[Arc<Volume>]) -> bool {
    !classes.iter().any(|class| class.is_default())
        && !volumes.iter().any(|volume| volume.class().is_empty())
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
