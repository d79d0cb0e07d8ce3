//! A DRA driver whose one device sets `DEVICE=prepared` in a container, through CDI.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{fs, io};

use hosts::Host;
use seams::lock;
use tonic::{Request, Response, Status};

use crate::proto::k8s::io::kubelet::pkg::apis::dra::v1::dra_plugin_server::{
    DraPlugin, DraPluginServer,
};
use crate::proto::k8s::io::kubelet::pkg::apis::dra::v1::{
    ClaimsRequest, Device, PrepareResponse, PrepareResult, UnprepareResponse, UnprepareResult,
};
use crate::{Registration, Server};

/// The driver's name.
pub const NAME: &str = "dra.test";
const SOCKET: &str = "/var/lib/kubelet/plugins_registry/dra.test.sock";
const CDI_DIR: &str = "/run/cdi";
const CDI_SPEC: &str = r#"{"cdiVersion": "0.3.0", "kind": "dra.test/gpu",
    "devices": [{"name": "one", "containerEdits": {"env": ["DEVICE=prepared"]}}]}"#;

/// Clones share the record of calls.
#[derive(Clone, Default)]
pub struct Driver {
    calls: Arc<Mutex<Vec<&'static str>>>,
}

impl Driver {
    /// Runs the driver on a node that has its own `/run`.
    pub fn start(&self, host: &Host) -> io::Result<Server> {
        let registration =
            Registration::new("DRAPlugin", NAME, Path::new(SOCKET), &["v1.DRAPlugin"]);
        let routes = registration
            .routes()
            .add_service(DraPluginServer::new(self.clone()));
        Server::start(Some(host), vec![(SOCKET.into(), routes)])
    }

    /// `prepare` or `unprepare` for each call so far.
    pub fn calls(&self) -> Vec<&'static str> {
        lock(&self.calls).clone()
    }
}

#[tonic::async_trait]
impl DraPlugin for Driver {
    async fn node_prepare_resources(
        &self,
        request: Request<ClaimsRequest>,
    ) -> Result<Response<PrepareResponse>, Status> {
        lock(&self.calls).push("prepare");
        fs::create_dir_all(CDI_DIR)?;
        fs::write(format!("{CDI_DIR}/{NAME}.json"), CDI_SPEC)?;
        let device = Device {
            cdi_device_ids: vec![format!("{NAME}/gpu=one")],
            ..Device::default()
        };
        let result = PrepareResult {
            devices: vec![device],
            error: String::new(),
        };
        let claims = request.into_inner().claims.into_iter();
        let claims = claims.map(|claim| (claim.uid, result.clone())).collect();
        Ok(Response::new(PrepareResponse { claims }))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<ClaimsRequest>,
    ) -> Result<Response<UnprepareResponse>, Status> {
        lock(&self.calls).push("unprepare");
        let claims = request.into_inner().claims.into_iter();
        let claims = claims
            .map(|claim| (claim.uid, UnprepareResult::default()))
            .collect();
        Ok(Response::new(UnprepareResponse { claims }))
    }
}
