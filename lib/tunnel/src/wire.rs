//! The limits of a tunnel, and the requests and responses inside it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};

/// The open streams of one [`Class`]. The kubelet API accepts as many connections.
pub(crate) const CLASS_STREAMS_MAX: usize = 2048;
pub(crate) const STREAMS_MAX: u32 = 2 * CLASS_STREAMS_MAX as u32;
/// What one stalled reader holds in memory, and what one stream carries per round trip.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Covers all streams, so that stalled readers never block another stream.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = STREAM_WINDOW_BYTES * STREAMS_MAX;
pub(crate) const HEADERS_BYTES_MAX: u32 = 16 << 10;
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the last bytes of a closed stream may take to be delivered.
pub(crate) const LINGER: Duration = Duration::from_secs(30);

/// In a dial through a shared relay: the node that is to connect.
pub(crate) const NODE: &str = "trireme-node";
const CLASS: HeaderName = HeaderName::from_static("trireme-class");
const ERROR: HeaderName = HeaderName::from_static("trireme-error");
const WEBHOOK: &str = "webhook";

/// The use of a stream. Each class has its own limit, so logs and proxies cannot crowd out webhooks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Admission and conversion webhooks.
    Webhook,
    /// Everything else.
    General,
}

/// Why a dial failed. No data has reached the target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The tunnel is closed, draining or unresponsive. Another one may work.
    #[error("the node's tunnel is down")]
    Lost,
    /// All streams of the class are in use.
    #[error("the node's tunnel has too many open connections")]
    Busy,
    /// The node does not connect to this address.
    #[error("the address belongs to neither the node nor one of its pods")]
    Forbidden,
    /// The node's own attempt to connect failed.
    #[error("{0}")]
    Connect(String),
}

/// Why a tunnel ended.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// A ping or the handshake timed out.
    #[error("the other end does not respond")]
    Unresponsive,
    /// HTTP/2 failed.
    #[error(transparent)]
    Http2(#[from] h2::Error),
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A request of the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Dial(SocketAddr, Class),
    /// Open another tunnel in the place of this one.
    Replace,
}

impl Command {
    pub(crate) fn encode(self) -> Result<Request<()>, http::Error> {
        let request = match self {
            Self::Dial(to, Class::General) => Request::connect(to.to_string()),
            Self::Dial(to, Class::Webhook) => {
                Request::connect(to.to_string()).header(CLASS, WEBHOOK)
            }
            Self::Replace => Request::post(Uri::from_static("https://node/replace")),
        };
        request.body(())
    }

    /// `None` for an unknown request, or a target that is not an IP address with a port.
    pub(crate) fn decode<B>(request: &Request<B>) -> Option<Self> {
        if request.method() != Method::CONNECT {
            return (request.uri().path() == "/replace").then_some(Self::Replace);
        }
        let class = match request.headers().get(CLASS) {
            Some(class) if class == WEBHOOK => Class::Webhook,
            _ => Class::General,
        };
        let target = request.uri().authority()?.as_str().parse().ok()?;
        Some(Self::Dial(target, class))
    }
}

impl DialError {
    pub(crate) fn encode(&self) -> Response<()> {
        let mut response = Response::new(());
        *response.headers_mut() = error_headers(self);
        *response.status_mut() = match self {
            Self::Lost => StatusCode::SERVICE_UNAVAILABLE,
            Self::Busy => StatusCode::TOO_MANY_REQUESTS,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::Connect(_) => StatusCode::BAD_GATEWAY,
        };
        response
    }

    pub(crate) fn check<B>(response: &Response<B>) -> Result<(), Self> {
        match response.status() {
            StatusCode::OK => Ok(()),
            StatusCode::SERVICE_UNAVAILABLE => Err(Self::Lost),
            StatusCode::TOO_MANY_REQUESTS => Err(Self::Busy),
            StatusCode::FORBIDDEN => Err(Self::Forbidden),
            _ => Err(Self::Connect(error_text(response.headers()))),
        }
    }
}

/// Headers or trailers with the text of an error, if a header can hold it.
pub(crate) fn error_headers(error: &dyn std::error::Error) -> HeaderMap {
    let text = HeaderValue::from_bytes(error.to_string().as_bytes());
    text.into_iter().map(|text| (ERROR, text)).collect()
}

pub(crate) fn error_text(headers: &HeaderMap) -> String {
    let text = headers
        .get(ERROR)
        .and_then(|text| str::from_utf8(text.as_bytes()).ok());
    text.unwrap_or("the connection failed on the node").into()
}
