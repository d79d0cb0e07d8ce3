//! A device plugin that records its calls. A container gets the IDs of its devices in `DEVICES`, and the node's
//! `/dev/zero` as `/dev/ID` for each. The plugin prefers the highest IDs, and requires `PreStartContainer`.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use futures::{StreamExt, stream};
use hosts::Host;
use seams::lock;
use tokio::sync::watch;
use tonic::codegen::BoxStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::Server;
use crate::proto::v1beta1::device_plugin_server::{DevicePlugin, DevicePluginServer};
use crate::proto::v1beta1::registration_client::RegistrationClient;
use crate::proto::v1beta1::{
    AllocateRequest, AllocateResponse, ContainerEdits, Device, DeviceIds, DeviceList, DeviceNode,
    Empty, Mount, NumaNode, Options, PreferenceRequest, PreferenceResponse, RegisterRequest,
    Topology,
};

type Reply<T> = Result<Response<T>, Status>;

/// Clones share devices, calls and the fault.
#[derive(Clone, Default)]
pub struct Plugin {
    devices: watch::Sender<Vec<Device>>,
    calls: Arc<Mutex<Vec<String>>>,
    fault: Arc<Mutex<Option<(&'static str, Fault)>>>,
}

/// The way in which a method misbehaves.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    /// It returns an error.
    Fail,
    /// It never returns.
    Hang,
    /// It returns an empty message.
    Empty,
}

impl Plugin {
    /// Reports these devices, all on NUMA node 1.
    pub fn set_devices(&self, healthy: &[&str], unhealthy: &[&str]) {
        let device = |id: &str, health: &str| Device {
            id: id.into(),
            health: health.into(),
            topology: Some(Topology {
                nodes: vec![NumaNode { id: 1 }],
            }),
        };
        let healthy = healthy.iter().map(|id| device(id, "Healthy"));
        let unhealthy = unhealthy.iter().map(|id| device(id, "Unhealthy"));
        self.devices
            .send_replace(healthy.chain(unhealthy).collect());
    }

    /// Applies to later calls of the named unary method.
    pub fn set_fault(&self, fault: Option<(&'static str, Fault)>) {
        *lock(&self.fault) = fault;
    }

    /// The calls about devices since the last time, as `METHOD ID,ID`.
    pub fn take_calls(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.calls))
    }

    /// The plugin's service, for a socket of the caller's choice.
    pub fn routes(&self) -> Routes {
        Routes::new(DevicePluginServer::new(self.clone()))
    }

    /// Listens in `directory`, and registers with the agent's socket there. Blocks until the agent responds.
    pub fn start(
        &self,
        host: Option<&Host>,
        directory: &Path,
        resource: &str,
    ) -> io::Result<Server> {
        let request = RegisterRequest {
            version: "v1beta1".into(),
            endpoint: resource.replace('/', "-"),
            resource_name: resource.into(),
        };
        let server = Server::start(
            host,
            vec![(directory.join(&request.endpoint), self.routes())],
        )?;
        let agent = directory.join("kubelet.sock");
        let register = async move {
            let mut client = RegistrationClient::new(grpc_socket::connect(&agent));
            client.register(request).await
        };
        server.block_on(register).map_err(io::Error::other)?;
        Ok(server)
    }

    async fn reply<T: Default>(&self, method: &str, ids: &[String], response: T) -> Reply<T> {
        if !ids.is_empty() {
            lock(&self.calls).push(format!("{method} {}", ids.join(",")));
        }
        let fault = lock(&self.fault).filter(|(name, _)| *name == method);
        match fault {
            None => Ok(Response::new(response)),
            Some((_, Fault::Fail)) => Err(Status::internal("scripted failure")),
            Some((_, Fault::Hang)) => std::future::pending().await,
            Some((_, Fault::Empty)) => Ok(Response::new(T::default())),
        }
    }
}

#[tonic::async_trait]
impl DevicePlugin for Plugin {
    async fn get_device_plugin_options(&self, _: Request<Empty>) -> Reply<Options> {
        let options = Options {
            pre_start_required: true,
            get_preferred_allocation_available: true,
        };
        self.reply("GetDevicePluginOptions", &[], options).await
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Reply<BoxStream<DeviceList>> {
        let mut changes = self.devices.subscribe();
        changes.mark_changed();
        let lists = stream::unfold(changes, |mut changes| async move {
            changes.changed().await.ok()?;
            let devices = changes.borrow_and_update().clone();
            Some((Ok(DeviceList { devices }), changes))
        });
        Ok(Response::new(lists.boxed()))
    }

    async fn get_preferred_allocation(
        &self,
        request: Request<PreferenceRequest>,
    ) -> Reply<PreferenceResponse> {
        let mut wanted = request.into_inner().containers.pop().unwrap_or_default();
        wanted.available.sort();
        let highest = wanted.available.iter().rev().take(wanted.count as usize);
        let containers = vec![DeviceIds {
            ids: highest.cloned().collect(),
        }];
        self.reply(
            "GetPreferredAllocation",
            &wanted.available,
            PreferenceResponse { containers },
        )
        .await
    }

    async fn allocate(&self, request: Request<AllocateRequest>) -> Reply<AllocateResponse> {
        let DeviceIds { ids } = request.into_inner().containers.pop().unwrap_or_default();
        let nodes = ids.iter().map(|id| DeviceNode {
            container_path: format!("/dev/{id}"),
            host_path: "/dev/zero".into(),
            permissions: "rw".into(),
        });
        let containers = vec![ContainerEdits {
            envs: [("DEVICES".into(), ids.join(","))].into(),
            devices: nodes.collect(),
            mounts: vec![Mount {
                container_path: "/driver".into(),
                host_path: "/usr/lib".into(),
                read_only: true,
            }],
            ..Default::default()
        }];
        self.reply("Allocate", &ids, AllocateResponse { containers })
            .await
    }

    async fn pre_start_container(&self, request: Request<DeviceIds>) -> Reply<Empty> {
        let DeviceIds { ids } = request.into_inner();
        self.reply("PreStartContainer", &ids, Empty {}).await
    }
}
