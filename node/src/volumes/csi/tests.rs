//! Workers with a real API server, and a driver that creates directories in place of mounts.

mod needs_root;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use apiserver::testing::eventually;
use apiserver_protocol::user::MASTERS;
use client::View;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::Api;
use seams::lock;
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};

use super::plan::Step;
use super::proto::node_server::{Node, NodeServer};
use super::proto::*;
use super::steps::Executor;
use super::{Csi, Source, record};
use crate::grpc;
use crate::objects::Objects;
use crate::plugins::CsiDrivers;
use crate::volumes::Volumes;
use crate::volumes::tests::{Cluster, names, object, offline, read};

const DRIVER: &str = "disk.example.com";

type Reply<T> = Result<Response<T>, Status>;

#[derive(Default)]
struct Driver {
    /// Without repetitions.
    calls: Mutex<Vec<&'static str>>,
    errors: Mutex<BTreeMap<&'static str, Code>>,
    publishes: Mutex<Vec<NodePublishVolumeRequest>>,
}

impl Driver {
    fn call<T: Default>(&self, name: &'static str) -> Reply<T> {
        let error = lock(&self.errors).get(name).copied();
        let mut calls = lock(&self.calls);
        calls.push(name);
        calls.dedup();
        error.map_or(Ok(Response::new(T::default())), |code| {
            Err(Status::new(code, "scripted"))
        })
    }

    async fn called(&self, name: &'static str) {
        eventually(name, || async {
            lock(&self.calls).contains(&name).then_some(())
        })
        .await;
    }
}

#[tonic::async_trait]
impl Node for Driver {
    async fn node_stage_volume(&self, _: Request<NodeStageVolumeRequest>) -> Reply<Empty> {
        self.call("stage")
    }

    async fn node_unstage_volume(&self, _: Request<NodeUnstageVolumeRequest>) -> Reply<Empty> {
        self.call("unstage")
    }

    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Reply<Empty> {
        std::fs::create_dir_all(&request.get_ref().target_path)?;
        lock(&self.publishes).push(request.into_inner());
        self.call("publish")
    }

    async fn node_unpublish_volume(&self, _: Request<NodeUnpublishVolumeRequest>) -> Reply<Empty> {
        self.call("unpublish")
    }

    async fn node_get_volume_stats(
        &self,
        _: Request<NodeGetVolumeStatsRequest>,
    ) -> Reply<NodeGetVolumeStatsResponse> {
        self.call("stats")
    }

    async fn node_expand_volume(
        &self,
        _: Request<NodeExpandVolumeRequest>,
    ) -> Reply<NodeExpandVolumeResponse> {
        self.call("expand")
    }

    async fn node_get_info(&self, _: Request<Empty>) -> Reply<NodeGetInfoResponse> {
        self.call("info")
    }

    async fn node_get_capabilities(&self, _: Request<Empty>) -> Reply<NodeGetCapabilitiesResponse> {
        let rpc = Some(NodeRpc {
            r#type: node_rpc::Type::StageUnstageVolume.into(),
        });
        let capabilities = vec![NodeServiceCapability { rpc }];
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities }))
    }
}

struct Fixture {
    csi: Csi,
    driver: Arc<Driver>,
    pod: Arc<Pod>,
    inline: Source,
    persistent: Source,
    directory: TempDir,
    _cluster: Cluster,
}

impl Fixture {
    async fn start(mut spec: Value) -> Self {
        let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
        spec["attachRequired"] = false.into();
        spec["volumeLifecycleModes"] = json!(["Persistent", "Ephemeral"]);
        let settings = object(json!({ "metadata": { "name": DRIVER }, "spec": spec }));
        let api = Api::<CSIDriver>::all(cluster.client("admin", MASTERS));
        api.create(&Default::default(), &settings).await.unwrap();
        let node = json!({ "metadata": { "name": "node" } });
        cluster.apply("Node", "nodes/node", node).await;
        cluster
            .secret("login", json!({ "password": "hunter2" }))
            .await;
        let volume = json!({ "driver": DRIVER, "nodePublishSecretRef": { "name": "login" } });
        let volume = json!({ "name": "v", "csi": volume });
        let pod = cluster
            .pod("app", json!({ "volumes": [volume] }), json!({}))
            .await;
        let inline = Source::of_pod(&pod, &object(volume)).unwrap().unwrap();

        let (ctx, driver) = (cluster.agent(directory.path()), Arc::new(Driver::default()));
        let (drivers, socket) = (CsiDrivers::new(&ctx), directory.path().join("csi.sock"));
        let routes = Routes::new(NodeServer::from_arc(driver.clone()));
        ctx.spawn_transient(
            "driver",
            grpc::serve(grpc::listen(&socket).unwrap(), routes),
        );
        drivers.insert_for_test(DRIVER, &socket);
        Self {
            csi: Csi::new(&ctx, drivers),
            driver,
            pod,
            persistent: Source {
                is_inline: false,
                ..inline.clone()
            },
            inline,
            directory,
            _cluster: cluster,
        }
    }

    fn volumes(&self) -> Volumes {
        let Csi { ctx, drivers, .. } = &self.csi;
        Volumes {
            csi: self.csi.clone(),
            ..Volumes::new(
                ctx,
                Objects::new(ctx),
                Arc::default(),
                Default::default(),
                drivers.clone(),
            )
        }
    }

    async fn release(&self) -> Vec<&'static str> {
        self.csi.release(self.pod.uid()).await.unwrap();
        let has_ended = || async { lock(&self.csi.table).volumes.is_empty().then_some(()) };
        eventually("the worker's end", has_ended).await;
        assert!(names(record::directory(&self.csi.ctx.config)).is_empty());
        std::mem::take(&mut *lock(&self.driver.calls))
    }
}

#[tokio::test]
async fn a_failed_call_is_undone_unless_its_error_is_final() {
    let fixture = Fixture::start(json!({})).await;
    let Fixture {
        csi, driver, pod, ..
    } = &fixture;
    for (call, code, expected) in [
        ("stage", Code::InvalidArgument, "stage"),
        ("stage", Code::DeadlineExceeded, "stage unstage"),
        ("publish", Code::Internal, "stage publish unstage"),
        ("publish", Code::Aborted, "stage publish unpublish unstage"),
    ] {
        *lock(&driver.errors) = [(call, code)].into();
        tokio::select! {
            result = csi.mount(pod.clone(), fixture.persistent.clone()) => panic!("{result:?}"),
            () = driver.called(call) => {}
        }
        assert_eq!(fixture.release().await.join(" "), expected);
    }
}

#[tokio::test]
async fn credentials_stay_off_the_disk_and_a_failed_republish_removes_nothing() {
    let settings = json!({ "requiresRepublish": true, "tokenRequests": [{ "audience": "vault" }] });
    let fixture = Fixture::start(settings).await;
    let Fixture {
        csi,
        driver,
        pod,
        inline,
        ..
    } = &fixture;
    let ready = csi.mount(pod.clone(), inline.clone()).await.unwrap();
    let first = lock(&driver.publishes).remove(0);
    assert_eq!(first.secrets["password"], "hunter2");
    assert_eq!(first.staging_target_path, "");
    let tokens = &first.volume_context["csi.storage.k8s.io/serviceAccount.tokens"];
    let tokens: Value = client::from_slice(tokens.as_bytes()).unwrap();
    let stored = read(record::path(&csi.ctx.config, &inline.volume()));
    assert!(!stored.contains("hunter2"));
    assert!(!stored.contains(tokens["vault"]["token"].as_str().unwrap()));

    // `NotFound` is what a repeated unpublish of an inline volume gets.
    *lock(&driver.errors) = [("publish", Code::Internal), ("unpublish", Code::NotFound)].into();
    let (volume, id) = csi.user_at(pod.uid(), &ready.path).unwrap();
    let refresh = Step::Refresh(id);
    Executor::new(csi, &volume).run(&refresh).await.unwrap_err();
    assert_eq!(lock(&driver.publishes)[0].target_path, first.target_path);
    assert!(ready.path.exists());
    assert_eq!(volume.borrow().steps(), [refresh]);
    assert_eq!(fixture.release().await, ["publish", "unpublish"]);
}

#[tokio::test]
async fn a_restart_adopts_without_driver_and_api_server() {
    let fixture = Fixture::start(json!({})).await;
    let Fixture {
        csi,
        pod,
        persistent,
        ..
    } = &fixture;
    let ready = csi.mount(pod.clone(), persistent.clone()).await.unwrap();
    csi.ctx.tasks.cancel();
    let ctx = offline(fixture.directory.path());
    let restarted = Csi::new(&ctx, CsiDrivers::new(&ctx));
    assert!(!restarted.adopt(pod, &ready));
    restarted.recover().await.unwrap();
    assert_eq!(restarted.pod_uids(), [pod.uid()]);
    let mut rolled_back = ready.clone();
    rolled_back.csi_driver = None;
    assert!(!restarted.adopt(pod, &rolled_back));
    assert!(restarted.adopt(pod, &ready));
}

#[tokio::test]
async fn only_a_shutdown_makes_a_pod_wait_for_the_unstage() {
    let fixture = Fixture::start(json!({})).await;
    let Fixture {
        csi,
        driver,
        pod,
        persistent,
        ..
    } = &fixture;
    lock(&driver.errors).insert("unstage", Code::Internal);
    csi.mount(pod.clone(), persistent.clone()).await.unwrap();
    csi.release(pod.uid()).await.unwrap();

    csi.mount(pod.clone(), persistent.clone()).await.unwrap();
    lock(&driver.calls).clear();
    csi.ctx.is_shutting_down.send_replace(true);
    let mut release = pin!(csi.release(pod.uid()));
    tokio::select! {
        biased;
        _ = &mut release => panic!("released while staged"),
        () = driver.called("unstage") => lock(&driver.errors).clear(),
    }
    release.await.unwrap();
    assert!(lock(&csi.table).volumes.is_empty());
}

#[tokio::test]
async fn a_failing_unpublish_does_not_delay_the_removal_of_other_volumes() {
    let fixture = Fixture::start(json!({})).await;
    let (volumes, pod) = (fixture.volumes(), &fixture.pod);
    let ready = fixture
        .csi
        .mount(pod.clone(), fixture.inline.clone())
        .await
        .unwrap();
    let scratch = volumes.volume_path(pod, "empty-dir", "scratch").unwrap();
    std::fs::create_dir_all(&scratch).unwrap();
    lock(&fixture.driver.errors).insert("unpublish", Code::Internal);
    let on_freed = async {
        assert!(ready.path.exists() && !scratch.exists());
        lock(&fixture.driver.errors).clear();
    };
    volumes.tear_down_with(pod.uid(), on_freed).await.unwrap();
    assert!(!ready.path.exists());
}
