//! An HTTP/1.1 connection for requests whose responses are read into memory.
//!
//! No task drives it. The caller polls it, so a cancelled request closes its connection.

use std::pin::pin;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Either, select};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use seams::net::BoxedStream;

/// Why a request got no complete response.
pub(super) enum Failure {
    /// Nothing was written, so another connection may be tried.
    NotSent(String),
    /// The server may have seen the request.
    Broken(String),
}

impl Failure {
    pub(super) fn message(self) -> String {
        let (Self::NotSent(message) | Self::Broken(message)) = self;
        message
    }
}

pub(super) struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    driver: Box<http1::Connection<TokioIo<BoxedStream>, Full<Bytes>>>,
}

impl Connection {
    pub(super) async fn open(stream: BoxedStream) -> Result<Self, String> {
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(|error| error.to_string())?;
        let driver = Box::new(driver);
        Ok(Self { sender, driver })
    }

    /// Reads what arrived while the connection was idle, and returns whether it is still open.
    pub(super) fn is_ready(&mut self) -> bool {
        (&mut self.driver).now_or_never().is_none() && self.sender.is_ready()
    }

    /// Sends a request and reads a response of at most `limit` bytes. Returns the connection too,
    /// unless it has ended. The caller sets the deadline.
    pub(super) async fn send(
        self,
        request: Request<Full<Bytes>>,
        limit: usize,
    ) -> Result<(Response<Bytes>, Option<Self>), Failure> {
        let Self { mut sender, driver } = self;
        let sent = sender.try_send_request(request);
        let exchange = pin!(async move {
            let response = sent.await.map_err(|mut error| match error.take_message() {
                Some(_) => Failure::NotSent(error.into_error().to_string()),
                None => Failure::Broken(error.into_error().to_string()),
            })?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, limit).collect().await;
            let body = body.map_err(|error| Failure::Broken(error.to_string()))?;
            Ok::<_, Failure>(Response::from_parts(head, body.to_bytes()))
        });
        match select(exchange, driver).await {
            Either::Left((response, driver)) => Ok((response?, Some(Self { sender, driver }))),
            // The connection has ended; what it delivered is still to be read.
            Either::Right((_, exchange)) => Ok((exchange.await?, None)),
        }
    }
}
