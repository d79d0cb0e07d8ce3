//! One request at one server after the other, until one answers it.
//!
//! A connection that lives says little of a server that is cut off from the others, or hangs: it is known by its
//! answers. Whoever waits for one for [`HEAD_PATIENCE`], or hears that there can be none, sends others elsewhere
//! and goes there as well, if the request may be repeated:
//!
//! - one that only reads always may;
//! - one that writes may if it certainly was not processed, or if the answer tells to try again, as client-go
//!   understands `Retry-After`.

use std::sync::Arc;
use std::time::Duration;

use http::header::RETRY_AFTER;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use kube::client::Body;
use tokio::time::{Instant, sleep, timeout};
use tower::BoxError;

use super::Inner;
use super::link::{Failure, Link, Streamed};
use crate::metrics::Attempt;

/// A client that finds no server gives up after so long.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between rounds over all servers. It grows by a fraction of the slack.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const ROUND_SLACK_DIVISOR: u32 = 5;
/// A server that has not begun to answer by then is left. The next one gets twice the time: perhaps all are busy.
const HEAD_PATIENCE: Duration = Duration::from_secs(3);
/// A server that has not begun to answer by then is left if its client gives up: whoever would keep a Lease gives
/// each attempt a second.
const DOUBT: Duration = Duration::from_millis(500);
/// A client of one address that gives up after this long dials again, since a load balancer may then pick another server.
/// With slack, pings would take several times as long.
const REDIAL_AFTER: Duration = Duration::from_secs(5);
/// The head of a response comes within this: the server's own limit is a minute.
const HEAD_TIMEOUT: Duration = Duration::from_secs(70);

/// A request without its body.
struct Head {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
}

impl Head {
    fn is_read(&self) -> bool {
        matches!(self.method, Method::GET | Method::HEAD)
    }

    /// The request as one server gets it.
    fn with(&self, body: Body, server: &Authority) -> Result<Request<Body>, BoxError> {
        let mut parts = self.uri.clone().into_parts();
        parts.scheme = Some(Scheme::HTTPS);
        parts.authority = Some(server.clone());
        let mut request = Request::new(body);
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = Uri::from_parts(parts)?;
        *request.headers_mut() = self.headers.clone();
        *request.version_mut() = http::Version::HTTP_2;
        Ok(request)
    }
}

/// Sends a request to the servers in turn.
pub(super) async fn send(
    inner: &Inner,
    request: Request<Body>,
) -> Result<Response<Streamed>, BoxError> {
    let (parts, mut body) = request.into_parts();
    let mut head = Head {
        method: parts.method,
        uri: parts.uri,
        headers: parts.headers,
    };
    inner.authenticate(&mut head.headers).await?;
    let slack = inner.slack.get();
    let deadline = Instant::now() + PATIENCE + 2 * slack;
    let (mut failed, mut patience) = (0, HEAD_PATIENCE);
    loop {
        let (server, servers) = inner.server();
        let spare = body.try_clone();
        let sent = head.with(
            std::mem::replace(&mut body, Body::empty()),
            server.authority(),
        )?;
        let may_repeat = head.is_read() && spare.is_some();
        // The last server has all the time that there is.
        let is_last = servers == 1 || Instant::now() + patience + slack >= deadline;
        let answer = match ask(
            inner,
            &server,
            sent,
            patience + slack,
            may_repeat && !is_last,
        )
        .await
        {
            Ok(response) if !is_unable(&response) => {
                if let (Some(plugin), StatusCode::UNAUTHORIZED) = (&inner.plugin, response.status())
                {
                    plugin.reject();
                }
                return Ok(response);
            }
            answer => answer,
        };
        inner.leave(&server);
        failed += 1;
        let is_late = Instant::now() >= deadline;
        let (error, unsent): (BoxError, _) = match answer {
            Ok(response) => {
                let is_told = response.headers().contains_key(RETRY_AFTER);
                match spare.filter(|_| head.is_read() || is_told) {
                    Some(spare) if !is_late && failed < servers => {
                        let error = format!("the server answered {}", response.status());
                        (error.into(), Some(spare))
                    }
                    _ => return Ok(response),
                }
            }
            Err(Failure::Unsent(error, unsent)) => (error, unsent.or(spare)),
            Err(Failure::Unknown(error)) => (error, spare.filter(|_| may_repeat)),
        };
        body = match unsent {
            Some(unsent) if !is_late => unsent,
            _ => return Err(error),
        };
        tracing::debug!(server = %server.authority(), error, "failing over to another API server");
        patience = (patience * 2).min(HEAD_TIMEOUT);
        if failed % servers == 0 {
            // A single failure at a load balancer may be only a GOAWAY.
            let added = if failed > 1 {
                slack / ROUND_SLACK_DIVISOR
            } else {
                Duration::ZERO
            };
            sleep(inner.seams.rng.jitter(ROUND_PAUSE + added)).await;
        }
    }
}

/// Sends a request to the current server, once.
pub(super) async fn send_once(
    inner: &Inner,
    request: Request<Body>,
) -> Result<Response<Streamed>, Failure> {
    let (parts, body) = request.into_parts();
    let mut head = Head {
        method: parts.method,
        uri: parts.uri,
        headers: parts.headers,
    };
    let unsent = |error| Failure::Unsent(error, None);
    inner
        .authenticate(&mut head.headers)
        .await
        .map_err(unsent)?;
    let (server, _) = inner.server();
    server.reset_backoff();
    let request = head.with(body, server.authority()).map_err(unsent)?;
    let response = ask(inner, &server, request, HEAD_PATIENCE, false).await?;
    if let (Some(plugin), StatusCode::UNAUTHORIZED) = (&inner.plugin, response.status()) {
        plugin.reject();
    }
    Ok(response)
}

/// Sends a request to one server and waits for the head of its response. After the patience, others do not come to
/// this server any more; if it `gives_up`, neither does this request.
async fn ask(
    inner: &Inner,
    server: &Arc<Link>,
    request: Request<Body>,
    patience: Duration,
    gives_up: bool,
) -> Result<Response<Streamed>, Failure> {
    let attempt = Attempt::start(server.authority().as_str(), request.method());
    let mut waiting = Waiting {
        inner,
        server,
        since: Instant::now(),
        is_answered: false,
    };
    let place = match server.place().await {
        Ok(place) => place,
        Err(error) => return Err(Failure::Unsent(error, Some(request.into_body()))),
    };
    waiting.since = Instant::now();
    let response = place.send(request);
    tokio::pin!(response);
    let mut answer = timeout(patience, response.as_mut()).await;
    if answer.is_err() && !gives_up {
        inner.leave(server);
        answer = timeout(HEAD_TIMEOUT, response).await;
    }
    waiting.is_answered = answer.is_ok();
    let answer = answer
        .unwrap_or_else(|_| Err(Failure::Unknown("the server did not answer in time".into())));
    attempt.finish(&answer);
    answer.inspect(|response| inner.slack.observe(server.authority(), response.headers()))
}

/// A request that waits for its answer. If it is given up, by whomever, its server is left.
struct Waiting<'a> {
    inner: &'a Inner,
    server: &'a Arc<Link>,
    since: Instant,
    is_answered: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let waited = self.since.elapsed();
        if self.is_answered || waited < DOUBT {
            return;
        }
        self.inner.leave(self.server);
        let has_slack = !self.inner.slack.get().is_zero();
        if has_slack && waited >= REDIAL_AFTER && self.inner.ring().servers.len() == 1 {
            self.server.retire_connections();
        }
    }
}

/// Whether a server says that it cannot answer, which another one perhaps can: it has no way to its store, or what
/// it has is too old. One that has too much to do (429) is not helped by clients that go and ask the others.
fn is_unable<B>(response: &Response<B>) -> bool {
    match response.status() {
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => true,
        status => status.is_server_error() && response.headers().contains_key(RETRY_AFTER),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_that_cannot_answer_are_told_from_those_that_refuse() {
        let response = |status: u16, is_told: bool| {
            let mut response = Response::new(());
            *response.status_mut() = StatusCode::from_u16(status).unwrap();
            if is_told {
                response.headers_mut().insert(RETRY_AFTER, 1.into());
            }
            is_unable(&response)
        };
        let able = [(200, false), (409, false), (429, true), (500, false)];
        assert!(able.iter().all(|(status, told)| !response(*status, *told)));
        let unable = [(500, true), (503, false), (504, false)];
        assert!(unable.iter().all(|(status, told)| response(*status, *told)));
    }
}
