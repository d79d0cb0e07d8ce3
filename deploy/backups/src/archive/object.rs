//! A single backup file in a bucket, for commands. Local files are accessed with blocking calls.

use std::fmt;
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use deploy::config::BackupLocation;
use jiff::Timestamp;

use super::target::PART_BYTES;
use super::{ArchiveError, Result, S3Options, Target};

/// An object that need not exist yet. `Display` prints its URL.
pub struct Object {
    folder: Target,
    name: String,
}

impl Object {
    /// The object at `s3://BUCKET/KEY`, with its size; `None` if there is none, as for a prefix.
    ///
    /// # Errors
    /// If the URL is malformed or the service fails.
    pub async fn find(url: &str, s3: &S3Options) -> Result<Option<(Self, u64)>> {
        let Some(object) = Self::named(url, s3)? else {
            return Ok(None);
        };
        // Some services present a prefix as an empty object.
        let size = object
            .folder
            .size(&object.name)
            .await?
            .filter(|size| *size > 0);
        Ok(size.map(|size| (object, size)))
    }

    /// The object to save to. A bucket, a URL that ends in `/` and a prefix with folders get a name from the time.
    ///
    /// # Errors
    /// If the URL is malformed or the service fails.
    pub async fn destination(url: &str, s3: &S3Options) -> Result<Self> {
        let folder = Target::open(&url.parse().map_err(ArchiveError::Settings)?, s3)?;
        let is_prefix = !folder.folders().await?.is_empty();
        let name = Timestamp::now()
            .strftime("trireme-%Y%m%dT%H%M%S%3fZ.backup")
            .to_string();
        let named = Self::named(url, s3)?.filter(|_| !is_prefix);
        Ok(named.unwrap_or(Self { folder, name }))
    }

    fn named(url: &str, s3: &S3Options) -> Result<Option<Self>> {
        match url.parse().map_err(ArchiveError::Settings)? {
            BackupLocation::S3 { bucket, prefix } if !prefix.is_empty() && !url.ends_with('/') => {
                let (prefix, name) = prefix.rsplit_once('/').unwrap_or(("", &prefix));
                let (prefix, name) = (prefix.into(), name.into());
                let folder = Target::open(&BackupLocation::S3 { bucket, prefix }, s3)?;
                Ok(Some(Self { folder, name }))
            }
            _ => Ok(None),
        }
    }

    /// Uploads a file, reads the object back and compares the two.
    ///
    /// # Errors
    /// If either cannot be accessed, or they differ.
    pub async fn upload(&self, path: &Path) -> Result<()> {
        let file = File::open(path).map_err(ArchiveError::io("open", path))?;
        let size = file
            .metadata()
            .map_err(ArchiveError::io("read", path))?
            .len();
        let read = |part: Range<u64>| {
            let mut bytes = vec![0; (part.end - part.start) as usize];
            let filled = file.read_exact_at(&mut bytes, part.start);
            filled
                .map(|()| bytes)
                .map_err(ArchiveError::io("read", path))
        };
        let chunks = futures::stream::iter(parts(size).map(read));
        let uploaded = self.folder.upload(&self.name, chunks).await;
        // An upload whose last response was lost may fail although it is complete, so the comparison decides.
        let compared = self.compare(size, read).await;
        compared.or_else(|error| uploaded.and(Err(error)))
    }

    async fn compare(&self, size: u64, read: impl Fn(Range<u64>) -> Result<Vec<u8>>) -> Result<()> {
        let differs = || {
            self.folder
                .damaged(&self.name, "it differs from what was uploaded")
        };
        if self.folder.size(&self.name).await? != Some(size) {
            return Err(differs());
        }
        for part in parts(size) {
            if self.folder.get_range(&self.name, part.clone()).await? != read(part)? {
                return Err(differs());
            }
        }
        Ok(())
    }

    /// Copies the object, which has `size` bytes, to a file.
    ///
    /// # Errors
    /// If either cannot be accessed.
    pub async fn download(&self, size: u64, path: &Path) -> Result<()> {
        let mut file = File::create(path).map_err(ArchiveError::io("create", path))?;
        for part in parts(size) {
            let bytes = self.folder.get_range(&self.name, part).await?;
            file.write_all(&bytes)
                .map_err(ArchiveError::io("write", path))?;
        }
        Ok(())
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.folder.path(&self.name))
    }
}

fn parts(size: u64) -> impl Iterator<Item = Range<u64>> {
    let starts = (0..size).step_by(PART_BYTES);
    starts.map(move |start| start..size.min(start + PART_BYTES as u64))
}
