//! Damage to the files on a simulated disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chaos::dice::Dice;
pub use chaos::faults::damage::Damage;
use seams::Disk;
use seams::fault_disk::{self, BLOCK, FaultDisk};
use serde::Deserialize;

use crate::cluster::DATA_DIR;

/// The member record, which is outside the data directory.
pub const RECORD: &str = "/member";
/// The kernel's ID of the current boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub enum File {
    Log,
    /// The last bytes that were written to the log.
    LogEnd,
    Receipt,
    Database,
    /// A snapshot that is kept for sending, or being received.
    Snapshot,
}

/// What fails for a while, although the files are sound.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub enum Outage {
    Reads,
    DatabaseReads,
    LogReads,
    Writes,
    Opens,
    Lookups,
}

impl From<Outage> for fault_disk::Outage {
    fn from(outage: Outage) -> Self {
        match outage {
            Outage::Reads => Self::Reads(""),
            Outage::DatabaseReads => Self::Reads("engine"),
            Outage::LogReads => Self::Reads(".wal"),
            Outage::Writes => Self::Writes,
            Outage::Opens => Self::Opens,
            Outage::Lookups => Self::Lookups,
        }
    }
}

/// The files of a data directory.
pub type Image = BTreeMap<PathBuf, Vec<u8>>;

/// One host's disk, with what is needed to keep its damage within the store's stated limits.
pub struct Drive {
    pub disk: FaultDisk,
    image: Image,
    boots: u64,
    /// Since the last heal.
    has_lost_power: bool,
    damaged: Vec<File>,
}

impl Drive {
    /// Makes the removal of old checkpoints durable. A member has no need to, so the disk would keep them all for a crash.
    pub(super) fn free_snapshots(&self) {
        // The directory may not exist, or the power may be off.
        let _ = self.disk.sync_dir(&Path::new(DATA_DIR).join("snapshots"));
    }

    pub fn new(seed: u64) -> Drive {
        let mut drive = Drive {
            disk: FaultDisk::new(seed),
            image: BTreeMap::new(),
            boots: 0,
            has_lost_power: false,
            damaged: Vec::new(),
        };
        drive.boot();
        drive
    }

    fn boot(&mut self) {
        self.boots += 1;
        let path = Path::new(BOOT_ID);
        let created = self.disk.create_dir_all(&seams::disk::parent(path));
        let written =
            created.and_then(|()| self.disk.write_atomic(path, &self.boots.to_le_bytes()));
        written.expect("a disk without faults");
    }

    /// Damage beyond the synced receipt cannot be told from a torn write, so a damaged log keeps its latest receipt.
    pub fn power_off(&mut self) {
        self.disk.set_outage(None);
        let receipt = Path::new(DATA_DIR).join("wal/receipt");
        if self.has_damaged_log()
            && let Ok(bytes) = self.disk.read(&receipt)
        {
            self.disk
                .overwrite(&receipt, &bytes)
                .expect("a disk without faults");
        }
        self.disk.crash();
        self.has_lost_power = true;
        self.boot();
    }

    /// Notes that the member is whole, and keeps its files for a rollback.
    pub fn mark_sound(&mut self) {
        let read = |path: PathBuf| Some((path.clone(), self.disk.read(&path).ok()?));
        self.image = self
            .files(DATA_DIR.as_ref())
            .into_iter()
            .filter_map(read)
            .collect();
        self.has_lost_power = false;
        self.damaged.clear();
    }

    /// Deletes all that a stopped member has written.
    pub fn wipe(&self) {
        // Either may be missing.
        let _ = self.disk.remove_dir_all(DATA_DIR.as_ref());
        let _ = self.disk.remove_file(RECORD.as_ref());
        self.disk
            .sync_dir("/".as_ref())
            .expect("a disk without faults");
    }

    /// Returns the data directory of a stopped member to its state at the last heal.
    pub fn roll_back(&self) -> std::io::Result<()> {
        self.disk.remove_dir_all(DATA_DIR.as_ref())?;
        self.disk.sync_dir("/".as_ref())?;
        self.write(&self.image)
    }

    /// The files as they were at the last heal.
    pub fn image(&self) -> Image {
        self.image.clone()
    }

    /// Writes files durably.
    pub fn write(&self, image: &Image) -> std::io::Result<()> {
        for (path, bytes) in image {
            let parent = seams::disk::parent(path);
            self.disk.create_dir_all(&parent)?;
            for directory in Vec::from_iter(parent.ancestors()).into_iter().rev() {
                self.disk.sync_dir(directory)?;
            }
            self.disk.write_atomic(path, bytes)?;
        }
        Ok(())
    }

    /// Whether the member has repaired itself since the last heal.
    pub fn was_repaired(&self) -> bool {
        let copies = self.files(&Path::new(DATA_DIR).join("damaged"));
        copies.iter().any(|path| {
            self.disk.exists(path).is_ok_and(|exists| exists) && !self.image.contains_key(path)
        })
    }

    fn has_damaged_log(&self) -> bool {
        self.damaged.contains(&File::Log) || self.damaged.contains(&File::LogEnd)
    }

    /// Returns `None` if there is no such file, or the damage is beyond the limits.
    pub fn damage(&mut self, file: File, damage: Damage, place: u64) -> Option<()> {
        let mut dice = Dice::new(place);
        let path = dice.pick(&self.candidates(file, damage))?.clone();
        let mut bytes = self.disk.read(&path).ok()?;
        let used = used_bytes(&path, &bytes)?;
        let at = match file {
            File::LogEnd => used.saturating_sub(1 + dice.below(128)),
            _ => dice.below(used),
        };
        match damage {
            Damage::RollBack => bytes.clone_from(self.image.get(&path)?),
            _ => damage.apply(&mut bytes, used, at, BLOCK, &mut dice),
        }
        self.damaged.push(file);
        match damage {
            Damage::Delete => self.disk.remove_file(&path).ok(),
            _ => self.disk.overwrite(&path, &bytes).ok(),
        }
    }

    fn candidates(&self, file: File, damage: Damage) -> Vec<PathBuf> {
        // A log that has lost both a record and the receipt for it needs an operator.
        let (directory, suffix) = match file {
            File::Log | File::LogEnd if !self.damaged.contains(&File::Receipt) => ("wal", ".wal"),
            File::Receipt if !self.has_damaged_log() => ("wal", "receipt"),
            File::Database => ("db", "engine"),
            File::Snapshot => ("snapshots", ""),
            _ => return Vec::new(),
        };
        let mut paths = self.files(&Path::new(DATA_DIR).join(directory));
        paths.retain(|path| path.to_string_lossy().ends_with(suffix));
        if file == File::LogEnd {
            paths.drain(..paths.len().saturating_sub(1));
        }
        if suffix == ".wal" && self.has_lost_power && damage != Damage::Delete {
            paths.pop();
        }
        paths
    }

    fn files(&self, path: &Path) -> Vec<PathBuf> {
        match self.disk.read_dir(path) {
            Ok(names) => names
                .iter()
                .flat_map(|name| self.files(&path.join(name)))
                .collect(),
            Err(_) => vec![path.to_owned()],
        }
    }
}

/// A recycled segment ends in old records, so the current ones are recognized by their tags (`wal/record.rs`).
fn used_bytes(path: &Path, bytes: &[u8]) -> Option<usize> {
    let word = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    let mut end = bytes.len();
    if path.extension() == Some("wal".as_ref()) {
        end = BLOCK;
        while word(end + 8) == Some(word(16)? ^ end) {
            end += (24 + word(end + 12)?).next_multiple_of(8);
        }
    }
    Some(end.min(bytes.len())).filter(|end| *end > 0)
}
