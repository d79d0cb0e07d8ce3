//! Rows that are built at run time: how a running server is given one, and relieved of it.
//!
//! Type, strategy and objects go with the last request that holds the row. Its [`Names`] stay as long as the process,
//! like the series of its metrics: once for each different value, however often that comes and goes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use api::name::{dns_1035_label, dns_1123_subdomain};
use api::resources::{Resource, Subresource, resources};
use api::schema::{Link, Type};
use api::status::{Qualified, Status};
use seams::lock;
use tokio::time::Instant;

use super::Context;
use super::Row;
use super::row::{Stored, api_version};
use crate::error::Outcome;
use crate::storage::{Feed, keys};
use crate::strategy::Strategy;
use crate::{failure, openapi};

const VERBS: &[&str] = &[
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
];

/// What a row is built of. It is stored in the version that it is served in.
pub struct Definition {
    /// Where it is served.
    pub names: Names,
    /// The type of its objects.
    pub schema: Arc<Type>,
    /// What its kind adds.
    pub strategy: Arc<dyn Strategy>,
    /// What OpenAPI says of the kind and of its list.
    pub openapi: Vec<openapi::Custom>,
}

/// What discovery tells of a custom resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Names {
    /// API group; it has a dot.
    pub group: String,
    /// Version.
    pub version: String,
    /// Its name in paths.
    pub plural: String,
    /// That of one object.
    pub singular: String,
    /// Kind of its objects.
    pub kind: String,
    /// Kind of their lists.
    pub list_kind: String,
    /// Short names.
    pub short_names: Vec<String>,
    /// Categories, such as `all`.
    pub categories: Vec<String>,
    /// Lives in a namespace.
    pub namespaced: bool,
    /// Has the subresource `status`.
    pub has_status: bool,
}

/// A row as long as it is served.
pub(super) struct Added {
    pub(super) row: Arc<Row>,
    pub(super) openapi: Vec<openapi::Custom>,
    _feed: Feed,
}

impl Context {
    /// Serves one more resource, once the cache has what the store has of it. A call that fails or is given up
    /// serves nothing.
    ///
    /// # Errors
    ///
    /// If its names are unfit or taken, in whatever version, or the store does not answer until the deadline.
    pub async fn add_resource(&self, definition: Definition, deadline: Instant) -> Outcome<()> {
        let names = &definition.names;
        names.check()?;
        let schema = Link::Shared(definition.schema);
        let stored = Stored {
            api_version: api_version(&names.group, &names.version),
            schema: schema.clone(),
            labels: &[],
            prefix: keys::prefix(&names.group, &names.plural, true),
            collection: Arc::default(),
        };
        let feed = self.storage.cache.feed(stored.source());
        let feed = feed.ok_or_else(|| names.taken())?;
        let filled = feed.fill(deadline).await;
        filled.map_err(|error| failure::of_read(&error))?;
        let list = Type::list(&names.list_kind, schema.clone());
        let row = Row {
            resource: definition.names.interned(),
            schema,
            list: list.map(Arc::new).map(Link::Shared),
            api_version: stored.api_version.clone(),
            stored: Some(stored),
            strategy: Link::Shared(definition.strategy),
            hooks: Vec::new(),
            converter: None,
        };
        let added = Added {
            row: Arc::new(row),
            openapi: definition.openapi,
            _feed: feed,
        };
        self.registry.change(|all| all.push(added));
        Ok(())
    }

    /// Stops serving a resource that was added, and says whether there was one. Its watches end after what the
    /// cache has; its objects stay in the store.
    pub fn remove_resource(&self, group: &str, plural: &str) -> bool {
        let is_meant = |of: &Resource| (of.group, of.name) == (group, plural);
        let removed = self.registry.change(|all| {
            let at = all.iter().position(|one| is_meant(one.row.resource))?;
            Some(all.remove(at))
        });
        removed.is_some()
    }
}

impl Names {
    /// Keys are made of them. The dot keeps those apart from built-in ones, and by it encryption knows whose they are.
    fn check(&self) -> Outcome<()> {
        let mut wrong = dns_1123_subdomain(&self.group);
        wrong.extend(dns_1035_label(&self.version));
        wrong.extend(dns_1035_label(&self.plural));
        if !self.group.contains('.') {
            wrong.push("a group should be a domain with at least one dot".to_string());
        }
        if !wrong.is_empty() {
            return Err(Status::bad_request(wrong.join(", ")).into());
        }
        let is_same = |known: &Resource| known.group == self.group && known.name == self.plural;
        match resources().iter().any(is_same) {
            true => Err(self.taken().into()),
            false => Ok(()),
        }
    }

    fn taken(&self) -> Status {
        let of = Qualified {
            group: "",
            name: "resource",
        };
        Status::already_exists(of, &format!("{}.{}", self.plural, self.group))
    }

    /// The facts as static as those of built-in resources.
    fn interned(self) -> &'static Resource {
        static KNOWN: Mutex<BTreeMap<&Names, &Resource>> = Mutex::new(BTreeMap::new());
        let mut known = lock(&KNOWN);
        if let Some(resource) = known.get(&self) {
            return resource;
        }
        let names: &Self = Box::leak(Box::new(self));
        let resource = Box::leak(Box::new(names.resource()));
        known.insert(names, resource);
        resource
    }

    fn resource(&'static self) -> Resource {
        let words = |all: &'static [String]| Vec::from_iter(all.iter().map(String::as_str)).leak();
        let status = self.has_status.then_some(Subresource {
            name: "status",
            group: &self.group,
            version: &self.version,
            kind: &self.kind,
            verbs: &["get", "patch", "update"],
            connect: false,
            takes_path: false,
        });
        Resource {
            name: &self.plural,
            group: &self.group,
            version: &self.version,
            kind: &self.kind,
            namespaced: self.namespaced,
            verbs: VERBS,
            singular: &self.singular,
            short_names: words(&self.short_names),
            categories: words(&self.categories),
            storage_version: api_version(&self.group, &self.version).leak(),
            columns: &[],
            labels: &[],
            subresources: Vec::from_iter(status).leak(),
        }
    }
}

#[cfg(test)]
mod tests;
