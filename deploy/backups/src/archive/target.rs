//! Objects below a directory or an S3 prefix. An object appears whole or not at all.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use deploy::config::BackupLocation;
use futures::{Stream, StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, WriteMultipart};
use seams::{Tasks, error_chain};

use super::s3::{Bucket, S3Options};
use super::timeline::is_backup_name;
use super::{ArchiveError, Result};

/// The size of the parts in which backups are transferred. S3 takes 10,000 parts of at least 5 MiB.
pub(super) const PART_BYTES: usize = 8 << 20;
/// A temporary file that has not been written to for this long was left by a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// The place of a target's objects.
#[derive(Clone)]
enum Backend {
    Fixed(Arc<dyn ObjectStore>),
    /// Its client is replaced when the credentials change.
    Bucket(Arc<Bucket>),
}

/// An open directory or S3 prefix.
#[derive(Clone)]
pub struct Target {
    backend: Backend,
    root: Key,
    location: BackupLocation,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.fmt(f)
    }
}

impl Target {
    /// Opens a target without accessing it.
    ///
    /// # Errors
    /// If the options cannot be used.
    pub fn open(location: &BackupLocation, s3: &S3Options) -> Result<Self> {
        Self::open_bounded(location, s3, super::segment::BYTES_MAX)
    }

    /// The same with a limit on each response of an S3 service, which is buffered whole.
    pub(super) fn open_bounded(
        location: &BackupLocation,
        s3: &S3Options,
        response_bytes_max: usize,
    ) -> Result<Self> {
        let unusable = |why| ArchiveError::Settings(format!("cannot use {location}: {why}"));
        let (backend, root) = match location {
            BackupLocation::Directory(dir) => (
                Backend::Fixed(Arc::new(LocalFileSystem::new().with_fsync(true))),
                Key::from_absolute_path(dir),
            ),
            BackupLocation::S3 { bucket, prefix } => {
                let bucket = Bucket::open(bucket, s3, response_bytes_max).map_err(unusable)?;
                (Backend::Bucket(Arc::new(bucket)), Key::parse(prefix))
            }
        };
        Ok(Self {
            backend,
            root: root.map_err(|error| unusable(error.to_string()))?,
            location: location.clone(),
        })
    }

    /// A bucket that `store` stands in for, as in a simulation.
    pub fn of_store(store: Arc<dyn ObjectStore>, bucket: &str) -> Self {
        Self {
            backend: Backend::Fixed(store),
            root: Key::default(),
            location: BackupLocation::S3 {
                bucket: bucket.to_string(),
                prefix: String::new(),
            },
        }
    }

    /// A folder of this target.
    pub(super) fn child(&self, name: &str) -> Self {
        let root = self.key(name);
        let location = match &self.location {
            BackupLocation::Directory(dir) => BackupLocation::Directory(dir.join(name)),
            BackupLocation::S3 { bucket, .. } => BackupLocation::S3 {
                bucket: bucket.clone(),
                prefix: root.to_string(),
            },
        };
        Self {
            backend: self.backend.clone(),
            root,
            location,
        }
    }

    /// The full name of an object, for messages.
    pub(super) fn path(&self, name: &str) -> String {
        format!("{self}/{name}")
    }

    /// The names of the folders directly below.
    pub(super) async fn folders(&self) -> Result<Vec<String>> {
        let listed = self.store().list_with_delimiter(Some(&self.root)).await;
        let folders = listed.map_err(self.failed("list", ""))?.common_prefixes;
        let names = folders.iter().filter_map(Key::filename);
        Ok(names.map(String::from).collect())
    }

    /// The objects that `select` accepts by their name and size, in any order.
    pub(super) async fn list<T>(&self, select: impl Fn(&str, u64) -> Option<T>) -> Result<Vec<T>> {
        let mut objects = self.store().list(Some(&self.root));
        let mut selected = Vec::new();
        while let Some(object) = objects.next().await {
            let object = object.map_err(self.failed("list", ""))?;
            let name = object.location.filename();
            selected.extend(name.and_then(|name| select(name, object.size)));
        }
        Ok(selected)
    }

    /// The objects with their sizes, times and ETags, in any order. A listing of more than `limit` is cut off.
    pub(super) async fn describe(&self, limit: usize) -> Result<Vec<ObjectMeta>> {
        let objects = self.store().list(Some(&self.root)).take(limit);
        objects.try_collect().await.map_err(self.failed("list", ""))
    }

    /// The size of an object, if it exists.
    pub(super) async fn size(&self, name: &str) -> Result<Option<u64>> {
        match self.store().head(&self.key(name)).await {
            Ok(object) => Ok(Some(object.size)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed("read", name)(error)),
        }
    }

    /// A whole object of at most `limit` bytes.
    pub(super) async fn get(&self, name: &str, limit: usize) -> Result<Bytes> {
        let object = self.store().get(&self.key(name)).await;
        let object = object.map_err(self.failed("read", name))?;
        if object.meta.size > limit as u64 {
            return Err(self.damaged(name, "it is too large"));
        }
        object.bytes().await.map_err(self.failed("read", name))
    }

    /// A part of an object.
    pub(super) async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let part = self.store().get_range(&self.key(name), range).await;
        part.map_err(self.failed("read", name))
    }

    /// Creates an object atomically. Returns false, and changes nothing, if it exists.
    pub(super) async fn create(&self, name: &str, contents: Vec<u8>) -> Result<bool> {
        let (key, mode) = (self.key(name), PutMode::Create.into());
        match self.store().put_opts(&key, contents.into(), mode).await {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(self.failed("write", name)(error)),
        }
    }

    /// Writes a large object with bounded memory, and returns its size. A failure leaves nothing behind.
    pub(super) async fn upload(
        &self,
        name: &str,
        mut chunks: impl Stream<Item = Result<Vec<u8>>> + Unpin,
    ) -> Result<u64> {
        let upload = self.store().put_multipart(&self.key(name)).await;
        let upload = upload.map_err(self.failed("write", name))?;
        let mut writer = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
        let mut size = 0;
        let written: Result<()> = async {
            while let Some(chunk) = chunks.try_next().await? {
                let ready = writer.wait_for_capacity(2).await;
                ready.map_err(self.failed("write", name))?;
                size += chunk.len() as u64;
                writer.put(chunk.into());
            }
            Ok(())
        }
        .await;
        if let Err(error) = written {
            // The first error is the one to report.
            let _ = writer.abort().await;
            return Err(error);
        }
        writer.finish().await.map_err(self.failed("write", name))?;
        Ok(size)
    }

    /// Deletes objects, several at a time, so a failure may leave any of them. Those that do not exist are ignored.
    pub(super) async fn delete(&self, names: impl Iterator<Item = String>) -> Result<()> {
        let keys: Vec<_> = names.map(|name| Ok(self.key(&name))).collect();
        let keys = futures::stream::iter(keys).boxed();
        let mut results = self.store().delete_stream(keys);
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("delete from", "")(error)),
            }
        }
        Ok(())
    }

    /// Writes a small object, and replaces one that exists.
    pub(super) async fn replace(&self, name: &str, contents: Vec<u8>) -> Result<()> {
        let written = self.store().put(&self.key(name), contents.into()).await;
        written.map(drop).map_err(self.failed("write", name))
    }

    /// The directory, unless this is a bucket.
    pub(super) fn directory(&self) -> Option<PathBuf> {
        match &self.location {
            BackupLocation::Directory(dir) => Some(dir.clone()),
            BackupLocation::S3 { .. } => None,
        }
    }

    /// Removes the temporary files that crashes left in a directory.
    pub(super) async fn remove_abandoned(&self, tasks: &Tasks) {
        if let BackupLocation::Directory(dir) = self.location.clone() {
            tasks.blocking(move || remove_abandoned(&dir)).await;
        }
    }

    pub(super) fn damaged(&self, name: &str, reason: impl fmt::Display) -> ArchiveError {
        ArchiveError::Damaged {
            path: self.path(name),
            reason: reason.to_string(),
        }
    }

    fn store(&self) -> Arc<dyn ObjectStore> {
        match &self.backend {
            Backend::Fixed(store) => store.clone(),
            Backend::Bucket(bucket) => bucket.client(),
        }
    }

    fn key(&self, name: &str) -> Key {
        Key::from_iter(self.root.parts().chain([name.into()]))
    }

    fn failed(&self, action: &'static str, name: &str) -> impl FnOnce(Error) -> ArchiveError {
        move |error| match error {
            Error::NotFound { .. } if action == "read" => ArchiveError::Missing(self.path(name)),
            _ => ArchiveError::Access {
                action,
                path: self.path(name),
                reason: error_chain(&error),
            },
        }
    }
}

/// Best effort. `object_store` names its temporary files `NAME#NUMBER` and does not list them.
fn remove_abandoned(dir: &Path) {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| is_temporary(&entry.file_name().to_string_lossy())) {
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

fn is_temporary(name: &str) -> bool {
    name.rsplit_once('#').is_some_and(|(object, number)| {
        number.parse::<u64>().is_ok() && (object.ends_with(".segment") || is_backup_name(object))
    })
}
