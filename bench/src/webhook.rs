//! An admission webhook that allows everything, in the load generator's process.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use deploy::pki::{Authority, LEAF_LIFE, Request, Usage};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::spawn_local;
use tokio_rustls::TlsAcceptor;

/// A running webhook. It serves until the process ends.
pub(crate) struct Webhook {
    port: u16,
    ca_bundle: String,
    calls: Rc<Cell<u64>>,
}

impl Webhook {
    /// Serves on loopback.
    pub(crate) async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        Self::serve(listener, vec!["127.0.0.1".into()])
    }

    /// Serves with a certificate for `names`. Must be called within a `LocalSet`.
    pub(crate) fn serve(listener: TcpListener, names: Vec<String>) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let authority = Authority::open_or_create(dir.path(), "ca", "webhook-ca")?;
        let request = Request {
            common_name: "webhook".into(),
            organizations: Vec::new(),
            names,
            usage: Usage::Server,
            life: LEAF_LIFE,
        };
        let pair = authority.ensure(dir.path(), "webhook", &request)?;
        let (certificate, key) = (
            CertificateDer::from_pem_file(pair.cert)?,
            PrivateKeyDer::from_pem_file(pair.key)?,
        );
        let config = ServerConfig::builder_with_provider(x509::crypto_provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)?;
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let webhook = Self {
            port: listener.local_addr()?.port(),
            ca_bundle: STANDARD.encode(std::fs::read(authority.certificate())?),
            calls: Rc::default(),
        };
        let calls = webhook.calls.clone();
        spawn_local(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, calls) = (acceptor.clone(), calls.clone());
                spawn_local(async move {
                    stream.set_nodelay(true)?;
                    let stream = TokioIo::new(acceptor.accept(stream).await?);
                    let service = service_fn(|request| {
                        calls.update(|calls| calls + 1);
                        allow(request)
                    });
                    anyhow::Ok(
                        http1::Builder::new()
                            .serve_connection(stream, service)
                            .await?,
                    )
                });
            }
        });
        Ok(webhook)
    }

    /// The `clientConfig` of a webhook on loopback.
    pub(crate) fn client_config(&self) -> Value {
        json!({"url": format!("https://127.0.0.1:{}/", self.port), "caBundle": self.ca_bundle})
    }

    /// Its CA, in base64.
    pub(crate) fn ca_bundle(&self) -> &str {
        &self.ca_bundle
    }

    /// The number of calls so far.
    pub(crate) fn calls(&self) -> u64 {
        self.calls.get()
    }
}

async fn allow(request: hyper::Request<Incoming>) -> Result<hyper::Response<Full<Bytes>>> {
    let review: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    let review = json!({
        "apiVersion": "admission.k8s.io/v1",
        "kind": "AdmissionReview",
        "response": {"uid": review["request"]["uid"], "allowed": true},
    });
    let response = hyper::Response::builder().header("content-type", "application/json");
    Ok(response.body(review.to_string().into())?)
}
