//! Snapshots: a checkpoint of the engine as a directory of files, and its resumable transfer.
//!
//! The sender offers the list of its files with sizes and checksums; the receiver answers how much of each
//! it holds from an interrupted transfer; the sender streams the rest. Both read and write away from the
//! threads that serve: heartbeats share those.
//!
//! - `sending`: from the offer to the last chunk; [`receiving`]: into a directory that is checked and
//!   durable before Raft gets it.
//! - `donors` and `pulling`: a member nearer than the leader supplies the files; `throttle`: the rate limit.

pub(in crate::consensus) mod donors;
pub(crate) mod pulling;
pub mod receiving;
pub(crate) mod sending;
pub(in crate::consensus) mod throttle;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use seams::{Disk, Open, Tasks};
use tokio::sync::OnceCell;

use super::state_machine::Snapshot;
use crate::blocking;
use crate::consensus::types::{
    SnapshotMeta, StoredMembership, Vote, log_id_from_pb, log_id_to_pb, membership_from_pb,
    membership_to_pb, position, vote_to_pb,
};
use crate::engine::{Damage, Engine, EngineError, OpenEngine, Scan, Space};
use crate::mvcc::{self, Mvcc};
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
    /// The state that it is a checkpoint of; `None` if it was received.
    origin: Option<(Mvcc, Damage)>,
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
            origin: None,
            files: OnceCell::new(),
        }))
    }

    /// As [`SnapshotDir::new`], for a checkpoint of this member's state.
    pub(in crate::consensus) fn of_own(
        path: PathBuf,
        disk: Arc<dyn Disk>,
        mvcc: Mvcc,
        damage: Damage,
    ) -> Self {
        Self(Arc::new(Inner {
            path,
            disk,
            origin: Some((mvcc, damage)),
            files: OnceCell::new(),
        }))
    }

    /// A scan of a checkpoint of this member's state, if its engine supports that. Blocks.
    pub(crate) fn scan(&self) -> Result<Option<Scan>, EngineError> {
        match &self.0.origin {
            Some((mvcc, _)) => Ok(mvcc.open_checkpoint(self.path())?.map(Scan::new)),
            None => Ok(None),
        }
    }

    /// Requests a scrub, which also replaces this checkpoint.
    fn suspect(&self) {
        self.0
            .origin
            .iter()
            .for_each(|(_, damage)| damage.suspect());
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
            tasks.blocking(move || dir.list().inspect_err(|_| dir.suspect()))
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

    /// The files with sizes and checksums, in name order, once every block is verified.
    fn list(&self) -> io::Result<Vec<SnapshotFile>> {
        let disk = self.0.disk.as_ref();
        let mut files = Vec::new();
        for name in disk.read_dir(self.path())? {
            let (size, crc) = checksum(disk, &self.path().join(&name))?;
            files.push(SnapshotFile { name, size, crc });
        }
        // After the checksums, so that the receiver notices any later damage by them.
        let verified = self
            .scan()
            .and_then(|scan| scan.map_or(Ok(()), Scan::finish));
        verified.map_err(io::Error::other)?;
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

/// Reads every block of a received snapshot: either disk may be bad.
/// Then returns what `compare` finds in it.
pub(crate) async fn verify<T: Send + 'static>(
    received: &Snapshot,
    open: OpenEngine,
    tasks: &Tasks,
    compare: impl FnOnce(&dyn Engine) -> Result<T, EngineError> + Send + 'static,
) -> io::Result<T> {
    let files = received.snapshot.clone();
    let offered = received.meta.last_log_id.as_ref().map(position);
    let verified = tasks.blocking(move || {
        let engine = open(files.path())?;
        if mvcc::applied_in(&*engine)? != offered {
            return Err(EngineError::corrupt(
                Space::Meta,
                "it is not the snapshot that was offered",
            ));
        }
        Scan::new(engine.clone()).finish()?;
        compare(&*engine)
    });
    verified.await.map_err(|error| match error.is_damage() {
        true => io::Error::new(io::ErrorKind::InvalidData, error),
        false => io::Error::other(error),
    })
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
