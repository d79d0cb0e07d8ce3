//! The HTTP client of probes and hooks: one connection per request, no proxy, no compression, and
//! redirects on the same host only.

use std::io;

use go_http::{Address, Body, Connection, REDIRECTS_MAX, Url, UrlError};
use http::header::{
    ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, REFERER, TRAILER, TRANSFER_ENCODING, USER_AGENT,
};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use k8s_openapi::api::core::v1::HTTPGetAction;
use seams::{BoxedStream, Net, error_chain};

use super::{MAX_OUTPUT_BYTES, Target, tls};

/// Well below the size at which a `HeaderMap` panics.
const MAX_HEADERS: usize = 1000;

#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("dial tcp {0}: connect: {1}")]
    Dial(Address, String),
    #[error("http: server gave HTTP response to HTTPS client")]
    NotTls,
    #[error("tls: {0}")]
    Tls(io::Error),
    #[error("{}", error_chain(.0))]
    Protocol(#[from] hyper::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error("stopped after {REDIRECTS_MAX} redirects")]
    TooManyRedirects,
    #[error("failed to parse Location header: {0}")]
    Location(UrlError),
}

/// A GET request.
#[derive(Debug, Clone)]
pub(super) struct Get {
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    pub(super) offers_http2: bool,
}

/// A response whose body is unread. Dropping it closes the connection.
pub(super) struct Reply {
    pub(super) response: Response<Incoming>,
    connection: Connection,
}

impl Get {
    pub(super) fn new(
        action: &HTTPGetAction,
        target: &Target,
        agent: &str,
    ) -> Result<Self, String> {
        let address = target.address(action.host.as_deref(), &action.port)?;
        let is_tls = action.scheme.as_deref() == Some("HTTPS");
        let mut headers = HeaderMap::new();
        for header in action.http_headers.iter().flatten() {
            let name = HeaderName::try_from(&header.name).ok();
            let value = HeaderValue::from_bytes(header.value.trim().as_bytes()).ok();
            let invalid = || format!("invalid header field {:?}", header.name);
            let (name, value) = name.zip(value).ok_or_else(invalid)?;
            headers.append(name, value);
            if headers.len() > MAX_HEADERS {
                return Err(format!("more than {MAX_HEADERS} header fields"));
            }
        }
        headers.entry(USER_AGENT).or_insert(
            HeaderValue::from_bytes(agent.as_bytes()).map_err(|error| error.to_string())?,
        );
        headers
            .entry(ACCEPT)
            .or_insert(HeaderValue::from_static("*/*"));
        // An empty value suppresses the default.
        for name in [USER_AGENT, ACCEPT, HOST] {
            if headers.get(&name).is_some_and(HeaderValue::is_empty) {
                headers.remove(name);
            }
        }
        // The request has no body, whatever these say.
        for name in [CONTENT_LENGTH, TRANSFER_ENCODING, TRAILER] {
            headers.remove(name);
        }
        if let Some(first) = headers.get(USER_AGENT).cloned() {
            headers.insert(USER_AGENT, first);
        }
        Ok(Self {
            offers_http2: true,
            url: Url::new(is_tls, address, action.path.as_deref().unwrap_or_default()),
            headers,
        })
    }

    /// Returns the last response. A redirect to another host is returned as it is.
    pub(super) async fn send(&self, net: &dyn Net) -> Result<Reply, HttpError> {
        let mut get = self.clone();
        for _ in 0..REDIRECTS_MAX {
            let reply = get.send_once(net).await?;
            let Some(location) = go_http::redirect_location(&reply.response) else {
                return Ok(reply);
            };
            let next = match get.url.join(&location) {
                Ok(next) if next.address.host == self.url.address.host => next,
                Ok(_) | Err(UrlError::Scheme | UrlError::Host(_)) => return Ok(reply),
                Err(error) => return Err(HttpError::Location(error)),
            };
            if go_http::is_absolute(&location) {
                get.headers.remove(HOST);
            }
            if !self.headers.contains_key(REFERER) {
                match HeaderValue::from_bytes(get.url.to_string().as_bytes()) {
                    Ok(previous) if next.is_tls || !get.url.is_tls => {
                        get.headers.insert(REFERER, previous)
                    }
                    _ => get.headers.remove(REFERER),
                };
            }
            get.url = next;
        }
        Err(HttpError::TooManyRedirects)
    }

    async fn send_once(&self, net: &dyn Net) -> Result<Reply, HttpError> {
        let mut stream = dial(net, &self.url.address).await?;
        let mut is_http2 = false;
        if self.url.is_tls {
            let secured = tls::connect(stream, &self.url.address.host, self.offers_http2).await;
            (stream, is_http2) =
                secured.map_err(|error| match tls::is_plaintext_response(&error) {
                    true => HttpError::NotTls,
                    false => HttpError::Tls(error),
                })?;
        }
        let request = self.request(is_http2)?;
        let mut connection = match is_http2 {
            true => Connection::open_http2(stream).await?,
            false => Connection::open(stream).await?,
        };
        let response = connection.send(request).await;
        Ok(Reply {
            response: response.map_err(|error| error.into_error())?,
            connection,
        })
    }

    fn request(&self, is_http2: bool) -> Result<Request<Body>, http::Error> {
        let mut headers = self.headers.clone();
        self.url.authorize(&mut headers);
        let host = match headers.remove(HOST) {
            Some(host) if is_host(host.as_bytes()) => host,
            // As Go does. Most servers accept that, and reject a malformed host.
            Some(_) => HeaderValue::from_static(""),
            None => self.url.authority().try_into()?,
        };
        if !is_http2 {
            headers
                .entry(CONNECTION)
                .or_insert(HeaderValue::from_static("close"));
        }
        let uri = http::Uri::builder().path_and_query(self.url.path.as_str());
        let mut request = Request::get(uri.build()?)
            .header(HOST, host)
            .body(Body::default())?;
        request.headers_mut().extend(headers);
        Ok(request)
    }
}

impl Reply {
    /// Reads the beginning of the body.
    pub(super) async fn body(mut self) -> Result<Vec<u8>, HttpError> {
        let mut body = Vec::new();
        while body.len() < MAX_OUTPUT_BYTES
            && let Some(frame) = drive(self.response.body_mut().frame(), &mut self.connection).await
        {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        body.truncate(MAX_OUTPUT_BYTES);
        Ok(body)
    }
}

pub(super) async fn dial(net: &dyn Net, address: &Address) -> Result<BoxedStream, HttpError> {
    let stream = go_http::dial(net, &address.to_string()).await;
    stream.map_err(|error| {
        let text = error.to_string().to_lowercase();
        let cause = text.split(" (os error").next().unwrap_or_default();
        HttpError::Dial(address.clone(), cause.into())
    })
}

/// Polls a connection until `read` is done. An error of the connection also fails the read.
async fn drive<T>(read: impl Future<Output = T>, connection: impl Future<Output = ()>) -> T {
    tokio::pin!(read);
    tokio::select! {
        result = &mut read => result,
        () = connection => read.await,
    }
}

fn is_host(value: &[u8]) -> bool {
    !value
        .iter()
        .any(|byte| b" \t\"#/<>?@\\^`{|}".contains(byte))
}
