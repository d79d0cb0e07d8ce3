//! An engine that rots as RocksDB does: the damage shows only when that value is read, and checkpoints inherit it.
//! Its reads also fail while those of its disk do.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use raft_store::engine::{Batch, Cursor, Engine, EngineError, Item, MemoryEngine, Space};
use seams::fault_disk::{FaultDisk, Outage};

const ROTTEN: &[u8] = b"rotten block";

pub struct RottingEngine {
    inner: Arc<dyn Engine>,
    disk: FaultDisk,
    /// Whether each flush reads all values. Once that meets damage, all writes fail.
    compacts: bool,
    has_failed: AtomicBool,
}

impl RottingEngine {
    pub fn open(disk: &FaultDisk, dir: &Path, compacts: bool) -> Result<Self, EngineError> {
        check_disk(disk)?;
        let inner = MemoryEngine::open(Arc::new(disk.clone()), dir)?;
        Ok(Self::new(Arc::new(inner), disk, compacts))
    }

    fn new(inner: Arc<dyn Engine>, disk: &FaultDisk, compacts: bool) -> Self {
        Self {
            inner,
            disk: disk.clone(),
            compacts,
            has_failed: AtomicBool::new(false),
        }
    }

    fn compact(&self) -> Result<(), EngineError> {
        let mut cursor = self.inner.cursor(Space::Kv);
        cursor.seek(&[]);
        while self.compacts
            && let Some((_, value)) = cursor.entry()?
        {
            self.has_failed.fetch_or(value == ROTTEN, Relaxed);
            cursor.next();
        }
        self.check_writable()
    }

    fn check_writable(&self) -> Result<(), EngineError> {
        check(self.has_failed.load(Relaxed).then_some(ROTTEN))
    }

    /// Rots one of the newest values; `None` if there are none.
    pub fn rot(&self, place: u64) -> Option<()> {
        let mut cursor = self.inner.cursor(Space::Kv);
        let mut keys = Vec::new();
        cursor.seek(&[]);
        while let Some((key, _)) = cursor.entry().ok()? {
            keys.push(key.to_vec());
            cursor.next();
        }
        let mut batch = Batch::default();
        batch.put(
            Space::Kv,
            keys.iter().rev().take(20).cycle().nth(place as usize)?,
            ROTTEN,
        );
        self.inner
            .write(&batch)
            .and_then(|()| self.inner.flush())
            .ok()
    }
}

fn check_disk(disk: &FaultDisk) -> Result<(), EngineError> {
    match disk.outage() {
        Some(Outage::Reads("" | "engine")) => Err(EngineError::Rocks {
            operation: "read",
            message: "IO error: While pread offset 0 len 9: 1.sst: Input/output error".to_owned(),
        }),
        _ => Ok(()),
    }
}

fn check(value: Option<&[u8]>) -> Result<(), EngineError> {
    match value {
        Some(ROTTEN) => Err(EngineError::Rocks {
            operation: "read",
            message: "Corruption: block checksum mismatch".to_owned(),
        }),
        _ => Ok(()),
    }
}

impl Engine for RottingEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        check_disk(&self.disk)?;
        let value = self.inner.get(space, key)?;
        check(value.as_deref()).map(|()| value)
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        self.check_writable()?;
        self.inner.write(batch)
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        Box::new(RottingCursor(self.inner.cursor(space), &self.disk))
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.compact()?;
        self.inner.flush()
    }

    fn checkpoint(
        &self,
        dir: &Path,
        keys: &[(Space, &[u8])],
    ) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.inner.checkpoint(dir, keys)
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Option<Arc<dyn Engine>>, EngineError> {
        check_disk(&self.disk)?;
        Ok(self
            .inner
            .open_checkpoint(dir)?
            .map(|copy| Arc::new(RottingEngine::new(copy, &self.disk, false)) as _))
    }

    fn is_congested(&self) -> bool {
        false
    }

    fn disk_bytes(&self) -> u64 {
        self.inner.disk_bytes()
    }
}

struct RottingCursor<'a>(Box<dyn Cursor + 'a>, &'a FaultDisk);

impl Cursor for RottingCursor<'_> {
    fn seek(&mut self, key: &[u8]) {
        self.0.seek(key);
    }

    fn next(&mut self) {
        self.0.next();
    }

    fn entry(&self) -> Result<Option<Item<'_>>, EngineError> {
        check_disk(self.1)?;
        let entry = self.0.entry()?;
        check(entry.map(|(_, value)| value)).map(|()| entry)
    }
}
