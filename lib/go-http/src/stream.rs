//! The stream that hyper reads responses from. It rewrites their heads, holds back a response that precedes the request,
//! and treats the end of a TLS connection without `close_notify` as a clean end.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::StatusCode;
use seams::BoxedStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::head::Head;

pub(crate) struct LenientStream {
    inner: BoxedStream,
    /// Set by the sender: the next write begins a request.
    is_new_request: Arc<AtomicBool>,
    phase: Phase,
    rewritten: Bytes,
}

enum Phase {
    /// Nothing was written yet. A server such as `nc -l` responds at once, which hyper would reject.
    Unused,
    Head(Head),
    /// Also while the connection is idle.
    Body,
    Upgraded,
}

impl LenientStream {
    pub(crate) fn new(inner: BoxedStream, is_new_request: Arc<AtomicBool>) -> Self {
        Self {
            inner,
            is_new_request,
            phase: Phase::Unused,
            rewritten: Bytes::new(),
        }
    }

    fn before_write(&mut self, cx: &Context<'_>) {
        if self.is_new_request.swap(false, Ordering::Relaxed) {
            if matches!(self.phase, Phase::Unused) {
                // The same task reads, and has not registered with the socket.
                cx.waker().wake_by_ref();
            }
            self.phase = Phase::Head(Head::default());
        }
    }
}

impl AsyncRead for LenientStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.rewritten.is_empty() {
            let inner = Pin::new(&mut this.inner);
            let head = match &mut this.phase {
                Phase::Unused => return Poll::Pending,
                Phase::Head(head) => head,
                Phase::Body => return inner.poll_read(cx, buffer).map(allow_abrupt_end),
                Phase::Upgraded => return inner.poll_read(cx, buffer),
            };
            let start = buffer.filled().len();
            allow_abrupt_end(ready!(inner.poll_read(cx, buffer)))?;
            let input = &buffer.filled()[start..];
            if input.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let mut out = Vec::with_capacity(input.len());
            let status = head.push(input, &mut out);
            buffer.set_filled(start);
            match status.map_err(io::Error::other)? {
                Some(StatusCode::SWITCHING_PROTOCOLS) => this.phase = Phase::Upgraded,
                Some(_) => this.phase = Phase::Body,
                None => {}
            }
            this.rewritten = out.into();
        }
        let length = this.rewritten.len().min(buffer.remaining());
        buffer.put_slice(&this.rewritten.split_to(length));
        Poll::Ready(Ok(()))
    }
}

/// HTTP still detects a truncated body that has a length or chunks.
fn allow_abrupt_end(read: io::Result<()>) -> io::Result<()> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
        read => read,
    }
}

impl AsyncWrite for LenientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx);
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx);
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
