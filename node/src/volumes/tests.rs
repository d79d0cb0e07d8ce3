//! Fixtures for the tests of volumes, objects, the environment and identity.

pub(super) mod needs_root;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use apiserver::testing::Server;
use apiserver_protocol::user::{MASTERS, User};
use client::Recorder;
use client::transport::transport;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{Patch, PatchParams};
use kube::client::Body;
use node_base::config::Config;
use node_base::context::Context;
use seams::Seams;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::ledger::{OverLimit, Room};

pub(super) const ROOM: Room = Room {
    bytes: 1 << 20,
    block_bytes: 4096,
    error: OverLimit::Disk,
};

pub(crate) fn object<T: DeserializeOwned>(value: Value) -> T {
    client::from_value(value).unwrap()
}

/// The pod `web/app`.
pub(crate) fn pod(mut spec: Value) -> Pod {
    if spec["containers"].is_null() {
        spec["containers"] = json!([]);
    }
    let metadata = json!({ "namespace": "web", "name": "app", "uid": "uid" });
    object(json!({ "metadata": metadata, "spec": spec }))
}

pub(crate) fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap()
}

pub(crate) fn mode(path: impl AsRef<Path>) -> u32 {
    path.as_ref().metadata().unwrap().mode() & 0o7777
}

/// The sorted entries of a directory.
pub(crate) fn names(directory: impl AsRef<Path>) -> Vec<String> {
    let entries = directory.as_ref().read_dir().unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.collect();
    names.sort();
    names
}

fn context(directory: &Path, client: kube::Client) -> Context {
    let seams = Seams::real();
    let tasks = seams.tasks();
    let config = Config {
        node_ips: vec!["192.0.2.1".parse().unwrap()],
        root_dir: directory.join("root"),
        run_dir: directory.join("run"),
        runtime_socket: directory.join("runtime.sock"),
        ..Config::new("node")
    };
    Context {
        recorder: Recorder::silent(&seams),
        ..Context::new(config, client, &seams, &tasks)
    }
}

/// An agent whose requests all fail.
pub(crate) fn offline(directory: &Path) -> Context {
    let refuse = |_: http::Request<Body>| async {
        Err::<http::Response<Body>, _>(std::io::Error::other("no API server"))
    };
    context(
        directory,
        kube::Client::new(tower::service_fn(refuse), "default"),
    )
}

/// An API server with the namespace `web`.
pub(crate) struct Cluster {
    pub(crate) server: Server,
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        let server = Server::start().await;
        server.namespace("web").await;
        Self { server }
    }

    pub(super) fn client(&self, name: &str, group: &str) -> kube::Client {
        let service = self.server.service(User::new(name, &[group]));
        kube::Client::new(transport(service), "web")
    }

    /// An agent with the permissions of a node.
    pub(crate) fn agent(&self, directory: &Path) -> Context {
        context(directory, self.client("system:node:node", "system:nodes"))
    }

    /// Creates or updates a `v1` object by server-side apply. `path` follows `/api/v1/`.
    pub(crate) async fn apply(&self, kind: &str, path: &str, mut object: Value) -> Value {
        (object["apiVersion"], object["kind"]) = ("v1".into(), kind.into());
        let (collection, name) = path.rsplit_once('/').unwrap();
        let request = kube::core::Request::new(format!("/api/v1/{collection}"));
        let params = PatchParams::apply("test").force();
        let request = request.patch(name, &params, &Patch::Apply(object)).unwrap();
        self.client("admin", MASTERS)
            .request(request)
            .await
            .unwrap()
    }

    pub(crate) async fn config_map(&self, name: &str, data: Value) {
        let path = format!("namespaces/web/configmaps/{name}");
        let object = json!({ "metadata": { "name": name }, "data": data });
        self.apply("ConfigMap", &path, object).await;
    }

    pub(crate) async fn secret(&self, name: &str, data: Value) {
        let path = format!("namespaces/web/secrets/{name}");
        let object = json!({ "metadata": { "name": name }, "stringData": data });
        self.apply("Secret", &path, object).await;
    }

    /// Creates a pod on the node with one container, which has the given fields.
    pub(crate) async fn pod(&self, name: &str, mut spec: Value, mut container: Value) -> Arc<Pod> {
        let account =
            json!({ "metadata": { "name": "default" }, "automountServiceAccountToken": false });
        let path = "namespaces/web/serviceaccounts/default";
        self.apply("ServiceAccount", path, account).await;
        (container["name"], container["image"]) = ("main".into(), "image".into());
        (spec["nodeName"], spec["containers"]) = ("node".into(), json!([container]));
        let pod = object(json!({ "metadata": { "name": name }, "spec": spec }));
        let pods = Api::<Pod>::namespaced(self.client("admin", MASTERS), "web");
        Arc::new(pods.create(&Default::default(), &pod).await.unwrap())
    }
}
