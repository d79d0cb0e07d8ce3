//! The engine on RocksDB.
//!
//! RocksDB's own log is off: the Raft log replays what was not flushed. `atomic_flush` writes the
//! memtables of all spaces together, so that the files always hold whole batches.
//!
//! Async workers call `write` and the cache-only reads. So those make no disk call, and RocksDB is configured to make
//! none under the mutex that they take.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB,
    DBCompressionType, DBRawIterator, ErrorKind, FlushOptions, InfoLogger, LogLevel, Options,
    ReadOptions, ReadTier, WriteBatch, WriteBufferManager, WriteOptions, properties,
};
use seams::{Disk, RealDisk};

use super::{Batch, Cursor, Engine, EngineError, Op, Space};
use crate::blocking;

/// A database that kept up is asked again after so many bytes: a millisecond's worth when it begins to slow writes.
const UNASKED_BYTES_MAX: usize = 16 << 10;
/// What is compressed together. RocksDB's 4 KiB hold a single pod, and pods that are written together are much alike.
const VALUES_BLOCK_BYTES: usize = 16 << 10;

/// Each open file of a checkpoint holds its index in memory.
const CHECKPOINT_FILES_MAX: i32 = 128;

/// How RocksDB may use the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RocksConfig {
    /// Block cache and memtables together, in bytes.
    pub memory_bytes: usize,
    /// Threads for flushes and compactions.
    pub background_jobs: i32,
}

impl Default for RocksConfig {
    fn default() -> Self {
        RocksConfig {
            memory_bytes: 256 << 20,
            background_jobs: 2,
        }
    }
}

/// RocksDB in one directory.
pub struct RocksEngine {
    db: DB,
    unlogged: WriteOptions,
    /// The same, but a write fails instead of waiting for a flush or a compaction.
    unstalled: WriteOptions,
    cache_only: ReadOptions,
    /// Bytes written since it was last seen to keep up.
    unasked: AtomicUsize,
}

impl RocksEngine {
    /// Opens the directory, or creates it with empty spaces.
    pub fn open(dir: &Path, config: &RocksConfig) -> Result<RocksEngine, EngineError> {
        RocksEngine::open_writable(dir, config, true)
    }

    /// As [`open`](Self::open), to rescue data: a compaction that meets a damaged block fails all later writes.
    pub fn open_without_compactions(
        dir: &Path,
        config: &RocksConfig,
    ) -> Result<RocksEngine, EngineError> {
        RocksEngine::open_writable(dir, config, false)
    }

    fn open_writable(
        dir: &Path,
        config: &RocksConfig,
        compacts: bool,
    ) -> Result<RocksEngine, EngineError> {
        let cache = Cache::new_lru_cache(config.memory_bytes);
        let mut options = database_options(config, &cache);
        let files = RealDisk.read_dir(dir).unwrap_or_default();
        // RocksDB would begin anew, and delete the tables.
        if files.iter().any(|name| name.ends_with(".sst"))
            && !files.iter().any(|name| name == "CURRENT")
        {
            return Err(EngineError::corrupt(
                Space::Meta,
                "the file CURRENT is missing",
            ));
        }
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let spaces = Space::ALL.map(|space| {
            let mut options = space_options(space, config, &cache);
            options.set_disable_auto_compactions(!compacts);
            ColumnFamilyDescriptor::new(space.name(), options)
        });
        let db =
            DB::open_cf_descriptors(&options, dir, spaces).map_err(failed("open the database"))?;
        Ok(RocksEngine::new(db))
    }

    fn open_read_only(dir: &Path, bypasses_page_cache: bool) -> Result<RocksEngine, EngineError> {
        let mut options = Options::default();
        options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Fatal, log));
        options.set_use_direct_reads(bypasses_page_cache);
        options.set_max_open_files(CHECKPOINT_FILES_MAX);
        options.set_max_file_opening_threads(1);
        let db = DB::open_cf_for_read_only(&options, dir, Space::ALL.map(Space::name), false);
        db.map(RocksEngine::new)
            .map_err(failed("open a checkpoint"))
    }

    fn new(db: DB) -> RocksEngine {
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        let mut unstalled = WriteOptions::default();
        unstalled.disable_wal(true);
        unstalled.set_no_slowdown(true);
        RocksEngine {
            db,
            unlogged,
            unstalled,
            cache_only: cache_only(),
            unasked: AtomicUsize::new(UNASKED_BYTES_MAX),
        }
    }

    fn encode(&self, batch: &Batch) -> Result<WriteBatch, EngineError> {
        // 16 bytes per record cover the tag, the family and the two lengths.
        let mut out = WriteBatch::with_capacity_bytes(batch.bytes() + 16 * batch.len() + 12);
        let families = self.families()?;
        for (space, op) in batch.ops() {
            let family = families[space as usize];
            match op {
                Op::Put(key, value) => out.put_cf(family, key, value),
                Op::Delete(key) => out.delete_cf(family, key),
                Op::DeleteOnce(key) => out.single_delete_cf(family, key),
            }
        }
        Ok(out)
    }

    fn cursor_with(&self, space: Space, mut options: ReadOptions) -> Box<dyn Cursor + '_> {
        let family = match self.family(space) {
            Ok(family) => family,
            Err(error) => return Box::new(FailedCursor(error.to_string())),
        };
        // A scan must not push the working set of point reads out of the cache.
        options.fill_cache(false);
        options.set_auto_readahead_size(true);
        Box::new(RocksCursor(self.db.raw_iterator_cf_opt(family, options)))
    }

    fn family(&self, space: Space) -> Result<&ColumnFamily, EngineError> {
        self.db
            .cf_handle(space.name())
            .ok_or_else(|| EngineError::corrupt(space, "its column family is missing"))
    }

    /// Those of all spaces, in the order of their numbers. RocksDB finds each by its name.
    fn families(&self) -> Result<Vec<&ColumnFamily>, EngineError> {
        let spaces = Space::ALL.into_iter();
        spaces.map(|space| self.family(space)).collect()
    }
}

impl Engine for RocksEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self.db.get_pinned_cf(self.family(space)?, key);
        let found = found.map_err(failed("read"))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        self.unasked.fetch_add(batch.bytes(), Relaxed);
        let written = match self.db.write_opt(self.encode(batch)?, &self.unstalled) {
            // A write stall. Nothing was written.
            Err(error) if error.kind() == ErrorKind::Incomplete => {
                let batch = self.encode(batch)?;
                blocking::in_place(|| self.db.write_opt(batch, &self.unlogged))
            }
            written => written,
        };
        written.map_err(failed("write a batch"))
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.cursor_with(space, ReadOptions::default())
    }

    fn get_cached(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self
            .db
            .get_pinned_cf_opt(self.family(space)?, key, &self.cache_only);
        let found = found.map_err(failed("read from the cache"))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn cursor_cached(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.cursor_with(space, cache_only())
    }

    fn flush(&self) -> Result<(), EngineError> {
        let families = self.families()?;
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db
            .flush_cfs_opt(&families, &options)
            .map_err(failed("flush"))
    }

    fn checkpoint(
        &self,
        dir: &Path,
        keys: &[(Space, &[u8])],
    ) -> Result<Vec<Option<Bytes>>, EngineError> {
        let checkpoint = Checkpoint::new(&self.db).map_err(failed("prepare a checkpoint"))?;
        // Size 0 flushes the memtables in any case.
        checkpoint
            .create_checkpoint_with_log_size(dir, 0)
            .map_err(failed("write a checkpoint"))?;
        // More batches may have been flushed than were asked for: only the files themselves
        // tell what they hold.
        let copy = RocksEngine::open_read_only(dir, false)?;
        keys.iter()
            .map(|(space, key)| copy.get(*space, key))
            .collect()
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Option<Arc<dyn Engine>>, EngineError> {
        // Not every file system has direct IO.
        let copy = RocksEngine::open_read_only(dir, true)
            .or_else(|_| RocksEngine::open_read_only(dir, false))?;
        Ok(Some(Arc::new(copy)))
    }

    fn is_congested(&self) -> bool {
        if self.unasked.load(Relaxed) < UNASKED_BYTES_MAX {
            return false;
        }
        // Of the whole database, whichever family is asked.
        let slow = [
            properties::IS_WRITE_STOPPED,
            properties::ACTUAL_DELAYED_WRITE_RATE,
        ];
        let shows = |sign| matches!(self.db.property_int_value(sign), Ok(Some(1..)));
        let is_congested = slow.into_iter().any(shows);
        if !is_congested {
            self.unasked.store(0, Relaxed);
        }
        is_congested
    }

    fn disk_bytes(&self) -> u64 {
        // What is in memory yet becomes files with the next flush.
        let sizes = [
            properties::TOTAL_SST_FILES_SIZE,
            properties::SIZE_ALL_MEM_TABLES,
        ];
        Space::ALL
            .into_iter()
            .filter_map(|space| self.family(space).ok())
            .flat_map(|family| sizes.map(|size| self.db.property_int_value_cf(family, size)))
            .filter_map(|size| size.ok()?)
            .sum()
    }
}

struct RocksCursor<'a>(DBRawIterator<'a>);

impl Cursor for RocksCursor<'_> {
    fn seek(&mut self, key: &[u8]) {
        self.0.seek(key);
    }

    fn next(&mut self) {
        if self.0.valid() {
            self.0.next();
        }
    }

    fn entry(&self) -> Result<Option<(&[u8], &[u8])>, EngineError> {
        match self.0.item() {
            Some(item) => Ok(Some(item)),
            None => self.0.status().map(|()| None).map_err(failed("iterate")),
        }
    }
}

/// A cursor over a space that is not there: every read says so.
struct FailedCursor(String);

impl Cursor for FailedCursor {
    fn seek(&mut self, _: &[u8]) {}

    fn next(&mut self) {}

    fn entry(&self) -> Result<Option<(&[u8], &[u8])>, EngineError> {
        Err(EngineError::Rocks {
            operation: "iterate",
            message: self.0.clone(),
        })
    }
}

fn database_options(config: &RocksConfig, cache: &Cache) -> Options {
    let mut options = Options::default();
    options.set_atomic_flush(true);
    options.set_max_background_jobs(config.background_jobs);
    // Memtables are charged to the block cache: one bound for both.
    options.set_write_buffer_manager(&WriteBufferManager::new_write_buffer_manager_with_cache(
        config.memory_bytes / 4,
        false,
        cache.clone(),
    ));
    // Written out steadily instead of in one burst when a file is closed.
    options.set_bytes_per_sync(1 << 20);
    options.set_log_level(LogLevel::Warn);
    // RocksDB would write a warning about a stall to the stalled disk, while it holds its mutex.
    options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Warn, log));
    // Otherwise the last reader of an obsolete file deletes it.
    options.set_avoid_unnecessary_blocking_io(true);
    options
}

fn log(level: LogLevel, detail: &str) {
    let detail = detail.trim_end();
    match level {
        LogLevel::Warn => tracing::info!(detail, "RocksDB warning"),
        // The call that fails reports the error, with its remedy.
        LogLevel::Error | LogLevel::Fatal => tracing::warn!(detail, "RocksDB error"),
        LogLevel::Debug | LogLevel::Info | LogLevel::Header => {}
    }
}

fn cache_only() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::BlockCache);
    options
}

fn space_options(space: Space, config: &RocksConfig, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // A whole index is larger than a shard of a small cache: it would be read and decompressed anew
    // for every key.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_pin_top_level_index_and_filter(true);
    if space == Space::Kv {
        table.set_block_size(VALUES_BLOCK_BYTES);
    }
    // No filters: the index in memory knows what exists, and the files of history do not overlap.
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    if matches!(space, Space::Kv | Space::Revisions) {
        // New records never come between old ones. Where all levels are compressed alike, files are moved
        // down as they are.
        options.set_compression_type(DBCompressionType::Lz4);
    } else {
        // What was just flushed is merged soon: compressing it costs more than it saves.
        options.set_compression_per_level(&[DBCompressionType::None, DBCompressionType::Lz4]);
    }
    options.set_level_compaction_dynamic_level_bytes(true);
    // Memtables are small, so that files are: merging many at once means to rewrite the rest less often.
    options.set_level_zero_file_num_compaction_trigger(16);
    options.set_level_zero_slowdown_writes_trigger(40);
    options.set_level_zero_stop_writes_trigger(60);
    // The write buffer manager decides when to flush; this only caps one space.
    options.set_write_buffer_size((config.memory_bytes / 4).max(1 << 20));
    options.set_max_write_buffer_number(4);
    if matches!(space, Space::Kv | Space::Revisions) {
        // Collected history leaves runs of deletions; compact them before reads trip over them.
        options.add_compact_on_deletion_collector_factory(32 << 10, 16 << 10, 0.5);
    }
    options
}

fn failed(operation: &'static str) -> impl Fn(rocksdb::Error) -> EngineError {
    move |error| EngineError::Rocks {
        operation,
        // It is quoted within sentences.
        message: error.as_ref().trim_end_matches(['.', ' ']).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use seams::{Tasks, Threads};

    use super::*;

    #[test]
    fn a_damaged_table_fails_writes_only_with_compactions() {
        let dir = tempfile::tempdir().unwrap();
        let config = RocksConfig::default();
        let write = |engine: &RocksEngine| {
            let mut batch = Batch::default();
            batch.put(Space::Kv, b"key", b"value");
            engine.write(&batch).and_then(|()| engine.flush())
        };
        write(&RocksEngine::open(dir.path(), &config).unwrap()).unwrap();
        let names = RealDisk.read_dir(dir.path()).unwrap();
        let table = dir
            .path()
            .join(names.iter().find(|name| name.ends_with(".sst")).unwrap());
        let mut bytes = RealDisk.read(&table).unwrap();
        bytes[0] ^= 1;
        RealDisk.write_atomic(&table, &bytes).unwrap();

        // More files than level 0 may have.
        let fill = |engine: RocksEngine| (0..70).try_for_each(|_| write(&engine));
        fill(RocksEngine::open_without_compactions(dir.path(), &config).unwrap()).unwrap();
        assert!(
            RocksEngine::open(dir.path(), &config)
                .and_then(fill)
                .unwrap_err()
                .is_damage()
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_stalled_write_frees_its_worker_and_succeeds_later() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Arc::new(RocksEngine::open(dir.path(), &RocksConfig::default()).unwrap());
        let put = |key: &[u8]| {
            let mut batch = Batch::default();
            batch.put(Space::Kv, key, b"value");
            batch
        };
        let stop_at = |files| {
            let triggers = [("level0_stop_writes_trigger", files)];
            let family = engine.family(Space::Kv).unwrap();
            engine.db.set_options_cf(family, &triggers).unwrap();
        };
        engine.write(&put(b"first")).unwrap();
        engine.flush().unwrap();
        stop_at("1");
        assert!(engine.is_congested());

        let (tasks, (ran, has_run)) = (Tasks::new(Threads::Real), mpsc::channel());
        let (owner, writer) = (tasks.clone(), engine.clone());
        let write = tasks.spawn("write", async move {
            owner.spawn("bystander", async move { ran.send(()) });
            writer.write(&put(b"second"))
        });
        let bystander = has_run.recv_timeout(Duration::from_secs(20));
        let was_stalled = !write.is_finished();
        stop_at("60");
        write.await.unwrap().unwrap();
        assert!(bystander.is_ok() && was_stalled);
        assert!(engine.get(Space::Kv, b"second").unwrap().is_some());
    }
}
