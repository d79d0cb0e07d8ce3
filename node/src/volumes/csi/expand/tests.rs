//! Expansion with a node's permissions on an API server, and a driver whose answer the test chooses.

use std::sync::{Arc, Mutex};

use scripted::proto::csi::v1 as csi;
use seams::lock;
use serde_json::{Value, json};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::*;
use crate::grpc;
use crate::plugins::CsiDrivers;
use crate::volumes::csi::client::DriverClient;
use crate::volumes::tests::Cluster;

const CLAIM: &str = "namespaces/web/persistentvolumeclaims/data";

#[derive(Clone, Default)]
struct Driver {
    error: Arc<Mutex<Option<Code>>>,
    requests: Arc<Mutex<Vec<csi::NodeExpandVolumeRequest>>>,
}

#[tonic::async_trait]
impl csi::node_server::Node for Driver {
    async fn node_get_capabilities(
        &self,
        _: Request<csi::Empty>,
    ) -> Result<Response<csi::NodeGetCapabilitiesResponse>, Status> {
        let r#type = csi::node_rpc::Type::ExpandVolume.into();
        let rpc = Some(csi::NodeRpc { r#type });
        let capabilities = vec![csi::NodeServiceCapability { rpc }];
        Ok(Response::new(csi::NodeGetCapabilitiesResponse {
            capabilities,
        }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<csi::NodeExpandVolumeRequest>,
    ) -> Result<Response<csi::NodeExpandVolumeResponse>, Status> {
        lock(&self.requests).push(request.into_inner());
        let error = *lock(&self.error);
        error.map_or(Ok(Response::new(Default::default())), |code| {
            Err(Status::new(code, "no"))
        })
    }
}

/// A claim of 1 GiB that asks for 2 GiB.
struct Bed {
    cluster: Cluster,
    ctx: Context,
    driver: Driver,
    volume: Published,
    expansion: Expansion,
    _directory: tempfile::TempDir,
}

impl Bed {
    async fn start() -> Self {
        let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
        let (ctx, socket) = (
            cluster.agent(directory.path()),
            directory.path().join("csi.sock"),
        );
        let (driver, drivers) = (Driver::default(), CsiDrivers::new(&ctx));
        let routes = Routes::new(csi::node_server::NodeServer::new(driver.clone()));
        ctx.spawn_transient(
            "driver",
            grpc::serve(grpc::listen(&socket).unwrap(), routes),
        );
        drivers.insert_for_test("driver", &socket);
        create_volume(&cluster).await;
        let spec = json!({ "volumes": [{ "name": "v", "persistentVolumeClaim": { "claimName": "data" } }] });
        let volume = Published {
            client: DriverClient::connect(&drivers, "driver", false)
                .await
                .unwrap(),
            handle: "handle".into(),
            path: "/published".into(),
            staging_path: Some("/staged".into()),
            capability: Default::default(),
            is_read_only: false,
            pod: cluster.pod("app", spec, json!({})).await,
            claim: Some("data".into()),
            volume_name: "pv".into(),
        };
        Self {
            cluster,
            ctx,
            driver,
            volume,
            expansion: Expansion::default(),
            _directory: directory,
        }
    }

    /// The resizer's part.
    async fn allocate(&self, size: &str) {
        let claim = json!({ "metadata": { "name": "data" }, "status": {
            "capacity": { "storage": "1Gi" },
            "allocatedResources": { "storage": size },
            "allocatedResourceStatuses": { "storage": "NodeResizePending" },
        } });
        self.cluster
            .apply("PersistentVolumeClaim", &format!("{CLAIM}/status"), claim)
            .await;
    }

    /// Returns the outcome, and the claim's capacity, state and first condition.
    async fn run(&mut self, error: Option<Code>, is_mounting: bool) -> String {
        *lock(&self.driver.error) = error;
        let result = self
            .expansion
            .run(&self.ctx, &self.volume, is_mounting)
            .await;
        let subject = Subject::fetch(&self.ctx, &self.volume, "data")
            .await
            .unwrap();
        let status = json!(subject.claim.status);
        let fields = [
            "/capacity/storage",
            "/allocatedResourceStatuses/storage",
            "/conditions/0/type",
        ];
        let mut words = vec![if result.is_ok() { "ok" } else { "error" }];
        words.extend(
            fields
                .iter()
                .filter_map(|path| status.pointer(path).and_then(Value::as_str)),
        );
        words.join(" ")
    }
}

async fn create_volume(cluster: &Cluster) {
    cluster.secret("expand", json!({ "key": "value" })).await;
    let (modes, size) = (json!(["ReadWriteOnce"]), json!({ "storage": "2Gi" }));
    let spec =
        json!({ "accessModes": modes, "resources": { "requests": size }, "volumeName": "pv" });
    let claim = json!({ "metadata": { "name": "data" }, "spec": spec });
    let claim = cluster.apply("PersistentVolumeClaim", CLAIM, claim).await;
    let secret = json!({ "namespace": "web", "name": "expand" });
    let volume = json!({ "metadata": { "name": "pv" }, "spec": {
        "accessModes": modes,
        "capacity": size,
        "claimRef": { "namespace": "web", "name": "data", "uid": claim["metadata"]["uid"] },
        "csi": { "driver": "driver", "volumeHandle": "handle", "nodeExpandSecretRef": secret },
    } });
    cluster
        .apply("PersistentVolume", "persistentvolumes/pv", volume)
        .await;
}

#[tokio::test]
async fn a_failed_expansion_recovers_with_a_smaller_request() {
    const INFEASIBLE: &str = "error 1Gi NodeResizeInfeasible NodeResizeError";
    let mut bed = Bed::start().await;
    bed.allocate("9Gi").await;
    for (code, expected) in [
        (Code::Aborted, "error 1Gi NodeResizeInProgress"),
        (
            Code::Internal,
            "error 1Gi NodeResizeInProgress NodeResizeError",
        ),
        (Code::Internal, INFEASIBLE),
    ] {
        assert_eq!(bed.run(Some(code), false).await, expected);
    }
    bed.allocate("2Gi").await;
    assert_eq!(bed.run(Some(Code::OutOfRange), false).await, INFEASIBLE);
    bed.allocate("2Gi").await;
    assert_eq!(bed.run(None, false).await, "ok 2Gi");
    assert_eq!(bed.run(Some(Code::Internal), false).await, "ok 2Gi");
    let request = lock(&bed.driver.requests).pop().unwrap();
    assert_eq!(request.capacity_range.unwrap().required_bytes, 2 << 30);
    assert_eq!(request.secrets["key"], "value");
    assert_eq!(
        [request.volume_path, request.staging_target_path],
        ["/published", "/staged"]
    );
}

#[tokio::test]
async fn a_volume_that_is_read_only_or_in_use_is_expanded_at_a_later_mount() {
    const WAITING: &str = "ok 1Gi NodeResizeInProgress NodeResizeError";
    let mut bed = Bed::start().await;
    bed.allocate("2Gi").await;
    bed.volume.is_read_only = true;
    assert_eq!(bed.run(None, true).await, "ok 1Gi NodeResizePending");
    bed.volume.is_read_only = false;
    assert_eq!(bed.run(Some(Code::FailedPrecondition), true).await, WAITING);
    assert_eq!(bed.run(None, false).await, WAITING);
    assert_eq!(bed.run(None, true).await, "ok 2Gi");
}
