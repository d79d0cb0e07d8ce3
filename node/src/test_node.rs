//! A [`Context`] for tests: a real API server in memory, and a temporary root directory.

use apiserver::testing::{Server, eventually};
use apiserver_protocol::user::{MASTERS, User};
use client::transport::transport;
use k8s_openapi::api::core::v1::Event;
use kube::Api;
use node_base::config::Config;
use node_base::context::Context;
use seams::Seams;
use tempfile::TempDir;

/// The node `node`, with a node's permissions. Its tasks end when it is dropped.
pub(crate) struct TestNode {
    pub(crate) ctx: Context,
    pub(crate) server: Server,
    pub(crate) admin: kube::Client,
    _root: TempDir,
}

impl TestNode {
    /// Static pods are read from `manifests` in the root directory. The namespace `web` exists.
    pub(crate) async fn start() -> Self {
        let (server, root) = (Server::start().await, tempfile::tempdir().unwrap());
        server.namespace("web").await;
        let connect = |name, group| {
            let service = server.service(User::new(name, &[group]));
            kube::Client::new(transport(service), "default")
        };
        let mut config = Config::new("node");
        config.root_dir = root.path().into();
        config.static_pod_dir = Some(root.path().join("manifests"));
        let (client, seams) = (connect("system:node:node", "system:nodes"), Seams::real());
        let ctx = Context::new(config, client, &seams, &server.tasks.child());
        Self {
            ctx,
            admin: connect("admin", MASTERS),
            server,
            _root: root,
        }
    }

    /// Waits for an event whose `REASON: MESSAGE` starts with `prefix`.
    pub(crate) async fn wait_for_event(&self, prefix: &str) {
        let api = Api::<Event>::all(self.admin.clone());
        eventually(prefix, || async {
            let events = api.list(&Default::default()).await.unwrap();
            events.into_iter().find(|event| {
                let (reason, message) = (
                    event.reason.as_ref().unwrap(),
                    event.message.as_ref().unwrap(),
                );
                format!("{reason}: {message}").starts_with(prefix)
            })
        })
        .await;
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.ctx.tasks.cancel();
    }
}
