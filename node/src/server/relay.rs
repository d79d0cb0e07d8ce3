//! Passes an upgrade request to the runtime's streaming server and copies bytes in both directions.
//! Client and runtime negotiate SPDY or WebSocket between themselves.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING, UPGRADE};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use node_base::context::Context;
use seams::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::time::timeout;

use super::response::{HttpError, Response, Result, TEXT, full};
use super::slots::Slot;
use super::spawn;
use super::spdy_streams::{Frames, SpdyStreams};
use super::stream_limits::StreamPermit;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one direction may go on after the other has ended.
const LINGER: Duration = Duration::from_secs(30);
const MAX_ERROR_BYTES: usize = 64 << 10;
const BUFFER_BYTES: usize = 8 << 10;

type BoxError = Box<dyn Error + Send + Sync>;

/// Returns the runtime's response. After an upgrade, a task relays the connection.
pub(super) async fn connect(
    ctx: &Context,
    url: &str,
    mut request: Request<Incoming>,
    slot: Arc<Slot>,
    permit: StreamPermit,
    streams: SpdyStreams,
) -> Result<Response> {
    let client = hyper::upgrade::on(&mut request);
    let result = timeout(HANDSHAKE_TIMEOUT, handshake(ctx, url, request)).await;
    let result = result.unwrap_or_else(|expired| Err(expired.into()));
    let (response, runtime) = result.map_err(|error| {
        HttpError::internal(format!(
            "cannot connect to the runtime's streaming server: {error}"
        ))
    })?;
    if let Some(runtime) = runtime {
        // The runtime's choice: a request can offer both. A WebSocket has its ports from the start.
        let protocol = response.headers().get(UPGRADE);
        let is_websocket =
            protocol.is_some_and(|one| one.as_bytes().eq_ignore_ascii_case(b"websocket"));
        let streams = (!is_websocket).then_some(streams);
        let relay = async move {
            if let Ok(client) = client.await {
                relay(
                    TokioIo::new(client),
                    TokioIo::new(runtime),
                    streams.as_ref(),
                )
                .await;
            }
        };
        spawn(&ctx.tasks, "kubelet-api-stream", async move {
            let _permit = permit;
            tokio::select! {
                () = relay => {}
                () = slot.expired() => {}
            }
        });
    }
    Ok(response)
}

/// Returns the response for the client and, unless the runtime rejected the upgrade, its connection.
async fn handshake(
    ctx: &Context,
    url: &str,
    request: Request<Incoming>,
) -> std::result::Result<(Response, Option<Upgraded>), BoxError> {
    let url: Uri = url.parse()?;
    let (Some("http"), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return Err("its URL is not plain HTTP; turn off TLS streaming in the runtime".into());
    };
    let mut request = request.map(|_| Empty::<Bytes>::new());
    *request.uri_mut() = url.path_and_query().ok_or("no path")?.as_str().parse()?;
    let headers = request.headers_mut();
    for name in [AUTHORIZATION, CONTENT_LENGTH, TRANSFER_ENCODING] {
        headers.remove(name);
    }
    headers.insert(HOST, authority.as_str().parse()?);

    let address = format!("{}:{}", authority.host(), url.port_u16().unwrap_or(80));
    let stream = TokioIo::new(ctx.seams.net.connect(&address).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    // Dropping the sender at the end of the exchange ends the connection's driver.
    let exchange = async move { read_response(sender.send_request(request).await?).await };
    // Boxed, because the compiler cannot prove these futures `Send` inside another one.
    let (exchange, driver) = (exchange.boxed(), connection.with_upgrades().boxed());
    tokio::join!(exchange, driver).0
}

async fn read_response(
    mut theirs: http::Response<Incoming>,
) -> std::result::Result<(Response, Option<Upgraded>), BoxError> {
    let status = theirs.status();
    if status == StatusCode::SWITCHING_PROTOCOLS {
        let runtime = hyper::upgrade::on(&mut theirs).await?;
        let mut ours = Response::default();
        *ours.status_mut() = status;
        *ours.headers_mut() = theirs.into_parts().0.headers;
        return Ok((ours, Some(runtime)));
    }
    if !status.is_client_error() && !status.is_server_error() {
        return Err(format!("invalid upgrade response: status code {status}").into());
    }
    let (mut head, body) = theirs.into_parts();
    let body = Limited::new(body, MAX_ERROR_BYTES)
        .collect()
        .boxed()
        .await?;
    let mut ours = full(TEXT, body.to_bytes());
    *ours.status_mut() = status;
    // The others list the protocols that the runtime accepts.
    head.headers.remove(TRANSFER_ENCODING);
    ours.headers_mut().extend(head.headers);
    Ok((ours, None))
}

/// Copies until one side has closed and the other has had [`LINGER`] to finish.
async fn relay(client: impl Stream, runtime: impl Stream, streams: Option<&SpdyStreams>) {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_runtime, mut to_runtime) = split(runtime);
    let input = async {
        let _ = pass(
            &mut from_client,
            &mut to_runtime,
            streams,
            Frames::of_client(),
        )
        .await;
        let _ = to_runtime.shutdown().await;
        // Closing a socket with unread input resets it, which would discard the end of the output.
        let _ = copy(&mut from_client, &mut sink()).await;
    };
    let output = async {
        let _ = pass(
            &mut from_runtime,
            &mut to_client,
            streams,
            Frames::default(),
        )
        .await;
        let _ = to_client.shutdown().await;
    };
    tokio::pin!(input, output);
    let _ = tokio::select! {
        () = &mut input => timeout(LINGER, output).await,
        () = &mut output => timeout(LINGER, input).await,
    };
}

/// Copies one direction until it ends or `streams` rejects it.
async fn pass(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    streams: Option<&SpdyStreams>,
    mut frames: Frames,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let length @ 1.. = from.read(&mut buffer).await? {
        let bytes = &buffer[..length];
        if let Some(Err(error)) = streams.map(|all| all.inspect(&mut frames, bytes)) {
            tracing::warn!(%error, "closing a session");
            break;
        }
        to.write_all(bytes).await?;
        to.flush().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test]
    async fn the_output_arrives_whole_although_the_runtime_takes_no_more_input() {
        let (mut client, client_end) = duplex(16);
        let (mut runtime, runtime_end) = duplex(100_000);
        runtime.write_all(&[7; 100_000]).await.unwrap();
        drop(runtime);
        let exchange = async move {
            client.write_all(&[1; 1000]).await.unwrap();
            let mut output = Vec::new();
            client.read_to_end(&mut output).await.unwrap();
            output
        };
        let (output, ()) = tokio::join!(exchange, relay(client_end, runtime_end, None));
        assert_eq!(output.len(), 100_000);
    }
}
