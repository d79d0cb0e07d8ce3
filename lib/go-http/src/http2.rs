//! HTTP/2 without background tasks: the futures that hyper would spawn are polled with the connection.

use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::future::{BoxFuture, join};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::header::HOST;
use http::{Request, Uri};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use seams::BoxedStream;

use crate::body::Body;
use crate::head::HEAD_BYTES_MAX;

/// hyper queues one future for the connection, and up to two for its one request.
#[derive(Clone)]
struct Executor(UnboundedSender<BoxFuture<'static, ()>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        _ = self.0.unbounded_send(future.boxed());
    }
}

/// The sender, and the future that drives the connection.
pub(crate) async fn handshake(
    stream: BoxedStream,
) -> hyper::Result<(SendRequest<Body>, BoxFuture<'static, hyper::Result<()>>)> {
    let (executor, mut queued) = unbounded();
    let mut builder = Builder::new(Executor(executor));
    builder.max_header_list_size(HEAD_BYTES_MAX as u32);
    let (sender, connection) = builder.handshake::<_, Body>(TokioIo::new(stream)).await?;
    let spawned = async move {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(future) = queued.next() => running.push(future),
                Some(()) = running.next() => {}
                else => break,
            }
        }
    };
    let driver = join(connection, spawned).map(|(result, ())| result);
    Ok((sender, driver.boxed()))
}

/// Moves a valid `Host` header into the URI, from which hyper takes `:scheme` and `:authority`.
pub(crate) fn set_authority(request: &mut Request<Body>) {
    if let Some(uri) = absolute_uri(request) {
        *request.uri_mut() = uri;
        request.headers_mut().remove(HOST);
    }
}

fn absolute_uri(request: &Request<Body>) -> Option<Uri> {
    Uri::builder()
        .scheme("https")
        .authority(request.headers().get(HOST)?.as_bytes())
        .path_and_query(request.uri().path_and_query()?.clone())
        .build()
        .ok()
}
