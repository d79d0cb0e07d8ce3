//! A pod's conditions, of which the cached view keeps only some.

use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodConditions {
    metadata: ObjectMeta,
    pub(crate) status: Status,
}

client::view!(PodConditions, Pod);

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub(crate) conditions: Vec<PodCondition>,
}
