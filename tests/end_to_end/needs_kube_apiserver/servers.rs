//! Our API server and upstream's, side by side. Both know the administrator by the same token.

use std::time::Duration;

use client::Identity;
use client::remote::{Config, Remote};
use seams::Seams;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::support::{Dev, Talk, port_base, until};

pub(super) const ADMINISTRATOR: (&str, &str) = ("authorization", "Bearer secret");
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Pair {
    /// Ours, then upstream's.
    pub(super) servers: [Server; 2],
    _processes: (Dev, Talk, Dev, TempDir),
}

pub(super) struct Server {
    client: kube::Client,
    runtime: Runtime,
}

impl Pair {
    pub(super) fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let port = port_base();
        let store = Dev::start(
            &dir.path().join("store"),
            &["--masters", "1", "--port-base", &port.to_string()],
        );
        let home = dir.path().join("server");
        let (upstream, _) = super::set_up(&home, port, &store);
        let options = [
            "--masters=1",
            &format!("--port-base={}", port_base()),
            "--set=enable-controllers=false",
            "--set=enable-scheduler=false",
            // The minor that is nearest to the available builds of upstream.
            "--set=emulated-version=1.36",
            &format!(
                "--set=token-auth-file={}",
                home.join("tokens.csv").display()
            ),
        ];
        let ours = Dev::run(&dir.path().join("ours"), &options);
        let config =
            Config::kubeconfig(&ours.dir.join("kubeconfig"), None, &*Seams::real().disk).unwrap();
        let urls = [config.servers, vec![format!("https://127.0.0.1:{port}")]];
        Self {
            servers: urls.map(Server::connect),
            _processes: (ours, upstream, store, dir),
        }
    }
}

impl Server {
    /// Connects, and creates the service account that pods need.
    fn connect(servers: Vec<String>) -> Self {
        let config = Config {
            servers,
            is_insecure: true,
            ..Config::default()
        };
        let runtime = Runtime::new().unwrap();
        let client = runtime.block_on(async {
            let seams = Seams::real();
            let access = Remote::access("end-to-end", &config, &seams, &seams.tasks());
            access.unwrap().client(&Identity::Component, None)
        });
        let server = Self { client, runtime };
        until("the server is ready", || {
            server.send("GET", "/readyz", "json", String::new()).0 == 200
        });
        let account = json!({"metadata": {"name": "default"}}).to_string();
        let (code, response) = server.send(
            "POST",
            "/api/v1/namespaces/default/serviceaccounts",
            "json",
            account,
        );
        assert_eq!(code, 201, "{response}");
        server
    }

    /// Sends a body of the type `application/FORMAT` as the administrator.
    pub(super) fn send(&self, method: &str, uri: &str, format: &str, body: String) -> (u16, Value) {
        let kind = format!("application/{format}");
        self.request(method, uri, &[ADMINISTRATOR, ("content-type", &kind)], body)
    }

    /// The status code and the body, which is null unless it is JSON.
    pub(super) fn request(
        &self,
        method: &str,
        uri: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> (u16, Value) {
        let mut request = http::Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body.into_bytes().into()).unwrap();
        let exchange = async {
            let response = self.client.send(request).await.unwrap();
            let code = response.status().as_u16();
            let body = response.into_body().collect_bytes().await.unwrap();
            (code, serde_json::from_slice(&body).unwrap_or_default())
        };
        self.runtime
            .block_on(async { timeout(REQUEST_TIMEOUT, exchange).await.unwrap() })
    }
}
