//! The receiving side of a snapshot's transfer.
//!
//! Partial files are kept beside the live database, with the offer that they belong to. What a newer offer
//! names as well stays: successive checkpoints have most files in common, and a large transfer that was
//! interrupted would otherwise never come to an end while the cluster is written to.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::Message;
use seams::{Disk, Open, Tasks};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;
use tonic::Streaming;

use super::{SnapshotDir, checksum, meta_of};
use crate::consensus::storage::state_machine::Snapshot;
use crate::consensus::types::{Vote, vote_from_pb};
use crate::pb::peer::{PartialFile, SnapshotChunk, SnapshotOffer};

/// A sender from which nothing comes for this long is given up.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The file in which a receiver keeps the offer that its partial files belong to.
const OFFER_FILE: &str = "OFFER";

const WRITE_OR_CREATE: Open = Open {
    create: true,
    ..Open::EDIT
};

/// A directory into which snapshots are received, one at a time.
#[derive(Clone)]
pub struct Inbox {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    tasks: Tasks,
    turn: Arc<Mutex<()>>,
    serial: Arc<AtomicU64>,
}

impl Inbox {
    /// An inbox at `path`, where partial files of an earlier run may lie.
    pub fn new(path: PathBuf, disk: Arc<dyn Disk>, tasks: Tasks) -> Self {
        Self {
            path,
            disk,
            tasks,
            turn: Arc::default(),
            serial: Arc::default(),
        }
    }

    /// Bytes held of each file of an offer, in its order.
    pub(crate) async fn held(&self, offer: SnapshotOffer) -> io::Result<Vec<u64>> {
        let partial = self.open(offer).await?;
        self.tasks.blocking(move || partial.held()).await
    }

    /// The files of an interrupted transfer, whichever offer they belong to.
    pub(crate) async fn partial_files(&self) -> io::Result<Vec<PartialFile>> {
        let (disk, marker) = (self.disk.clone(), self.path.join(OFFER_FILE));
        let offer = self
            .tasks
            .blocking(move || known_offer(disk.as_ref(), &marker));
        let offer = offer.await?;
        let held = self.held(offer.clone()).await?;
        let files = offer.files.into_iter().map(Some).zip(held);
        Ok(files
            .map(|(file, bytes)| PartialFile { file, bytes })
            .collect())
    }

    /// Writes the rest of a snapshot and returns its offer. The files stay in the inbox, unverified.
    pub(super) async fn fill(&self, chunks: Streaming<SnapshotChunk>) -> io::Result<SnapshotOffer> {
        let partial = self.write(chunks).await?;
        let offer = partial.offer.clone();
        let held = self.tasks.blocking(move || partial.held()).await?;
        match offer.files.iter().map(|file| file.size).eq(held) {
            true => Ok(offer),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    async fn write(&self, mut chunks: Streaming<SnapshotChunk>) -> io::Result<Partial> {
        let offer = next(&mut chunks).await?.and_then(|chunk| chunk.offer);
        let offer = offer.ok_or_else(|| invalid("beginning of a snapshot".to_owned()))?;
        let partial = self.open(offer).await?;
        let mut partial = self
            .tasks
            .blocking(move || partial.check_space().map(|()| partial))
            .await?;
        while let Some(chunk) = next(&mut chunks).await? {
            let write = move || partial.write(&chunk).map(|()| partial);
            partial = self.tasks.blocking(write).await?;
        }
        Ok(partial)
    }

    /// Takes in the rest of a snapshot, from its offer to the last chunk: every file is as it was offered and
    /// durable then. Tells whose vote came with it.
    pub(crate) async fn receive(
        &self,
        chunks: Streaming<SnapshotChunk>,
    ) -> io::Result<(Vote, Snapshot)> {
        let partial = self.write(chunks).await?;
        let (vote, meta) = (vote_from_pb(partial.offer.vote), meta_of(&partial.offer)?);
        // Under a name of its own it waits for Raft, whatever is received meanwhile.
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let mut complete = self.path.clone().into_os_string();
        complete.push(format!("-{serial}"));
        let complete = PathBuf::from(complete);
        let finish = move || partial.finish(&complete);
        let snapshot = self.tasks.blocking(finish).await?;
        Ok((vote, Snapshot { meta, snapshot }))
    }

    async fn open(&self, offer: SnapshotOffer) -> io::Result<Partial> {
        let turn = self.turn.clone().lock_owned().await;
        let partial = Partial {
            path: self.path.clone(),
            disk: self.disk.clone(),
            offer,
            _turn: turn,
        };
        let open = move || partial.open().map(|()| partial);
        self.tasks.blocking(open).await
    }
}

async fn next(chunks: &mut Streaming<SnapshotChunk>) -> io::Result<Option<SnapshotChunk>> {
    timeout(STALL_MAX, chunks.message())
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
        .map_err(io::Error::other)
}

/// The offer that the partial files belong to; an empty one if there are none.
fn known_offer(disk: &dyn Disk, marker: &Path) -> io::Result<SnapshotOffer> {
    Ok(match disk.exists(marker)? {
        true => SnapshotOffer::decode(&*disk.read(marker)?).unwrap_or_default(),
        false => SnapshotOffer::default(),
    })
}

/// The partial files of one offer.
struct Partial {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    offer: SnapshotOffer,
    /// Held by whoever works on the files, also when nobody waits for that any more.
    _turn: OwnedMutexGuard<()>,
}

impl Partial {
    /// Throws away the files that do not belong to the offer.
    fn open(&self) -> io::Result<()> {
        for file in &self.offer.files {
            // A name is one component: a peer must not be able to write elsewhere.
            let is_plain = !file.name.contains(['/', '\\']) && !file.name.starts_with('.');
            if file.name.is_empty() || file.name == OFFER_FILE || !is_plain {
                return Err(invalid(format!(
                    "file name {:?} in a snapshot offer",
                    file.name
                )));
            }
        }
        // Another leader may send the same.
        let identity = SnapshotOffer {
            vote: None,
            ..self.offer.clone()
        };
        let marker = self.path.join(OFFER_FILE);
        let known = known_offer(self.disk.as_ref(), &marker)?;
        if known == identity {
            return Ok(());
        }
        self.disk.create_dir_all(&self.path)?;
        for name in self.disk.read_dir(&self.path)? {
            let mut offered = self.offer.files.iter().filter(|file| file.name == name);
            if !offered.any(|file| known.files.contains(file)) {
                self.disk.remove_file(&self.path.join(&name))?;
            }
        }
        self.disk.write_atomic(&marker, &identity.encode_to_vec())
    }

    /// A transfer that cannot finish must not take the log's space.
    fn check_space(&self) -> io::Result<()> {
        let files = self.offer.files.iter().zip(self.held()?);
        let missing = files.fold(0, |sum, (file, held)| {
            (file.size - held).saturating_add(sum)
        });
        if missing > self.disk.free_bytes(&self.path)? {
            let text = format!("the snapshot needs {missing} bytes, and the disk has less space");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        Ok(())
    }

    fn held(&self) -> io::Result<Vec<u64>> {
        let held = self.offer.files.iter().map(|file| {
            let path = self.path.join(&file.name);
            if !self.disk.exists(&path)? {
                return Ok(0);
            }
            let held = self.disk.open(&path, Open::READ)?.len()?;
            Ok(held.min(file.size))
        });
        held.collect()
    }

    fn write(&self, chunk: &SnapshotChunk) -> io::Result<()> {
        let entry = self.offer.files.get(chunk.file as usize);
        let entry =
            entry.ok_or_else(|| invalid(format!("chunk of unknown file {}", chunk.file)))?;
        let end = chunk.offset.checked_add(chunk.data.len() as u64);
        if end.is_none_or(|end| end > entry.size) {
            return Err(invalid(format!("chunk beyond the end of {}", entry.name)));
        }
        let path = self.path.join(&entry.name);
        let file = self.disk.open(&path, WRITE_OR_CREATE)?;
        file.write_all_at(&chunk.data, chunk.offset)
    }

    /// Checks every file against the offer, syncs them, and moves the directory to `complete`.
    fn finish(self, complete: &Path) -> io::Result<SnapshotDir> {
        for entry in &self.offer.files {
            let path = self.path.join(&entry.name);
            let file = self.disk.open(&path, WRITE_OR_CREATE)?;
            if checksum(self.disk.as_ref(), &path)? != (entry.size, entry.crc) {
                // These bytes cannot be trusted: they come anew next time.
                self.disk.remove_file(&path)?;
                return Err(invalid(format!("checksum of {} in a snapshot", entry.name)));
            }
            file.sync_all()?;
        }
        self.disk.remove_file(&self.path.join(OFFER_FILE))?;
        self.disk.sync_dir(&self.path)?;
        self.disk.rename(&self.path, complete)?;
        self.disk.sync_dir(&seams::disk::parent(complete))?;
        Ok(SnapshotDir::new(complete.to_owned(), self.disk.clone()))
    }
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("wrong {what}"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use seams::{FaultDisk, Threads};

    use super::*;
    use crate::pb::peer::SnapshotFile;

    const PATH: &str = "/data/incoming";

    fn inbox() -> (Arc<FaultDisk>, Inbox) {
        let disk = Arc::new(FaultDisk::new(1));
        disk.create_dir_all(Path::new("/data")).unwrap();
        let tasks = Tasks::new(Threads::Simulated);
        (disk.clone(), Inbox::new(PATH.into(), disk, tasks))
    }

    fn offer(files: &[(&str, &'static str)]) -> SnapshotOffer {
        let file = |(name, data): &(&str, &str)| SnapshotFile {
            name: (*name).to_owned(),
            size: data.len() as u64,
            crc: crc32c::crc32c(data.as_bytes()),
        };
        SnapshotOffer {
            files: files.iter().map(file).collect(),
            ..Default::default()
        }
    }

    async fn write(inbox: &Inbox, offer: &SnapshotOffer, file: u32, data: &'static str) {
        let chunk = SnapshotChunk {
            file,
            data: Bytes::from_static(data.as_bytes()),
            ..Default::default()
        };
        let partial = inbox.open(offer.clone()).await.unwrap();
        partial.write(&chunk).unwrap();
    }

    #[tokio::test]
    async fn what_a_newer_snapshot_has_as_well_is_kept() {
        let (disk, inbox) = inbox();
        let old = offer(&[("1.sst", "first"), ("2.sst", "second"), ("CURRENT", "a")]);
        write(&inbox, &old, 0, "first").await;
        write(&inbox, &old, 1, "sec").await;
        write(&inbox, &old, 2, "a").await;
        assert_eq!(inbox.held(old).await.unwrap(), [5, 3, 1]);
        let new = offer(&[("2.sst", "second"), ("3.sst", "third"), ("CURRENT", "b")]);
        assert_eq!(inbox.held(new).await.unwrap(), [3, 0, 0]);
        assert_eq!(disk.read_dir(Path::new(PATH)).unwrap(), ["2.sst", "OFFER"]);
    }

    #[tokio::test]
    async fn a_damaged_file_alone_is_sent_again() {
        let (disk, inbox) = inbox();
        let offer = offer(&[("1.sst", "first"), ("2.sst", "second")]);
        write(&inbox, &offer, 0, "first").await;
        write(&inbox, &offer, 1, "sacond").await;
        let complete = Path::new("/data/incoming-0");
        let partial = inbox.open(offer.clone()).await.unwrap();
        assert!(partial.finish(complete).is_err());
        assert_eq!(inbox.held(offer.clone()).await.unwrap(), [5, 0]);
        write(&inbox, &offer, 1, "second").await;
        let partial = inbox.open(offer.clone()).await.unwrap();
        let snapshot = partial.finish(complete).unwrap();
        // The next transfer does not touch it.
        assert_eq!(inbox.held(offer).await.unwrap(), [0, 0]);
        assert_eq!(disk.read_dir(snapshot.path()).unwrap(), ["1.sst", "2.sst"]);
        drop(snapshot);
        assert!(!disk.exists(complete).unwrap());
    }

    #[tokio::test]
    async fn a_file_lies_nowhere_else() {
        let (_, inbox) = inbox();
        for name in ["", "../1.sst", "a/b", ".hidden", OFFER_FILE] {
            assert!(inbox.held(offer(&[(name, "x")])).await.is_err(), "{name}");
        }
    }
}
