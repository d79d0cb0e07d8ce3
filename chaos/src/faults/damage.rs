//! Damage to data that a member has already synced, as a failing disk causes it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use raft_store::consensus::databases::Databases;
use seams::RealDisk;

use super::disk::end_of_data;
use crate::cluster::System;
use crate::dice::Dice;

const BLOCK_BYTES: usize = 4096;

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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// Up to four adjacent bytes are inverted.
    FlipBytes,
    /// A block is zeroed.
    ZeroBlock,
    /// The middle half is zeroed: too much to hit only obsolete bytes.
    ZeroMiddle,
    /// A block is overwritten with data from another offset.
    MisdirectBlock,
    /// The file loses its end.
    Truncate,
    /// The file is deleted.
    Delete,
    /// The file has its earlier contents again.
    RollBack,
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

    /// Damages the file. That is harmless if its owner has deleted it meanwhile.
    ///
    /// # Errors
    ///
    /// If it cannot be read or written.
    pub fn damage(self, damage: Damage, dice: &mut Dice) -> Result<()> {
        let used = usize::try_from(end_of_data(&self.file)?)?;
        let mut bytes = vec![0; used];
        self.file.read_exact_at(&mut bytes, 0)?;
        let at = dice.below(used);
        let block = at - at % BLOCK_BYTES;
        let length = BLOCK_BYTES.min(used - block);
        let write = |offset: usize, data: &[u8]| self.file.write_all_at(data, offset as u64);
        let outcome = match damage {
            Damage::FlipBytes => {
                let flipped = bytes[at..].iter().take(4).map(|byte| !byte);
                write(at, &Vec::from_iter(flipped))
            }
            Damage::ZeroBlock => write(block, &vec![0; length]),
            Damage::ZeroMiddle => write(used / 4, &vec![0; used / 2]),
            Damage::MisdirectBlock => {
                // The next block, or the other half of a small file.
                bytes.rotate_left(BLOCK_BYTES.min(used / 2));
                write(block, &bytes[block..block + length])
            }
            Damage::Truncate => self.file.set_len(at as u64),
            Damage::Delete => fs::remove_file(&self.path),
            // By path, since RocksDB replaces CURRENT by a rename.
            Damage::RollBack => File::options()
                .write(true)
                .open(&self.path)
                .and_then(|file| {
                    file.write_all_at(&self.earlier, 0)?;
                    file.set_len(self.earlier.len() as u64)
                }),
        };
        match outcome {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}
