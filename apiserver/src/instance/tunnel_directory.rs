//! Reads nodes and peers for tunnel routing from the watch cache, and opens relays to the peers.

use std::io;
use std::sync::Arc;

use api::metadata;
use api::tls::{Authorities, Verifier};
use apiserver_access::authentication::certificate::Trust;
use apiserver_access::outbound::backend::{Backends, Exchange, Location, send};
use apiserver_access::outbound::tunnels::Directory;
use apiserver_storage::Objects;
use async_trait::async_trait;
use http::uri::Authority;
use http::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use seams::BoxedStream;
use tunnel::{NODE_ANNOTATION, upgrade};

use super::peers::{self, ADDRESS, NAMESPACE, PREFIX};

/// The name that every API server's certificate has for pods.
const SERVER_NAME: &str = "kubernetes.default.svc";
/// The ConfigMap with which pods verify API servers.
const ROOT_CA: &str = "kube-root-ca.crt";

pub(crate) struct TunnelDirectory {
    /// The name of this server.
    pub(crate) name: String,
    pub(crate) objects: Arc<dyn Objects>,
    pub(crate) backends: Arc<Backends>,
    pub(crate) client_ca: Option<Arc<Trust>>,
}

impl TunnelDirectory {
    /// The client CA usually signs the serving certificates too, and is known without any write to the store.
    /// A master that holds its keys knows that it does.
    fn peer_verifier(&self) -> Verifier {
        let trusted = self.client_ca.as_deref().map(Trust::authorities);
        let mut trusted = trusted.unwrap_or_default();
        if self.backends.node_authorities().is_none()
            && let Some(published) = self.objects.get("", "configmaps", NAMESPACE, ROOT_CA)
        {
            let pem = published.kept_doc().root().text(&["data", "ca.crt"]);
            trusted.extend(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
        }
        Verifier::new(Arc::new(Authorities::new(trusted)))
    }
}

#[async_trait]
impl Directory for TunnelDirectory {
    fn expects_tunnel(&self, node: &str) -> bool {
        let path = ["metadata", "annotations", NODE_ANNOTATION];
        match self.objects.try_get("", "nodes", "", node) {
            Ok(node) => node.is_some_and(|node| node.doc().root().text(&path) == "true"),
            // An unreadable Node may have one.
            Err(_) => true,
        }
    }

    fn peers(&self) -> Vec<Authority> {
        let own = format!("{PREFIX}{}", self.name);
        let path = ["metadata", "annotations", ADDRESS];
        peers::leases(&*self.objects)
            .iter()
            .filter(|(_, lease)| metadata::text(lease, "name") != own)
            .filter_map(|(_, lease)| lease.root().text(&path).parse().ok())
            .collect()
    }

    async fn open_relay(&self, peer: &Authority, node: &str) -> io::Result<Option<BoxedStream>> {
        let tls = self.backends.client_connector(self.peer_verifier());
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        let stream = self.backends.net().connect(peer.as_str()).await?;
        let stream: BoxedStream = Box::new(tls.connect(name, stream).await?);
        let location = Location {
            tls: None,
            host: SERVER_NAME.into(),
            port: String::new(),
            on_node: None,
            path: upgrade::RELAY_PATH.into(),
            query: upgrade::query(node),
        };
        let mut request = Request::new(String::new());
        *request.headers_mut() = upgrade::headers();
        let exchange = send(stream, &location, request).await;
        let Exchange { response, driver } = exchange.map_err(io::Error::other)?;
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => {}
            // Older releases respond alike.
            StatusCode::NOT_FOUND => return Ok(None),
            status => {
                return Err(io::Error::other(format!(
                    "the server responded with {status}"
                )));
            }
        }
        let (upgraded, ()) = tokio::join!(hyper::upgrade::on(response), driver);
        let upgraded = upgraded.map_err(io::Error::other)?;
        Ok(Some(Box::new(TokioIo::new(upgraded))))
    }
}
