//! The parts of HTTP/2 that the clients of the API and of the store share.

use std::time::Duration;

use anyhow::Result;
use bytes::{Buf, BytesMut};
use h2::RecvStream;

/// How long connecting may take.
pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(2);
/// Windows large enough that flow control is never what is measured.
const STREAM_WINDOW_BYTES: u32 = 16 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// The settings of a connection.
pub(crate) fn builder() -> h2::client::Builder {
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .enable_push(false);
    builder
}

/// Hands over a body, chunk by chunk.
pub(crate) async fn drain(body: &mut RecvStream, mut see: impl FnMut(&[u8])) -> Result<()> {
    while let Some(chunk) = body.data().await {
        let chunk = chunk?;
        see(&chunk);
        body.flow_control().release_capacity(chunk.len())?;
    }
    Ok(())
}

/// Returns the first message in some bytes and the bytes after it, if it is complete.
pub(crate) type Split = fn(&[u8]) -> Option<(&[u8], &[u8])>;

/// The messages of a watch.
pub(crate) struct Messages {
    body: RecvStream,
    split: Split,
    rest: BytesMut,
}

impl Messages {
    pub(crate) fn new(body: RecvStream, split: Split) -> Self {
        let rest = BytesMut::new();
        Self { body, split, rest }
    }

    /// Waits for more and hands over every complete message. False at the end of the stream.
    pub(crate) async fn next(&mut self, see: impl FnMut(&[u8])) -> Result<bool> {
        let Some(chunk) = self.body.data().await else {
            return Ok(false);
        };
        let chunk = chunk?;
        self.body.flow_control().release_capacity(chunk.len())?;
        if self.rest.is_empty() {
            let used = split_all(&chunk, self.split, see);
            self.rest.extend_from_slice(&chunk[used..]);
        } else {
            self.rest.extend_from_slice(&chunk);
            let used = split_all(&self.rest, self.split, see);
            self.rest.advance(used);
        }
        Ok(true)
    }
}

/// Hands over the complete messages in `bytes`; returns how many bytes they take.
pub(crate) fn split_all(bytes: &[u8], split: Split, mut see: impl FnMut(&[u8])) -> usize {
    let mut rest = bytes;
    while let Some((message, after)) = split(rest) {
        see(message);
        rest = after;
    }
    bytes.len() - rest.len()
}
