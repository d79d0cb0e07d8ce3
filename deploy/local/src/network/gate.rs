//! Stalls connections during a partition: nothing is read or written, and nothing is reset, as when packets are lost.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use seams::BoxedStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;

/// Controls all connections to one address.
#[derive(Default)]
pub(super) struct Gate {
    is_closed: AtomicBool,
    changed: Notify,
}

/// A stream behind a gate.
pub(super) struct Gated {
    stream: BoxedStream,
    gate: Arc<Gate>,
    /// Reader and writer may be different tasks, so each has its own wait.
    reader: Option<BoxFuture<'static, ()>>,
    writer: Option<BoxFuture<'static, ()>>,
}

impl Gate {
    pub(super) fn set_closed(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(super) async fn opened(self: Arc<Self>) {
        loop {
            let changed = self.changed.notified();
            if !self.is_closed.load(Ordering::SeqCst) {
                return;
            }
            changed.await;
        }
    }

    fn poll_open(
        self: &Arc<Self>,
        wait: &mut Option<BoxFuture<'static, ()>>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if self.is_closed.load(Ordering::SeqCst) {
            let opened = wait.get_or_insert_with(|| Box::pin(self.clone().opened()));
            ready!(opened.as_mut().poll(cx));
        }
        *wait = None;
        Poll::Ready(())
    }
}

impl Gated {
    pub(super) fn new(stream: BoxedStream, gate: Arc<Gate>) -> Self {
        Self {
            stream,
            gate,
            reader: None,
            writer: None,
        }
    }

    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<Pin<&mut BoxedStream>> {
        ready!(self.gate.poll_open(&mut self.writer, cx));
        Poll::Ready(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for Gated {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.gate.poll_open(&mut this.reader, cx));
        Pin::new(&mut this.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Gated {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_writable(cx)).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_writable(cx)).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    /// Not gated: a library that closes a connection that timed out may wait for this without a deadline.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_closed_gate_stalls_both_directions_and_loses_nothing() {
        let (near, mut far) = duplex(64);
        let gate = Arc::new(Gate::default());
        let mut near = Gated::new(Box::new(near), gate.clone());
        gate.set_closed(true);
        far.write_u8(1).await.unwrap();
        assert!(near.write_u8(2).now_or_never().is_none());
        assert!(near.read_u8().now_or_never().is_none());
        let reader = tokio::spawn(async move { near.read_u8().await.map(|byte| (near, byte)) });
        tokio::task::yield_now().await;
        gate.set_closed(false);
        let (mut near, byte) = reader.await.unwrap().unwrap();
        near.write_u8(3).await.unwrap();
        assert_eq!((byte, far.read_u8().await.unwrap()), (1, 3));
    }
}
