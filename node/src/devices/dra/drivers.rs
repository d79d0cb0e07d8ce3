//! The registered DRA drivers, and the calls to them. During a rolling update a driver has two
//! instances; calls go to the newest one that is connected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use node_base::context::Context;
use node_base::metrics::DRA_CALLS;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;

use super::error::Error;
use super::proto::v1::dra_plugin_client::DraPluginClient as V1Client;
use super::proto::v1::{self, ClaimsRequest};
use super::proto::v1beta1::dra_plugin_client::DraPluginClient as BetaClient;
use super::responses::{self, Results};
use super::state::{Claim, Device};
use crate::grpc::{self, CallError};
use crate::plugins::{Endpoint, Endpoints, Handler, Plugin, Rejection};

pub(super) const PREPARE: &str = "NodePrepareResources";
pub(super) const UNPREPARE: &str = "NodeUnprepareResources";
/// Upstream's deadline, on which drivers count.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(45);
/// Long enough for a running driver to register with a restarted agent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

const V1: &str = "v1.DRAPlugin";
const V1_BETA: &str = "v1beta1.DRAPlugin";
const HEALTH_V1: &str = "v1.DRAResourceHealth";

/// Clones share the drivers.
#[derive(Clone)]
pub(super) struct Drivers {
    endpoints: Endpoints<Instance>,
    registrations: Arc<AtomicU64>,
}

/// One registration of a driver.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Instance {
    id: u64,
    service: &'static str,
    pub(super) has_health_v1: bool,
}

/// A connected instance.
pub(super) struct Client {
    pub(super) name: String,
    pub(super) instance: Instance,
    pub(super) channel: Channel,
}

#[derive(Debug, thiserror::Error)]
enum RegistrationError {
    #[error("the name of a DRA driver must be a DNS subdomain of at most 63 characters")]
    Name,
    #[error("the DRA driver supports neither {V1} nor {V1_BETA}")]
    Service,
}

impl Drivers {
    pub(super) fn new(ctx: &Context) -> Self {
        Self {
            endpoints: Endpoints::new(ctx),
            registrations: Arc::default(),
        }
    }

    /// Waits briefly for the driver.
    pub(super) async fn client(&self, name: &str) -> Result<Client, Error> {
        match timeout(CONNECT_TIMEOUT, self.endpoints.connected(name)).await {
            Ok(endpoint) => Ok(Client::new(name.into(), endpoint)),
            Err(_) if self.endpoints.get(name).is_some() => Err(Error::NotConnected(name.into())),
            Err(_) => Err(Error::NotRegistered(name.into())),
        }
    }

    /// All registered drivers by name; `None` for one that is not connected.
    pub(super) fn all(&self) -> BTreeMap<String, Option<Client>> {
        let entry = |(name, endpoint): (String, Endpoint<Instance>)| {
            let is_connected = endpoint.is_connected;
            (
                name.clone(),
                is_connected.then(|| Client::new(name, endpoint)),
            )
        };
        self.endpoints.all().into_iter().map(entry).collect()
    }

    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.endpoints.changes()
    }
}

#[async_trait]
impl Handler for Drivers {
    async fn register(&self, plugin: &Plugin) -> Result<(), Rejection> {
        if !is_driver_name(&plugin.name) {
            return Err(RegistrationError::Name.into());
        }
        let is_offered = |service: &&str| plugin.versions.iter().any(|one| one == service);
        let service = [V1, V1_BETA].into_iter().find(is_offered);
        let instance = Instance {
            service: service.ok_or(RegistrationError::Service)?,
            has_health_v1: is_offered(&HEALTH_V1),
            id: self.registrations.fetch_add(1, Ordering::Relaxed),
        };
        self.endpoints.insert(plugin, instance);
        Ok(())
    }

    async fn deregister(&self, plugin: &Plugin) {
        self.endpoints.remove(plugin);
    }
}

impl Client {
    fn new(name: String, endpoint: Endpoint<Instance>) -> Self {
        Self {
            name,
            instance: endpoint.value,
            channel: endpoint.channel,
        }
    }

    pub(super) async fn prepare(&self, claims: &[Claim]) -> Results<Vec<Device>> {
        let (started, channel) = (Instant::now(), self.channel.clone());
        let call = |request: tonic::Request<ClaimsRequest>| async move {
            match self.instance.service {
                V1 => V1Client::new(channel).node_prepare_resources(request).await,
                _ => {
                    BetaClient::new(channel)
                        .node_prepare_resources(request)
                        .await
                }
            }
        };
        let response = grpc::call(CALL_TIMEOUT, request(claims), call).await;
        self.observe(PREPARE, started, response.as_ref().err());
        Results::of(claims, response.map(|one| one.claims), responses::prepared)
    }

    pub(super) async fn unprepare(&self, claims: &[Claim]) -> Results<()> {
        let (started, channel) = (Instant::now(), self.channel.clone());
        let call = |request: tonic::Request<ClaimsRequest>| async move {
            match self.instance.service {
                V1 => {
                    V1Client::new(channel)
                        .node_unprepare_resources(request)
                        .await
                }
                _ => {
                    BetaClient::new(channel)
                        .node_unprepare_resources(request)
                        .await
                }
            }
        };
        let response = grpc::call(CALL_TIMEOUT, request(claims), call).await;
        self.observe(UNPREPARE, started, response.as_ref().err());
        Results::of(
            claims,
            response.map(|one| one.claims),
            responses::unprepared,
        )
    }

    fn observe(&self, method: &str, started: Instant, error: Option<&CallError>) {
        let method = format!(
            "/k8s.io.kubelet.pkg.apis.dra.{}/{method}",
            self.instance.service
        );
        let code = match error.map(|error| error.code) {
            None => "OK".into(),
            Some(tonic::Code::Cancelled) => "Canceled".into(),
            Some(code) => format!("{code:?}"),
        };
        let histogram = DRA_CALLS.of(&[&self.name, &code, &method]);
        histogram.observe(started.elapsed().as_secs_f64());
    }
}

fn request(claims: &[Claim]) -> ClaimsRequest {
    let claims = claims.iter().map(|claim| v1::Claim {
        namespace: claim.namespace.clone(),
        uid: claim.uid.clone(),
        name: claim.name.clone(),
    });
    ClaimsRequest {
        claims: claims.collect(),
    }
}

/// The name becomes part of a field selector.
fn is_driver_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed)
}
