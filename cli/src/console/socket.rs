//! Sends a streaming response over a WebSocket, which does not count against the six HTTP connections that all windows
//! of a browser share. The socket ends here, so its request has the same failover and errors as any other.
//!
//! A text message holds the status code, binary messages the body, and a close frame marks the body as complete.
//! Browsers buffer messages without limit, so the page acknowledges each binary message with an empty one.

use std::time::Duration;

use anyhow::Result;
use apiserver::streams::outbox::converse;
use apiserver::streams::websocket::{self, Kind, Writer};
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures::StreamExt;
use futures::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use seams::Tasks;
use tokio::sync::Semaphore;
use tokio::time::sleep;

const PROTOCOL: &str = "trireme.stream";
const UNACKNOWLEDGED_MAX: usize = 256;
/// For the page's close frame. Closing with unread acknowledgements would reset the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Completes the handshake before it awaits `response`, because a browser runs one handshake to a host at a time.
pub(super) fn accept(
    tasks: &Tasks,
    mut request: Request,
    response: BoxFuture<'static, Response>,
) -> Response {
    let (handshake, protocol) = websocket::accept(request.headers(), &[PROTOCOL]);
    if protocol.is_some() {
        let served = serve(hyper::upgrade::on(&mut request), response);
        tasks.spawn("stream", tasks.token().run_until_cancelled_owned(served));
    }
    handshake.map(|_| Body::empty())
}

/// Drops the response as soon as the page closes the socket.
async fn serve(upgrade: OnUpgrade, response: BoxFuture<'static, Response>) {
    let Ok(upgraded) = upgrade.await else { return };
    let (from, to) = tokio::io::split(TokioIo::new(upgraded));
    let (mut reader, writer, flushing) = websocket::open(from, to);
    let exchange = async move {
        let window = Semaphore::new(UNACKNOWLEDGED_MAX);
        let acknowledgements = async {
            while let Ok(Some(_)) = reader.next().await {
                window.add_permits(1);
            }
        };
        tokio::select! {
            // The page detects a failure by the missing close frame.
            _ = send(response, &writer, &window) => {}
            () = acknowledgements => {}
        }
    };
    converse(exchange, flushing).await;
}

async fn send(
    response: BoxFuture<'static, Response>,
    writer: &Writer,
    window: &Semaphore,
) -> Result<()> {
    let (head, body) = response.await.into_parts();
    let code = head.status.as_str().as_bytes();
    writer.send(Kind::Text, &[code]).await?;
    let mut chunks = body.into_data_stream();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        window.acquire().await?.forget();
        writer.send(Kind::Binary, &[&chunk[..]]).await?;
    }
    writer.close().await?;
    sleep(CLOSE_TIMEOUT).await;
    Ok(())
}
