//! The node's registered CSI drivers.
//!
//! `info` validates what a driver reports, `plan` derives the CSINode and the Node's metadata from
//! it, and `publisher` writes them. A driver is usable without the API, so that volumes can be
//! unmounted while the masters are down.

mod info;
mod plan;
mod publisher;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::storage::v1::CSIDriver;
use node_base::context::Context;
use seams::lock;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;

use self::info::{DriverError, NodeInfo};
use self::proto::node_client::NodeClient;
use self::publisher::Publisher;
use super::{Endpoints, Handler, Plugin, Rejection};
use crate::grpc;

/// The messages of CSI v1.
#[allow(
    dead_code,
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from lib/grpc-socket/proto/"
)]
pub(crate) mod proto {
    tonic::include_proto!("csi.v1");
}

/// The kubelet's limit for CSI calls.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The resolution of `nodeAllocatableUpdatePeriodSeconds`, which can change at any time.
const REFRESH_TICK: Duration = Duration::from_secs(1);

/// The node has no driver of this name. The text is the kubelet's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("driver name {0} not found in the list of registered CSI drivers")]
pub(crate) struct NotRegistered(pub(crate) String);

/// The registered drivers, and the [`Handler`] of `CSIPlugin`. Clones share the state.
#[derive(Clone)]
pub(crate) struct CsiDrivers {
    ctx: Context,
    endpoints: Endpoints<Arc<Driver>>,
    publisher: Arc<Publisher>,
}

struct Driver {
    info: Mutex<NodeInfo>,
    _refresher: DropGuard,
}

impl CsiDrivers {
    pub(crate) fn new(ctx: &Context) -> Self {
        let endpoints = Endpoints::new(ctx);
        Self {
            ctx: ctx.clone(),
            publisher: Arc::new(Publisher::new(ctx, endpoints.clone())),
            endpoints,
        }
    }

    /// Keeps the CSINode current until the agent stops.
    pub(crate) fn start(&self) {
        self.ctx.keep(publisher::DUTY, |evidence| {
            self.publisher.clone().run(evidence)
        });
    }

    pub(crate) fn get(&self, name: &str) -> Result<Channel, NotRegistered> {
        let channel = self.endpoints.get(name).map(|endpoint| endpoint.channel);
        channel.ok_or_else(|| NotRegistered(name.into()))
    }

    /// Waits until the driver is registered and running. The caller sets the deadline.
    pub(crate) async fn connected(&self, name: &str) -> Channel {
        self.endpoints.connected(name).await.channel
    }

    /// Asks a driver for its volume limit and publishes a change. After an error the old limit stays.
    pub(crate) async fn refresh(&self, name: &str) {
        let Some(endpoint) = self.endpoints.get(name) else {
            return;
        };
        match node_info(endpoint.channel).await {
            Ok(NodeInfo { limit, .. }) => {
                let previous = std::mem::replace(&mut lock(&endpoint.value.info).limit, limit);
                if previous != limit {
                    self.publisher.flush().await;
                }
            }
            Err(error) => tracing::warn!(driver = name, %error, "cannot refresh the volume limit"),
        }
    }

    /// Adds a driver without calling it.
    #[cfg(test)]
    pub(crate) fn insert_for_test(&self, name: &str, socket: &std::path::Path) {
        let plugin = Plugin {
            name: name.into(),
            socket: socket.into(),
            endpoint: socket.into(),
            versions: Vec::new(),
        };
        self.insert(&plugin, NodeInfo::default());
    }

    fn insert(&self, plugin: &Plugin, info: NodeInfo) {
        let stop = CancellationToken::new();
        let driver = Driver {
            info: Mutex::new(info),
            _refresher: stop.clone().drop_guard(),
        };
        self.endpoints.insert(plugin, Arc::new(driver));
        let (this, name) = (self.clone(), plugin.name.clone());
        self.ctx.spawn_transient("CSI volume limit", async move {
            stop.run_until_cancelled(this.keep_refreshing(&name)).await;
        });
    }

    async fn keep_refreshing(&self, name: &str) {
        let objects = self.ctx.informers.of::<CSIDriver>();
        let mut refreshed = Instant::now();
        loop {
            sleep(self.ctx.seams.clock.until_tick(REFRESH_TICK)).await;
            let period = objects
                .get("", name)
                .and_then(|driver| driver.spec.node_allocatable_update_period_seconds)
                .and_then(|seconds| u64::try_from(seconds).ok());
            if period.is_some_and(|seconds| refreshed.elapsed().as_secs() >= seconds) {
                self.refresh(name).await;
                refreshed = Instant::now();
            }
        }
    }
}

#[async_trait]
impl Handler for CsiDrivers {
    async fn register(&self, plugin: &Plugin) -> Result<(), Rejection> {
        info::validate_plugin(&plugin.name, &plugin.versions)?;
        let info = node_info(grpc::connect(&plugin.endpoint)).await?;
        self.publisher.admit(&info).await?;
        self.insert(plugin, info);
        Ok(())
    }

    async fn deregister(&self, plugin: &Plugin) {
        self.endpoints.remove(plugin);
    }
}

async fn node_info(channel: Channel) -> Result<NodeInfo, DriverError> {
    let mut client = NodeClient::new(channel);
    let response = grpc::call(CALL_TIMEOUT, proto::Empty {}, |request| {
        client.node_get_info(request)
    });
    let response = response.await.map_err(DriverError::Call)?;
    let topology = response.accessible_topology.unwrap_or_default().segments;
    NodeInfo::new(response.node_id, response.max_volumes_per_node, topology)
}
