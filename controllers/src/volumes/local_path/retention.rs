//! Tells nodes how long to keep the directories of deleted volumes. It is a ConfigMap, since every account that may
//! patch a Node's status could shorten an annotation.

use std::time::Duration;

use client::errors;
use client::local_path::{RETENTION_KEY, RETENTION_MAP, RETENTION_NAMESPACE, parse_retention};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::PostParams;

use crate::controller::Again;

/// A master that missed a change of settings may lead until it has caught up. What its shorter time erased would not
/// come back, so a leader publishes one only after this.
const SHORTENING_DELAY: Duration = Duration::from_secs(20);

/// `term` is the time for which this master has led.
pub(super) async fn publish(
    client: &kube::Client,
    current: Option<&ConfigMap>,
    wanted: Duration,
    term: Duration,
) -> kube::Result<Again> {
    let wanted = Duration::from_secs(wanted.as_secs());
    let published = current.and_then(|map| parse_retention(map.data.as_ref()?.get(RETENTION_KEY)?));
    match published {
        Some(published) if published == wanted => return Ok(Again::Done),
        Some(published) if published > wanted && term < SHORTENING_DELAY => {
            return Ok(Again::After(SHORTENING_DELAY - term));
        }
        _ => {}
    }
    let mut map = ConfigMap::default();
    map.metadata.name = Some(RETENTION_MAP.into());
    map.data = Some([(RETENTION_KEY.into(), wanted.as_secs().to_string())].into());
    let maps = Api::<ConfigMap>::namespaced(client.clone(), RETENTION_NAMESPACE);
    let params = PostParams::default();
    if errors::if_found(maps.replace(RETENTION_MAP, &params, &map).await)?.is_none() {
        maps.create(&params, &map).await?;
    }
    Ok(Again::Done)
}
