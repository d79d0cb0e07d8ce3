//! Length-prefixed messages with keep-alives, which are empty frames.
//!
//! Deadlines apply to progress, not to whole messages, so a slow link stays open. Buffers are not reused, since one
//! response may have 256 MiB.

use std::io;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use futures::{FutureExt, Stream, StreamExt, stream};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use crate::codec::copying;
use crate::consensus::transport::frames::encode;
use crate::consensus::transport::peers::{PING_INTERVAL, PING_TIMEOUT};

/// A dead peer is detected as soon as on a gRPC channel.
pub(super) const SILENCE_MAX: Duration = PING_INTERVAL.saturating_add(PING_TIMEOUT);
/// A socket becomes writable only after a third of its buffer has drained.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Messages that are ready share one write, up to this size.
const COALESCED_BYTES: usize = 64 << 10;
/// A length prefix alone allocates no more.
const RESERVED_BYTES_MAX: usize = 8 << 20;

/// Writes messages, none of which may be empty, until they end or fail.
pub(super) async fn send<M: Message>(
    mut writer: impl AsyncWrite + Unpin,
    messages: impl Stream<Item = io::Result<M>> + Unpin,
) -> io::Result<()> {
    let mut messages = messages.fuse();
    loop {
        let mut buffer = BytesMut::new();
        match timeout(PING_INTERVAL, messages.next()).await {
            Ok(Some(message)) => append(&message?, &mut buffer)?,
            Ok(None) => return Ok(()),
            Err(_) => buffer.put_u32(0),
        }
        while buffer.len() < COALESCED_BYTES
            && let Some(message) = messages.next().now_or_never().flatten()
        {
            append(&message?, &mut buffer)?;
        }
        while !buffer.is_empty() {
            if timeout(WRITE_TIMEOUT, writer.write_buf(&mut buffer)).await?? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        timeout(WRITE_TIMEOUT, writer.flush()).await??;
    }
}

fn append(message: &impl Message, buffer: &mut BytesMut) -> io::Result<()> {
    copying(message.encoded_len(), || encode(message, buffer))
}

/// Reads messages of at most `most` bytes. The stream ends with an error, also if the peer closes the connection.
pub(super) fn receive<M: Message + Default>(
    reader: impl AsyncRead + Unpin,
    most: usize,
    silence: Duration,
) -> impl Stream<Item = io::Result<M>> {
    stream::try_unfold(BufReader::new(reader), move |mut reader| async move {
        let mut length = 0;
        while length == 0 {
            length = timeout(silence, reader.read_u32()).await?? as usize;
        }
        if length > most {
            let text = format!("a message of {length} bytes: the limit is {most}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let mut buffer = BytesMut::with_capacity(length.min(RESERVED_BYTES_MAX)).limit(length);
        while buffer.has_remaining_mut() {
            if timeout(silence, reader.read_buf(&mut buffer)).await?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let message = copying(length, || M::decode(buffer.into_inner().freeze()))?;
        Ok(Some((message, reader)))
    })
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{InvalidData, TimedOut, UnexpectedEof};

    use futures::TryStreamExt;
    use tokio::io::duplex;
    use tokio::time::sleep;

    use super::*;

    async fn failure(reader: impl AsyncRead + Unpin) -> io::ErrorKind {
        let read: io::Result<Vec<String>> = receive(reader, 10, SILENCE_MAX).try_collect().await;
        read.unwrap_err().kind()
    }

    #[tokio::test(start_paused = true)]
    async fn messages_of_any_size_arrive_after_any_pause() {
        let (near, far) = duplex(5000);
        let sent = [1, RESERVED_BYTES_MAX + 1, 9].map(|bytes| "x".repeat(bytes));
        let messages =
            stream::iter(sent.clone()).then(|text| sleep(SILENCE_MAX * 3).map(|()| Ok(text)));
        let read = receive(far, usize::MAX, SILENCE_MAX)
            .take(3)
            .try_collect::<Vec<String>>();
        let ((), read) = tokio::try_join!(send(near, messages.boxed()), read).unwrap();
        assert!(read == sent);
    }

    #[tokio::test(start_paused = true)]
    async fn bad_frames_and_dead_peers_are_errors() {
        assert_eq!(failure(&b"\0\0\0\x0b"[..]).await, InvalidData);
        assert_eq!(failure(&b"\0\0\0\x01\xff"[..]).await, InvalidData);
        assert_eq!(failure(&b"\0\0\0\x03\x0a"[..]).await, UnexpectedEof);
        let (mut near, _far) = duplex(1);
        assert_eq!(failure(&mut near).await, TimedOut);
        let unread = send::<String>(near, stream::pending()).await;
        assert_eq!(unread.unwrap_err().kind(), TimedOut);
    }
}
