//! A scripted DRA driver. It prepares the requests `r0` and `r1` of any claim.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures::StreamExt;
use futures::stream::{BoxStream, unfold};
use seams::lock;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tower::ServiceExt;

use crate::devices::dra::proto::health::dra_resource_health_server::{
    DraResourceHealth, DraResourceHealthServer,
};
use crate::devices::dra::proto::health::{HealthRequest, HealthResponse};
use crate::devices::dra::proto::v1::{
    ClaimsRequest, Device, PrepareResponse, PrepareResult, UnprepareResponse, UnprepareResult,
    dra_plugin_server as v1,
};
use crate::devices::dra::proto::v1beta1::dra_plugin_server as beta;

type Reply<T> = Result<Response<T>, Status>;

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Script {
    #[default]
    Work,
    Hang,
    FailCall,
    FailClaim,
    SkipClaim,
    InventClaim,
    BadCdiName,
    HugeResult,
}

#[derive(Clone, Default)]
pub(super) struct Driver {
    pub(super) script: watch::Sender<Script>,
    pub(super) health: watch::Sender<HealthResponse>,
    calls: Arc<Mutex<Vec<String>>>,
}

impl Driver {
    pub(super) fn routes(&self, service: &str) -> Routes {
        let health = DraResourceHealthServer::new(self.clone());
        if service != "v1.DRAPlugin" {
            return Routes::new(beta::DraPluginServer::new(self.clone())).add_service(health);
        }
        let health = health.map_request(|mut request: http::Request<_>| {
            *request.uri_mut() = "/v1alpha1.DRAResourceHealth/NodeWatchResources"
                .parse()
                .unwrap();
            request
        });
        let router = Routes::new(v1::DraPluginServer::new(self.clone())).into_axum_router();
        router
            .route_service("/v1.DRAResourceHealth/NodeWatchResources", health)
            .into()
    }

    /// Entries of the form `STEP CLAIM`.
    pub(super) fn calls(&self) -> Vec<String> {
        lock(&self.calls).clone()
    }

    /// `result` gets the claim's name and error.
    async fn respond<T>(
        &self,
        step: &str,
        request: Request<ClaimsRequest>,
        result: impl Fn(&str, String) -> T,
    ) -> Result<BTreeMap<String, T>, Status> {
        let mut results = BTreeMap::new();
        for claim in request.into_inner().claims {
            lock(&self.calls).push(format!("{step} {}", claim.name));
            let mut scripts = self.script.subscribe();
            let script = *scripts.wait_for(|one| *one != Script::Hang).await.unwrap();
            let (uid, error) = match script {
                Script::FailCall => return Err(Status::internal("out of order")),
                Script::SkipClaim => continue,
                Script::FailClaim => (claim.uid, "overheated"),
                Script::InventClaim => ("invented".into(), ""),
                _ => (claim.uid, ""),
            };
            results.insert(uid, result(&claim.name, error.into()));
        }
        Ok(results)
    }

    fn device(&self, claim: &str, request: &str) -> Device {
        let name = &request[..2];
        let cdi_name = match *self.script.borrow() {
            Script::BadCdiName => "/dev/gpu".into(),
            Script::HugeResult => "x".repeat(1 << 17),
            _ => format!("a.test/{claim}={name}"),
        };
        Device {
            request_names: vec![request.into()],
            pool_name: "pool".into(),
            device_name: name.into(),
            cdi_device_ids: vec![cdi_name],
            share_id: None,
        }
    }
}

#[tonic::async_trait]
impl v1::DraPlugin for Driver {
    async fn node_prepare_resources(&self, call: Request<ClaimsRequest>) -> Reply<PrepareResponse> {
        let result = |claim: &str, error| PrepareResult {
            devices: vec![self.device(claim, "r0"), self.device(claim, "r1/small")],
            error,
        };
        let claims = self.respond("prepare", call, result).await?;
        Ok(Response::new(PrepareResponse { claims }))
    }

    async fn node_unprepare_resources(
        &self,
        call: Request<ClaimsRequest>,
    ) -> Reply<UnprepareResponse> {
        let result = |_: &str, error| UnprepareResult { error };
        let claims = self.respond("unprepare", call, result).await?;
        Ok(Response::new(UnprepareResponse { claims }))
    }
}

#[tonic::async_trait]
impl beta::DraPlugin for Driver {
    async fn node_prepare_resources(&self, call: Request<ClaimsRequest>) -> Reply<PrepareResponse> {
        v1::DraPlugin::node_prepare_resources(self, call).await
    }

    async fn node_unprepare_resources(
        &self,
        call: Request<ClaimsRequest>,
    ) -> Reply<UnprepareResponse> {
        v1::DraPlugin::node_unprepare_resources(self, call).await
    }
}

#[tonic::async_trait]
impl DraResourceHealth for Driver {
    type NodeWatchResourcesStream = BoxStream<'static, Result<HealthResponse, Status>>;

    async fn node_watch_resources(
        &self,
        _: Request<HealthRequest>,
    ) -> Reply<Self::NodeWatchResourcesStream> {
        let mut reports = self.health.subscribe();
        reports.mark_changed();
        let stream = unfold(reports, |mut reports| async move {
            reports.changed().await.ok()?;
            let report = reports.borrow().clone();
            Some((Ok(report), reports))
        });
        Ok(Response::new(stream.boxed()))
    }
}
