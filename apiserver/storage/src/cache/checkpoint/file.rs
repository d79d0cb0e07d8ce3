//! The file of a checkpoint: a [`Header`], then [`Frame`]s, of which the last is empty.
//!
//! Each is stored as its length, a CRC32C and LZ4-compressed protobuf. A checksum continues the previous one, so frames
//! cannot be reordered or come from another file. Only the build that wrote a file reads beyond its header.

use std::io;
use std::path::Path;

use crc32c::crc32c_append;
use lz4_flex::block::{compress_prepend_size, decompress, uncompressed_size};
use prost::Message;
use seams::{Disk, File, Open};

use crate::object::SavedObject;

/// Far above any frame that is written. It bounds what a damaged length can allocate.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
const PREFIX_BYTES: u64 = 8;

/// Who wrote a checkpoint, and from which data.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Header {
    #[prost(string, tag = "1")]
    pub(super) build: String,
    #[prost(uint64, tag = "2")]
    pub(super) cluster_id: u64,
    /// No object is newer.
    #[prost(int64, tag = "3")]
    pub(super) revision: i64,
    /// The store's chained hash at that revision, which covers every value written until then.
    #[prost(uint64, tag = "4")]
    pub(super) hash: u64,
}

/// Objects of one resource, in key order.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Frame {
    #[prost(string, tag = "1")]
    pub(super) prefix: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) objects: Vec<SavedObject>,
}

/// A file that is read or written from its start. All calls block.
pub(super) struct FrameFile {
    file: Box<dyn File>,
    offset: u64,
    checksum: u32,
}

impl FrameFile {
    pub(super) fn open(disk: &dyn Disk, path: &Path, how: Open) -> io::Result<Self> {
        Ok(Self {
            file: disk.open(path, how)?,
            offset: 0,
            checksum: 0,
        })
    }

    /// Syncs at once, so that a sync of the Raft log never waits behind more than one frame.
    pub(super) fn append(&mut self, message: &impl Message) -> io::Result<()> {
        let body = compress_prepend_size(&message.encode_to_vec());
        let len = u32::try_from(body.len()).map_err(io::Error::other)?;
        self.checksum = crc32c_append(self.checksum, &body);
        let prefix = [len, self.checksum].map(u32::to_le_bytes);
        self.file.write_all_at(prefix.as_flattened(), self.offset)?;
        self.file.write_all_at(&body, self.offset + PREFIX_BYTES)?;
        self.offset += PREFIX_BYTES + u64::from(len);
        self.file.sync_data()
    }

    pub(super) fn read<M: Message + Default>(&mut self) -> io::Result<M> {
        let mut prefix = [[0; 4]; 2];
        self.file
            .read_exact_at(prefix.as_flattened_mut(), self.offset)?;
        let [len, checksum] = prefix.map(u32::from_le_bytes);
        let mut body = vec![0; bounded(len as usize)?];
        self.file
            .read_exact_at(&mut body, self.offset + PREFIX_BYTES)?;
        self.offset += PREFIX_BYTES + u64::from(len);
        self.checksum = crc32c_append(self.checksum, &body);
        if self.checksum != checksum {
            return Err(damaged());
        }
        let (len, block) = uncompressed_size(&body).map_err(|_| damaged())?;
        let message = decompress(block, bounded(len)?).map_err(|_| damaged())?;
        // From `Bytes`, prost copies each field once.
        M::decode(bytes::Bytes::from(message)).map_err(|_| damaged())
    }

    /// None after the last frame.
    pub(super) fn next_frame(&mut self) -> io::Result<Option<Frame>> {
        let frame: Frame = self.read()?;
        match frame.objects.is_empty() {
            false => Ok(Some(frame)),
            true if self.offset == self.file.len()? => Ok(None),
            true => Err(damaged()),
        }
    }
}

fn bounded(len: usize) -> io::Result<usize> {
    (len <= MESSAGE_BYTES_MAX)
        .then_some(len)
        .ok_or_else(damaged)
}

pub(super) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file is damaged")
}
