//! An HTTP connection. No task drives it: its owner polls it, so a cancelled request closes its connection.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use http::header::CONTENT_LENGTH;
use http::{HeaderValue, Method, Request, Response};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::{TrySendError, http1};
use hyper_util::rt::TokioIo;
use seams::BoxedStream;
use tokio::task::coop::unconstrained;

use crate::body::Body;
use crate::head::HEAD_BYTES_MAX;
use crate::http2;
use crate::stream::LenientStream;

/// The fields of a response head. With more, colliding names could make a `HeaderMap` outgrow its capacity and panic.
const FIELDS_MAX: usize = 6000;

enum Sender {
    Http1 {
        sender: http1::SendRequest<Body>,
        is_new_request: Arc<AtomicBool>,
    },
    Http2(hyper::client::conn::http2::SendRequest<Body>),
}

/// A connection for one request at a time. As a future it transfers the bodies, and is ready from the moment that the
/// connection closes or is upgraded. Its errors appear in the response or its body.
pub struct Connection {
    sender: Sender,
    driver: Option<BoxFuture<'static, hyper::Result<()>>>,
}

impl Connection {
    /// Starts HTTP/1.1 on a stream.
    ///
    /// # Errors
    ///
    /// Those of hyper's handshake.
    pub async fn open(stream: BoxedStream) -> hyper::Result<Self> {
        let is_new_request = Arc::new(AtomicBool::new(false));
        let stream = TokioIo::new(LenientStream::new(stream, is_new_request.clone()));
        let mut builder = http1::Builder::new();
        builder
            .title_case_headers(true)
            .max_headers(FIELDS_MAX)
            .max_buf_size(HEAD_BYTES_MAX);
        let (sender, driver) = builder.handshake::<_, Body>(stream).await?;
        Ok(Self {
            sender: Sender::Http1 {
                sender,
                is_new_request,
            },
            driver: Some(Box::pin(driver.with_upgrades())),
        })
    }

    /// Starts HTTP/2 on a TLS stream. It is not kept for a second request, since nothing would answer pings in between.
    ///
    /// # Errors
    ///
    /// Those of hyper's handshake.
    pub async fn open_http2(stream: BoxedStream) -> hyper::Result<Self> {
        let (sender, driver) = Box::pin(http2::handshake(stream)).await?;
        Ok(Self {
            sender: Sender::Http2(sender),
            driver: Some(driver),
        })
    }

    /// Sends a request and waits for the head of the response. The caller sets the deadline.
    ///
    /// # Errors
    ///
    /// If the connection ends or the head is malformed. The error holds the request if nothing of it was written.
    #[allow(clippy::result_large_err, reason = "the error returns the request")]
    pub async fn send(
        &mut self,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Body>>> {
        // Some servers answer 411 without it.
        if [Method::POST, Method::PUT, Method::PATCH].contains(request.method())
            && request.body().is_end_stream()
        {
            let zero = HeaderValue::from_static("0");
            request.headers_mut().insert(CONTENT_LENGTH, zero);
        }
        let response = pin!(match &mut self.sender {
            Sender::Http1 {
                sender,
                is_new_request,
            } => {
                is_new_request.store(true, Ordering::Relaxed);
                Either::Left(sender.try_send_request(request))
            }
            Sender::Http2(sender) => {
                http2::set_authority(&mut request);
                Either::Right(sender.try_send_request(request))
            }
        });
        match select(response, self).await {
            Either::Left((response, _)) => response,
            Either::Right(((), response)) => response.await,
        }
    }

    /// Whether the last request and its response are complete, and the connection may be kept.
    pub fn is_idle(&self) -> bool {
        self.driver.is_some()
            && matches!(&self.sender, Sender::Http1 { sender, .. } if sender.is_ready())
    }

    /// Reads what arrived while the connection was idle, and returns whether it can take a request.
    pub fn is_reusable(&mut self) -> bool {
        unconstrained(&mut *self).now_or_never().is_none() && self.is_idle()
    }
}

impl Future for Connection {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(driver) = &mut self.driver {
            _ = ready!(driver.as_mut().poll(cx));
        }
        self.driver = None;
        Poll::Ready(())
    }
}
