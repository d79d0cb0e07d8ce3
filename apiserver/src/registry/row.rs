//! A resource as the generic path sees it: how it is served, how it is stored, what its kind adds.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use api::resources::{self, Label, Resource, Subresource, resources};
use api::schema::{self, Link, Type};
use api::status::{Qualified, Status};
use arc_swap::ArcSwap;
use seams::lock;

use super::custom::Added;
use super::{Converter, WriteHook};
use crate::catalog::{self, Catalog};
use crate::error::Outcome;
use crate::kinds;
use crate::openapi::OpenApi;
use crate::request::RequestInfo;
use crate::storage::{Collection, Source, keys};
use crate::strategy::Strategy;

/// A resource in one version.
pub struct Row {
    /// Its facts.
    pub resource: &'static Resource,
    /// The type of its objects in this version.
    pub schema: Link<Type>,
    /// The type of their lists, if they have any.
    pub list: Option<Link<Type>>,
    /// `group/version`, as objects say it.
    pub api_version: String,
    /// How its objects are stored; none for those that are not.
    pub stored: Option<Stored>,
    /// What its kind adds.
    pub strategy: Link<dyn Strategy>,
    /// What it adds to writes, in order.
    pub hooks: Vec<Arc<dyn WriteHook>>,
    /// Conversion, where the generic path cannot do it.
    pub converter: Option<Arc<dyn Converter>>,
}

/// How the objects of a resource are stored, whatever version they are served in.
pub struct Stored {
    /// `group/version` of what is stored.
    pub api_version: String,
    /// The type of what is stored.
    pub schema: Link<Type>,
    /// The fields that selectors find in what is stored.
    pub labels: &'static [Label],
    /// What their keys start with.
    pub prefix: String,
    /// Where they are in memory.
    pub collection: Arc<Collection>,
}

impl Stored {
    /// What the cache has to know of it.
    pub(super) fn source(&self) -> Source {
        Source {
            prefix: self.prefix.clone(),
            schema: self.schema.clone(),
            collection: self.collection.clone(),
        }
    }
}

impl Row {
    /// The group as errors name it: upstream keeps all events as those of the core group.
    fn group(&self) -> &'static str {
        match self.resource.group {
            "events.k8s.io" => "",
            group => group,
        }
    }

    /// The resource as errors name it.
    pub fn qualified(&self) -> Qualified<'static> {
        Qualified {
            group: self.group(),
            name: self.resource.name,
        }
    }

    /// The kind as errors name it.
    pub fn qualified_kind(&self) -> Qualified<'static> {
        Qualified {
            group: self.group(),
            name: self.resource.kind,
        }
    }

    /// Whether objects are served in the version that is stored.
    pub fn is_stored_version(&self) -> bool {
        let stored = self.stored.as_ref();
        stored.is_none_or(|stored| stored.api_version == self.api_version)
    }

    /// Whether it has left the registry since it was found there.
    pub fn is_removed(&self) -> bool {
        let stored = self.stored.as_ref();
        stored.is_some_and(|stored| stored.collection.is_closed())
    }

    /// What discovery tells of it.
    fn listed(&self) -> catalog::Row {
        let mut listed = catalog::Row::from(self.resource);
        if let Some(list) = &self.list {
            listed.resource.list_kind = list.name.clone();
        }
        listed
    }

    /// One of its subresources.
    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.resource
            .subresources
            .iter()
            .find(|sub| sub.name == name)
    }

    /// Whether upstream has such a path. Authorization judged what the path says; nothing may be served
    /// from elsewhere, such as objects of the cluster from within a namespace.
    fn is_at(&self, info: &RequestInfo) -> bool {
        let is_named_watch = info.is_old_watch && !info.name.is_empty();
        let is_of_many = match &*info.verb {
            "list" | "watch" => !is_named_watch,
            // It is the path of a list, which takes no other method.
            _ => info.name.is_empty() && self.resource.verbs.contains(&"list"),
        };
        let is_whole = info.subresource.is_empty();
        let is_placed = match self.resource.namespaced {
            true => !info.namespace.is_empty() || (is_of_many && is_whole),
            false => !info.is_in_namespace,
        };
        let is_known = match self.subresource(&info.subresource) {
            None => is_whole && info.rest.is_empty(),
            Some(part) => {
                let is_named = !info.name.is_empty() && !info.is_old_watch;
                is_named && (part.takes_path || info.rest.is_empty())
            }
        };
        is_placed && is_known
    }

    /// Whether the path takes the verb: POST is for collections and parts of objects, the `/watch/` of
    /// old and the objects of all namespaces are for GET alone.
    fn takes(&self, info: &RequestInfo) -> bool {
        let is_of_all = self.resource.namespaced && info.namespace.is_empty();
        match &*info.verb {
            _ if info.is_old_watch => info.verb == "watch",
            verb if is_of_all => matches!(verb, "list" | "watch"),
            "create" => info.name.is_empty() == info.subresource.is_empty(),
            "update" | "patch" => !info.name.is_empty(),
            _ => true,
        }
    }
}

/// All resources that are served.
pub struct Registry {
    built_in: Vec<Arc<Row>>,
    added: Mutex<Vec<Added>>,
    /// Made of both; requests take no lock.
    served: ArcSwap<Served>,
}

/// What is served at one time, and what says so.
struct Served {
    /// By group, version and name.
    rows: HashMap<[&'static str; 3], Arc<Row>>,
    catalog: Arc<Catalog>,
    openapi: Arc<OpenApi>,
}

impl Served {
    fn of(built_in: &[Arc<Row>], added: &[Added]) -> Arc<Self> {
        let rows = built_in.iter().chain(added.iter().map(|one| &one.row));
        let catalog = Arc::new(Catalog::new(rows.clone().map(|row| row.listed())));
        let custom = added.iter().flat_map(|one| one.openapi.clone());
        let key = |of: &Resource| [of.group, of.version, of.name];
        Arc::new(Self {
            rows: rows.map(|row| (key(row.resource), row.clone())).collect(),
            openapi: Arc::new(OpenApi::new(catalog.clone(), custom.collect())),
            catalog,
        })
    }
}

impl Registry {
    /// The built-in resources, each with its write hooks.
    pub fn built_in(hooks: impl Fn(&Resource) -> Vec<Arc<dyn WriteHook>>) -> Self {
        let mut collections = HashMap::new();
        let row = |resource| Self::row(resource, hooks(resource), &mut collections).map(Arc::new);
        let built_in: Vec<_> = resources().iter().filter_map(row).collect();
        Self {
            served: ArcSwap::new(Served::of(&built_in, &[])),
            added: Mutex::default(),
            built_in,
        }
    }

    /// Changes what is served besides the built-in resources.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Vec<Added>) -> T) -> T {
        let mut added = lock(&self.added);
        let outcome = change(&mut added);
        self.served.store(Served::of(&self.built_in, &added));
        outcome
    }

    fn row(
        resource: &'static Resource,
        hooks: Vec<Arc<dyn WriteHook>>,
        collections: &mut HashMap<String, Arc<Collection>>,
    ) -> Option<Row> {
        let schema = schema::kind(resource.group, resource.version, resource.kind)?;
        let stored = match resource.storage_version {
            "" => None,
            api_version => {
                // Upstream stores some kinds in an older version, which is not served here.
                let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
                let known = schema::kind(group, version, resource.kind);
                let (version, schema) = known.map_or((resource.version, schema), |s| (version, s));
                let labels = resources::resource(group, version, resource.name);
                let labels = labels.map_or(resource.labels, |stored| stored.labels);
                let prefix = keys::prefix(group, resource.name, false);
                let collection = collections.entry(prefix.clone()).or_default().clone();
                Some(Stored {
                    api_version: self::api_version(group, version),
                    schema: Link::Static(schema),
                    labels,
                    prefix,
                    collection,
                })
            }
        };
        let list = format!("{}List", resource.kind);
        Some(Row {
            resource,
            schema: Link::Static(schema),
            list: schema::kind(resource.group, resource.version, &list).map(Link::Static),
            api_version: api_version(resource.group, resource.version),
            stored,
            strategy: Link::Static(kinds::strategy(resource.group, resource.name)),
            hooks,
            converter: None,
        })
    }

    /// A resource in a version.
    pub fn get(&self, group: &str, version: &str, resource: &str) -> Option<Arc<Row>> {
        let served = self.served.load();
        served.rows.get(&[group, version, resource]).cloned()
    }

    /// The resource that a request reaches.
    ///
    /// # Errors
    ///
    /// If there is no such path, or it does not take the verb.
    pub fn route(&self, info: &RequestInfo) -> Outcome<Arc<Row>> {
        let row = self.get(&info.group, &info.version, &info.resource);
        let row = row.filter(|row| row.is_at(info));
        let row = row.ok_or_else(Status::no_such_resource)?;
        match row.takes(info) {
            true => Ok(row),
            false => Err(Status::method_not_supported(row.qualified(), &info.verb).into()),
        }
    }

    /// All rows.
    pub fn rows(&self) -> Vec<Arc<Row>> {
        self.served.load().rows.values().cloned().collect()
    }

    /// What discovery tells.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.served.load().catalog.clone()
    }

    /// The documents of OpenAPI.
    pub fn openapi(&self) -> Arc<OpenApi> {
        self.served.load().openapi.clone()
    }

    /// What storage has to keep from the start: each resource once, under the names of all its versions.
    pub fn sources(&self) -> Vec<((String, String), Source)> {
        let sources = self.built_in.iter().filter_map(|row| {
            let stored = row.stored.as_ref()?;
            let name = (
                row.resource.group.to_string(),
                row.resource.name.to_string(),
            );
            Some((name, stored.source()))
        });
        sources.collect()
    }
}

/// `group/version`, or the version alone in the core group.
pub fn api_version(group: &str, version: &str) -> String {
    match group {
        "" => version.to_string(),
        group => format!("{group}/{version}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Query;

    #[test]
    fn versions_of_a_resource_share_their_objects() {
        let registry = Registry::built_in(|_| Vec::new());
        let stored = |group, version, name| {
            let row = registry.get(group, version, name).unwrap();
            let stored = row.stored.as_ref().unwrap();
            (stored.prefix.clone(), stored.collection.clone())
        };
        let (one, two) = (
            stored("autoscaling", "v1", "horizontalpodautoscalers"),
            stored("autoscaling", "v2", "horizontalpodautoscalers"),
        );
        assert!(one.0 == two.0 && Arc::ptr_eq(&one.1, &two.1));
        let (one, two) = (
            stored("", "v1", "events"),
            stored("events.k8s.io", "v1", "events"),
        );
        assert!(one.0 == two.0 && Arc::ptr_eq(&one.1, &two.1));
        let review = registry.get("authentication.k8s.io", "v1", "tokenreviews");
        assert!(review.unwrap().stored.is_none());
    }

    #[test]
    fn only_upstreams_paths_lead_somewhere() {
        let registry = Registry::built_in(|_| Vec::new());
        let code = |request: &str| {
            let (method, path) = request.split_once(' ').unwrap();
            let info = RequestInfo::new(&method.parse().unwrap(), path, &Query::default());
            registry
                .route(&info)
                .map_or_else(|status| status.code, |_| 200)
        };
        for request in [
            "GET /api/v1/nodes/n",
            "GET /api/v1/nodes/n/proxy/a/b",
            "GET /api/v1/namespaces/a",
            "PUT /api/v1/namespaces/a/finalize",
            "GET /api/v1/pods/",
            "GET /api/v1/watch/pods",
            "GET /api/v1/watch/nodes/n",
            "GET /api/v1/watch/namespaces/a",
            "GET /api/v1/watch/namespaces/a/pods/p",
            "POST /api/v1/namespaces/a/pods/p/eviction",
        ] {
            assert_eq!(code(request), 200, "{request}");
        }
        for request in [
            "GET /api/v1/namespaces/a/nodes",
            "GET /api/v1/namespaces/a/nodes/n/proxy",
            "GET /api/v1/namespaces/a/namespaces/b",
            "GET /api/v1/namespaces/a/namespaces/a",
            "GET /api/v1/namespaces//nodes",
            "GET /api/v1/watch/namespaces/a/nodes",
            "POST /apis/rbac.authorization.k8s.io/v1/namespaces/a/clusterrolebindings",
            "GET /api/v1/pods/p",
            "POST /api/v1/bindings",
            "GET /api/v1/namespaces//pods/p",
            "GET /api/v1/watch/pods/p",
            "GET /api/v1/watch/namespaces/a/pods/p/exec",
            "OPTIONS /api/v1/watch/nodes/n/proxy",
            "GET /api/v1/proxy/nodes/n",
            "GET /api/v1/proxy/namespaces/a/pods/p",
            "GET /api/v1/nodes//proxy",
            "GET /api/v1/nodes/n//proxy",
            "GET /api/v1/nodes/n/status/x",
            "GET /api/v1/nodes/n/nothing",
        ] {
            assert_eq!(code(request), 404, "{request}");
        }
        for request in [
            "POST /api/v1/nodes/n",
            "PUT /api/v1/nodes",
            "PATCH /api/v1/namespaces/a/pods",
            "DELETE /api/v1/watch/nodes/n",
            "POST /api/v1/pods",
            "DELETE /apis/apps/v1/deployments",
        ] {
            assert_eq!(code(request), 405, "{request}");
        }
    }
}
