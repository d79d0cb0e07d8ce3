//! A request whose response is read into memory, with the redirects of Go's `net/http` and the retries of client-go.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use go_http::{Body, REDIRECTS_MAX, Url, redirect_location};
use http::{HeaderMap, Request, Response, header};
use http_body_util::Full;
use spans::Span;
use tokio::time::sleep;

use super::backend::Exchange;
use super::error::SendError;

/// client-go's limit.
const RETRIES_MAX: usize = 10;
/// The pause after `Retry-After: 0`.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);

/// Sends single requests.
#[async_trait]
pub(super) trait RoundTrip: Sync {
    async fn round_trip(&self, url: &Url, request: Request<Body>) -> Result<Exchange, SendError>;
}

#[derive(Clone)]
pub(super) struct Call {
    pub(super) url: Url,
    pub(super) user_agent: &'static str,
    /// Headers that a redirect to another host drops.
    pub(super) credentials: HeaderMap,
    /// The JSON to post; `None` for a GET.
    pub(super) body: Option<Bytes>,
    pub(super) response_bytes_max: usize,
}

impl Call {
    /// As [`Self::send`], and repeats the call if the server asks for that. The caller sets the deadline.
    pub(super) async fn send_with_retries(
        &self,
        via: &dyn RoundTrip,
    ) -> Result<Response<Bytes>, SendError> {
        for _ in 0..RETRIES_MAX {
            let response = self.send(via).await?;
            let Some(delay) = retry_after(&response) else {
                return Ok(response);
            };
            drop(response);
            sleep(delay).await;
        }
        self.send(via).await
    }

    /// Follows redirects and returns the last response. The caller sets the deadline.
    pub(super) async fn send(&self, via: &dyn RoundTrip) -> Result<Response<Bytes>, SendError> {
        let mut call = self.clone();
        for _ in 0..REDIRECTS_MAX {
            let mut request = call.request()?;
            let span =
                Span::client(request.method()).with("server.address", &call.url.address.host);
            spans::within(span.context(), || spans::inject(request.headers_mut()));
            let exchange = span.end(via.round_trip(&call.url, request).await)?;
            let Some(location) = redirect_location(&exchange.response) else {
                let response = exchange.collect(self.response_bytes_max).await;
                return response.map_err(SendError::Body);
            };
            call.redirect(exchange.response.status().as_u16(), &location)?;
        }
        Err(SendError::TooManyRedirects)
    }

    fn redirect(&mut self, code: u16, location: &str) -> Result<(), SendError> {
        let next = self.url.join(location)?;
        // The network could read a review or replace a key set.
        if self.url.is_tls && !next.is_tls {
            return Err(SendError::Downgrade);
        }
        if !next
            .address
            .host
            .eq_ignore_ascii_case(&self.url.address.host)
        {
            self.credentials.clear();
        }
        if !matches!(code, 307 | 308) {
            self.body = None;
        }
        self.url = next;
        Ok(())
    }

    fn request(&self) -> Result<Request<Body>, http::Error> {
        let mut request = Request::get(self.url.path.as_str())
            .header(header::HOST, self.url.authority())
            .header(header::USER_AGENT, self.user_agent)
            .header(header::ACCEPT, "application/json, */*");
        if self.body.is_some() {
            request = request
                .method("POST")
                .header(header::CONTENT_TYPE, "application/json");
        }
        let body = Full::new(self.body.clone().unwrap_or_default());
        let mut request = request.body(go_http::body(body))?;
        request.headers_mut().extend(self.credentials.clone());
        self.url.authorize(request.headers_mut());
        Ok(request)
    }
}

fn retry_after(response: &Response<Bytes>) -> Option<Duration> {
    let seconds = response.headers().get(header::RETRY_AFTER)?.to_str().ok()?;
    let delay = Duration::from_secs(seconds.parse::<u32>().ok()?.into());
    matches!(response.status().as_u16(), 429 | 500..).then_some(delay.max(RETRY_DELAY_MIN))
}
