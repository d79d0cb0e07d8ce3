//! Copies bytes between a stream and its target, and passes half-closes on.
//!
//! Unlike `copy_bidirectional`, it delivers all that a target has sent even if the target no longer reads.

use std::future::poll_fn;
use std::io;
use std::pin::pin;

use bytes::Bytes;
use futures::future::{Either, select};
use h2::{RecvStream, SendStream};
use seams::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};

use crate::stream::poll_send;
use crate::wire::error_headers;

/// One HTTP/2 frame.
const BUFFER_BYTES: usize = 16 << 10;

/// Returns when both directions have ended, or the stream is reset.
pub(crate) async fn splice(mut send: SendStream<Bytes>, receive: RecvStream, target: BoxedStream) {
    let (reader, writer) = split(target);
    let mut upload = pin!(upload(receive, writer));
    let is_half_open = match select(upload.as_mut(), pin!(download(reader, &mut send))).await {
        Either::Left((_, download)) => {
            _ = download.await;
            false
        }
        Either::Right((downloaded, _)) => downloaded.is_ok(),
    };
    if is_half_open {
        select(upload, poll_fn(|cx| send.poll_reset(cx))).await;
    }
}

async fn upload(mut receive: RecvStream, mut target: WriteHalf<BoxedStream>) -> io::Result<()> {
    while let Some(data) = receive.data().await {
        let data = data.map_err(io::Error::other)?;
        target.write_all(&data).await?;
        let released = receive.flow_control().release_capacity(data.len());
        released.map_err(io::Error::other)?;
    }
    target.shutdown().await
}

async fn download(
    mut target: ReadHalf<BoxedStream>,
    send: &mut SendStream<Bytes>,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = tokio::select! {
            biased;
            read = target.read(&mut buffer) => read,
            _ = poll_fn(|cx| send.poll_reset(cx)) => return Err(io::ErrorKind::ConnectionReset.into()),
        };
        // Trailers follow the queued data, which a reset would discard.
        let length = read.inspect_err(|error| _ = send.send_trailers(error_headers(error)))?;
        if length == 0 {
            return send.send_data(Bytes::new(), true).map_err(io::Error::other);
        }
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let sent = poll_fn(|cx| poll_send(send, cx, rest)).await?;
            rest = &rest[sent..];
        }
    }
}
