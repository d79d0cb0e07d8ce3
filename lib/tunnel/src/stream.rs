//! An HTTP/2 stream that behaves like a TCP socket.
//!
//! hyper's upgraded streams do not serve here: they report a reset as a clean end, and need a task each.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;

use crate::wire::{LINGER, error_text};

/// The client's end of one connection.
pub(crate) struct TunnelStream {
    /// Taken on drop.
    halves: Option<Halves>,
    unread: Bytes,
    closing: mpsc::Sender<Halves>,
}

pub(crate) struct Halves {
    send: SendStream<Bytes>,
    receive: RecvStream,
    _permit: OwnedSemaphorePermit,
}

impl Halves {
    /// Closes as TCP does: written bytes are still delivered, and incoming data causes a reset. Dropping the halves at
    /// once would discard what h2 has queued.
    pub(crate) async fn linger(mut self) {
        self.finish();
        _ = timeout(LINGER, self.receive.data()).await;
    }

    fn finish(&mut self) {
        // It fails only if this direction is closed already.
        _ = self.send.send_data(Bytes::new(), true);
    }

    /// The next bytes, or `None` at a clean end.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        if let Some(data) = ready!(self.receive.poll_data(cx)) {
            let data = data.map_err(reset)?;
            let window = self.receive.flow_control();
            window.release_capacity(data.len()).map_err(reset)?;
            return Poll::Ready(Ok(Some(data)));
        }
        Poll::Ready(
            match ready!(self.receive.poll_trailers(cx)).map_err(reset)? {
                Some(trailers) => Err(reset(error_text(&trailers))),
                None => Ok(None),
            },
        )
    }
}

impl TunnelStream {
    pub(crate) fn new(
        send: SendStream<Bytes>,
        receive: RecvStream,
        permit: OwnedSemaphorePermit,
        closing: mpsc::Sender<Halves>,
    ) -> Self {
        Self {
            halves: Some(Halves {
                send,
                receive,
                _permit: permit,
            }),
            unread: Bytes::new(),
            closing,
        }
    }

    fn halves(&mut self) -> io::Result<&mut Halves> {
        self.halves
            .as_mut()
            .ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl Drop for TunnelStream {
    fn drop(&mut self) {
        if let Some(halves) = self.halves.take() {
            // The queue holds all streams, so this fails only after the tunnel has closed.
            _ = self.closing.try_send(halves);
        }
    }
}

impl AsyncRead for TunnelStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.halves()?.poll_data(cx))? {
                Some(data) => self.unread = data,
                None => return Poll::Ready(Ok(())),
            }
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TunnelStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        poll_send(&mut self.halves()?.send, cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.halves().map(Halves::finish))
    }
}

/// Queues as many bytes as the stream's window allows, and returns their number.
pub(crate) fn poll_send(
    send: &mut SendStream<Bytes>,
    cx: &mut Context<'_>,
    bytes: &[u8],
) -> Poll<io::Result<usize>> {
    if bytes.is_empty() {
        return Poll::Ready(Ok(0));
    }
    send.reserve_capacity(bytes.len());
    while send.capacity() == 0 {
        let granted = ready!(send.poll_capacity(cx)).ok_or(io::ErrorKind::BrokenPipe)?;
        granted.map_err(reset)?;
    }
    let length = send.capacity().min(bytes.len());
    let sent = send.send_data(Bytes::copy_from_slice(&bytes[..length]), false);
    Poll::Ready(sent.map(|()| length).map_err(reset))
}

/// Never `UnexpectedEof`, which some readers take for a clean end.
fn reset(cause: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, format!("tunnel: {cause}"))
}
