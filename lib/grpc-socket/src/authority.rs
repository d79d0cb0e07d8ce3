//! Replaces `:authority` with `localhost` in the bytes that an HTTP/2 client sends.
//!
//! Go clients often send the socket's path there, and h2 resets such a stream before a service sees
//! it. HPACK is stateful, so every header block is decoded, and passed on as plain literals.

use std::io::{self, ErrorKind};

use bytes::{Buf, BufMut, BytesMut};
use loona_hpack::encoder::encode_integer;
use tokio::io::AsyncRead;
use tokio_util::codec::{Decoder, FramedRead};
use tokio_util::io::StreamReader;

/// The protocol's default. It also bounds a header block, so that the result fits one frame.
pub(super) const MAX_FRAME_BYTES: usize = 16 << 10;
/// The protocol's default size of the HPACK table.
const MAX_TABLE_BYTES: usize = 4096;
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;

// Frame types.
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
// Flags.
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// HPACK: a field with a literal name that is not added to the table.
const LITERAL_FIELD: u8 = 0;

/// Wraps the read half of a server's connection. Malformed frames fail the read.
pub(super) fn rewrite<R: AsyncRead>(reader: R) -> StreamReader<FramedRead<R, Rewriter>, BytesMut> {
    let mut hpack = loona_hpack::Decoder::new();
    hpack.set_max_allowed_table_size(MAX_TABLE_BYTES);
    let rewriter = Rewriter {
        hpack,
        has_seen_preface: false,
        incomplete: None,
    };
    StreamReader::new(FramedRead::new(reader, rewriter))
}

/// The state of one connection.
pub(super) struct Rewriter {
    hpack: loona_hpack::Decoder<'static>,
    has_seen_preface: bool,
    incomplete: Option<HeaderBlock>,
}

struct HeaderBlock {
    stream: u32,
    flags: u8,
    encoded: Vec<u8>,
}

impl Decoder for Rewriter {
    type Item = BytesMut;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        if !self.has_seen_preface {
            self.has_seen_preface = input.len() >= PREFACE_BYTES;
            return Ok(self.has_seen_preface.then(|| input.split_to(PREFACE_BYTES)));
        }
        while let Some(frame) = next_frame(input)? {
            let (mut header, payload) = frame.split_at(FRAME_HEADER_BYTES);
            header.advance(3);
            let (kind, flags, stream) = (header.get_u8(), header.get_u8(), header.get_u32());
            let block = match (kind, self.incomplete.take()) {
                (HEADERS, None) => HeaderBlock {
                    stream,
                    flags,
                    encoded: fragment(flags, payload)
                        .ok_or_else(|| invalid("a HEADERS frame is too short"))?
                        .to_vec(),
                },
                (CONTINUATION, Some(mut block)) if block.stream == stream => {
                    block.encoded.extend_from_slice(payload);
                    check_size(block.encoded.len())?;
                    block
                }
                (_, Some(_)) => return Err(invalid("a header block is interrupted")),
                (_, None) => return Ok(Some(frame)),
            };
            if flags & END_HEADERS != 0 {
                return self.rewritten(&block).map(Some);
            }
            self.incomplete = Some(block);
        }
        Ok(None)
    }
}

impl Rewriter {
    /// One HEADERS frame with the whole block.
    fn rewritten(&mut self, block: &HeaderBlock) -> io::Result<BytesMut> {
        let mut fields = Vec::new();
        let decoded = self.hpack.decode_with_cb(&block.encoded, |name, value| {
            // A short block can repeat a long entry of the table many times.
            if fields.len() > MAX_FRAME_BYTES {
                return;
            }
            let value: &[u8] = match &*name {
                b":authority" => b"localhost",
                _ => &value,
            };
            fields.push(LITERAL_FIELD);
            for text in [&*name, value] {
                fields.extend(encode_integer(text.len(), 7));
                fields.extend_from_slice(text);
            }
        });
        decoded.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        check_size(fields.len())?;
        let flags = (block.flags & END_STREAM) | END_HEADERS;
        Ok(frame(HEADERS, flags, block.stream, &fields))
    }
}

fn next_frame(input: &mut BytesMut) -> io::Result<Option<BytesMut>> {
    let Some(mut header) = input.get(..FRAME_HEADER_BYTES) else {
        return Ok(None);
    };
    let length = header.get_uint(3) as usize;
    check_size(length)?;
    let end = FRAME_HEADER_BYTES + length;
    Ok((input.len() >= end).then(|| input.split_to(end)))
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> BytesMut {
    let mut frame = BytesMut::with_capacity(FRAME_HEADER_BYTES + payload.len());
    frame.put_uint(payload.len() as u64, 3);
    frame.put_slice(&[kind, flags]);
    frame.put_u32(stream);
    frame.put_slice(payload);
    frame
}

/// The payload of a HEADERS frame without padding and priority.
fn fragment(flags: u8, mut payload: &[u8]) -> Option<&[u8]> {
    if flags & PADDED != 0 {
        let (padding, rest) = payload.split_first()?;
        payload = &rest[..rest.len().checked_sub(usize::from(*padding))?];
    }
    if flags & PRIORITY != 0 {
        payload = payload.get(PRIORITY_BYTES..)?;
    }
    Some(payload)
}

fn check_size(bytes: usize) -> io::Result<()> {
    if bytes > MAX_FRAME_BYTES {
        return Err(invalid("a frame or header block is too large"));
    }
    Ok(())
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message)
}
