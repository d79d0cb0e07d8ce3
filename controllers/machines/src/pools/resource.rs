//! The NodePool resource and its CustomResourceDefinition.

use std::collections::BTreeMap;

use api::config::Duration;
use client::View;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::template::Template;

pub(super) const DEFINITION: &str = "nodepools.trireme.io";
/// As in `crd.yaml`, which an administrator can edit.
const MAX_SIZE: usize = 1000;

/// The spec and the status are parsed on demand, so that a malformed pool affects only itself.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodePool {
    pub metadata: ObjectMeta,
    spec: Value,
    status: Value,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    pub size: usize,
    pub max_size: Option<usize>,
    #[serde(flatten)]
    pub template: Template,
    pub replace_after: Duration,
    pub join_timeout: Duration,
    pub idle_after: Duration,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidSpec {
    #[error(transparent)]
    Schema(#[from] serde_json::Error),
    #[error("size must not exceed maxSize, and neither may exceed {MAX_SIZE}")]
    Size,
    #[error("durations must be positive")]
    Duration,
    #[error("the name is too long or not a DNS label")]
    Name,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Status {
    pub observed_generation: i64,
    pub machines: usize,
    pub ready: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_info: Option<NodeInfo>,
    pub conditions: Vec<Condition>,
}

/// The properties that a node reported. They outlast the pool's last node, for growing from zero.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct NodeInfo {
    pub machine_type: String,
    pub allocatable: BTreeMap<String, Quantity>,
    pub labels: BTreeMap<String, String>,
}

impl NodePool {
    pub(super) fn spec(&self) -> Result<Spec, InvalidSpec> {
        let spec = Spec::deserialize(&self.spec)?;
        let durations = [spec.replace_after, spec.join_timeout, spec.idle_after];
        if !(spec.size..=MAX_SIZE).contains(&spec.limit()) {
            Err(InvalidSpec::Size)
        } else if durations.iter().any(|duration| duration.0 <= 0) {
            Err(InvalidSpec::Duration)
        } else if !api::name::dns_1123_label(&format!("{}-12345678", self.name())).is_empty() {
            Err(InvalidSpec::Name)
        } else {
            Ok(spec)
        }
    }

    pub(super) fn status(&self) -> Status {
        Status::deserialize(&self.status).unwrap_or_default()
    }

    pub(super) fn has_finalizer(&self, name: &str) -> bool {
        self.metadata
            .finalizers
            .iter()
            .flatten()
            .any(|one| one == name)
    }
}

impl Spec {
    /// The most machines that the pool may have.
    pub(super) fn limit(&self) -> usize {
        self.max_size.unwrap_or(self.size)
    }
}

impl k8s_openapi::Resource for NodePool {
    const API_VERSION: &'static str = "trireme.io/v1";
    const GROUP: &'static str = "trireme.io";
    const KIND: &'static str = "NodePool";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "nodepools";
    type Scope = k8s_openapi::ClusterResourceScope;
}

impl k8s_openapi::Metadata for NodePool {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// The metadata of a CustomResourceDefinition.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Definition {
    metadata: ObjectMeta,
}

client::view!(Definition, CustomResourceDefinition);

/// Applies the definition, unless a later release has: an older schema would prune that release's fields.
pub(super) async fn install(api: &Api<Definition>) -> Result<(), kube::Error> {
    const REVISION_ANNOTATION: &str = "trireme.io/schema-revision";
    /// Raise it with every change of `crd.yaml`.
    const REVISION: u32 = 1;
    let existing = api.get_opt(DEFINITION).await?;
    let revision =
        existing.and_then(|one| one.annotation(REVISION_ANNOTATION)?.parse::<u32>().ok());
    if revision >= Some(REVISION) {
        return Ok(());
    }
    let (document, _) =
        api::codec::yaml::parse(include_bytes!("crd.yaml")).expect("crd.yaml is valid");
    let mut definition: Value = api::config::from_node(document.root()).expect("crd.yaml is valid");
    definition["metadata"]["annotations"][REVISION_ANNOTATION] = REVISION.to_string().into();
    let params = PatchParams::apply("trireme").force();
    api.patch(DEFINITION, &params, &Patch::Apply(definition))
        .await
        .map(drop)
}
