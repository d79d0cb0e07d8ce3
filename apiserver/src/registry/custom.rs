//! Custom resources on the generic path. The CRDs in the watch cache are the configuration: no task stands between
//! the cache and what is served, so a server that has caught up serves every acknowledged CRD.
//!
//! - `definition`: one revision of a CRD; `index`: definitions and their rows, memoised
//! - `convert`: stored objects as a version serves them; `webhook`: conversion webhooks
//! - `owners`: conversions for field managers that wrote through other versions

mod convert;
mod definition;
mod index;
mod owners;
mod webhook;

use std::sync::Arc;

use api::doc::Doc;
use api::metadata;
use api::resources::Subresource;
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::table::Columns;
use apiserver_storage::Along;
use futures::future::BoxFuture;

pub use self::definition::{Definition, ScalePaths, Version};
pub use self::index::Definitions;
pub(super) use self::owners::Conversions;
use super::row::Resource;
use super::{Call, Context, Row, WriteHook};

/// The group of CustomResourceDefinitions.
pub const GROUP: &str = "apiextensions.k8s.io";
/// Their resource.
pub const RESOURCE: &str = "customresourcedefinitions";

/// In the order of upstream's discovery.
const VERBS: &[&str] = &[
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "create",
    "update",
    "watch",
];

/// Empty names stand for the resource's own.
const STATUS: Subresource = Subresource {
    name: "status",
    group: "",
    version: "",
    kind: "",
    verbs: &["get", "patch", "update"],
    connect: false,
    takes_path: false,
};
const SCALE: Subresource = Subresource {
    name: "scale",
    group: "autoscaling",
    version: "v1",
    kind: "Scale",
    ..STATUS
};

/// A custom resource in one version.
#[derive(Clone)]
pub struct Custom {
    /// Its CRD.
    pub definition: Arc<Definition>,
    /// An index into the definition's versions.
    version: usize,
}

impl Custom {
    fn new(definition: Arc<Definition>, version: usize) -> Self {
        Self {
            definition,
            version,
        }
    }

    /// Its version.
    pub fn version(&self) -> &Version {
        &self.definition.versions[self.version]
    }

    /// Its printer columns.
    pub fn columns(&self) -> &Columns {
        &self.definition.columns()[self.version]
    }

    pub(super) fn resource(&self) -> Resource<'_> {
        let definition = &*self.definition;
        Resource {
            name: &definition.plural,
            group: &definition.group,
            version: &self.version().name,
            kind: &definition.names.kind,
            singular: &definition.names.singular,
            namespaced: definition.namespaced,
            verbs: VERBS,
            labels: &[],
            subresources: subresources(self.version()),
        }
    }
}

impl WriteHook for Custom {
    fn depends_on(&self) -> Option<(&str, u64)> {
        Some((&self.definition.key, self.definition.object.revision))
    }

    fn prepare<'a>(
        &'a self,
        call: &'a Call<'_>,
        new: &'a mut Doc,
        old: Option<&'a Doc>,
        _along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            if old.is_none() && self.definition.is_terminating {
                let why = "create not allowed while custom resource definition is terminating";
                return Err(Status::forbidden(call.of(), metadata::text(new, "name"), why).into());
            }
            Ok(())
        })
    }
}

impl Context {
    /// The same row with its schema and strategy, which creates and updates need. The rows of custom resources
    /// that the registry returns have neither, so that reading and deleting compile nothing.
    ///
    /// # Errors
    ///
    /// If the stored schema does not compile.
    pub async fn compiled(&self, row: Arc<Row>) -> Outcome<Arc<Row>> {
        let Some(custom) = row.custom() else {
            return Ok(row);
        };
        custom.definition.compile(&self.tasks).await;
        self.registry.definitions().compiled_row(custom)
    }
}

/// Whether a CRD can serve this group version: built-in ones take precedence.
pub fn may_be_custom(group: &str, version: &str) -> bool {
    group.contains('.') && !crate::aggregation::is_built_in(group, version)
}

fn subresources(version: &Version) -> &'static [Subresource] {
    match (version.has_status, version.scale.is_some()) {
        (true, true) => &[STATUS, SCALE],
        (true, false) => &[STATUS],
        (false, true) => &[SCALE],
        (false, false) => &[],
    }
}
