//! Accepts connections and serves HTTP/1.1 (with upgrades) and HTTP/2 over TLS.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use api::tls::{Authorities, Verifier, server_builder};
use futures::FutureExt;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use node_base::config::Config;
use node_base::context::Context;
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls_pki_types::CertificateDer;
use seams::{BoxedStream, Evidence, Listener, Tasks};
use tokio_rustls::TlsAcceptor;

use super::auth::ClientCertificate;
use super::slots::{Slot, Slots};
use super::{Server, ServerError, handler, spawn};

/// The wait for the next request's headers in HTTP/1.1; longer than usual scrape intervals.
const HEADER_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_HEADER_BYTES: u32 = 256 << 10;
const MAX_CONCURRENT_STREAMS: u32 = 250;
const STREAM_BUFFER_BYTES: usize = 64 << 10;
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The client of a connection.
pub(super) struct Peer {
    /// Verified by the handshake.
    pub(super) certificate: Option<ClientCertificate>,
    pub(super) slot: Arc<Slot>,
}

/// The TLS configuration, which follows the cluster's authorities.
pub(super) struct Tls {
    client_ca: Vec<u8>,
    certificate: Arc<dyn ResolvesServerCert>,
    acceptor: TlsAcceptor,
}

impl Tls {
    pub(super) fn new(
        settings: &Config,
        certificate: Arc<dyn ResolvesServerCert>,
    ) -> Result<Self, ServerError> {
        let client_ca = settings.keys().client_ca;
        Ok(Self {
            acceptor: acceptor(settings, &client_ca, certificate.clone())?,
            client_ca,
            certificate,
        })
    }

    fn acceptor(&mut self, settings: &Config) -> TlsAcceptor {
        let client_ca = settings.keys().client_ca;
        if client_ca != self.client_ca {
            match acceptor(settings, &client_ca, self.certificate.clone()) {
                Ok(acceptor) => self.acceptor = acceptor,
                Err(error) => tracing::warn!(%error, "keeping the previous client CA"),
            }
            self.client_ca = client_ca;
        }
        self.acceptor.clone()
    }
}

fn acceptor(
    settings: &Config,
    client_ca: &[u8],
    certificate: Arc<dyn ResolvesServerCert>,
) -> Result<TlsAcceptor, ServerError> {
    let verifier =
        client_verifier(client_ca).map_err(|error| ServerError::ClientCa(error.to_string()))?;
    let mut config = server_builder(settings.requires_tls13, &settings.cipher_suites)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificate);
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    // A resumed session would keep a replaced serving certificate in use.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

/// A client may send no certificate, and a bearer token instead.
fn client_verifier(client_ca: &[u8]) -> Result<Arc<dyn ClientCertVerifier>, Box<dyn Error>> {
    if client_ca.is_empty() {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let authorities = Authorities::from_pem(client_ca)?;
    Ok(Arc::new(Verifier::new(Arc::new(authorities))))
}

pub(super) async fn accept(
    server: Arc<Server>,
    mut listener: Box<dyn Listener>,
    mut tls: Tls,
    evidence: Evidence,
) {
    let slots = Slots::default();
    loop {
        let (stream, address) = seams::net::accept(&mut *listener, &evidence).await;
        let slot = slots.open(address.ip());
        let acceptor = tls.acceptor(&server.ctx.config);
        let served = serve(server.clone(), acceptor, stream, slot.clone());
        spawn(&server.ctx.tasks, "kubelet-api-connection", async move {
            tokio::select! {
                result = served => if let Err(error) = result {
                    tracing::debug!(%address, error, "kubelet API connection failed");
                },
                () = slot.expired() => tracing::debug!(%address, "kubelet API connection expired"),
            }
        });
    }
}

async fn serve(
    server: Arc<Server>,
    tls: TlsAcceptor,
    stream: BoxedStream,
    slot: Arc<Slot>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let stream = tls.accept(slot.track(stream)).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificate = chain.first().and_then(ClientCertificate::parse);
    let distrusted = distrusted(server.ctx.clone(), chain.to_vec(), tls.config().clone());
    let peer = Arc::new(Peer { certificate, slot });
    let builder = builder(&server.ctx.tasks);
    let service = service_fn(move |request| {
        let (server, peer) = (server.clone(), peer.clone());
        async move { Ok::<_, Infallible>(handler::handle(&server, &peer, request).await) }.boxed()
    });
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::select! {
        result = connection => result,
        () = distrusted => Err("the client's CA is no longer trusted".into()),
    }
}

/// Completes when the authority of a client's certificate has been retired.
async fn distrusted(ctx: Context, chain: Vec<CertificateDer<'static>>, tls: Arc<ServerConfig>) {
    let accepted = tls.time_provider.current_time();
    let (Some((leaf, intermediates)), Some(accepted)) = (chain.split_first(), accepted) else {
        return std::future::pending().await;
    };
    loop {
        // Also at first: the keys may have changed during the handshake.
        let rotated = ctx.config.key_updates.changed();
        let authorities = Authorities::from_pem(&ctx.config.keys().client_ca);
        if authorities.is_ok_and(|all| all.verify_client(leaf, intermediates, accepted).is_err()) {
            return;
        }
        rotated.await;
    }
}

fn builder(tasks: &Tasks) -> auto::Builder<Executor> {
    let mut builder = auto::Builder::new(Executor(tasks.clone()));
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_HEADER_BYTES as usize);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_send_buf_size(STREAM_BUFFER_BYTES)
        .keep_alive_interval(PING_INTERVAL);
    builder
}

/// Runs HTTP/2 streams as tasks of the agent.
#[derive(Clone)]
struct Executor(Tasks);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, stream: F) {
        spawn(&self.0, "kubelet-api-request", stream);
    }
}
