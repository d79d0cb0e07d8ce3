//! The index in memory: the latest version's metadata of every living key.
//!
//! It answers existence, compares (all but of values), counts and key lists without a read, and
//! says which version to read for a value. It is rebuilt when a store is opened, from the Index space
//! and from what changed since that was written. It is written behind, because a record in the order of
//! the keys costs more than the other records of a change together: [`Stale`] changes are written at
//! once, each key one time.

use std::collections::BTreeMap;

use super::history::{for_revisions, version_missing};
use super::keys::{self, KeyMeta, StateRecord};
use super::state::Failure;
use super::versions::{Reader, read_version};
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
    let mut stale = catch_up(engine, state, &mut index).map_err(|failure| match failure {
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

/// Applies the changes that the Index space lacks. It reads only current versions, so that a store whose history is
/// damaged can still be recovered.
fn catch_up(engine: &dyn Engine, state: &StateRecord, index: &mut Index) -> Result<Stale, Failure> {
    let mut last_puts = BTreeMap::new();
    for_revisions(
        Reader::Disk(engine),
        state.indexed + 1,
        state.revision,
        |revision, record| {
            for change in record.changes {
                last_puts.insert(change.key, (!change.delete).then_some(revision));
            }
            Ok(true)
        },
    )?;
    let mut stale = Stale::default();
    for (key, last_put) in last_puts {
        stale.push(&key);
        if let Some(revision) = last_put {
            index.insert(
                &key,
                read_version(Reader::Disk(engine), &key, revision)?.meta(revision),
            );
        } else {
            index.remove(&key);
        }
    }
    Ok(stale)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::testing::{apply, delete, engine, put, txn};
    use crate::mvcc::{Mvcc, MvccConfig};
    use crate::pb::log::command::Op;

    #[test]
    fn only_current_versions_are_needed_to_open() {
        for (key, revision, opens) in [(b"a", 2, true), (b"a", 3, false), (b"b", 4, true)] {
            let engine = engine();
            let open = || Mvcc::open(engine.clone(), MvccConfig::default());
            let ops = [put("a", "1"), put("a", "2"), put("b", "1"), delete("b", "")];
            apply(
                &open().unwrap(),
                ops.map(|op| Op::Txn(txn(vec![], vec![op], vec![]))),
            );
            let mut rot = Batch::default();
            rot.put(Space::Kv, &keys::version_key(key, revision), b"rotten");
            engine.write(&rot).unwrap();
            assert_eq!(open().is_ok(), opens, "revision {revision}");
        }
    }
}
