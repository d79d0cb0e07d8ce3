//! One APIService that names a Service: its spec, what this server has observed, and connections to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use api::at::At;
use api::doc::Doc;
use api::metadata;
use api::values::base64;
use apiserver_access::outbound::backend::{Location, Peer};
use apiserver_access::outbound::service::ServicePort;
use apiserver_access::outbound::transport::{Destination, Transport};
use apiserver_access::outbound::{self, Identity, Servers};
use apiserver_protocol::catalog::{External, Priority, Served};
use apiserver_protocol::openapi::Aggregated;
use bytes::Bytes;
use seams::lock;
use tunnel::Class;

use super::Aggregator;
use super::identity::KeyPair;

/// The part of an APIService that routing and discovery depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Spec {
    pub(crate) uid: String,
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) service: ServicePort,
    priority: Priority,
    ca_bundle: Vec<u8>,
    skips_verification: bool,
}

/// The results of this server's probes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    /// The last probe passed.
    pub(crate) is_available: bool,
    /// How often it became unavailable, by the condition's reason.
    pub(crate) outages: BTreeMap<&'static str, u64>,
    /// The last probe passed without a readable list of resources.
    pub(crate) lacks_discovery: bool,
    /// The resources that were last discovered, on any server.
    pub(crate) resources: Option<Vec<Served>>,
    pub(crate) openapi: OpenApiDocuments,
}

/// The documents that a backend publishes under `/openapi`.
#[derive(Debug, Clone, Default)]
pub(crate) struct OpenApiDocuments {
    /// The hash of the group version's v3 document; empty if there is none.
    pub(crate) v3_hash: String,
    /// The v2 document and its ETag.
    pub(crate) v2: Option<(Bytes, String)>,
}

/// A transport, and the client certificate that its connections present.
type Connections = (Option<Arc<KeyPair>>, Arc<Transport>);

/// The server behind an APIService.
pub(crate) struct Backend {
    pub(crate) spec: Spec,
    observed: Mutex<Observed>,
    transport: Mutex<Option<Connections>>,
}

impl Backend {
    /// The backend of an APIService; none if the APIService is local.
    pub(super) fn read(api_service: &Doc) -> Option<Self> {
        let spec = At::root(api_service).get("spec");
        let service = spec.get("service");
        let priority = |field| spec.get(field).int().try_into().unwrap_or_default();
        service.is_set().then(|| Self {
            spec: Spec {
                uid: metadata::text(api_service, "uid").to_string(),
                group: spec.get("group").str().to_string(),
                version: spec.get("version").str().to_string(),
                service: ServicePort {
                    namespace: service.get("namespace").str().to_string(),
                    name: service.get("name").str().to_string(),
                    port: service.get("port").int().try_into().unwrap_or_default(),
                },
                priority: Priority {
                    group: priority("groupPriorityMinimum"),
                    version: priority("versionPriority"),
                },
                ca_bundle: base64::decode(spec.get("caBundle").str()).unwrap_or_default(),
                skips_verification: spec.get("insecureSkipTLSVerify").flag(),
            },
            observed: Mutex::default(),
            transport: Mutex::default(),
        })
    }

    /// Takes over the observations of an earlier spec of the same APIService, so that an edit causes no outage.
    pub(super) fn succeeding(self, previous: &Self) -> Self {
        if self.spec.uid == previous.spec.uid {
            *self.observed() = previous.observed().clone();
        }
        self
    }

    /// The APIService's name.
    pub(crate) fn name(&self) -> String {
        format!("{}.{}", self.spec.version, self.spec.group)
    }

    /// `apis/GROUP/VERSION`.
    pub(crate) fn root(&self) -> String {
        format!("apis/{}/{}", self.spec.group, self.spec.version)
    }

    pub(crate) fn observed(&self) -> MutexGuard<'_, Observed> {
        lock(&self.observed)
    }

    pub(super) fn discovery(&self) -> External {
        let observed = self.observed();
        External {
            group: self.spec.group.clone().into(),
            version: self.spec.version.clone().into(),
            priority: self.spec.priority,
            is_stale: !observed.is_available || observed.lacks_discovery,
            resources: observed.resources.clone().unwrap_or_default(),
        }
    }

    pub(super) fn openapi(&self) -> Aggregated {
        let OpenApiDocuments { v3_hash, v2 } = self.observed().openapi.clone();
        Aggregated {
            key: self.root(),
            hash: v3_hash,
            v2: v2.map(|(document, _)| document),
        }
    }

    /// A path of the backend; `path` is not escaped, `query` is.
    pub(crate) fn location(&self, path: &str, query: &str) -> Location {
        Location {
            tls: Some(Peer::Anybody),
            host: self.spec.service.server_name(),
            port: self.spec.service.port.to_string(),
            on_node: None,
            path: path.to_string(),
            query: query.to_string(),
        }
    }

    /// The connections to the backend. A renewed client certificate replaces them.
    ///
    /// # Errors
    ///
    /// If the CA bundle is malformed.
    pub(crate) fn transport(&self, aggregator: &Aggregator) -> Result<Arc<Transport>, String> {
        let client = aggregator.certificate.current();
        let mut cached = lock(&self.transport);
        if let Some((built_with, transport)) = &*cached
            && *built_with == client
        {
            return Ok(transport.clone());
        }
        let identity = Identity {
            ca: &self.spec.ca_bundle,
            certificate: client.as_deref().map(|pair| (&*pair.chain, &*pair.key)),
            ..Identity::default()
        };
        let servers = match self.spec.skips_verification {
            true => Servers::Any,
            false => Servers::Verified,
        };
        let tls = outbound::connector(&identity, servers)?;
        let service = Destination::Service(self.spec.service.clone());
        let dialer = aggregator.dialer.clone();
        let transport = Arc::new(Transport::new(dialer, service, Class::General, tls));
        *cached = Some((client, transport.clone()));
        Ok(transport)
    }
}
