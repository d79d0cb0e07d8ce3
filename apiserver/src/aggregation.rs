//! The aggregation layer: group versions that an APIService delegates to another server.
//!
//! Routes come from the watch cache, so a server that has caught up knows every acknowledged APIService.
//! Each server routes by its own probes; the `Available` condition is for users only.
//!
//! - `backend`: one APIService, and the connections to its server
//! - `identity`: the front proxy's certificate and headers
//! - `metrics`: the backends' availability
//! - `resources`: a backend's discovery document
//!
//! `streams::aggregated` proxies the requests, and `controllers::api_services` runs the probes.

mod backend;
mod identity;
mod metrics;
pub(crate) mod resources;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};

use apiserver_access::outbound::service::Dialer;
use apiserver_protocol::catalog::{Catalog, External};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::openapi::Aggregated;
use apiserver_storage::Objects;
use seams::lock;

pub(crate) use backend::{Backend, OpenApiDocuments};
pub use identity::ProxyCertificate;
pub(crate) use identity::set_user_headers;

pub(crate) const GROUP: &str = "apiregistration.k8s.io";
pub(crate) const RESOURCE: &str = "apiservices";

/// Backends by the name of their APIService, `VERSION.GROUP`.
pub(crate) type Backends = BTreeMap<String, Arc<Backend>>;

/// The APIServices that name a Service.
pub struct Aggregator {
    objects: Arc<dyn Objects>,
    /// Connects to the backends' Services.
    dialer: Dialer,
    /// The certificate that backends accept user names from.
    pub(crate) certificate: ProxyCertificate,
    /// The backends, and the version of the collection that they were read from.
    backends: Mutex<(Option<u64>, Arc<Backends>)>,
}

impl Aggregator {
    pub(crate) fn new(
        objects: Arc<dyn Objects>,
        dialer: Dialer,
        certificate: ProxyCertificate,
    ) -> Self {
        Self {
            objects,
            dialer,
            certificate,
            backends: Mutex::default(),
        }
    }

    /// The backends of all readable APIServices.
    pub(crate) fn backends(&self) -> Arc<Backends> {
        let version = Some(self.objects.version(GROUP, RESOURCE));
        let mut memo = lock(&self.backends);
        if memo.0 != version {
            *memo = (version, Arc::new(self.read(&memo.1)));
        }
        memo.1.clone()
    }

    /// The backend of a group version.
    ///
    /// # Errors
    ///
    /// If its APIService is unreadable.
    pub(crate) fn backend(&self, group: &str, version: &str) -> Outcome<Option<Arc<Backend>>> {
        let name = format!("{version}.{group}");
        let api_service = self.objects.try_get(GROUP, RESOURCE, "", &name)?;
        Ok(api_service.and_then(|_| self.backends().get(&name).cloned()))
    }

    /// The backends' entries in discovery. It never waits for a backend.
    pub(crate) fn discovery(&self) -> Vec<External> {
        let backends = self.backends();
        backends
            .values()
            .map(|backend| backend.discovery())
            .collect()
    }

    /// The OpenAPI documents that the probes fetched last.
    pub(crate) fn openapi(&self) -> Vec<Aggregated> {
        let backends = self.backends();
        backends.values().map(|backend| backend.openapi()).collect()
    }

    /// Reads the APIServices. A backend whose spec is unchanged keeps its state.
    fn read(&self, previous: &Backends) -> Backends {
        let objects = self.objects.list(GROUP, RESOURCE, "");
        let backends = objects.iter().filter_map(|object| {
            let backend = Backend::read(&object.doc())?;
            let name = backend.name();
            let backend = match previous.get(&name) {
                Some(known) if known.spec == backend.spec => known.clone(),
                Some(known) => Arc::new(backend.succeeding(known)),
                None => Arc::new(backend),
            };
            Some((name, backend))
        });
        backends
            .filter(|(_, backend)| !is_built_in(&backend.spec.group, &backend.spec.version))
            .collect()
    }
}

/// Whether the server itself serves a group version. No APIService can take those away.
pub(crate) fn is_built_in(group: &str, version: &str) -> bool {
    static BUILT_IN: LazyLock<Catalog> = LazyLock::new(Catalog::builtin);
    BUILT_IN.version(group, version).is_some()
}
