//! The directories of volumes, and the records of those that are kept after their deletion. Every function blocks.
//!
//! | Below the root | Contents |
//! |---|---|
//! | `VOLUME` | the data; it stays in place while it is kept |
//! | `.kept/VOLUME` | a [`Record`]; without one, only a request erases the directory |
//! | `.kept/clock` | the milliseconds for which the agent has run while it kept directories |
//! | `.erasing-VOLUME` | data that is being erased, so that no pod finds a part of it after a crash |

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use client::local_path::{KeptList, KeptVolume, ROOT, is_volume_name};
use node_base::files::{self, if_exists};
use seams::{Disk, RealDisk, lock};
use serde::{Deserialize, Serialize};

use super::proof;
use crate::selinux::Label;
use crate::volumes::cleanup;

const RECORDS: &str = ".kept";
const CLOCK: &str = "clock";
const TRASH_PREFIX: &str = ".erasing-";
/// Keeps the host's users away from the volumes, which any user of a pod may write.
const ROOT_MODE: u32 = 0o700;
const VOLUME_MODE: u32 = 0o777;
/// Bounds the size of the Node, to about 25 KB with usual names.
const LISTED_MAX: usize = 200;

/// Held while a record changes, so that a directory is either mounted or given up.
static RECORDS_LOCK: Mutex<()> = Mutex::new(());

/// A kept directory.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    #[serde(skip)]
    pub(super) name: String,
    pub(super) volume: KeptVolume,
    /// The reading of [`Directories::clock_ms`] at the deletion.
    pub(super) since_ms: u64,
}

/// The contents of the root.
pub(super) struct Directories {
    pub(super) root: PathBuf,
    opened: Instant,
    opened_ms: u64,
}

/// Ends the keeping of the volume that contains `path`, if any, before a pod mounts it.
pub(crate) fn mark_in_use(path: &Path) -> io::Result<()> {
    let below = path.strip_prefix(ROOT).ok();
    match below.and_then(|below| below.iter().next()?.to_str()) {
        Some(name) if is_volume_name(name) => forget(Path::new(ROOT), name),
        _ => Ok(()),
    }
}

/// Removes a record, and leaves its directory.
pub(super) fn forget(root: &Path, name: &str) -> io::Result<()> {
    check_name(name)?;
    let _lock = lock(&RECORDS_LOCK);
    let records = root.join(RECORDS);
    match if_exists(fs::remove_file(records.join(name)))? {
        Some(()) => File::open(records)?.sync_all(),
        None => Ok(()),
    }
}

impl Directories {
    pub(super) fn open(root: PathBuf) -> Self {
        let saved = fs::read_to_string(root.join(RECORDS).join(CLOCK));
        Self {
            opened_ms: saved.ok().and_then(|ms| ms.parse().ok()).unwrap_or(0),
            opened: Instant::now(),
            root,
        }
    }

    /// A monotonic clock that stands still while the agent is down.
    pub(super) fn clock_ms(&self) -> u64 {
        let elapsed = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.opened_ms.saturating_add(elapsed)
    }

    pub(super) fn age(&self, record: &Record) -> Duration {
        Duration::from_millis(self.clock_ms().saturating_sub(record.since_ms))
    }

    pub(super) fn save_clock(&self) -> io::Result<()> {
        let _lock = lock(&RECORDS_LOCK);
        self.write(CLOCK, self.clock_ms().to_string().as_bytes())
    }

    pub(super) fn create(&self, name: &str) -> io::Result<()> {
        let directory = self.path(name)?;
        files::create_dirs(&self.root, ROOT_MODE)?;
        Label::Runtime.apply(&self.root);
        files::create_dirs(&directory, VOLUME_MODE)?;
        // An earlier attempt may have ended before it set the mode.
        files::set_mode(&directory, VOLUME_MODE)?;
        self.sync()
    }

    /// Removes a directory if it is empty and not mounted.
    pub(super) fn cancel(&self, name: &str) -> io::Result<()> {
        let directory = self.path(name)?;
        if proof::find_mount(name)?.is_some() {
            return Ok(());
        }
        match if_exists(fs::remove_dir(directory)) {
            Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(error),
            _ => self.sync(),
        }
    }

    /// Records that a directory's time starts now.
    pub(super) fn keep(&self, name: &str, volume: KeptVolume) -> io::Result<()> {
        let directory = self.path(name)?;
        proof::check_unmounted(name)?;
        if if_exists(directory.symlink_metadata())?.is_none() {
            return Ok(());
        }
        let record = Record {
            name: name.into(),
            volume,
            since_ms: self.clock_ms(),
        };
        let written = self.save_clock().and_then(|()| {
            let _lock = lock(&RECORDS_LOCK);
            self.write(name, &serde_json::to_vec(&record)?)
        });
        match written {
            // Deleting a claim must free a full disk. Older directories go first, while the request is retried.
            Err(error) if error.kind() == ErrorKind::StorageFull && self.records()?.is_empty() => {
                tracing::warn!(volume = name, "erasing a deleted volume: its disk is full");
                self.erase(name)
            }
            written => written,
        }
    }

    /// Erases a directory, whether it is kept or not.
    pub(super) fn erase(&self, name: &str) -> io::Result<()> {
        self.erase_if(name, || Ok(true)).map(drop)
    }

    /// Erases a directory unless its record has changed. Returns whether it did.
    pub(super) fn give_up(&self, record: &Record) -> io::Result<bool> {
        self.erase_if(&record.name, || {
            Ok(self.read(&record.name)?.as_ref() == Some(record))
        })
    }

    /// The kept directories, oldest first.
    pub(super) fn records(&self) -> io::Result<Vec<Record>> {
        let mut records = Vec::new();
        for name in names(&self.root.join(RECORDS))? {
            if !is_volume_name(&name) {
                continue;
            }
            if if_exists(self.root.join(&name).symlink_metadata())?.is_none() {
                forget(&self.root, &name)?;
                continue;
            }
            let _lock = lock(&RECORDS_LOCK);
            let Some(mut record) = self.read(&name)? else {
                continue;
            };
            // The record is damaged, or the clock's file was. The directory's time starts again.
            if record.since_ms > self.clock_ms() {
                let stored = record.clone();
                record.since_ms = self.clock_ms();
                if let Err(error) = self.write(&name, &serde_json::to_vec(&record)?) {
                    tracing::debug!(volume = name, %error, "cannot repair the record of a kept volume");
                    record = stored;
                }
            }
            records.push(record);
        }
        records.sort_by_key(|record| record.since_ms);
        Ok(records)
    }

    /// Completes the erasures that a crash or an error has interrupted.
    pub(super) fn empty_trash(&self) -> io::Result<()> {
        let mut result = Ok(());
        for name in names(&self.root)? {
            if name.strip_prefix(TRASH_PREFIX).is_some_and(is_volume_name) {
                result = result.and(cleanup::remove(&self.root.join(name)));
            }
        }
        result
    }

    fn erase_if(&self, name: &str, is_due: impl Fn() -> io::Result<bool>) -> io::Result<bool> {
        let directory = self.path(name)?;
        let trash = self.root.join(format!("{TRASH_PREFIX}{name}"));
        proof::check_unmounted(name)?;
        {
            let _lock = lock(&RECORDS_LOCK);
            if !is_due()? {
                return Ok(false);
            }
            match if_exists(fs::rename(&directory, &trash)) {
                Ok(_) => {}
                // A mount point cannot be renamed, and a full disk may have no room for the new name.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::ResourceBusy | ErrorKind::StorageFull
                    ) =>
                {
                    cleanup::remove(&directory)?;
                }
                Err(error) => return Err(error),
            }
        }
        self.sync()?;
        forget(&self.root, name)?;
        cleanup::remove(&trash)?;
        self.sync().map(|()| true)
    }

    /// A damaged record reads as one from the future.
    fn read(&self, name: &str) -> io::Result<Option<Record>> {
        let bytes = if_exists(fs::read(self.root.join(RECORDS).join(name)))?;
        Ok(bytes.map(|bytes| Record {
            name: name.into(),
            ..client::from_slice(&bytes).unwrap_or(Record {
                since_ms: u64::MAX,
                ..Record::default()
            })
        }))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let records = self.root.join(RECORDS);
        if !records.is_dir() {
            files::create_dirs(&records, ROOT_MODE)?;
            self.sync()?;
        }
        RealDisk.write_atomic(&records.join(name), bytes)
    }

    fn path(&self, name: &str) -> io::Result<PathBuf> {
        check_name(name).map(|()| self.root.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        if_exists(File::open(&self.root))?.map_or(Ok(()), |root| root.sync_all())
    }
}

/// The value of the Node's annotation for these records, which are in the order of [`Directories::records`].
pub(super) fn listing(records: &[Record]) -> String {
    let unlisted = records.len().saturating_sub(LISTED_MAX);
    let newest = records.iter().skip(unlisted);
    let volumes = newest.map(|record| (record.name.clone(), record.volume.clone()));
    let list = KeptList {
        volumes: volumes.collect(),
        unlisted,
    };
    serde_json::json!(list).to_string()
}

fn check_name(name: &str) -> io::Result<()> {
    if !is_volume_name(name) {
        return Err(io::Error::other("not the name of a provisioned volume"));
    }
    Ok(())
}

fn names(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in if_exists(fs::read_dir(directory))?.into_iter().flatten() {
        names.extend(entry?.file_name().into_string());
    }
    Ok(names)
}
