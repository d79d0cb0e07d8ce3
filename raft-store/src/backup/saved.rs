//! Saved files, whichever way they were saved: our archives and etcd's snapshots.

use std::fmt;
use std::path::{Path, PathBuf};

use seams::{Disk, File, Open};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::backup::archive::{self, Reader};
use crate::backup::import::{EtcdReport, EtcdSnapshot};
use crate::backup::{BackupError, Header, OnProgress, Result, Source, bbolt};

/// What a complete and undamaged file holds.
#[derive(Debug, Clone, PartialEq)]
pub struct Summary {
    /// How it was saved.
    pub format: Format,
    /// Where and when it was taken, as far as the file says.
    pub header: Header,
    /// Number of keys.
    pub keys: u64,
    /// Number of leases.
    pub leases: u64,
    /// Bytes of all keys and values together.
    pub bytes: u64,
    /// Length of the file in bytes.
    pub file_bytes: u64,
    /// The hash at the end of the file: it identifies what is in it.
    pub hash: [u8; 32],
}

/// What kind of file it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Format {
    /// An archive, with the number of its format.
    Archive(u32),
    /// A database of etcd, with what was found in it.
    Etcd(EtcdReport),
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { header, .. } = self;
        writeln!(f, "revision       {}", header.revision)?;
        writeln!(f, "compacted at   {}", header.compact_revision)?;
        writeln!(
            f,
            "keys           {} ({} bytes of keys and values)",
            self.keys, self.bytes
        )?;
        writeln!(f, "leases         {}", self.leases)?;
        // etcd's own snapshots do not say where they are from.
        if header.cluster_id != 0 {
            writeln!(f, "taken at       {}", wall_time(header.taken_at_ms))?;
            writeln!(
                f,
                "from           cluster {:016x}, member {:016x}, version {}",
                header.cluster_id, header.member_id, header.store_version
            )?;
        }
        writeln!(
            f,
            "log position   term {}, index {}",
            header.term, header.index
        )?;
        write!(f, "file           {} bytes, ", self.file_bytes)?;
        match &self.format {
            Format::Archive(format) => writeln!(f, "format {format}")?,
            Format::Etcd(_) => writeln!(f, "a database of etcd")?,
        }
        write!(f, "sha256         {}", hex::encode(self.hash))
    }
}

/// Milliseconds since 1970 as UTC, to the second.
fn wall_time(ms: i64) -> String {
    OffsetDateTime::from_unix_timestamp(ms.div_euclid(1000))
        .ok()
        .and_then(|time| time.format(&Rfc3339).ok())
        .unwrap_or_else(|| format!("{ms} ms since 1970"))
}

/// Opens a file as a source, after all of it was read and checked.
pub fn open(
    disk: &dyn Disk,
    path: &Path,
    report: OnProgress<'_>,
) -> Result<(Summary, Box<dyn Source>)> {
    let file = disk
        .open(path, Open::READ)
        .map_err(BackupError::io("open", path))?;
    if bbolt::is_database(&*file) {
        let snapshot = EtcdSnapshot::open(disk, path, report)?;
        if !snapshot.report().hash_checked {
            let path = path.to_owned();
            return Err(BackupError::NoHash { path });
        }
        return Ok((snapshot.summary(), Box::new(snapshot)));
    }
    let summary = archive::verify(disk, path, report)?;
    Ok((summary, Box::new(Reader::open(disk, path)?)))
}

/// Reads a whole file and checks it.
pub fn verify(disk: &dyn Disk, path: &Path, report: OnProgress<'_>) -> Result<Summary> {
    open(disk, path, report).map(|(summary, _)| summary)
}

/// What arrives in chunks, such as a member's snapshot, and becomes a file.
///
/// Grows as `<path>.part`; dropped before [`Download::finish`] it leaves nothing behind.
pub struct Download<'a> {
    disk: &'a dyn Disk,
    path: PathBuf,
    part: PathBuf,
    file: Option<Box<dyn File>>,
    length: u64,
    _lock: Box<dyn Send + Sync>,
}

impl<'a> Download<'a> {
    /// Starts an empty `<path>.part`. It fails while another download has that file.
    pub fn create(disk: &'a dyn Disk, path: &Path) -> Result<Download<'a>> {
        let mut part = path.as_os_str().to_owned();
        part.push(".part");
        let part = PathBuf::from(part);
        let lock = disk.lock(&part).map_err(|error| {
            let action = match error.kind() {
                std::io::ErrorKind::WouldBlock => "lock",
                _ => "create",
            };
            BackupError::io(action, &part)(error)
        })?;
        let how = Open {
            read: true,
            write: true,
            create: true,
            truncate: true,
            ..Open::default()
        };
        let file = disk
            .open(&part, how)
            .map_err(BackupError::io("create", &part))?;
        Ok(Download {
            disk,
            path: path.to_owned(),
            part,
            file: Some(file),
            length: 0,
            _lock: lock,
        })
    }

    /// Appends a chunk.
    pub fn push(&mut self, chunk: &[u8]) -> Result<()> {
        if let Some(file) = &self.file {
            file.write_all_at(chunk, self.length)
                .map_err(BackupError::io("write", &self.part))?;
            self.length += chunk.len() as u64;
        }
        Ok(())
    }

    /// Syncs the file, reads it back and checks it, and gives it its name.
    pub fn finish(mut self, report: OnProgress<'_>) -> Result<Summary> {
        if let Some(file) = &self.file {
            file.sync_all()
                .map_err(BackupError::io("sync", &self.part))?;
        }
        let summary = verify(self.disk, &self.part, report)?;
        self.disk
            .rename(&self.part, &self.path)
            .map_err(BackupError::io("rename", &self.part))?;
        self.file = None;
        let parent = match self.path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        self.disk
            .sync_dir(parent)
            .map_err(BackupError::io("sync", parent))?;
        Ok(summary)
    }
}

impl Drop for Download<'_> {
    fn drop(&mut self) {
        if self.file.take().is_some() {
            // Best effort: a leftover `.part` is harmless and overwritten by the next attempt.
            let _ = self.disk.remove_file(&self.part);
        }
    }
}
