//! Connections to kubelets, pods and services, and requests on them. Every request has a connection
//! of its own.

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use api::tls::Verifier;
use apiserver_protocol::body::{Body, StreamError};
use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use futures::stream::{Stream, unfold};
use go_http::Connection;
use http::{HeaderValue, Request, Response, Uri};
use http_body::Body as HttpBody;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use rustls::ClientConfig;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use seams::net::BoxedStream;
use seams::{Clock, Disk, Net, Seams, Tasks, error_chain};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tunnel::Class;

use crate::outbound::node_identity::{NodeIdentity, reject_other_node};
use crate::outbound::pool::Pool;
use crate::outbound::service::Route;
use crate::outbound::tunnels::{OnNode, Tunnels};
use crate::outbound::{self, Identity, Servers, decode};

/// The idle timeout of streams, as upstream.
pub const IDLE: Duration = Duration::from_hours(4);
/// How long a connection may take to come about, TLS included.
const DIAL: Duration = Duration::from_secs(30);

/// By what the server and kubelets know each other.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KubeletFiles {
    /// The certificate that the server shows to kubelets, and its key.
    pub client: Option<(PathBuf, PathBuf)>,
    /// The authority of kubelets' certificates; without one any certificate will do.
    pub authority: Option<PathBuf>,
}

impl KubeletFiles {
    fn read(&self, disk: &dyn Disk) -> Result<Contents, String> {
        let read = |path: &PathBuf| {
            let bytes = disk.read_text(path).map(String::into_bytes);
            bytes.map_err(|error| format!("{}: {error}", path.display()))
        };
        let client = match &self.client {
            None => None,
            Some((certificate, key)) => Some((read(certificate)?, read(key)?)),
        };
        let authority = self.authority.as_ref().map(read).transpose()?;
        Ok(Contents { client, authority })
    }
}

#[derive(Default)]
struct Contents {
    client: Option<(Vec<u8>, Vec<u8>)>,
    authority: Option<Vec<u8>>,
}

/// Whom the server connects to, and how.
pub struct Backends {
    net: Arc<dyn Net>,
    clock: Arc<dyn Clock>,
    files: KubeletFiles,
    address_types: Vec<String>,
    connectors: ArcSwap<Connectors>,
    node_authorities: ArcSwapOption<String>,
}

/// TLS to whom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// A node agent, which must prove this identity.
    Node(NodeIdentity),
    /// The kubelet of the node with this name, which shows a certificate of the kubelets' authority.
    Kubelet(String),
    /// A kubelet whose certificate does not matter.
    AnyKubelet,
    /// A pod, a service or another port of a node: nobody knows their certificates.
    Anybody,
}

struct Connectors {
    /// The common name of the client certificate.
    client_name: Option<String>,
    kubelet: TlsConnector,
    any_kubelet: TlsConnector,
    anybody: TlsConnector,
}

impl Connectors {
    fn new(contents: &Contents) -> Result<Self, String> {
        let client = contents.client.as_ref();
        let certificate = client.map(|(chain, key)| (&chain[..], &key[..]));
        let identity = |ca| Identity {
            ca,
            certificate,
            ..Identity::default()
        };
        let any = outbound::connector(&identity(&[]), Servers::Any)?;
        Ok(Self {
            client_name: client.and_then(|(chain, _)| subject_name(chain)),
            kubelet: match &contents.authority {
                None => any.clone(),
                // An empty file must not mean the machine's authorities.
                Some(ca) if ca.is_empty() => return Err("the kubelet CA bundle is empty".into()),
                Some(ca) => outbound::connector(&identity(ca), Servers::Verified)?,
            },
            any_kubelet: any,
            anybody: outbound::connector(&Identity::default(), Servers::Any)?,
        })
    }
}

fn subject_name(chain: &[u8]) -> Option<String> {
    let leaf = CertificateDer::from_pem_slice(chain).ok()?;
    let user = x509::Subject::of_certificate(&leaf).ok()?.user().ok()??;
    Some(user.name)
}

/// Where a request goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// Over TLS, to whom; none for plain TCP.
    pub tls: Option<Peer>,
    /// Host name or address.
    pub host: String,
    /// Port; empty for that of the scheme.
    pub port: String,
    /// The host as its node reaches it; none for a direct connection.
    pub on_node: Option<OnNode>,
    /// Path, not escaped.
    pub path: String,
    /// Query, escaped.
    pub query: String,
}

impl Location {
    /// Host and port as URLs have them.
    pub fn authority(&self) -> String {
        let host = match self.host.contains(':') {
            true => format!("[{}]", self.host),
            false => self.host.clone(),
        };
        match &*self.port {
            "" => host,
            port => format!("{host}:{port}"),
        }
    }

    /// Where to connect.
    fn address(&self) -> String {
        match (&*self.port, &self.tls) {
            ("", None) => format!("{}:80", self.authority()),
            ("", Some(_)) => format!("{}:443", self.authority()),
            _ => self.authority(),
        }
    }

    fn port_number(&self) -> Option<u16> {
        self.address().rsplit_once(':')?.1.parse().ok()
    }

    /// Path and query, escaped. HTTP has no empty path: it is sent as `/`.
    pub fn target(&self) -> String {
        let path = match &*self.path {
            "" => "/".to_string(),
            path => escape(path),
        };
        match &*self.query {
            "" => path,
            query => format!("{path}?{query}"),
        }
    }

    /// Sets a request's target, and its host unless it has one.
    pub fn apply<B>(&self, request: &mut Request<B>) -> Result<(), http::Error> {
        *request.uri_mut() = self.target().parse::<Uri>()?;
        if !request.headers().contains_key(http::header::HOST) {
            let host = HeaderValue::from_bytes(self.authority().as_bytes())?;
            request.headers_mut().insert(http::header::HOST, host);
        }
        *request.version_mut() = http::Version::HTTP_11;
        Ok(())
    }

    /// The whole URL.
    pub fn url(&self) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}{}", self.authority(), self.target())
    }
}

/// A path as URLs have it.
pub fn escape(path: &str) -> String {
    use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
    const SET: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~')
        .remove(b'/')
        .remove(b'$')
        .remove(b'&')
        .remove(b'+')
        .remove(b',')
        .remove(b':')
        .remove(b';')
        .remove(b'=')
        .remove(b'@')
        .remove(b'*')
        .remove(b'!')
        .remove(b'\'')
        .remove(b'(')
        .remove(b')');
    utf8_percent_encode(path, SET).to_string()
}

impl Backends {
    /// Connections as the files say.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used.
    pub fn load(
        files: KubeletFiles,
        address_types: Vec<String>,
        seams: &Seams,
    ) -> Result<Arc<Self>, String> {
        let connectors = Connectors::new(&files.read(&*seams.disk)?)?;
        Ok(Arc::new(Self {
            net: seams.net.clone(),
            clock: seams.clock.clone(),
            files,
            address_types,
            connectors: ArcSwap::from_pointee(connectors),
            node_authorities: ArcSwapOption::empty(),
        }))
    }

    /// Sets the node serving authorities, as PEM, on a master that holds the keys of all CAs of the API. While they are
    /// set, no ConfigMap adds to the authorities that verify nodes or other masters.
    pub fn set_node_authorities(&self, pem: Option<String>) {
        self.node_authorities.store(pem.map(Arc::new));
    }

    /// See [`Self::set_node_authorities`].
    pub fn node_authorities(&self) -> Option<Arc<String>> {
        self.node_authorities.load_full()
    }

    /// Reloads the files whenever they change, until the tasks end.
    pub fn watch(self: &Arc<Self>, disk: Arc<dyn Disk>, tasks: &Tasks) {
        if self.files == KubeletFiles::default() {
            return;
        }
        let backends = self.clone();
        let client = self.files.client.iter().flat_map(|(one, key)| [one, key]);
        let paths = client.chain(&self.files.authority).cloned().collect();
        seams::follow_files(paths, disk, tasks, move |disk| {
            let connectors = Connectors::new(&backends.files.read(disk)?)?;
            backends.connectors.store(Arc::new(connectors));
            Ok(())
        });
    }

    /// The types of nodes' addresses, the preferred ones first.
    pub fn address_types(&self) -> &[String] {
        &self.address_types
    }

    /// The network.
    pub fn net(&self) -> &dyn Net {
        &*self.net
    }

    /// The user name of the kubelet client certificate, by which API servers also know each other.
    pub fn client_name(&self) -> Option<String> {
        self.connectors.load().client_name.clone()
    }

    /// TLS with the kubelet client certificate, to servers that `verifier` accepts.
    pub fn client_connector(&self, verifier: Verifier) -> TlsConnector {
        let mut config = ClientConfig::clone(self.connectors.load().any_kubelet.config());
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(verifier));
        Arc::new(config).into()
    }

    /// Connects.
    ///
    /// # Errors
    ///
    /// If that does not succeed in time.
    pub async fn dial(
        &self,
        location: &Location,
        tunnels: &Arc<Tunnels>,
    ) -> Result<BoxedStream, String> {
        let dialled = timeout(DIAL, Box::pin(self.connect(location, tunnels))).await;
        dialled.unwrap_or_else(|_| Err(format!("dial tcp {}: i/o timeout", location.address())))
    }

    async fn connect(
        &self,
        location: &Location,
        tunnels: &Arc<Tunnels>,
    ) -> Result<BoxedStream, String> {
        let address = location.address();
        let target = location.on_node.as_ref().zip(location.port_number());
        let direct = self.net.connect(&address);
        let dialed = tunnels.connect(target, Class::General, direct).await;
        let dialed = dialed.map_err(|error| format!("dial tcp {address}: {error}"))?;
        self.start_tls(location, dialed.stream).await
    }

    /// Connects through a shared relay; `None` if that fails. The caller sets the deadline.
    pub async fn dial_shared(&self, location: &Location, tunnels: &Tunnels) -> Option<BoxedStream> {
        let (target, port) = location.on_node.as_ref().zip(location.port_number())?;
        let stream = tunnels.dial_shared(target, port).await?;
        self.start_tls(location, stream).await.ok()
    }

    async fn start_tls(
        &self,
        location: &Location,
        stream: BoxedStream,
    ) -> Result<BoxedStream, String> {
        let Some(peer) = &location.tls else {
            return Ok(stream);
        };
        let connectors = self.connectors.load();
        let connector = match peer {
            Peer::Kubelet(_) => &connectors.kubelet,
            Peer::Node(_) | Peer::AnyKubelet => &connectors.any_kubelet,
            Peer::Anybody => &connectors.anybody,
        };
        let name = ServerName::try_from(location.host.clone());
        let name = name.map_err(|error| error.to_string())?;
        let stream = connector.connect(name, stream).await;
        let stream = stream.map_err(|error| format!("tls: {error}"))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let verified = match peer {
            Peer::Node(identity) => identity.verify(chain, self.clock.wall()),
            Peer::Kubelet(node) => reject_other_node(node, chain),
            Peer::AnyKubelet | Peer::Anybody => Ok(()),
        };
        verified.map_err(|error| format!("tls: {error}"))?;
        Ok(Box::new(stream))
    }
}

/// What moves the bytes of a connection; nothing happens unless it is polled. Once it is over it
/// stays so.
pub struct Driver {
    /// Taken on drop.
    pub(super) connection: Option<Connection>,
    /// Where the connection is kept if the response was read to its end.
    pub(super) pool: Option<(Weak<Pool>, Route)>,
}

impl Future for Driver {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let connection = self.connection.as_mut();
        connection.map_or(Poll::Ready(()), |connection| Pin::new(connection).poll(cx))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(((pool, route), connection)) = self.pool.take().zip(self.connection.take())
            && let Some(pool) = pool.upgrade()
        {
            pool.put(route, connection);
        }
    }
}

/// A response whose body is still to come, with what brings it.
pub struct Exchange {
    /// The response.
    pub response: Response<Incoming>,
    /// What brings the body.
    pub driver: Driver,
}

impl Exchange {
    /// Sends the only request of a connection. The caller sets the deadline.
    pub(super) async fn start(
        mut connection: Connection,
        request: Request<go_http::Body>,
    ) -> hyper::Result<Self> {
        let response = connection.send(request).await;
        Ok(Self {
            response: response.map_err(|error| error.into_error())?,
            driver: Driver {
                connection: Some(connection),
                pool: None,
            },
        })
    }

    /// Reads and decompresses the whole body. The caller sets the deadline.
    ///
    /// # Errors
    ///
    /// If the connection breaks, or the body has more than `bytes_max` bytes.
    pub async fn collect(self, bytes_max: usize) -> Result<Response<Bytes>, String> {
        let (head, body) = self.response.into_parts();
        let body = Limited::new(Body::pieces(pieces(body, self.driver)), bytes_max);
        let body = body.collect().await.map_err(|error| error.to_string())?;
        let body = decode::decompress(&head.headers, body.to_bytes(), bytes_max);
        let body = body.map_err(|error| format!("gzip: {error}"))?;
        Ok(Response::from_parts(head, body))
    }
}

/// Sends a request to a location and waits for the head of the response.
///
/// # Errors
///
/// If the connection breaks or nothing comes for [`IDLE`].
pub async fn send<B>(
    stream: BoxedStream,
    location: &Location,
    mut request: Request<B>,
) -> Result<Exchange, String>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    location
        .apply(&mut request)
        .map_err(|error| error.to_string())?;
    let request = request.map(go_http::body);
    let connection = Connection::open(stream).await;
    let connection = connection.map_err(|error| error_chain(&error))?;
    match timeout(IDLE, Exchange::start(connection, request)).await {
        Ok(exchange) => exchange.map_err(|error| error_chain(&error)),
        Err(_) => Err("timeout awaiting response headers".to_string()),
    }
}

/// A body as it comes. Whoever drops it before its end closes the connection.
pub fn pieces(
    body: Incoming,
    driver: Driver,
) -> impl Stream<Item = Result<Bytes, StreamError>> + Send {
    let state = Some((body, driver, false));
    unfold(state, |state| async move {
        let (mut body, mut driver, mut is_over) = state?;
        loop {
            let frame = async {
                loop {
                    tokio::select! {
                        frame = body.frame() => return frame,
                        () = &mut driver, if !is_over => is_over = true,
                    }
                }
            };
            return match timeout(IDLE, frame).await {
                Ok(None) => None,
                Ok(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => Some((Ok(data), Some((body, driver, is_over)))),
                    // Trailers have nowhere to go.
                    Err(_) => continue,
                },
                Ok(Some(Err(error))) => Some((Err(StreamError::other(error)), None)),
                Err(_) => {
                    let error = StreamError::from(std::io::ErrorKind::TimedOut);
                    Some((Err(error), None))
                }
            };
        }
    })
}
