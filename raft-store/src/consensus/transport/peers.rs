//! Connections to the other members.
//!
//! A channel connects when it is used and again after it broke. HTTP/2 pings find a dead peer
//! within four seconds even when nothing is under way.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use seams::{Backoff, BoxedStream};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};

use super::appends::{self, Leading};
use super::closed_ports::ClosedPorts;
use super::compression;
use super::round_trips::RoundTrips;
use super::traffic;
use super::upgrade;
use crate::consensus::history::History;
use crate::consensus::storage::rollback::Reported;
use crate::consensus::storage::snapshot::donors::LogHolds;
use crate::consensus::storage::snapshot::throttle::Throttle;
use crate::consensus::types::Node;
use crate::metrics::Metrics;
use crate::pb::peer::peer_client::PeerClient;

/// Metadata keys that every call between members carries: hexadecimal IDs.
pub(crate) const CLUSTER_KEY: &str = "trireme-cluster";
pub(crate) const TARGET_KEY: &str = "trireme-to";

/// This and the ping's timeout grow with the round-trip time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
pub(in crate::consensus) const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Enough for a retransmission on a congested link. No failover waits for it.
pub(in crate::consensus) const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// During a snapshot, a ping waits behind a full socket buffer.
const SNAPSHOT_PING_TIMEOUT: Backoff = Backoff::new(PING_TIMEOUT, Duration::from_secs(120));
/// HTTP/2 windows: a full append must never wait for a window update.
const WINDOW_BYTES: u32 = 8 << 20;

/// Opens a byte stream to a peer URL; TLS, where it is on, is inside.
pub type Dial = Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<BoxedStream>> + Send + Sync>;

/// A client of one peer.
pub(crate) type Client = PeerClient<InterceptedService<Channel, Address>>;

/// Writes whom a call is meant for into its metadata.
#[derive(Clone)]
pub(crate) struct Address {
    cluster: MetadataValue<Ascii>,
    target: Option<MetadataValue<Ascii>>,
    history: History,
}

impl Interceptor for Address {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        self.write(request.metadata_mut());
        Ok(request)
    }
}

impl Address {
    fn write(&self, metadata: &mut MetadataMap) {
        metadata.insert(CLUSTER_KEY, self.cluster.clone());
        self.history.write(metadata);
        if let Some(target) = &self.target {
            metadata.insert(TARGET_KEY, target.clone());
        }
    }
}

/// Makes clients for peers of one cluster.
#[derive(Clone)]
pub struct Peers {
    cluster_id: u64,
    dial: Dial,
    /// The member's runtime. Channels run on it, also if a caller on a busier one creates them.
    runtime: Option<Handle>,
    /// Where is counted, on behalf of which member.
    metrics: Option<(Arc<Metrics>, u64)>,
    pub(crate) round_trips: RoundTrips,
    pub(crate) closed_ports: ClosedPorts,
    /// This member's own region.
    pub(in crate::consensus) region: Option<Arc<str>>,
    pub(in crate::consensus) throttle: Throttle,
    pub(crate) log_holds: LogHolds,
    pub(crate) reported: Reported,
    pub(in crate::consensus) history: History,
}

impl Peers {
    /// Peers of the given cluster, reached through `dial`.
    pub fn new(cluster_id: u64, dial: Dial) -> Self {
        Self {
            cluster_id,
            dial,
            runtime: Handle::try_current().ok(),
            metrics: None,
            round_trips: RoundTrips::default(),
            closed_ports: ClosedPorts::default(),
            region: None,
            throttle: Throttle::new(None),
            log_holds: LogHolds::default(),
            reported: Reported::default(),
            history: History::default(),
        }
    }

    /// Sets this member's region, and the bytes per second at which it sends snapshots.
    pub(crate) fn with_traffic(self, region: Option<&str>, snapshot_rate: Option<u64>) -> Self {
        Self {
            region: region.map(Arc::from),
            throttle: Throttle::new(snapshot_rate),
            ..self
        }
    }

    /// Counts the connections of a member to named members.
    pub fn counted(self, metrics: Arc<Metrics>, local: u64) -> Self {
        Self {
            metrics: Some((metrics, local)),
            ..self
        }
    }

    /// A client for a member. It does not connect yet.
    pub(crate) fn client(&self, target: u64, node: &Node) -> Client {
        self.client_of_urls(Some(target), &node.peer_urls)
    }

    /// A connection to a member for appends alone.
    pub(in crate::consensus) async fn appends(
        &self,
        target: u64,
        node: &Node,
    ) -> Result<Leading, Status> {
        let (stream, mut headers) = self.open(target, node).await?;
        compression::offer(&mut headers, self.region.as_deref());
        appends::ask(stream, headers).await
    }

    /// A connection to a member for another protocol of plain frames.
    pub(in crate::consensus) async fn upgrade(
        &self,
        target: u64,
        node: &Node,
        protocol: HeaderValue,
    ) -> Result<TokioIo<Upgraded>, Status> {
        let (stream, headers) = self.open(target, node).await?;
        Ok(upgrade::request(stream, protocol, headers).await?.0)
    }

    /// A fresh stream to a member, and the headers that address it.
    async fn open(&self, target: u64, node: &Node) -> Result<(BoxedStream, HeaderMap), Status> {
        let limit = self.round_trips.deadline(CONNECT_TIMEOUT);
        let urls = node.peer_urls.clone().into();
        let stream = connect(self.dial(Some(target)), urls, limit).await;
        let stream = stream.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut address = MetadataMap::new();
        self.address(Some(target)).write(&mut address);
        Ok((stream, address.into_headers()))
    }

    fn address(&self, target: Option<u64>) -> Address {
        Address {
            cluster: hexadecimal(self.cluster_id),
            target: target.map(hexadecimal),
            history: self.history.clone(),
        }
    }

    fn dial(&self, target: Option<u64>) -> Dial {
        let Some(target) = target else {
            return self.dial.clone();
        };
        let dial = self.closed_ports.observe(target, self.dial.clone());
        match &self.metrics {
            Some((metrics, local)) => traffic::counted(dial, metrics, *local, target),
            None => dial,
        }
    }

    /// A client for whoever listens at one of the URLs.
    pub(crate) fn client_of_urls(&self, target: Option<u64>, urls: &[String]) -> Client {
        self.client_with(target, urls, PING_TIMEOUT)
    }

    /// A client for a snapshot whose transfer was interrupted so many times.
    pub(in crate::consensus) fn snapshot_client(
        &self,
        target: u64,
        node: &Node,
        interruptions: u32,
    ) -> Client {
        self.client_with(
            Some(target),
            &node.peer_urls,
            SNAPSHOT_PING_TIMEOUT.nth(interruptions),
        )
    }

    fn client_with(&self, target: Option<u64>, urls: &[String], ping_timeout: Duration) -> Client {
        let address = self.address(target);
        let dial = super::redial::limited(self.dial(target));
        let _entered = self.runtime.as_ref().map(Handle::enter);
        let channel = channel(&dial, urls, &self.round_trips, ping_timeout);
        PeerClient::with_interceptor(channel, address)
            // Answers to writes may hold whole ranges: what was done must not fail for the size of its answer.
            .max_decoding_message_size(usize::MAX)
    }
}

fn hexadecimal(id: u64) -> MetadataValue<Ascii> {
    // Hexadecimal digits are always valid metadata; the fallback is refused by every member.
    MetadataValue::try_from(format!("{id:016x}"))
        .unwrap_or_else(|_| MetadataValue::from_static("0"))
}

/// Tries the URLs in turn.
async fn connect(dial: Dial, urls: Arc<[String]>, limit: Duration) -> io::Result<BoxedStream> {
    let mut failure = io::Error::new(io::ErrorKind::AddrNotAvailable, "no peer URL");
    for url in urls.iter() {
        match timeout(limit, dial(url.clone())).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failure = error,
            Err(_) => failure = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(failure)
}

/// A lazy channel.
fn channel(
    dial: &Dial,
    urls: &[String],
    round_trips: &RoundTrips,
    ping_timeout: Duration,
) -> Channel {
    let ping_timeout = round_trips.deadline(ping_timeout);
    let (dial, round_trips) = (dial.clone(), round_trips.clone());
    let urls: Arc<[String]> = urls.into();
    let connector = tower::service_fn(move |_: http::Uri| {
        let limit = round_trips.deadline(CONNECT_TIMEOUT);
        let connecting = connect(dial.clone(), urls.clone(), limit);
        async { connecting.await.map(TokioIo::new) }
    });
    // The name is never resolved: the connector knows the addresses. The connector also bounds the
    // time: what tonic's own limit cuts off is no connection error to a caller, who would have to
    // think that the request may have been sent.
    Endpoint::from_static("http://peer")
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(ping_timeout)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(2 * WINDOW_BYTES)
        .connect_with_connector_lazy(connector)
}
