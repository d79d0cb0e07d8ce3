//! The framing of a stream. Each block is compressed by itself, so a server sends the same bytes to every watcher.
//!
//! ```text
//! kind: u8 | revision: u64 | length: u32 | records in zlib format     (big-endian)
//! ```

use std::io::{Read, Write};

use flate2::Compression;
use flate2::bufread::ZlibDecoder;
use flate2::write::ZlibEncoder;

use crate::{DECODED_BYTES_MAX, Error};

const HEADER_BYTES: usize = 13;
/// Low, because a server sends no changes while it compresses a snapshot.
const LEVEL: Compression = Compression::new(3);

/// The type of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A part of the snapshot, or the changes of whole revisions up to the block's.
    Records = 1,
    /// All changes up to the revision were sent. The first bookmark ends the initial events.
    Bookmark = 2,
    /// The client must list again.
    Expired = 3,
}

/// A received block.
pub struct Block<'a> {
    /// Never [`Kind::Expired`], which is reported as an error.
    pub kind: Kind,
    /// After the initial events, the revision to resume from.
    pub revision: u64,
    payload: &'a [u8],
}

impl Block<'_> {
    /// Encodes a block. `records` holds the lines of [`crate::Record`], and is empty for the other kinds.
    pub fn encode(kind: Kind, revision: u64, records: &str) -> Vec<u8> {
        let mut payload = Vec::new();
        if kind == Kind::Records {
            let mut encoder = ZlibEncoder::new(&mut payload, LEVEL);
            // Writing to memory does not fail.
            let _ = encoder.write_all(records.as_bytes());
            let _ = encoder.finish();
        }
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        [
            &[kind as u8][..],
            &revision.to_be_bytes(),
            &length.to_be_bytes(),
            &payload,
        ]
        .concat()
    }

    pub(crate) fn records(&self) -> Result<String, Error> {
        let mut records = String::new();
        let mut decoder = ZlibDecoder::new(self.payload).take(DECODED_BYTES_MAX as u64);
        match decoder.read_to_string(&mut records) {
            Ok(1..DECODED_BYTES_MAX) => Ok(records),
            _ => Err(Error::Malformed),
        }
    }
}

/// Splits the bytes of one response into blocks.
#[derive(Default)]
pub struct Blocks {
    buffer: Vec<u8>,
    consumed: usize,
}

impl Blocks {
    /// Appends received bytes.
    pub fn add(&mut self, data: &[u8]) {
        self.buffer.extend_from_slice(data);
    }

    /// The next block, once it is complete.
    ///
    /// # Errors
    ///
    /// If the watch has expired, or the header is invalid.
    pub fn next_block(&mut self) -> Result<Option<Block<'_>>, Error> {
        let start = self.consumed + HEADER_BYTES;
        let header = self.buffer[self.consumed..].first_chunk::<HEADER_BYTES>();
        if let Some(&[kind, revision @ .., a, b, c, d]) = header {
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            let kind = match (kind, length) {
                (1, ..DECODED_BYTES_MAX) => Kind::Records,
                (2, 0) => Kind::Bookmark,
                (3, 0) => return Err(Error::Expired),
                _ => return Err(Error::Malformed),
            };
            if start + length <= self.buffer.len() {
                self.consumed = start + length;
                return Ok(Some(Block {
                    kind,
                    revision: u64::from_be_bytes(revision),
                    payload: &self.buffer[start..self.consumed],
                }));
            }
        }
        if self.consumed > 0 {
            // A new buffer, so that an idle watch does not keep the capacity of its largest block.
            self.buffer = self.buffer[self.consumed..].to_vec();
            self.consumed = 0;
        }
        Ok(None)
    }
}
