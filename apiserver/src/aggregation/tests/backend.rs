//! An aggregated API server for tests: it requires the front proxy's certificate and echoes requests.

use std::convert::Infallible;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::FutureExt;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::PrivateKeyDer;
use seams::{Disk, RealDisk, Seams, Tasks};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio_rustls::TlsAcceptor;

use crate::aggregation::ProxyCertificate;

pub(super) struct TestBackend {
    pub(super) port: u16,
    /// The authority of its certificate, in base64.
    pub(super) ca_bundle: String,
    tasks: Tasks,
    dir: TempDir,
}

impl TestBackend {
    pub(super) async fn start() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "authority");
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let issue = |name: &str| {
            let (params, key) = (
                CertificateParams::new([name.to_string()]),
                KeyPair::generate().unwrap(),
            );
            (params.unwrap().signed_by(&key, &authority).unwrap(), key)
        };
        let dir = tempfile::tempdir().unwrap();
        let (certificate, key) = issue("front-proxy-client");
        RealDisk
            .write_atomic(&dir.path().join("crt"), certificate.pem().as_bytes())
            .unwrap();
        RealDisk
            .write_atomic(&dir.path().join("key"), key.serialize_pem().as_bytes())
            .unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(authority.der().clone()).unwrap();
        let (certificate, key) = issue("things.default.svc");
        let config = ServerConfig::builder_with_provider(x509::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(
                WebPkiClientVerifier::builder_with_provider(roots.into(), x509::crypto_provider())
                    .build()
                    .unwrap(),
            )
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
            );
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        let seams = Seams::real();
        let mut listener = seams.net.listen("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (tasks, ca_bundle) = (seams.tasks(), STANDARD.encode(authority.pem()));
        let owner = tasks.clone();
        tasks.spawn("backend", async move {
            while let Some(Ok((stream, _))) =
                owner.token().run_until_cancelled(listener.accept()).await
            {
                let (handshake, tasks) = (acceptor.accept(stream), owner.clone());
                owner.spawn("connection", async move {
                    let Ok(stream) = handshake.await else { return };
                    let stop = tasks.token();
                    let service = service_fn(move |request| respond(request, tasks.clone()));
                    let connection =
                        http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                    let connection = connection.with_upgrades().boxed();
                    stop.run_until_cancelled(connection).await;
                });
            }
        });
        Self {
            port,
            ca_bundle,
            tasks,
            dir,
        }
    }

    pub(super) fn certificate(&self) -> ProxyCertificate {
        ProxyCertificate::load(
            self.dir.path().join("crt"),
            self.dir.path().join("key"),
            &RealDisk,
        )
        .unwrap()
    }

    pub(super) async fn stop(&self) {
        self.tasks.shutdown().await;
    }
}

async fn respond(
    mut request: Request<Incoming>,
    tasks: Tasks,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let response = Response::builder();
    let body = match request.uri().path() {
        "/apis/a.example/v1" | "/apis/metrics.k8s.io/v1beta1" => {
            json!({"groupVersion": "a.example/v1", "resources": [
                {"name": "things", "kind": "Thing", "namespaced": true, "verbs": ["list"]},
                {"name": "views", "kind": "View", "verbs": []},
            ]})
        }
        "/apis/large.example/v1" => {
            json!({"padding": "x".repeat(2 << 20), "resources": [{"name": "things"}]})
        }
        "/openapi/v3" => {
            json!({"paths": {"apis/a.example/v1": {"serverRelativeURL": "/openapi/v3/apis/a.example/v1?hash=AB12"}}})
        }
        "/openapi/v2" => {
            json!({"swagger": "2.0", "paths": {"/apis/a.example/v1/things": {}}, "definitions": {"example.a.Thing": {"type": "object"}}})
        }
        "/apis/a.example/v1/moved" => {
            return Ok(response
                .status(302)
                .header("location", "/elsewhere")
                .body(Full::default())
                .unwrap());
        }
        "/apis/a.example/v1/hung" => std::future::pending().await,
        "/apis/a.example/v1/things/a/exec" => {
            let user = request.headers()["x-remote-user"].clone();
            let upgrade = hyper::upgrade::on(&mut request);
            tasks.spawn("upgraded", async move {
                let mut stream = TokioIo::new(upgrade.await.unwrap());
                stream.write_all(user.as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
            });
            let response = response
                .status(101)
                .header("connection", "upgrade")
                .header("upgrade", "echo");
            return Ok(response.body(Full::default()).unwrap());
        }
        _ => {
            let (head, body) = request.into_parts();
            let headers = head
                .headers
                .iter()
                .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
            let body = String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap();
            json!({"uri": head.uri.to_string(), "headers": headers.collect::<Value>(), "body": body})
        }
    };
    Ok(response.body(body.to_string().into()).unwrap())
}
