//! The pod-resources API on `pod-resources/kubelet.sock`: the devices, claims and CPUs of each
//! container. It calls neither plugins nor the API server. `v1alpha1` serves the older version.

mod v1alpha1;

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from lib/grpc-socket/proto/"
)]
pub(crate) mod proto {
    tonic::include_proto!("v1");
}

use async_trait::async_trait;
use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::metrics;
use node_base::pod_table::PodTable;
use node_base::spec::{PodExt, is_sidecar};
use proto::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use proto::{
    AllocatableResourcesResponse, ContainerResources, Empty, GetPodResourcesRequest,
    GetPodResourcesResponse, ListPodResourcesResponse, PodResources,
};
use seams::metrics::{Counter, Family};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{Devices, socket};

/// Listens once the running pods are adopted: an empty list would mean that all devices are free.
pub(crate) fn start(ctx: &Context, devices: Devices, table: PodTable) {
    let server = |version| {
        PodResourcesListerServer::new(Lister {
            devices: devices.clone(),
            table: table.clone(),
            version,
        })
    };
    let routes = Routes::new(server("v1")).add_service(v1alpha1::Alias(server("v1alpha1")));
    let directory = ctx.config.root_dir.join("pod-resources");
    ctx.keep(socket::DUTY.of("pod-resources"), |evidence| async move {
        table.adopted().await;
        socket::serve(&directory, routes, evidence).await;
    });
}

struct Lister {
    devices: Devices,
    table: PodTable,
    /// The label of the metrics.
    version: &'static str,
}

impl Lister {
    fn count(&self, counter: &Family<Counter>) {
        counter.of(&[self.version]).inc();
    }

    fn count_request(&self, counter: &Family<Counter>) {
        self.count(&metrics::POD_RESOURCES_REQUESTS);
        self.count(counter);
    }

    /// A force-deleted pod may still be stopping when its successor starts. Clients know pods only
    /// by name, so a CNI plugin would give the successor the devices of both.
    fn is_replaced(&self, pod: &Pod) -> bool {
        let newest = self.table.find(pod.namespace(), pod.name());
        newest.is_some_and(|newest| newest.pod.uid() != pod.uid())
    }

    /// Leaves out init containers other than sidecars, since later containers reuse what they had.
    async fn describe(&self, pod: &Pod) -> Result<PodResources, Status> {
        let sidecars = pod.init_containers().iter().filter(|one| is_sidecar(one));
        let lasting = Vec::from_iter(sidecars.chain(&pod.pod_spec().containers));
        let mut containers = Vec::new();
        for container in lasting {
            let mut held = ContainerResources {
                name: container.name.clone(),
                ..Default::default()
            };
            for provider in self.devices.0.iter() {
                let added = provider.assigned(pod, container, &mut held).await;
                added.map_err(|failure| Status::unavailable(failure.message))?;
            }
            containers.push(held);
        }
        Ok(PodResources {
            name: pod.name().into(),
            namespace: pod.namespace().into(),
            containers,
        })
    }
}

#[async_trait]
impl PodResourcesLister for Lister {
    async fn list(&self, _: Request<Empty>) -> Result<Response<ListPodResourcesResponse>, Status> {
        self.count_request(&metrics::POD_RESOURCES_LISTS);
        let mut pod_resources = Vec::new();
        for entry in self.table.list() {
            if entry.is_active && !self.is_replaced(&entry.pod) {
                let pod = self.describe(&entry.pod).await;
                pod_resources
                    .push(pod.inspect_err(|_| self.count(&metrics::POD_RESOURCES_LIST_ERRORS))?);
            }
        }
        Ok(Response::new(ListPodResourcesResponse { pod_resources }))
    }

    async fn get(
        &self,
        request: Request<GetPodResourcesRequest>,
    ) -> Result<Response<GetPodResourcesResponse>, Status> {
        self.count_request(&metrics::POD_RESOURCES_GETS);
        let request = request.into_inner();
        let (namespace, name) = (request.pod_namespace, request.pod_name);
        let pod = match self.table.find(&namespace, &name) {
            Some(entry) => self.describe(&entry.pod).await,
            // The kubelet's code and text, which clients match.
            None => Err(Status::unknown(format!(
                "pod {name} in namespace {namespace} not found"
            ))),
        };
        let pod_resources =
            Some(pod.inspect_err(|_| self.count(&metrics::POD_RESOURCES_GET_ERRORS))?);
        Ok(Response::new(GetPodResourcesResponse { pod_resources }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<Empty>,
    ) -> Result<Response<AllocatableResourcesResponse>, Status> {
        self.count_request(&metrics::POD_RESOURCES_ALLOCATABLE);
        let mut response = AllocatableResourcesResponse::default();
        for provider in self.devices.0.iter() {
            provider.allocatable(&mut response);
        }
        Ok(Response::new(response))
    }
}
