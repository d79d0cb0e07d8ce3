//! All resources that are served: the built-in ones, and those of the CRDs in the watch cache.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;

use api::minor::Minor;
use api::resources::{self, resources};
use api::status::Status;
use apiserver_protocol::catalog::{self, Catalog};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::openapi::{self, OpenApi};
use apiserver_protocol::request::RequestInfo;
use apiserver_storage::failure;
use apiserver_storage::{Cache, Source};
use arc_swap::ArcSwapOption;
use tokio::time::Instant;

use super::custom::{self, Definition, Definitions};
use super::{Context, Row, WriteHook};

/// The rows of the built-in resources, by group, version and name.
pub struct BuiltIn(HashMap<[&'static str; 3], Arc<Row>>);

/// Finds the row of a request, and says what is served.
pub struct Registry {
    built_in: BuiltIn,
    /// Built-in resources that only the server itself may use.
    disabled: Vec<[&'static str; 3]>,
    cache: Arc<Cache>,
    definitions: Definitions,
    listing: ArcSwapOption<Listing>,
}

/// The resources that are served at one minor and one version of the CRDs' collection.
struct Listing {
    minor: Minor,
    version: u64,
    definitions: Arc<[Arc<Definition>]>,
    catalog: Arc<Catalog>,
    openapi: Arc<OpenApi>,
}

impl BuiltIn {
    /// The built-in resources, each with its write hooks.
    pub fn new(hooks: impl Fn(&resources::Resource) -> Vec<Arc<dyn WriteHook>>) -> Self {
        let mut collections = HashMap::new();
        let rows = resources().iter().filter_map(|of| {
            let row = Row::built_in(of, hooks(of), &mut collections)?;
            Some(([of.group, of.version, of.name], Arc::new(row)))
        });
        Self(rows.collect())
    }

    /// The sources that storage caches from the start: each resource once, under the names of all its versions.
    pub fn sources(&self) -> Vec<((String, String), Source)> {
        let sources = resources().iter().filter_map(|of| {
            let stored = self.get(of.group, of.version, of.name)?.stored.as_ref()?;
            Some(((of.group.to_string(), of.name.to_string()), stored.source()))
        });
        sources.collect()
    }

    fn get<'a>(&'a self, group: &'a str, version: &'a str, name: &'a str) -> Option<&'a Arc<Row>> {
        let rows: &HashMap<[&str; 3], Arc<Row>> = &self.0;
        rows.get(&[group, version, name])
    }
}

impl Registry {
    /// `cache` holds the sources of `built_in`.
    pub fn new(built_in: BuiltIn, disabled: Vec<[&'static str; 3]>, cache: Arc<Cache>) -> Self {
        let crds = built_in.get(custom::GROUP, "v1", custom::RESOURCE);
        let crds = crds.and_then(|row| Some(row.stored.as_ref()?.collection.clone()));
        Self {
            definitions: Definitions::new(cache.clone(), crds.unwrap_or_default()),
            cache,
            listing: ArcSwapOption::empty(),
            built_in,
            disabled,
        }
    }

    /// The built-in resources that are served.
    pub fn enabled(&self) -> impl Iterator<Item = &'static resources::Resource> {
        let minor = self.cache.served().minor;
        resources()
            .iter()
            .filter(move |of| of.minors.contains(minor))
            .filter(|of| !self.is_disabled(of.group, of.version, of.name))
    }

    fn is_disabled(&self, group: &str, version: &str, resource: &str) -> bool {
        self.disabled.contains(&[group, version, resource])
    }

    /// The CRDs.
    pub fn definitions(&self) -> &Definitions {
        &self.definitions
    }

    /// A resource in a version; none also if its CRD is unreadable.
    pub fn get(&self, group: &str, version: &str, resource: &str) -> Option<Arc<Row>> {
        self.try_get(group, version, resource).ok()?
    }

    /// A resource in a version.
    ///
    /// # Errors
    ///
    /// If its CRD is unreadable.
    pub fn try_get(&self, group: &str, version: &str, resource: &str) -> Outcome<Option<Arc<Row>>> {
        match self.built_in.get(group, version, resource) {
            Some(row) => Ok(row
                .exists_in(self.cache.served().minor)
                .then(|| row.clone())),
            None => self.definitions.row(group, version, resource),
        }
    }

    /// The resource that a request reaches, as far as the cache knows.
    ///
    /// # Errors
    ///
    /// If there is no such path, or it does not take the verb.
    pub fn route(&self, info: &RequestInfo) -> Outcome<Arc<Row>> {
        let row = self.try_get(&info.group, &info.version, &info.resource)?;
        let is_disabled = self.is_disabled(&info.group, &info.version, &info.resource);
        let row = row.filter(|row| !is_disabled && row.is_at(info));
        let row = row.ok_or_else(Status::no_such_resource)?;
        match row.takes(info) {
            true => Ok(row),
            false => Err(Status::method_not_supported(row.qualified(), &info.verb).into()),
        }
    }

    /// The rows of the built-in resources.
    pub fn rows(&self) -> Vec<Arc<Row>> {
        self.built_in.0.values().cloned().collect()
    }

    /// The catalog for discovery.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.listing().catalog.clone()
    }

    /// The documents of OpenAPI.
    pub fn openapi(&self) -> Arc<OpenApi> {
        self.listing().openapi.clone()
    }

    fn current_listing(&self) -> Option<Arc<Listing>> {
        let version = self.definitions.collection().version();
        let minor = self.cache.served().minor;
        self.listing
            .load_full()
            .filter(|known| known.version == version && known.minor == minor)
    }

    fn listing(&self) -> Arc<Listing> {
        if let Some(current) = self.current_listing() {
            return current;
        }
        // In this order: a change in between makes the listing outdated, not wrong.
        let minor = self.cache.served().minor;
        let version = self.definitions.collection().version();
        let definitions: Arc<[_]> = self.definitions.all().into();
        let built_in = self.enabled().map(catalog::Row::from);
        let custom = definitions.iter().flat_map(|one| one.listed());
        let catalog = Arc::new(Catalog::new(built_in.chain(custom)));
        let is_unchanged = |known: &Arc<Listing>| {
            let mut pairs = known.definitions.iter().zip(&*definitions);
            known.minor == minor
                && known.catalog == catalog
                && known.definitions.len() == definitions.len()
                && pairs.all(|(old, new)| old.is_equivalent(new))
        };
        let (catalog, openapi) = match self.listing.load_full().filter(is_unchanged) {
            Some(known) => (known.catalog.clone(), known.openapi.clone()),
            None => {
                let listed = definitions.iter().filter(|one| one.is_listed);
                let custom = listed.map(|one| described(one)).collect();
                (
                    catalog.clone(),
                    Arc::new(OpenApi::new(catalog, custom, minor)),
                )
            }
        };
        let listing = Arc::new(Listing {
            minor,
            version,
            definitions,
            catalog,
            openapi,
        });
        self.listing.store(Some(listing.clone()));
        listing
    }
}

impl Context {
    /// The resource that a request reaches. A custom or newer one is reported missing only once the cache has caught up.
    ///
    /// # Errors
    ///
    /// If there is no such path, it does not take the verb, or the store cannot confirm either.
    pub async fn route(&self, info: &RequestInfo, deadline: Instant) -> Outcome<Arc<Row>> {
        let minor = self.minor();
        match self.registry.route(info) {
            Err(_) if may_grow(&info.group, &info.version, minor) => {
                Box::pin(self.catch_up_with_definitions(deadline)).await?;
                self.registry.route(info)
            }
            routed => routed,
        }
    }

    /// Waits until routes, discovery and OpenAPI reflect every CRD that was written before, and returns those CRDs.
    ///
    /// # Errors
    ///
    /// If the store does not respond in time.
    pub async fn catch_up_with_definitions(
        &self,
        deadline: Instant,
    ) -> Outcome<Arc<[Arc<Definition>]>> {
        let caught_up = self.storage.cache.catch_up(deadline).await;
        caught_up.map_err(|error| failure::of_read(&error))?;
        // A new listing parses every CRD that changed.
        let is_long = self.registry.current_listing().is_none();
        let listing = pin!(async { self.registry.listing() });
        Ok(self
            .tasks
            .computing(is_long, listing)
            .await
            .definitions
            .clone())
    }
}

/// Whether a CRD or a newer minor can add resources to a group version. A cache that lags may then lack some.
pub(crate) fn may_grow(group: &str, version: &str, minor: Minor) -> bool {
    let mut later = resources().iter().filter(|of| !of.minors.contains(minor));
    custom::may_be_custom(group, version)
        || later.any(|of| (of.group, of.version) == (group, version))
}

fn described(definition: &Definition) -> openapi::Custom {
    openapi::Custom {
        group: definition.group.clone().into(),
        plural: definition.plural.clone().into(),
        uid: definition.uid.clone(),
        generation: definition.generation,
        json: definition.object.json(),
    }
}

#[cfg(test)]
mod tests {
    use apiserver_protocol::request::Query;

    use super::*;
    use crate::testing::Server;

    #[test]
    fn versions_of_a_resource_share_their_objects() {
        let registry = BuiltIn::new(|_| Vec::new());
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

    #[tokio::test]
    async fn only_upstreams_paths_lead_somewhere() {
        let server = Server::start().await;
        let registry = &server.api.registry;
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
