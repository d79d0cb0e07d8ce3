//! A segment: consecutive whole revisions, with their timestamps, leases, users and the master's keys.
//!
//! ```text
//! segment = header message           the message (see `cipher`) authenticates the timeline's name and the header
//! header  = "TRIRSEGM" format:u32 number first last run-number run-first hash time crc32c:u32
//! ```
//!
//! The header's fields are 64-bit and little-endian. The plaintext is a deflated protobuf [`Body`], to which
//! fields are only added. This is format 1.

use std::io::{Read, Write};

use bytes::{Buf, BufMut, Bytes};
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use prost::Message;
use raft_store::backup::Lease;
use raft_store::pb::mvccpb::Event;

use super::cipher::Cipher;
use super::{ArchiveError, Result};

const MAGIC: &[u8; 8] = b"TRIRSEGM";
const FORMAT: u32 = 1;
pub(super) const HEADER_BYTES: usize = 72;
/// The largest segment that is read. Segments are cut at a few megabytes, but never inside a revision.
pub(super) const BYTES_MAX: usize = 1 << 30;
/// Every segment whose number is a multiple of this repeats the keys, so the newest are near the archive's end.
pub(super) const KEYS_PERIOD: u64 = 32;

/// The part that is readable without the secret. Anyone can forge it, unless it comes from [`decode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) number: u64,
    /// The first revision. A segment that starts a run is empty: its `first` is `last + 1`.
    pub(super) first: i64,
    pub(super) last: i64,
    /// The segment that started this run. A run is a sequence of segments without a gap in its revisions.
    pub(super) run_number: u64,
    /// The first revision of the run.
    pub(super) run_first: i64,
    /// The store's chained hash at `last`; 0 if it is unknown.
    pub(super) hash: u64,
    /// The timestamp of `last`, in microseconds since 1970.
    pub(super) time_micros: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Body {
    /// Ascending by revision. A deletion carries its key and revision.
    #[prost(message, repeated, tag = "1")]
    pub(super) events: Vec<Event>,
    /// Ascending; the last one is at the segment's last revision.
    #[prost(message, repeated, tag = "2")]
    pub(super) marks: Vec<Mark>,
    /// The leases that the events name.
    #[prost(message, repeated, tag = "3")]
    pub(super) leases: Vec<Lease>,
    /// Ascending; present when the keys or the writer changed, and see [`KEYS_PERIOD`].
    #[prost(message, repeated, tag = "4")]
    pub(super) keys: Vec<Keys>,
    /// The store's chained hash before each revision; 0 if it is unknown. Release 0.3.0 writes none.
    #[prost(fixed64, repeated, tag = "5")]
    pub(super) hashes: Vec<u64>,
    /// Ascending; present when they or the writer changed, and as often as the keys. Release 0.3.0 writes none.
    #[prost(message, repeated, tag = "6")]
    pub(super) rosters: Vec<Roster>,
}

impl Body {
    /// Whether a replay can check its link to a backup at any of its revisions.
    pub(super) fn has_all_hashes(&self, header: &Header) -> bool {
        (header.first - 1..header.last).all(|revision| self.hash_at(header, revision).is_some())
    }

    /// The hash at a revision from `header.first - 1` to `header.last`, if the segment has it.
    pub(super) fn hash_at(&self, header: &Header, revision: i64) -> Option<u64> {
        let hash = if revision == header.last {
            header.hash
        } else {
            *self
                .hashes
                .get(usize::try_from(revision + 1 - header.first).ok()?)?
        };
        Some(hash).filter(|hash| *hash != 0)
    }
}

/// A revision, and a time at which it had been committed.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Mark {
    #[prost(int64, tag = "1")]
    pub(super) revision: i64,
    #[prost(int64, tag = "2")]
    pub(super) time_micros: i64,
}

/// A master's sealed keys, and the first revision to which they apply.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Keys {
    #[prost(int64, tag = "1")]
    pub(super) revision: i64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) sealed: Bytes,
}

/// The store's users and members, whose changes take no revision, and the first revision to which they apply.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Roster {
    #[prost(int64, tag = "1")]
    pub(super) revision: i64,
    /// See [`raft_store::backup::Auth::encode`].
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) users: Bytes,
    /// See [`raft_store::backup::Header::peer_urls`].
    #[prost(string, repeated, tag = "3")]
    pub(super) peer_urls: Vec<String>,
}

impl Header {
    fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_u32_le(FORMAT);
        out.put_u64_le(self.number);
        out.put_i64_le(self.first);
        out.put_i64_le(self.last);
        out.put_u64_le(self.run_number);
        out.put_i64_le(self.run_first);
        out.put_u64_le(self.hash);
        out.put_i64_le(self.time_micros);
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// Decodes the start of the segment with this number.
    pub(super) fn decode(number: u64, bytes: &[u8]) -> Result<Self, String> {
        let bytes = bytes.get(..HEADER_BYTES).ok_or("it is truncated")?;
        let (checked, mut crc) = bytes.split_at(HEADER_BYTES - 4);
        let mut fields = checked.strip_prefix(MAGIC).ok_or("it is not a segment")?;
        let format = fields.get_u32_le();
        if format != FORMAT {
            return Err(format!(
                "it has format {format}, and this release reads format {FORMAT}"
            ));
        }
        if crc.get_u32_le() != crc32c::crc32c(checked) {
            return Err("its header has a wrong checksum".into());
        }
        let header = Self {
            number: fields.get_u64_le(),
            first: fields.get_i64_le(),
            last: fields.get_i64_le(),
            run_number: fields.get_u64_le(),
            run_first: fields.get_i64_le(),
            hash: fields.get_u64_le(),
            time_micros: fields.get_i64_le(),
        };
        match header.number == number && header.run_number <= number {
            true => Ok(header),
            false => Err(format!("it holds segment {}", header.number)),
        }
    }
}

pub(super) fn encode(
    header: &Header,
    body: &Body,
    timeline: &str,
    cipher: &Cipher,
) -> Result<Vec<u8>> {
    let mut deflater = DeflateEncoder::new(Vec::new(), Compression::fast());
    let written = deflater.write_all(&body.encode_to_vec());
    let deflated = written.and_then(|()| deflater.finish());
    let deflated = deflated.map_err(ArchiveError::failed("compress a segment"))?;
    let mut out = header.encode();
    let context = [timeline.as_bytes(), &out].concat();
    cipher.seal(&context, &deflated, &mut out)?;
    Ok(out)
}

/// Authenticates and decodes the segment with this number.
pub(super) fn decode(
    number: u64,
    bytes: &[u8],
    timeline: &str,
    cipher: &Cipher,
) -> Result<(Header, Body), String> {
    let header = Header::decode(number, bytes)?;
    let (head, message) = bytes.split_at(HEADER_BYTES);
    let deflated = cipher.open(&[timeline.as_bytes(), head].concat(), message)?;
    let mut plain = Vec::new();
    let inflated = DeflateDecoder::new(&deflated[..]).read_to_end(&mut plain);
    inflated.map_err(|error| error.to_string())?;
    let body = Body::decode(Bytes::from(plain)).map_err(|error| error.to_string())?;
    Ok((header, body))
}
