//! Many frames in one write, as `TCP_CORK` does it, but before TLS and without system calls.
//!
//! h2 writes and flushes each frame of more than 256 bytes by itself, and every write wakes the other side. Here all
//! that a connection has to say leaves together, as soon as it has nothing more to do: nothing waits for a timer.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop::unconstrained;

use crate::{Stream, lock};

/// What a client of HTTP/2 says first (RFC 9113, 3.4).
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// So much is held back at most.
const HELD_BYTES_MAX: usize = 128 << 10;
/// A write that is larger than HTTP/2's usual frames is not worth a copy.
const LARGE_BYTES: usize = 20 << 10;

/// Runs `serve` on a stream whose writes leave whenever it waits. Nothing is held back unless the client speaks
/// HTTP/2: HTTP/1.1 writes in one piece anyway, and after an upgrade its stream outlives `serve`.
///
/// # Errors
///
/// If what was held back cannot be written; `serve` is dropped then.
pub async fn corked<S: Stream, F: Future>(
    stream: S,
    serve: impl FnOnce(Corked<S>) -> F,
) -> io::Result<F::Output> {
    let shared = Arc::new(Mutex::new(Shared {
        stream,
        held: Vec::new(),
        written: 0,
        is_http2: None,
    }));
    let mut served = pin!(serve(Corked(shared.clone())));
    poll_fn(|cx| {
        let polled = served.as_mut().poll(cx);
        let mut shared = lock(&shared);
        if !shared.is_corked() {
            return polled.map(Ok);
        }
        // Also when a busy connection has used up its turn.
        let flushed = pin!(unconstrained(poll_fn(|cx| shared.poll_flush(cx)))).poll(cx);
        match (polled, flushed) {
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
            (polled, _) => polled.map(Ok),
        }
    })
    .await
}

/// The stream of [`corked`]. Only its shutdown waits until everything is written, a flush does not.
pub struct Corked<S>(Arc<Mutex<Shared<S>>>);

struct Shared<S> {
    stream: S,
    held: Vec<u8>,
    /// How much of what is held has been written.
    written: usize,
    /// As the first bytes of the client have shown.
    is_http2: Option<bool>,
}

impl<S: Stream> Shared<S> {
    /// Notes bytes that pass in either direction: the client is the first to speak.
    fn pass(&mut self, bytes: &[u8]) {
        self.is_http2
            .get_or_insert_with(|| bytes.starts_with(PREFACE));
    }

    fn is_corked(&self) -> bool {
        self.is_http2 == Some(true)
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.pass(parts.first().map_or(&[], |first| first));
        let bytes = parts.iter().map(|part| part.len()).sum();
        if !self.is_corked() || bytes > LARGE_BYTES {
            ready!(self.poll_held(cx))?;
            return Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        }
        if self.held.len() + bytes > HELD_BYTES_MAX {
            ready!(self.poll_held(cx))?;
        }
        // Where there is much, more will come: it is not moved again and again.
        self.held
            .reserve(match self.held.len() + bytes > LARGE_BYTES {
                true => HELD_BYTES_MAX - self.held.len(),
                false => bytes,
            });
        parts
            .iter()
            .for_each(|part| self.held.extend_from_slice(part));
        Poll::Ready(Ok(bytes))
    }

    fn poll_held(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.held.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.held[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.written += bytes,
            }
        }
        self.held.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_held(cx))?;
        // Thousands of quiet connections keep no room.
        self.held = Vec::new();
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<S: Stream> AsyncRead for Corked<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut shared = lock(&self.0);
        ready!(Pin::new(&mut shared.stream).poll_read(cx, into))?;
        shared.pass(into.filled());
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncWrite for Corked<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        lock(&self.0).poll_write(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = lock(&self.0);
        match shared.is_corked() {
            true => Poll::Ready(Ok(())),
            false => shared.poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = lock(&self.0);
        ready!(shared.poll_held(cx))?;
        Pin::new(&mut shared.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    fn arrived(client: &mut DuplexStream) -> Vec<u8> {
        let mut bytes = Vec::new();
        let _ = client.read_buf(&mut bytes).now_or_never();
        bytes
    }

    #[tokio::test]
    async fn frames_leave_together_when_the_connection_waits() {
        for (greeting, at_once, later) in [(PREFACE, "", "ab"), (b"GET / HTTP/1.1", "ab", "")] {
            let (server, mut client) = duplex(64);
            client.write_all(greeting).await.unwrap();
            let served = corked(server, async |mut stream| {
                stream.read_buf(&mut Vec::new()).await.unwrap();
                for frame in [b"a", b"b"] {
                    stream.write_all(frame).await.unwrap();
                    stream.flush().await.unwrap();
                }
                assert_eq!(arrived(&mut client), at_once.as_bytes());
                pending::<()>().await;
            });
            assert!(served.now_or_never().is_none());
            assert_eq!(arrived(&mut client), later.as_bytes());
        }
    }

    #[tokio::test]
    async fn a_slow_reader_gets_everything_in_order() {
        let sizes = [1, LARGE_BYTES + 1, 9].into_iter().chain([LARGE_BYTES; 20]);
        let frames = sizes.zip(0..).map(|(size, byte)| vec![byte; size]);
        let frames: Vec<Vec<u8>> = [PREFACE.to_vec()].into_iter().chain(frames).collect();
        let (ours, mut theirs) = duplex(1000);
        let written = corked(ours, async |mut stream| {
            for frame in &frames {
                stream.write_all(frame).await.unwrap();
                assert!(lock(&stream.0).held.len() <= HELD_BYTES_MAX);
            }
            stream.shutdown().await.unwrap();
        });
        let mut read = Vec::new();
        tokio::try_join!(written, theirs.read_to_end(&mut read)).unwrap();
        assert!(read == frames.concat());
    }

    #[tokio::test]
    async fn what_cannot_be_written_ends_the_connection() {
        let (ours, _) = duplex(64);
        let served = corked(ours, async |mut stream| {
            stream.write_all(PREFACE).await.unwrap();
            pending::<()>().await;
        });
        assert_eq!(served.await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
