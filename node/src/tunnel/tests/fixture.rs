//! API servers on loopback that share a store and a CA, and nodes that run only their tunnels.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use apiserver::in_process::InProcess;
use apiserver::instance::Api;
use apiserver::testing::{self, Server, until};
use apiserver::tls::Tls;
use apiserver_access::authentication::certificate::Trust;
use apiserver_access::outbound::backend::{Backends, KubeletFiles};
use apiserver_protocol::user::{MASTERS, NODES, User};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::remote::{self, Remote, Source};
use client::transport::transport;
use http::Request;
use node_base::config::Config;
use node_base::context::Context;
use node_base::masters::Masters;
use node_base::pod_table::PodTable;
use rcgen::{CertificateParams, CertifiedIssuer, DnType, KeyPair};
use seams::{RealDisk, Tasks};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::backend::{Backend, SHARED_IP, machine};
use crate::tunnel::start;

pub(super) const DAY: Duration = Duration::from_hours(24);
pub(super) const MASTER_USER: &str = "kube-apiserver-kubelet-client";
const CORE: &str = "/api/v1/namespaces/default";

pub(super) fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

pub(super) struct Fixture {
    /// Has the store, and creates the objects. To the masters it is a peer that is down.
    server: Server,
    pub(super) ca: CertifiedIssuer<'static, KeyPair>,
    pub(super) trust: Arc<Trust>,
    dir: tempfile::TempDir,
}

pub(super) struct Master {
    pub(super) api: Arc<Api>,
    pub(super) address: SocketAddr,
    pub(super) tasks: Tasks,
}

pub(super) struct Agent {
    pub(super) backend: Backend,
    pub(super) client: kube::Client,
    pub(super) urls: watch::Sender<Vec<String>>,
    pub(super) tasks: Tasks,
}

pub(super) fn url(address: SocketAddr) -> String {
    format!("https://{address}")
}

impl Fixture {
    pub(super) async fn start() -> Self {
        let (server, ca) = (Server::start().await, authority("first"));
        server.namespace("default").await;
        let trust = Arc::new(Trust::new(ca.pem().as_bytes()).unwrap());
        Self {
            server,
            ca,
            trust,
            dir: tempfile::tempdir().unwrap(),
        }
    }

    /// Writes a certificate with its key, in the place of the user's previous one.
    pub(super) fn issue(&self, user: &str, group: &str, life: Duration) -> PathBuf {
        let names = ["127.0.0.1", "kubernetes.default.svc", "hook.default.svc"];
        let mut params = CertificateParams::new(names.map(String::from)).unwrap();
        params.distinguished_name.push(DnType::CommonName, user);
        params
            .distinguished_name
            .push(DnType::OrganizationName, group);
        params.not_after = (SystemTime::now() + life).into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.ca).unwrap();
        let path = self.dir.path().join(user);
        fs::write(&path, certificate.pem() + &key.serialize_pem()).unwrap();
        path
    }

    fn tls(&self) -> Tls {
        let file = self.issue("server", "servers", DAY);
        Tls::load(&file, &file, &RealDisk).unwrap()
    }

    pub(super) fn remote(
        &self,
        user: &str,
        group: &str,
        life: Duration,
        server: SocketAddr,
    ) -> Remote {
        let file = Source::File(self.issue(user, group, life));
        let config = remote::Config {
            servers: vec![url(server)],
            ca: Some(Source::Bytes(self.ca.pem().into())),
            certificate: Some((file.clone(), file)),
            ..remote::Config::default()
        };
        Remote::new(&config, &machine(None), &self.server.tasks).unwrap()
    }

    pub(super) async fn backend(&self, name: &'static str) -> Backend {
        Backend::start(name, self.tls().acceptor(), &self.server.tasks).await
    }

    pub(super) async fn http2_backend(&self, name: &'static str) -> Backend {
        let mut config = rustls::ServerConfig::clone(self.tls().acceptor().config());
        config.alpn_protocols = vec![b"h2".into()];
        Backend::start(name, Arc::new(config).into(), &self.server.tasks).await
    }

    /// An API server that has a direct route only to `reaches`.
    pub(super) async fn master(&self, name: &str, reaches: Option<&Backend>) -> Master {
        self.master_at(name, "127.0.0.1", reaches).await
    }

    /// The same, advertising `host`.
    pub(super) async fn master_at(
        &self,
        name: &str,
        host: &str,
        reaches: Option<&Backend>,
    ) -> Master {
        let seams = machine(reaches.map(|backend| backend.address));
        let listener = seams.net.listen("127.0.0.1:0").await.unwrap();
        let (address, tasks) = (listener.local_addr().unwrap(), self.server.tasks.child());
        let advertised = format!("{host}:{}", address.port());
        let mut parts = testing::parts(name, &advertised, &testing::key());
        let file = self.issue(MASTER_USER, MASTERS, DAY);
        let files = KubeletFiles {
            client: Some((file.clone(), file)),
            authority: None,
        };
        parts.backends = Backends::load(files, vec!["Hostname".into()], &seams).unwrap();
        parts.authentication.client_ca = Some(self.trust.clone());
        let api = Api::start(self.server.store().clone(), parts, &seams, &tasks);
        apiserver::server::serve(listener, self.tls(), api.clone()).unwrap();
        let lease =
            format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/apiserver-{name}");
        until("it has a Lease", || async {
            self.server.ask("GET", &lease, "").await.code == 200
        })
        .await;
        Master {
            api,
            address,
            tasks,
        }
    }

    /// Starts a node's tunnels, with a certificate that lasts for `life`.
    pub(super) async fn agent(
        &self,
        name: &'static str,
        server: SocketAddr,
        life: Duration,
    ) -> Agent {
        let (backend, tasks) = (self.backend(name).await, self.server.tasks.child());
        let remote = self.remote(&format!("system:node:{name}"), NODES, life, server);
        let mut config = Config::new(name);
        config.root_dir = self.dir.path().join(format!("root-{name}"));
        config.node_ips = vec![SHARED_IP.parse().unwrap()];
        let client = kube::Client::new(transport(remote.clone()), "default");
        let ctx = Context::new(config, client, &machine(Some(backend.address)), &tasks);
        let urls = watch::Sender::new(vec![url(server)]);
        start(
            &ctx,
            Masters {
                remote,
                urls: urls.subscribe(),
            },
            PodTable::default(),
        );
        Agent {
            backend,
            client: ctx.client.clone(),
            urls,
            tasks,
        }
    }

    /// Creates a Node, and on it a pod and an endpoint of the Service `hook`, all of one name.
    pub(super) async fn register(&self, name: &str, announces_tunnel: bool) {
        let annotations = json!({ "trireme.io/tunnel": announces_tunnel.to_string() });
        let node = json!({
            "metadata": { "name": name, "annotations": annotations },
            "status": {
                "addresses": [{ "type": "InternalIP", "address": SHARED_IP }, { "type": "Hostname", "address": name }],
                "conditions": [{ "type": "Ready", "status": "True" }],
                "daemonEndpoints": { "kubeletEndpoint": { "Port": 443 } },
            },
        });
        self.create("/api/v1/nodes", node).await;
        let spec = json!({ "nodeName": name, "containers": [{ "name": "c", "image": "i" }] });
        self.create(
            &format!("{CORE}/pods"),
            json!({ "metadata": { "name": name }, "spec": spec }),
        )
        .await;
        self.set_pod_ip(name, SHARED_IP).await;
        let pod = json!({ "kind": "Pod", "namespace": "default", "name": name });
        let slice = json!({
            "metadata": { "name": name, "labels": { "kubernetes.io/service-name": "hook" } },
            "addressType": "IPv4",
            "ports": [{ "name": "https", "port": 443 }],
            "endpoints": [{ "addresses": [SHARED_IP], "nodeName": name, "targetRef": pod }],
        });
        self.create(
            "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
            slice,
        )
        .await;
    }

    pub(super) async fn set_pod_ip(&self, pod: &str, ip: &str) {
        let status = json!({ "status": { "podIP": ip, "podIPs": [{ "ip": ip }] } });
        let path = format!("{CORE}/pods/{pod}/status");
        self.server
            .ask("PATCH", &path, &status.to_string())
            .await
            .ok();
    }

    /// Makes the Service `hook` the webhook of new Secrets.
    pub(super) async fn create_webhook(&self) {
        let spec = json!({ "ports": [{ "name": "https", "port": 443 }] });
        self.create(
            &format!("{CORE}/services"),
            json!({ "metadata": { "name": "hook" }, "spec": spec }),
        )
        .await;
        let service = json!({ "namespace": "default", "name": "hook" });
        let configuration = json!({ "metadata": { "name": "hook" }, "webhooks": [{
            "name": "hook.example.com",
            "clientConfig": { "service": service, "caBundle": STANDARD.encode(self.ca.pem()) },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["CREATE"] }],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": 30,
        }]});
        let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
        self.create(path, configuration).await;
    }

    pub(super) async fn set_webhook_timeout(&self, seconds: u32) {
        let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/hook";
        let stored = self.server.ask("GET", path, "").await.ok().to_string();
        let mut configuration: Value = stored.parse().unwrap();
        configuration["webhooks"][0]["timeoutSeconds"] = seconds.into();
        self.server
            .ask("PUT", path, &configuration.to_string())
            .await
            .ok();
    }

    /// Delegates `a.example/v1` to the Service `hook`.
    pub(super) async fn create_api_service(&self) {
        let api_service = json!({ "metadata": { "name": "v1.a.example" }, "spec": {
            "group": "a.example", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": { "namespace": "default", "name": "hook" },
            "caBundle": STANDARD.encode(self.ca.pem()),
        }});
        self.create("/apis/apiregistration.k8s.io/v1/apiservices", api_service)
            .await;
    }

    pub(super) async fn create(&self, path: &str, object: Value) {
        self.server.create(path, &object.to_string()).await.ok();
    }
}

impl Master {
    /// A path below the namespace `default`, unless it is absolute.
    pub(super) async fn get(&self, path: &str) -> Result<String, String> {
        let request = match path.starts_with('/') {
            true => Request::get(path),
            false => Request::get(format!("{CORE}/{path}")),
        };
        self.send(request, Vec::new()).await
    }

    /// Creates a Secret, which calls the webhook.
    pub(super) async fn write(&self, name: &str) -> Result<String, String> {
        let request =
            Request::post(format!("{CORE}/secrets")).header("content-type", "application/json");
        self.send(
            request,
            json!({ "metadata": { "name": name } }).to_string().into(),
        )
        .await
    }

    pub(super) fn dials(&self, route: &str) -> u64 {
        self.api.metrics.tunnel_dials.of(&[route, "success"]).get()
    }

    pub(super) async fn wait_for_tunnels(&self, count: i64) {
        let open = self.api.metrics.tunnels.of(&["node"]);
        until("the tunnels are counted", || async { open.get() == count }).await;
    }

    pub(super) async fn send(
        &self,
        request: http::request::Builder,
        body: Vec<u8>,
    ) -> Result<String, String> {
        let service = InProcess::new(self.api.clone(), User::new("admin", &[MASTERS]));
        let client = kube::Client::new(transport(service), "default");
        let response = client.request_text(request.body(body).unwrap()).await;
        response.map_err(|error| error.to_string())
    }
}
