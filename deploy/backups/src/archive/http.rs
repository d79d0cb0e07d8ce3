//! The HTTP client under `object_store`. A request has no deadline, but fails when its connection stalls.
//!
//! - `connect`: proxies, TLS and the detection of stalls; `outage`: how long a command waits for the service.

mod connect;
mod outage;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};

pub(super) use self::connect::{Dialer, Proxy};
use self::outage::Outage;

/// Below the 20 s after which Amazon closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// A longer error page that is not from S3 is left out of messages. Those of proxies quote the request.
const ERROR_PAGE_BYTES_MAX: usize = 200;

/// A pool of connections.
#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: Client<Dialer, HttpRequestBody>,
    proxy: Option<Proxy>,
    response_bytes_max: usize,
    outage: Option<Arc<Outage>>,
}

impl Transport {
    /// With `on_wait`, requests wait for the end of an outage, and report that to it.
    pub(super) fn new(
        dialer: Dialer,
        response_bytes_max: usize,
        on_wait: Option<fn(&str)>,
    ) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new());
        builder.pool_idle_timeout(IDLE_TIMEOUT);
        Self {
            proxy: dialer.proxy.clone(),
            client: builder.build(dialer),
            response_bytes_max,
            outage: on_wait.map(|on_wait| Arc::new(Outage::new(on_wait))),
        }
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<Response<Bytes>, HttpError> {
        if let Some(proxy) = &self.proxy {
            proxy.authorize(&mut request);
        }
        let response = self.client.request(request).await;
        let response =
            response.map_err(|error| HttpError::new(kind(&error, error.is_connect()), error))?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, self.response_bytes_max).collect().await;
        let body = body.map_err(|error| HttpError::new_boxed(kind(&*error, false), error))?;
        let mut body = body.to_bytes();
        if !head.status.is_success() {
            body = summarize_error(&String::from_utf8_lossy(&body)).into();
        }
        Ok(Response::from_parts(head, body))
    }
}

impl HttpConnector for Transport {
    /// The bucket and each source of credentials get a client, and have outages of their own.
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let outage = self.outage.as_ref();
        Ok(HttpClient::new(Self {
            outage: outage.map(|outage| Arc::new(Outage::new(outage.on_wait))),
            ..self.clone()
        }))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_delete = request.method() == Method::DELETE;
        let attempt = match &self.outage {
            Some(outage) => outage.outlast(|| self.exchange(request.clone())).await,
            None => self.exchange(request).await,
        };
        match attempt {
            Ok(response) => Ok(response.map(Into::into)),
            // `object_store` repeats a DELETE only if it was not sent. But retention sends thousands in a row.
            Err(error) if is_delete && error.kind() == HttpErrorKind::Interrupted => {
                Err(HttpError::new(HttpErrorKind::Request, error))
            }
            Err(error) => Err(error),
        }
    }
}

/// Classifies a failure, which decides whether it is retried.
fn kind(error: &(dyn Error + 'static), is_connect: bool) -> HttpErrorKind {
    let causes = std::iter::successors(Some(error), |cause| (*cause).source());
    let is_malformed = causes.clone().any(|cause| {
        cause.is::<LengthLimitError>() || cause.downcast_ref().is_some_and(hyper::Error::is_parse)
    });
    let io_error = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    match (is_connect, io_error.last().map(io::Error::kind)) {
        // The connection was dropped during the handshake, before the request was sent.
        (true, Some(ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof)) => {
            HttpErrorKind::Request
        }
        (true, _) => HttpErrorKind::Connect,
        (false, Some(ErrorKind::TimedOut)) => HttpErrorKind::Timeout,
        (false, _) if is_malformed => HttpErrorKind::Decode,
        (false, _) => HttpErrorKind::Interrupted,
    }
}

/// The code and message of an S3 error. Its other elements may quote the request, with its session token.
fn summarize_error(page: &str) -> String {
    match (element(page, "Code"), element(page, "Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.into(),
        (None, _) if page.len() <= ERROR_PAGE_BYTES_MAX => page.trim().into(),
        (None, _) => String::new(),
    }
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split('<').next()
}
