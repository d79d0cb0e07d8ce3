//! A checkpoint of the watch cache on a master's disk, which saves the next start from reading and parsing every object.
//!
//! It never decides what exists. The fill takes keys and revisions from the store, and only looks them up here. The
//! store's chained hash proves that a revision still means the same value. This module loads; `write` saves.

mod file;
#[cfg(test)]
pub(super) mod tests;
mod write;

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use raft_store::member::Member;
use raft_store::member::start::cache_dir;
use raft_store::pb::mvccpb::KeyValue;
use raft_store::watch::History;
use seams::{Disk, Open, Tasks};

use super::Sources;
use super::fill::{Entries, Entry};
use crate::compression::Dictionaries;
use crate::keys::SECRETS;
use file::{FrameFile, Header};

const FILE: &str = "checkpoint";

/// What an API server needs to keep a checkpoint.
pub struct CheckpointConfig {
    /// The member in this process, which must be the server's store.
    pub member: Member,
    /// Identifies the executable. Another build may decode the same stored value differently.
    pub build: String,
}

/// Encryption at rest, as a checkpoint needs it.
#[async_trait]
pub trait AtRest: Send + Sync {
    /// Whether values under a resource's prefix are or will be stored encrypted.
    fn is_encrypted(&self, prefix: &str) -> bool;

    /// Decrypts stored values, as a range read does.
    async fn decrypt_all(&self, pairs: &mut [KeyValue]);
}

/// The checkpoint of one watch cache.
pub struct Checkpoint {
    member: Member,
    build: String,
    encryption: Option<Arc<dyn AtRest>>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    was_tried: AtomicBool,
}

/// The objects of a valid checkpoint.
pub(super) struct Loaded {
    checkpoint: Arc<Checkpoint>,
    objects: Entries,
}

#[derive(Debug, thiserror::Error)]
enum CheckpointError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the store does not have its revision: {0}")]
    Revision(#[from] raft_store::Error),
    #[error("another build wrote it")]
    OtherBuild,
    #[error("it is from another cluster, or the store's data was replaced")]
    OtherData,
    #[error("{0} is encrypted at rest")]
    Encrypted(String),
    #[error("the store's disk has too little free space")]
    NoSpace,
}

impl Checkpoint {
    /// A checkpoint in the member's data directory.
    pub fn new(
        config: CheckpointConfig,
        encryption: Option<Arc<dyn AtRest>>,
        disk: Arc<dyn Disk>,
    ) -> Arc<Self> {
        Arc::new(Self {
            dir: cache_dir(&config.member.config().data_dir),
            member: config.member,
            build: config.build,
            encryption,
            disk,
            was_tried: AtomicBool::new(false),
        })
    }

    /// Reads the file, or deletes it if it is invalid. Only the first call does, so no file can make every fill fail.
    pub(super) async fn load(
        self: &Arc<Self>,
        sources: Arc<Sources>,
        tasks: &Tasks,
    ) -> Option<Loaded> {
        if self.was_tried.swap(true, Ordering::Relaxed) {
            return None;
        }
        let checkpoint = self.clone();
        let load = move || match checkpoint.read(&sources) {
            Ok(objects) => Some(Loaded {
                checkpoint,
                objects,
            }),
            Err(CheckpointError::Io(error)) if error.kind() == ErrorKind::NotFound => None,
            Err(reason) => {
                tracing::info!(%reason, "discarding the watch cache checkpoint");
                checkpoint.remove();
                None
            }
        };
        tasks.blocking(load).await
    }

    fn read(&self, sources: &Sources) -> Result<Entries, CheckpointError> {
        let mut file = FrameFile::open(&*self.disk, &self.dir.join(FILE), Open::READ)?;
        let header: Header = file.read()?;
        if header.build != self.build {
            return Err(CheckpointError::OtherBuild);
        }
        if header != self.header(header.revision)? {
            return Err(CheckpointError::OtherData);
        }
        let mut objects = Entries::new();
        while let Some(frame) = file.next_frame()? {
            if self.is_confidential(&frame.prefix) {
                return Err(CheckpointError::Encrypted(frame.prefix));
            }
            let source = sources.get(&frame.prefix);
            let labels = source
                .map(|source| source.collection.labels)
                .unwrap_or_default();
            let entries = objects.entry(frame.prefix).or_default();
            let mut dictionaries = Dictionaries::default();
            for saved in frame.objects {
                let entry = saved.load(labels, &mut dictionaries);
                entries.push(entry.ok_or_else(file::damaged)?);
            }
        }
        Ok(objects)
    }

    /// Blocks.
    fn header(&self, revision: i64) -> Result<Header, raft_store::Error> {
        Ok(Header {
            build: self.build.clone(),
            cluster_id: self.member.cluster_id(),
            revision,
            hash: self.member.mvcc().hash(revision)?.hash,
        })
    }

    fn is_confidential(&self, prefix: &str) -> bool {
        let encryption = self.encryption.as_ref();
        prefix == SECRETS || encryption.is_some_and(|at_rest| at_rest.is_encrypted(prefix))
    }

    /// Also deletes an unfinished file. Blocks.
    fn remove(&self) {
        if let Err(error) = self.disk.remove_dir_all(&self.dir)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, dir = %self.dir.display(), "cannot delete the watch cache checkpoint");
        }
    }
}

impl Loaded {
    /// The object that was written at exactly this revision.
    pub(super) fn get(&self, prefix: &str, key: &str, revision: u64) -> Option<&Entry> {
        let entries = self.objects.get(prefix)?;
        let at = entries.binary_search_by_key(&key, |(key, _)| key).ok()?;
        entries
            .get(at)
            .filter(|(_, object)| object.revision == revision)
    }

    /// Reads the values of keys by their revisions. A range read of each would walk through the store's history.
    pub(super) async fn read_values(
        &self,
        keys: Vec<KeyValue>,
        tasks: &Tasks,
    ) -> Result<Vec<KeyValue>, raft_store::Error> {
        let mvcc = self.checkpoint.member.mvcc().clone();
        let read = move |pair: KeyValue| {
            let found = mvcc.version_at(&pair.key, pair.mod_revision)?;
            found.ok_or_else(|| raft_store::Error::Compacted {
                compact_revision: mvcc.compact_revision(),
            })
        };
        let read_all = move || keys.into_iter().map(read).collect::<Result<Vec<_>, _>>();
        let mut pairs = tasks.blocking(read_all).await?;
        if let Some(encryption) = &self.checkpoint.encryption {
            encryption.decrypt_all(&mut pairs).await;
        }
        Ok(pairs)
    }
}
