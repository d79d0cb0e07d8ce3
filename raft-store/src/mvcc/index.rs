//! The index in memory: the latest version's metadata of every living key.
//!
//! It answers existence, compares (all but of values), counts and key lists without a read, and
//! says which version to read for a value. It is rebuilt when a store is opened, from the Index space
//! and from what changed since that was written. It is written behind, because a record in the order of
//! the keys costs more than the other records of a change together: [`Stale`] changes are written at
//! once, each key one time.

use super::history::{for_revisions, version_missing};
use super::keys::{self, KeyMeta, StateRecord};
use super::state::Failure;
use super::versions::{Reader, Versions};
use crate::engine::tree::{Builder, Keys, Tree};
use crate::engine::{Batch, Engine, EngineError, Space};

/// Key to metadata.
pub(super) type Index = Tree<KeyMeta>;

/// So many changes may wait to be written: a store that is opened repeats them, in some 10 ms.
const STALE_MAX: usize = 2048;

/// The keys whose records in the Index space are not up to date.
#[derive(Default)]
pub(super) struct Stale(Keys);

impl Stale {
    /// Notes that a key has changed.
    pub(super) fn push(&mut self, key: &[u8]) {
        self.0.push(key);
    }

    /// Whether it is time to write them.
    pub(super) fn is_due(&self) -> bool {
        self.0.len() >= STALE_MAX
    }

    /// Adds the keys' records to a batch, in their order, and forgets them.
    pub(super) fn write(&mut self, index: &Index, batch: &mut Batch) {
        let mut keys: Vec<&[u8]> = (0..self.0.len()).map(|at| self.0.get(at)).collect();
        keys.sort_unstable();
        keys.dedup();
        let mut record = Vec::new();
        for key in keys {
            match index.get(key) {
                Some(meta) => {
                    meta.encode(&mut record);
                    batch.put(Space::Index, key, &record);
                }
                None => batch.delete(Space::Index, key),
            }
        }
        self.0.clear();
    }
}

/// Reads the index as it was when `state` was written, and brings the Index space up to that.
pub(super) fn load(engine: &dyn Engine, state: &mut StateRecord) -> Result<Index, EngineError> {
    let mut index = Builder::default();
    let mut cursor = engine.cursor(Space::Index);
    cursor.seek(&[]);
    while let Some((key, record)) = cursor.entry()? {
        index.push(key, KeyMeta::decode(record)?);
        cursor.next();
    }
    let mut index = index.finish();
    let mut stale = Stale::default();
    let mut versions = Versions::new(Reader::Disk(engine));
    for_revisions(
        Reader::Disk(engine),
        state.indexed + 1,
        state.revision,
        |revision, record| {
            for change in record.changes {
                stale.push(&change.key);
                if change.delete {
                    index.remove(&change.key);
                } else {
                    let version = versions.read(&change.key, revision)?;
                    index.insert(&change.key, version.meta(revision));
                }
            }
            Ok(true)
        },
    )
    .map_err(|failure| match failure {
        Failure::Engine(error) => error,
        _ => version_missing(),
    })?;
    if state.indexed != state.revision {
        let mut batch = Batch::default();
        stale.write(&index, &mut batch);
        state.indexed = state.revision;
        batch.put(Space::Meta, keys::STATE, &state.encode());
        engine.write(&batch)?;
    }
    Ok(index)
}
