//! A part of a segment in memory, which moves along as the segment is replayed.
//!
//! Fresh memory for a whole segment costs several times as much as reading it.

use super::WalError;
use super::record::{ALIGN, HEADER, claimed_len, may_start};
use super::recovery::failed;
use super::segment::Segment;

/// Read at once, unless a record is longer.
pub(super) const WINDOW_BYTES: usize = 256 << 10;

/// The bytes of a segment from `start` on, as far as they were read.
pub(super) struct Window<'a> {
    segment: &'a Segment,
    start: usize,
    bytes: Vec<u8>,
}

impl<'a> Window<'a> {
    pub(super) fn new(segment: &'a Segment) -> Self {
        Window {
            segment,
            start: 0,
            bytes: Vec::new(),
        }
    }

    /// Bytes from `at` on: at least `least` of them, or all that the segment has.
    fn bytes(&mut self, at: u32, least: usize) -> Result<&[u8], WalError> {
        let capacity = self.segment.header.capacity as usize;
        let at = capacity.min(at as usize);
        let rest = capacity - at;
        if at < self.start || at + least.min(rest) > self.start + self.bytes.len() {
            self.start = at;
            self.bytes.resize(least.max(WINDOW_BYTES).min(rest), 0);
            let read = self.segment.file.read_exact_at(&mut self.bytes, at as u64);
            read.map_err(failed("read", &self.segment.path))?;
        }
        Ok(&self.bytes[at - self.start..])
    }

    /// Enough bytes from `at` on to decode what stands there.
    pub(super) fn record(&mut self, at: u32) -> Result<&[u8], WalError> {
        let salt = self.segment.header.salt;
        let head = self.bytes(at, HEADER)?;
        let len = may_start(head, salt, at).then(|| claimed_len(head));
        self.bytes(at, len.unwrap_or(HEADER))
    }

    /// The first place from `at` on where a record may start.
    pub(super) fn next_start(&mut self, mut at: u32) -> Result<Option<u32>, WalError> {
        let salt = self.segment.header.salt;
        loop {
            let bytes = self.bytes(at, HEADER)?;
            if bytes.len() < HEADER {
                return Ok(None);
            }
            for head in bytes.windows(HEADER).step_by(ALIGN) {
                if may_start(head, salt, at) {
                    return Ok(Some(at));
                }
                at += ALIGN as u32;
            }
        }
    }
}
