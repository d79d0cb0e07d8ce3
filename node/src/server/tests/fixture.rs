//! A kubelet API on loopback with one pod, an API server in the process, and TLS clients.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use apiserver::testing::{ADMIN_TOKEN, PATIENCE, Server};
use apiserver_protocol::user::User;
use async_trait::async_trait;
use bytes::Bytes;
use client::Recorder;
use client::transport::transport;
use http::{Request, Response};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use node_base::config::Config;
use node_base::context::Context;
use node_base::pod_table::{PodEntry, PodTable};
use rcgen::{CertificateParams, CertifiedIssuer, DnType, KeyPair};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use seams::{BoxedStream, Seams, Tasks};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::runtime::FakeRuntime;
use crate::server::{Pages, start};

pub(super) type Authority = CertifiedIssuer<'static, KeyPair>;

pub(super) fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

pub(super) enum Credentials<'a> {
    None,
    Token(&'a str),
    /// Issuer and group.
    Certificate(&'a Authority, &'a str),
}

pub(super) const ADMIN: Credentials<'_> = Credentials::Token(ADMIN_TOKEN);

pub(super) struct Fixture {
    pub(super) api: Server,
    pub(super) client_ca: Authority,
    pub(super) config: Config,
    pub(super) client_versions: Vec<&'static rustls::SupportedProtocolVersion>,
    pub(super) runtime: Arc<FakeRuntime>,
    pub(super) pods: PodTable,
    pub(super) annotations: watch::Receiver<BTreeMap<String, String>>,
    pub(super) addresses: watch::Sender<Vec<std::net::IpAddr>>,
    agent: Tasks,
    _dir: tempfile::TempDir,
}

impl Fixture {
    pub(super) async fn start() -> Self {
        let (api, dir) = (Server::start().await, tempfile::tempdir().unwrap());
        let client_ca = authority("clients");
        let mut config = Config::new("node-1");
        config.address = Ipv4Addr::LOCALHOST.into();
        config.port = seams::reserve_ports(1).unwrap();
        config.node_ips = vec![config.address];
        config.client_ca = client_ca.pem().into();
        (config.root_dir, config.log_dir) = (dir.path().join("root"), dir.path().join("log"));
        let mut fixture = Self {
            runtime: Arc::new(FakeRuntime::start(&Seams::real(), &api.tasks).await),
            client_versions: rustls::DEFAULT_VERSIONS.to_vec(),
            pods: PodTable::default(),
            annotations: watch::channel(BTreeMap::new()).1,
            addresses: watch::Sender::default(),
            agent: api.tasks.child(),
            api,
            client_ca,
            config,
            _dir: dir,
        };
        fixture.pods.publish(pod());
        fixture.restart().await;
        fixture
    }

    pub(super) async fn restart(&mut self) {
        self.agent.shutdown().await;
        self.agent = self.api.tasks.child();
        let user = User::new("system:node:node-1", &["system:nodes"]);
        let client = kube::Client::new(transport(self.api.service(user)), "default");
        let seams = Seams::real();
        let ctx = Context {
            recorder: Recorder::silent(&seams),
            ..Context::new(self.config.clone(), client, &seams, &self.agent)
        };
        let (runtime, pods) = (self.runtime.clone(), self.pods.clone());
        let started = start(&ctx, runtime, pods, Arc::new(NamedPages)).await;
        self.addresses = ctx.addresses.clone();
        self.annotations = started.unwrap();
    }

    pub(super) async fn connect(
        &self,
        credentials: &Credentials<'_>,
        protocol: &str,
    ) -> io::Result<TlsStream<BoxedStream>> {
        let builder = ClientConfig::builder_with_provider(x509::crypto_provider())
            .with_protocol_versions(&self.client_versions)
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServer));
        let mut config = match credentials {
            Credentials::Certificate(issuer, group) => {
                let (key, mut params) =
                    (KeyPair::generate().unwrap(), CertificateParams::default());
                let subject = &mut params.distinguished_name;
                subject.push(DnType::CommonName, "alice");
                subject.push(DnType::OrganizationName, *group);
                let chain = vec![params.signed_by(&key, issuer).unwrap().der().clone()];
                let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
                builder.with_client_auth_cert(chain, key).unwrap()
            }
            _ => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![protocol.into()];
        let address = format!("127.0.0.1:{}", self.config.port);
        let stream = Seams::real().net.connect(&address).await?;
        let connector = TlsConnector::from(Arc::new(config));
        let name = ServerName::try_from("node-1").unwrap();
        connector.connect(name, stream).await
    }

    /// Sends a request on a new connection: in HTTP/2 if the request has that version.
    pub(super) async fn send(
        &self,
        credentials: &Credentials<'_>,
        mut request: http::request::Builder,
    ) -> Result<Response<Incoming>, tower::BoxError> {
        if let Credentials::Token(token) = credentials {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Empty::<Bytes>::new())?;
        if request.version() == http::Version::HTTP_2 {
            let stream = TokioIo::new(self.connect(credentials, "h2").await?);
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
            self.api.tasks.spawn("client", connection);
            return Ok(timeout(PATIENCE, sender.send_request(request)).await??);
        }
        let stream = TokioIo::new(self.connect(credentials, "http/1.1").await?);
        let (mut sender, connection) = http1::handshake(stream).await?;
        self.api.tasks.spawn("client", connection.with_upgrades());
        Ok(timeout(PATIENCE, sender.send_request(request)).await??)
    }

    pub(super) async fn get_as(&self, credentials: &Credentials<'_>, path: &str) -> (u16, String) {
        text(self.send(credentials, Request::get(path)).await.unwrap()).await
    }

    pub(super) async fn get(&self, path: &str) -> (u16, String) {
        self.get_as(&ADMIN, path).await
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.agent.cancel();
    }
}

/// The status and the whole body.
pub(super) async fn text(response: Response<Incoming>) -> (u16, String) {
    let status = response.status().as_u16();
    let body = timeout(PATIENCE, response.into_body().collect()).await;
    let body = body.unwrap().unwrap().to_bytes();
    (status, String::from_utf8(body.into()).unwrap())
}

/// A static pod whose container has restarted once.
fn pod() -> PodEntry {
    let pod = json!({
        "metadata": { "namespace": "default", "name": "web", "uid": "uid" },
        "spec": { "containers": [{ "name": "app", "tty": true }, { "name": "late" }] },
        "status": { "containerStatuses": [
            { "name": "app", "containerID": "fake://new", "restartCount": 1,
              "state": { "running": {} },
              "lastState": { "terminated": { "exitCode": 1, "containerID": "fake://old" } } },
            { "name": "late", "state": { "waiting": { "reason": "ContainerCreating" } } },
        ] },
    });
    PodEntry {
        pod: Arc::new(client::from_value(pod).unwrap()),
        sandbox_id: Some("sandbox".into()),
        is_active: true,
        is_evicted: false,
        mirror_uid: Some("mirror".into()),
    }
}

struct NamedPages;

#[async_trait]
impl Pages for NamedPages {
    async fn summary(&self, only_cpu_and_memory: bool) -> Vec<u8> {
        format!("summary {only_cpu_and_memory}").into()
    }

    async fn resource_metrics(&self) -> String {
        "resource".into()
    }

    async fn cadvisor_metrics(&self) -> String {
        "cadvisor".into()
    }

    async fn component_metrics(&self) -> String {
        "volumes\n".into()
    }

    async fn network_policy(&self) -> std::io::Result<Option<network_policy::report::Report>> {
        Ok(None)
    }

    fn probe_metrics(&self) -> String {
        "probes".into()
    }
}

/// Accepts every server; tests inspect the certificate themselves.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = x509::crypto_provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
