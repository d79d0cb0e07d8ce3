//! Snapshots: a checkpoint of the engine as a directory of files, and its resumable transfer.
//!
//! The sender offers the list of its files with sizes and checksums; the receiver answers how much of each
//! it holds from an interrupted transfer; the sender streams the rest. Both read and write away from the
//! threads that serve: heartbeats share those.
//!
//! - `sending`: from the offer to the last chunk; [`receiving`]: into a directory that is checked and
//!   durable before Raft gets it.
//! - `donors` and `pulling`: a member nearer than the leader supplies the files; `throttle`: the rate limit.

pub(super) mod donors;
pub(super) mod pulling;
pub mod receiving;
pub(crate) mod sending;
pub(super) mod throttle;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use seams::{Disk, Open, Tasks};
use tokio::sync::OnceCell;

use super::types::{
    SnapshotMeta, StoredMembership, Vote, log_id_from_pb, log_id_to_pb, membership_from_pb,
    membership_to_pb, vote_to_pb,
};
use crate::blocking;
use crate::pb::peer::{SnapshotFile, SnapshotOffer};

/// Bytes per message of a transfer: large enough for throughput, small beside the memory budget.
const CHUNK_BYTES: usize = 512 << 10;

/// A complete snapshot on this member's disk. The directory is removed when the last handle to it is
/// dropped, unless it was moved away.
#[derive(Clone)]
pub struct SnapshotDir(Arc<Inner>);

struct Inner {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    /// What there is to send, once somebody asked.
    files: OnceCell<Vec<SnapshotFile>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Left-overs are also swept when the member starts.
        if let Err(error) = blocking::in_place(|| self.disk.remove_dir_all(&self.path))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "could not remove a snapshot");
        }
    }
}

impl SnapshotDir {
    /// Takes ownership of a complete directory.
    pub fn new(path: PathBuf, disk: Arc<dyn Disk>) -> Self {
        Self(Arc::new(Inner {
            path,
            disk,
            files: OnceCell::new(),
        }))
    }

    /// Where the files are.
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// The offer of this snapshot, whose place in the log is `meta`. The first one takes time: every byte is
    /// read for its checksum.
    pub(crate) async fn offer(
        &self,
        vote: &Vote,
        meta: &SnapshotMeta,
        tasks: &Tasks,
    ) -> io::Result<SnapshotOffer> {
        let listed = self.0.files.get_or_try_init(|| {
            let dir = self.clone();
            tasks.blocking(move || dir.list())
        });
        let files = listed.await?.clone();
        Ok(SnapshotOffer {
            vote: Some(vote_to_pb(vote)),
            last: meta.last_log_id.as_ref().map(log_id_to_pb),
            membership_id: meta.last_membership.log_id().as_ref().map(log_id_to_pb),
            membership: Some(membership_to_pb(meta.last_membership.membership())),
            files,
        })
    }

    /// The files with sizes and checksums, in name order.
    fn list(&self) -> io::Result<Vec<SnapshotFile>> {
        let disk = self.0.disk.as_ref();
        let mut files = Vec::new();
        for name in disk.read_dir(self.path())? {
            let (size, crc) = checksum(disk, &self.path().join(&name))?;
            files.push(SnapshotFile { name, size, crc });
        }
        Ok(files)
    }

    /// Reads up to `len` bytes of a file; never empty.
    fn read_chunk(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        let file = self.0.disk.open(&self.path().join(name), Open::READ)?;
        let mut buffer = vec![0; len];
        let read = file.read_at(&mut buffer, offset)?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        buffer.truncate(read);
        Ok(buffer.into())
    }
}

/// Size and CRC32C of a file.
fn checksum(disk: &dyn Disk, path: &Path) -> io::Result<(u64, u32)> {
    let file = disk.open(path, Open::READ)?;
    let size = file.len()?;
    let mut crc = 0;
    let mut offset = 0;
    let mut buffer = vec![0; CHUNK_BYTES];
    while offset < size {
        let read = file.read_at(&mut buffer, offset)?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        crc = crc32c::crc32c_append(crc, &buffer[..read]);
        offset += read as u64;
    }
    Ok((size, crc))
}

/// What an offer says of the snapshot's place in the log.
fn meta_of(offer: &SnapshotOffer) -> io::Result<SnapshotMeta> {
    let membership = membership_from_pb(&offer.membership.clone().unwrap_or_default())?;
    Ok(SnapshotMeta {
        last_log_id: offer.last.as_ref().map(log_id_from_pb),
        last_membership: StoredMembership::new(
            offer.membership_id.as_ref().map(log_id_from_pb),
            membership,
        ),
    })
}
