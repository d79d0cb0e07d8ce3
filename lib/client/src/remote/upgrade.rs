//! Requests that switch protocols, such as exec over WebSocket. Each takes an HTTP/1.1 connection of its own.

use std::time::Duration;

use http::header::HOST;
use http::{HeaderMap, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use tokio::time::timeout;
use tower::BoxError;

use super::Remote;
use super::link::Link;

/// The API server first connects to the node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

impl Remote {
    /// Sends a GET with upgrade headers to the first server that accepts a connection. It is sent at most once,
    /// because it may start a command. After a 101 response, `hyper::upgrade::on` yields the connection.
    ///
    /// # Errors
    ///
    /// If no server is reachable, or the response does not come.
    pub async fn upgrade(
        &self,
        uri: Uri,
        mut headers: HeaderMap,
    ) -> Result<Response<Incoming>, BoxError> {
        let inner = &*self.inner;
        inner.authenticate(&mut headers).await?;
        let mut failures = 0;
        let (server, sender) = loop {
            let (server, servers) = inner.server();
            let connected =
                timeout(inner.timings.connect, self.connect_http1(&server, false)).await;
            match connected.unwrap_or_else(|_| Err("timed out connecting".into())) {
                Ok(sender) => break (server, sender),
                Err(error) if failures + 1 >= servers => return Err(error),
                Err(_) => inner.leave(&server),
            }
            failures += 1;
        };
        send(&server, sender, uri, headers).await
    }

    /// Like [`Self::upgrade`], to the server `https://HOST:PORT` only. The caller sets the deadline. If the request
    /// `is_deferrable`, a busy server serves other connections first.
    ///
    /// # Errors
    ///
    /// If the server is unreachable, or the response does not come.
    pub async fn upgrade_at(
        &self,
        server: &str,
        uri: Uri,
        mut headers: HeaderMap,
        is_deferrable: bool,
    ) -> Result<Response<Incoming>, BoxError> {
        self.inner.authenticate(&mut headers).await?;
        let server = self.inner.link(super::authority(server)?);
        let sender = self.connect_http1(&server, is_deferrable).await?;
        send(&server, sender, uri, headers).await
    }

    /// Changes when the client certificate or the CA bundle does. An upgraded connection keeps those it began with.
    pub fn certificate_generation(&self) -> usize {
        self.inner.tls.generation()
    }

    async fn connect_http1(
        &self,
        server: &Link,
        is_deferrable: bool,
    ) -> Result<http1::SendRequest<Body>, BoxError> {
        let stream = server.dial(b"http/1.1", is_deferrable).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let tasks = &self.inner.tasks;
        let connection = connection.with_upgrades();
        let driven = tasks.token().run_until_cancelled_owned(connection);
        tasks.spawn("upgrade", driven);
        Ok(sender)
    }
}

async fn send(
    server: &Link,
    mut sender: http1::SendRequest<Body>,
    uri: Uri,
    mut headers: HeaderMap,
) -> Result<Response<Incoming>, BoxError> {
    headers.insert(HOST, server.authority().as_str().try_into()?);
    let mut request = Request::new(Body::empty());
    (*request.uri_mut(), *request.headers_mut()) = (uri, headers);
    let response = timeout(RESPONSE_TIMEOUT, sender.send_request(request)).await;
    Ok(response.map_err(|_| "the server did not answer in time")??)
}
