//! A [`Site`] with a real API server.

use std::ops::Deref;

use apiserver::allocation::Settings;
use apiserver::testing::{Server, until};
use apiserver_protocol::user::{MASTERS, User};
use client::transport::transport;
use serde_json::{Value, json};

use crate::support::{SLICES, Site, service_json, slice_json};

pub(crate) struct Cluster {
    pub(crate) server: Server,
    site: Site,
}

impl Deref for Cluster {
    type Target = Site;

    fn deref(&self) -> &Site {
        &self.site
    }
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        let first = Server::start().await;
        let dual_stack = Settings::of_blocks("10.96.0.0/12,fd96::/112").unwrap();
        let server = first.another_with("two", |parts| {
            parts.services = dual_stack;
            parts.options.network_policy = network_policy::Mode::Enforce;
        });
        let server = server.await;
        first.tasks.cancel();
        let site = Site::new(transport(server.service(User::new("admin", &[MASTERS])))).await;
        let cluster = Self { server, site };
        let probe = service_json("probe", json!({ "clusterIP": "fd96::2" })).to_string();
        until("IPv6 addresses can be allocated", || async {
            let path = "/api/v1/namespaces/default/services";
            cluster.server.ask("POST", path, &probe).await.code == 201
        })
        .await;
        cluster
    }

    pub(crate) async fn write(&self, method: &str, path: &str, object: &Value) {
        (self.server.ask(method, path, &object.to_string()).await).ok();
    }

    pub(crate) async fn delete(&self, path: &str) {
        self.server.ask("DELETE", path, "").await.ok();
    }

    pub(crate) async fn patch_service(&self, name: &str, patch: Value) {
        let path = format!("/api/v1/namespaces/default/services/{name}");
        self.write("PATCH", &path, &patch).await;
    }

    /// Creates or replaces the Service's slice of the endpoints' family.
    pub(crate) async fn set_endpoints(&self, service: &str, endpoints: &[Value]) {
        let slice = slice_json(service, endpoints);
        let path = format!("{SLICES}/{}", slice["metadata"]["name"].as_str().unwrap());
        match self.server.ask("GET", &path, "").await.code {
            404 => self.write("POST", SLICES, &slice).await,
            _ => self.write("PATCH", &path, &slice).await,
        }
    }
}
