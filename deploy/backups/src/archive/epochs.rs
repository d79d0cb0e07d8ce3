//! The logs of epochs in a shared backup target: `TARGET/arbiter/epochs-HASH/NUMBER.json`.
//!
//! - `entry`: the authenticated format of an object; `probe`: whether the bucket enforces conditional writes.
//!
//! [`raft_store::epoch`] decides what a log means. Calls run on a runtime of their own, so a file system that hangs takes
//! no thread from the store.

mod entry;
mod probe;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use deploy::backup::Secret;
use deploy::config::ServerConfig;
use futures::{StreamExt, TryStreamExt};
use object_store::ObjectMeta;
use raft_store::epoch::{Entry, Log};
use raft_store::member::history::target::{AccessError, SharedTarget};
use ring::digest::{SHA256, digest};
use seams::{Rng, lock};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use self::probe::Probe;
use super::service::master_dir;
use super::{ArchiveError, Result, S3Options, Target, disk};

/// Not the name of a timeline, so listing, pruning and restores skip it.
const FOLDER: &str = "arbiter";
/// A cluster adds a few entries for each takeover or restore.
const ENTRIES_MAX: usize = 4096;
const ENTRY_BYTES_MAX: usize = 64 << 10;
/// A page of a listing has up to 1000 objects.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The entries that are downloaded at once.
const PREFETCH: usize = 8;

/// A master's access to the logs.
pub struct EpochLogs {
    folder: Arc<Folder>,
    /// Without one, calls run on the caller's.
    runtime: Option<Runtime>,
}

/// Where a master's backup secrets are. They are read for each call, since a rotation replaces them.
enum Secrets {
    /// The directory that `init` or `join` wrote.
    Directory(PathBuf),
    File(PathBuf),
    Fixed(Secret),
}

struct Folder {
    target: Target,
    secrets: Secrets,
    data_dir: PathBuf,
    probe: Probe,
    /// The objects of the latest read, by number. One is downloaded again if its size, time or ETag has changed.
    cache: Mutex<BTreeMap<u64, (ObjectMeta, Bytes)>>,
    /// Held during a check of the disk, so that at most one thread waits for a file system that hangs.
    disk_check: Arc<Semaphore>,
}

impl EpochLogs {
    /// Opens the logs without accessing them. `None` if the master's target is its own disk, or it has no secret.
    ///
    /// # Errors
    /// If the settings cannot be used.
    pub fn of_master(
        config: &ServerConfig,
        config_file: Option<&Path>,
        environment: Vec<(String, String)>,
        rng: Arc<dyn Rng>,
    ) -> Result<Option<Self>> {
        let (backup, data_dir) = (&config.backup, &config.store.data_dir);
        let location = backup.location(data_dir).map_err(ArchiveError::Settings)?;
        let Some(location) = location.filter(|_| backup.backup_target.is_some()) else {
            return Ok(None);
        };
        let secrets = match (config_file.and_then(master_dir), &backup.backup_secret_file) {
            (Some(dir), _) => Secrets::Directory(dir.into()),
            (None, Some(file)) => Secrets::File(file.clone()),
            (None, None) => return Ok(None),
        };
        let options = S3Options::of_master(backup, environment);
        let target = Target::open_bounded(&location, &options, RESPONSE_BYTES_MAX)?;
        Self::new(target, secrets, data_dir.clone(), rng).map(Some)
    }

    fn new(target: Target, secrets: Secrets, data_dir: PathBuf, rng: Arc<dyn Rng>) -> Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(PREFETCH)
            .thread_name("epochs")
            .enable_all()
            .build()
            .map_err(ArchiveError::failed("start the thread for epochs"))?;
        let folder = Folder::new(target, secrets, data_dir, rng);
        Ok(Self {
            folder: Arc::new(folder),
            runtime: Some(runtime),
        })
    }

    /// The logs in a bucket, without threads or files of their own, as a simulation needs them.
    pub fn in_bucket(target: Target, secret: Secret, rng: Arc<dyn Rng>) -> Self {
        let folder = Folder::new(target, Secrets::Fixed(secret), PathBuf::new(), rng);
        Self {
            folder: Arc::new(folder),
            runtime: None,
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        call: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T, AccessError> {
        Ok(match &self.runtime {
            Some(runtime) => AbortOnDropHandle::new(runtime.spawn(call)).await??,
            None => call.await?,
        })
    }
}

impl Drop for EpochLogs {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[async_trait]
impl SharedTarget for EpochLogs {
    async fn read(&self, name: &[u8]) -> Result<Log, AccessError> {
        let (folder, name) = (self.folder.clone(), folder_name(name));
        self.run(async move { folder.read(&name).await }).await
    }

    async fn append(&self, name: &[u8], number: u64, entry: &Entry) -> Result<(), AccessError> {
        let (folder, name, entry) = (self.folder.clone(), folder_name(name), entry.clone());
        self.run(async move { folder.append(&name, number, &entry).await })
            .await
    }

    async fn probe(&self) -> Result<(), AccessError> {
        let folder = self.folder.clone();
        self.run(async move { folder.probe.run().await }).await
    }

    async fn unregister(&self, cluster: u64, member: u64) -> Result<(), AccessError> {
        let folder = self
            .folder
            .target
            .child(FOLDER)
            .child(&format!("{cluster:016x}"));
        let name = std::iter::once(format!("member-{member:016x}"));
        self.run(async move { folder.delete(name).await }).await
    }
}

impl Secrets {
    /// The present one comes first.
    fn read(&self) -> Result<Vec<Secret>> {
        let read = match self {
            Self::Directory(dir) => Secret::read(&Secret::path(dir))
                .and_then(|present| Ok([vec![present], Secret::kept(dir)?].concat())),
            Self::Fixed(secret) => Ok(vec![secret.clone()]),
            Self::File(file) => Secret::read(file).map(|present| vec![present]),
        };
        read.map_err(ArchiveError::failed("read the backup secrets"))
    }
}

impl Folder {
    fn new(target: Target, secrets: Secrets, data_dir: PathBuf, rng: Arc<dyn Rng>) -> Self {
        Self {
            probe: Probe::new(target.child(FOLDER), rng),
            target,
            secrets,
            data_dir,
            cache: Mutex::default(),
            disk_check: Arc::new(Semaphore::new(1)),
        }
    }

    async fn read(&self, name: &str) -> Result<Log> {
        self.check_disk().await?;
        let folder = self.target.child(FOLDER).child(name);
        let objects = self.download(&folder).await?;
        let secrets = self.secrets.read()?;
        let mut log = Log::default();
        let mut problem = None;
        for (number, (_, bytes)) in &objects {
            let object = object_name(*number);
            if *number != log.next {
                problem = Some(ArchiveError::Missing(folder.path(&object_name(log.next))));
            }
            match entry::decode(&format!("{name}/{object}"), bytes, &secrets) {
                Ok(Some(entry)) => log.entries.push(entry),
                // A master that joined after a rotation cannot read the entries from before it.
                Ok(None) if log.id() == 0 => {}
                Ok(None) => {
                    problem = Some(
                        folder.damaged(&object, "it was written with an unknown backup secret"),
                    )
                }
                Err(reason) => problem = Some(folder.damaged(&object, reason)),
            }
            log.next = number + 1;
        }
        log.damage =
            problem.map(|problem| format!("{problem}: delete {folder} while all masters run"));
        *lock(&self.cache) = objects;
        Ok(log)
    }

    async fn download(&self, folder: &Target) -> Result<BTreeMap<u64, (ObjectMeta, Bytes)>> {
        let listed = folder.describe(ENTRIES_MAX + 1).await?;
        if listed.len() > ENTRIES_MAX {
            return Err(folder.damaged(
                "",
                "it has too many objects: delete it while all masters run",
            ));
        }
        let numbered = listed
            .into_iter()
            .filter_map(|meta| Some((number_of(&meta)?, meta)));
        let downloads = numbered.map(|(number, meta)| async move {
            let cached = lock(&self.cache).get(&number).cloned();
            let bytes = match cached.filter(|(known, _)| *known == meta) {
                Some((_, bytes)) => bytes,
                // It is reported as damaged, and hides no other entry.
                None if meta.size > ENTRY_BYTES_MAX as u64 => Bytes::new(),
                None => folder.get(&object_name(number), ENTRY_BYTES_MAX).await?,
            };
            Ok((number, (meta, bytes)))
        });
        let downloads = futures::stream::iter(Vec::from_iter(downloads));
        downloads.buffer_unordered(PREFETCH).try_collect().await
    }

    async fn append(&self, name: &str, number: u64, entry: &Entry) -> Result<()> {
        // A create might replace another site's grant.
        self.probe.check_trusted()?;
        self.check_disk().await?;
        let object = object_name(number);
        let bytes = entry::encode(&format!("{name}/{object}"), entry, &self.secrets.read()?);
        let bytes = bytes.map_err(ArchiveError::failed("encode an epoch"))?;
        let folder = self.target.child(FOLDER).child(name);
        folder.create(&object, bytes).await.map(drop)
    }

    /// Fails if a directory's disk is not mounted. The log would look empty, and a write would go to the disk below.
    async fn check_disk(&self) -> Result<()> {
        const ACTION: &str = "check the target's disk";
        let Some(dir) = self.target.directory() else {
            return Ok(());
        };
        let permit = self.disk_check.clone().acquire_owned().await;
        let permit = permit.map_err(ArchiveError::failed(ACTION))?;
        let data_dir = self.data_dir.clone();
        let check = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            disk::check_target(&dir, &data_dir)
        });
        match check.await.map_err(ArchiveError::failed(ACTION))? {
            Err(error @ ArchiveError::NotMounted { .. }) => Err(error),
            // The backups report the other findings.
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// Hashes the name, which any writer of the store can choose, to prevent path traversal.
fn folder_name(name: &[u8]) -> String {
    format!(
        "epochs-{}",
        hex::encode(&digest(&SHA256, name).as_ref()[..8])
    )
}

fn object_name(number: u64) -> String {
    format!("{number:08}.json")
}

fn number_of(object: &ObjectMeta) -> Option<u64> {
    let name = object.location.filename()?;
    let number: u32 = name.strip_suffix(".json")?.parse().ok()?;
    Some(number.into()).filter(|number| object_name(*number) == name)
}
