//! The HTTP client of probes and hooks: one connection per request, no proxy, no compression, and
//! redirects on the same host only.

use std::{future, io};

use bytes::Bytes;
use http::header::{ACCEPT, CONNECTION, HOST, LOCATION, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::HTTPGetAction;
use seams::{BoxedStream, Net, error_chain};

use super::url::{Address, Url};
use super::{MAX_OUTPUT_BYTES, Target, tls};

const MAX_REQUESTS: usize = 10;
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
    #[error("stopped after {MAX_REQUESTS} redirects")]
    TooManyRedirects,
    #[error("failed to parse Location header")]
    Location,
}

/// A GET request.
#[derive(Debug, Clone)]
pub(super) struct Get {
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
}

impl Get {
    pub(super) fn new(
        action: &HTTPGetAction,
        target: &Target,
        agent: &'static str,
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
        headers
            .entry(USER_AGENT)
            .or_insert(HeaderValue::from_static(agent));
        headers
            .entry(ACCEPT)
            .or_insert(HeaderValue::from_static("*/*"));
        // An empty value suppresses the default.
        for name in [USER_AGENT, ACCEPT, HOST] {
            if headers.get(&name).is_some_and(HeaderValue::is_empty) {
                headers.remove(name);
            }
        }
        Ok(Self {
            url: Url::new(is_tls, address, action.path.as_deref().unwrap_or_default()),
            headers,
        })
    }

    /// Returns the last response, with its body truncated. A redirect to another host is returned
    /// as it is.
    pub(super) async fn send(&self, net: &dyn Net) -> Result<Response<Vec<u8>>, HttpError> {
        let mut get = self.clone();
        for _ in 0..MAX_REQUESTS {
            let response = get.send_once(net).await?;
            let Some(location) = redirect_location(&response) else {
                return Ok(response);
            };
            let next = get.url.join(&location).ok_or(HttpError::Location)?;
            if next.address.host != self.url.address.host {
                return Ok(response);
            }
            if next.address != get.url.address {
                get.headers.remove(HOST);
            }
            get.url = next;
        }
        Err(HttpError::TooManyRedirects)
    }

    async fn send_once(&self, net: &dyn Net) -> Result<Response<Vec<u8>>, HttpError> {
        let mut stream = dial(net, &self.url.address).await?;
        let mut is_http2 = false;
        if self.url.is_tls {
            let secured = tls::connect(stream, &self.url.address.host).await;
            (stream, is_http2) =
                secured.map_err(|error| match tls::is_plaintext_response(&error) {
                    true => HttpError::NotTls,
                    false => HttpError::Tls(error),
                })?;
        }
        let (io, request) = (TokioIo::new(stream), self.request(is_http2)?);
        if is_http2 {
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await?;
            receive(sender.send_request(request), connection).await
        } else {
            let mut builder = http1::Builder::new();
            let (mut sender, connection) = builder.title_case_headers(true).handshake(io).await?;
            receive(sender.send_request(request), connection).await
        }
    }

    fn request(&self, is_http2: bool) -> Result<Request<Empty<Bytes>>, http::Error> {
        let mut headers = self.headers.clone();
        let host = match headers.remove(HOST) {
            Some(host) => host,
            None => self.url.address.to_string().try_into()?,
        };
        let mut uri = http::Uri::builder().path_and_query(self.url.path.as_str());
        if is_http2 {
            uri = uri.scheme(self.url.scheme()).authority(host.as_bytes());
        } else {
            headers.insert(HOST, host);
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let mut request = Request::get(uri.build()?).body(Empty::new())?;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

pub(super) async fn dial(net: &dyn Net, address: &Address) -> Result<BoxedStream, HttpError> {
    let stream = net.connect(&address.to_string()).await;
    stream.map_err(|error| {
        let text = error.to_string().to_lowercase();
        let cause = text.split(" (os error").next().unwrap_or_default();
        HttpError::Dial(address.clone(), cause.into())
    })
}

/// Reads a response while driving its connection, which closes on return.
async fn receive(
    response: impl Future<Output = hyper::Result<Response<Incoming>>>,
    connection: impl Future<Output = hyper::Result<()>>,
) -> Result<Response<Vec<u8>>, HttpError> {
    let read = async {
        let (parts, mut incoming) = response.await?.into_parts();
        let mut body = Vec::new();
        while body.len() < MAX_OUTPUT_BYTES
            && let Some(frame) = incoming.frame().await
        {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        body.truncate(MAX_OUTPUT_BYTES);
        Ok(Response::from_parts(parts, body))
    };
    // An error of the connection also fails the response or its body.
    let drive = async {
        let _ = connection.await;
        future::pending().await
    };
    tokio::select! {
        result = read => result,
        never = drive => never,
    }
}

fn redirect_location<B>(response: &Response<B>) -> Option<String> {
    let is_redirect = matches!(
        response.status(),
        StatusCode::MOVED_PERMANENTLY
            | StatusCode::FOUND
            | StatusCode::SEE_OTHER
            | StatusCode::TEMPORARY_REDIRECT
            | StatusCode::PERMANENT_REDIRECT
    );
    let location = response.headers().get(LOCATION).filter(|_| is_redirect)?;
    Some(String::from_utf8_lossy(location.as_bytes()).into_owned())
}
