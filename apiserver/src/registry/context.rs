//! The state that all calls to the registry share.

use std::sync::Arc;
use std::time::Duration;

use api::fence::{self, Fence};
use api::minor::Minor;
use api::status::Status;
use api::values::time::Moment;
use apiserver_access::admission::Admission;
use apiserver_access::authorization::Authorizer;
use apiserver_access::outbound::backend::{Backends, Location};
use apiserver_access::outbound::tunnels::Tunnels;
use apiserver_access::outbound::webhook::Webhooks;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::metrics::Metrics;
use apiserver_protocol::user::User;
use apiserver_storage::encryption::Encrypted;
use apiserver_storage::{Along, Objects, Storage};
use bytes::Bytes;
use http::HeaderMap;
use seams::{Seams, Tasks};

use super::Registry;
use crate::disruptions::Disruptions;
use crate::flow::memory::Memory;
use crate::leases::Leases;
use crate::reservations::Reservations;

/// Resources, their storage, and the checks on writes.
pub struct Context {
    /// The resources that are served.
    pub registry: Registry,
    /// Their objects.
    pub storage: Arc<Storage>,
    /// The admission chain.
    pub admission: Admission,
    /// Leases for objects that end by themselves.
    pub leases: Leases,
    /// Clock, randomness and the rest of the world.
    pub seams: Seams,
    /// The name of this server, for audits.
    pub name: String,
    /// The tasks of requests. The watch cache runs until they have ended.
    pub tasks: Tasks,
    /// Says what they may do.
    pub authorizer: Authorizer,
    /// Whom requests are handed on to.
    pub backends: Arc<Backends>,
    /// The routes to nodes and pods.
    pub(crate) tunnels: Arc<Tunnels>,
    /// The connections that users hold to nodes and pods.
    pub(crate) reservations: Reservations,
    /// The evictions that wait to charge a PodDisruptionBudget.
    pub(crate) disruptions: Disruptions,
    /// Builds the clients of webhooks.
    pub webhooks: Webhooks,
    /// Says who is refused while memory is short.
    pub memory: Memory,
    /// The server's metrics.
    pub metrics: Arc<Metrics>,
    /// Encryption at rest, if it is configured.
    pub encrypted: Option<Arc<Encrypted>>,
    /// The greatest age of the data that reads are answered with, if there is one.
    pub max_staleness: Option<Duration>,
}

impl Context {
    /// The stored objects, as fresh as the watch cache.
    pub fn objects(&self) -> &dyn Objects {
        &*self.storage
    }

    /// The Kubernetes minor that the cluster serves, as fresh as the watch cache.
    pub fn minor(&self) -> Minor {
        self.storage.minor()
    }

    /// Connects to a kubelet, a pod or another server.
    pub(crate) async fn dial(&self, location: &Location) -> Result<seams::BoxedStream, String> {
        self.backends.dial(location, &self.tunnels).await
    }

    /// Now.
    pub fn moment(&self) -> Moment {
        self.seams.clock.wall().into()
    }

    /// A new random UUID.
    pub fn uuid(&self) -> String {
        let (high, low) = (self.seams.rng.next_u64(), self.seams.rng.next_u64());
        let uuid = uuid::Builder::from_random_bytes(
            ((u128::from(high) << 64) | u128::from(low)).to_be_bytes(),
        );
        uuid.into_uuid().to_string()
    }

    /// The author in a write's log entry: user, server and, after [`Self::fence`], the fence,
    /// with a NUL between them.
    pub fn stamp(&self, user: &User) -> Bytes {
        format!("{}\0{}", user.name, self.name).into()
    }

    /// Lets a write happen only while the fence that its request names holds, and adds that to its stamp.
    ///
    /// # Errors
    ///
    /// If the header cannot be read.
    pub fn fence(&self, headers: &HeaderMap, along: &mut Along) -> Outcome<()> {
        if let Some(fence) = self.fence_of(headers)? {
            along.stamp = [&along.stamp, format!("\0{fence}").as_bytes()]
                .concat()
                .into();
            if !seams::Mutant::FenceOff.is_planted() {
                along.needs(fence.key, fence.revision);
            }
        }
        Ok(())
    }

    /// The fence that a request names.
    ///
    /// # Errors
    ///
    /// If the header cannot be read.
    pub fn fence_of(&self, headers: &HeaderMap) -> Outcome<Option<Fence>> {
        let Some(fence) = headers.get(fence::HEADER) else {
            return Ok(None);
        };
        let fence = fence.to_str().unwrap_or_default().parse();
        Ok(Some(fence.map_err(Status::bad_request)?))
    }
}
