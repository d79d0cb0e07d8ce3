//! Damage to data that a member has already synced, as a failing disk causes it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error, Result};
use http_body_util::BodyExt;
use raft_store::consensus::storage::databases::Databases;
use seams::RealDisk;
use serde::Deserialize;
use tower::ServiceExt;

use super::disk::end_of_data;
use crate::client::Target;
use crate::cluster::System;
use crate::dice::Dice;

const BLOCK_BYTES: usize = 4096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A kind of file in a member's data directory. In etcd, all but the log are its one bbolt file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// A segment of the Raft log.
    Log,
    /// An SST file of the live database.
    Table,
    /// RocksDB's list of SST files.
    Manifest,
    /// RocksDB's pointer to its manifest.
    Current,
}

impl FileKind {
    /// The files of this kind, sorted by name.
    ///
    /// # Errors
    ///
    /// If their directory cannot be read.
    pub fn files(self, system: &System, data: &Path) -> io::Result<Vec<PathBuf>> {
        let live = || Databases::new(data, Arc::new(RealDisk)).live();
        let (dir, pattern) = match (system, self) {
            (System::Etcd(_), Self::Log) => (data.join("member/wal"), ".wal"),
            (System::Etcd(_), _) => return Ok(vec![data.join("member/snap/db")]),
            (_, Self::Log) => (data.join("wal"), ".wal"),
            (_, Self::Table) => (live()?, ".sst"),
            (_, Self::Manifest) => (live()?, "MANIFEST-"),
            (_, Self::Current) => (live()?, "CURRENT"),
        };
        let mut files = Vec::new();
        for entry in fs::read_dir(&dir)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name.starts_with(pattern) || name.ends_with(pattern) {
                files.push(dir.join(name));
            }
        }
        files.sort();
        Ok(files)
    }
}

/// What happens to the used part of a file, which excludes preallocated zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum Damage {
    /// A bit is inverted.
    Flip,
    /// A block is zeroed.
    Zero,
    /// The middle half is zeroed: too much to hit only obsolete bytes.
    ZeroMiddle,
    /// A block is overwritten with data from another offset.
    Misdirect,
    /// The file loses its end.
    Truncate,
    /// The file is deleted.
    Delete,
    /// The file has its earlier contents again.
    RollBack,
}

impl Damage {
    /// Damages a file's contents at `at`, one of their first `used` bytes, on a real or a simulated disk.
    /// Deleting the file or rolling it back is left to the caller.
    pub fn apply(
        self,
        bytes: &mut Vec<u8>,
        used: usize,
        at: usize,
        block_bytes: usize,
        dice: &mut Dice,
    ) {
        let start = at / block_bytes * block_bytes;
        let block = start..bytes.len().min(start + block_bytes);
        let length = block.len();
        match self {
            Self::Flip => bytes[at] ^= 1 << dice.below(8),
            Self::Zero => bytes[block].fill(0),
            Self::ZeroMiddle => bytes[used / 4..used * 3 / 4].fill(0),
            Self::Misdirect => {
                match dice.below(used.saturating_sub(length)) / block_bytes * block_bytes {
                    from if from == start => bytes[block].rotate_left(length / 2),
                    from => bytes.copy_within(from..from + length, start),
                }
            }
            Self::Truncate => bytes.truncate(at),
            Self::Delete | Self::RollBack => {}
        }
    }
}

/// A file to be damaged. It is changed in place, so a process that has it open is affected too.
pub struct TargetFile {
    path: PathBuf,
    file: File,
    earlier: Vec<u8>,
}

impl TargetFile {
    /// Opens a file, and keeps its contents for [`Damage::RollBack`].
    ///
    /// # Errors
    ///
    /// If it cannot be read or written.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            file: File::options().read(true).write(true).open(path)?,
            earlier: fs::read(path)?,
        })
    }

    /// Damages the file, and returns the offset that it drew. That is harmless if its owner has deleted it meanwhile.
    ///
    /// # Errors
    ///
    /// If it cannot be read or written.
    pub fn damage(self, damage: Damage, dice: &mut Dice) -> Result<usize> {
        let used = usize::try_from(end_of_data(&self.file)?)?;
        let at = dice.below(used);
        let outcome = match damage {
            Damage::Delete => fs::remove_file(&self.path),
            // By path, since RocksDB replaces CURRENT by a rename.
            Damage::RollBack => File::options()
                .write(true)
                .open(&self.path)
                .and_then(|file| {
                    file.write_all_at(&self.earlier, 0)?;
                    file.set_len(self.earlier.len() as u64)
                }),
            _ if used == 0 => Ok(()),
            _ => self.rewrite(used, at, damage, dice),
        };
        match outcome {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(at),
        }
    }

    /// Writes only the blocks that change, since the file's owner may be writing others.
    fn rewrite(&self, used: usize, at: usize, damage: Damage, dice: &mut Dice) -> io::Result<()> {
        let mut before = vec![0; used];
        self.file.read_exact_at(&mut before, 0)?;
        let mut after = before.clone();
        damage.apply(&mut after, used, at, BLOCK_BYTES, dice);
        for (offset, block) in (0..).step_by(BLOCK_BYTES).zip(after.chunks(BLOCK_BYTES)) {
            if !before[offset..].starts_with(block) {
                self.file.write_all_at(block, offset as u64)?;
            }
        }
        if after.len() < used {
            self.file.set_len(after.len() as u64)?;
        }
        self.file.sync_all()
    }
}

/// What a member's metrics say about damage.
pub struct Scrubs {
    /// The scrubs that it has completed since its start.
    pub scrubs: f64,
    /// Whether it has repaired all damage that it has found.
    pub is_whole: bool,
}

impl Scrubs {
    /// Scrapes a member.
    ///
    /// # Errors
    ///
    /// If it does not respond with these metrics.
    pub async fn read(target: &Target) -> Result<Self> {
        let channel = target.connect(CONNECT_TIMEOUT).await.map_err(Error::msg)?;
        let request = http::Request::get("/metrics").body(tonic::body::Body::empty())?;
        let body = channel.oneshot(request).await?.into_body();
        let page = String::from_utf8(body.collect().await?.to_bytes().to_vec())?;
        Ok(Self {
            scrubs: sample(&page, "trireme_store_scrubs_total")?,
            is_whole: sample(&page, "trireme_store_damaged")? == 0.0,
        })
    }
}

/// The value of a metric without labels.
fn sample(page: &str, name: &str) -> Result<f64> {
    let mut lines = page.lines();
    let value = lines.find_map(|line| {
        line.strip_prefix(name)?
            .strip_prefix(' ')?
            .parse::<f64>()
            .ok()
    });
    value.with_context(|| format!("{name} is exported"))
}
