//! Projects the changes of one resource, and batches those that alter the projection.

use std::collections::BTreeMap;
use std::sync::Arc;

use apiserver_storage::Object;
use apiserver_storage::collection::{Change, Tree};
use compact_watch::{Block, Kind, Projection, Record};

use super::Batch;

/// A block ends once its records have this size, since a client decompresses it in one piece.
const BLOCK_BYTES: usize = 256 << 10;

pub(super) struct Encoder {
    projection: &'static Projection,
    objects: BTreeMap<Arc<str>, Projected>,
    /// Of the last record.
    revision: u64,
    /// The records that are in no batch yet.
    records: String,
    batches: Vec<Batch>,
}

struct Projected {
    /// A revision at which the object had this text.
    revision: u64,
    text: String,
}

impl Projected {
    fn new(projection: &Projection, object: &Object) -> Self {
        Self {
            revision: object.revision,
            text: projection.apply(object.doc().root()),
        }
    }
}

impl Encoder {
    /// Starts from the state at a revision. All objects, here and in changes, must be readable.
    pub(super) fn new(projection: &'static Projection, tree: &Tree, revision: u64) -> Self {
        let objects = tree
            .iter()
            .map(|(key, object)| (key.clone(), Projected::new(projection, object)));
        Self {
            projection,
            objects: objects.collect(),
            revision,
            records: String::new(),
            batches: Vec::new(),
        }
    }

    /// Takes whole revisions. No batch splits one, since a client could not resume in its middle.
    pub(super) fn apply(&mut self, changes: &[Arc<Change>]) {
        for revision in changes.chunk_by(|a, b| a.revision == b.revision) {
            revision.iter().for_each(|change| self.record(change));
            if self.records.len() >= BLOCK_BYTES {
                self.end_batch();
            }
        }
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.records.is_empty() || !self.batches.is_empty()
    }

    pub(super) fn take_batches(&mut self) -> Vec<Batch> {
        self.end_batch();
        std::mem::take(&mut self.batches)
    }

    /// All objects. Nothing may be pending, or the next batch would repeat changes that the snapshot has.
    pub(super) fn snapshot(&self) -> Batch {
        let mut blocks = Vec::new();
        let mut records = String::new();
        for ((key, object), count) in self.objects.iter().zip(1..) {
            let record = Record {
                revision: object.revision,
                key,
                is_deleted: false,
                base: "",
                text: &object.text,
            };
            record.write(&mut records);
            if records.len() >= BLOCK_BYTES || count == self.objects.len() {
                blocks.push(Block::encode(Kind::Records, self.revision, &records));
                records.clear();
            }
        }
        Batch {
            revision: self.revision,
            events: self.objects.len(),
            bytes: blocks.concat().into(),
        }
    }

    fn record(&mut self, change: &Change) {
        let now = change
            .now
            .as_ref()
            .map(|it| Projected::new(self.projection, it));
        let old = self.objects.get(&change.key).map(|it| &*it.text);
        let new = now.as_ref().map(|it| &*it.text);
        let Some(text) = new.or(old).filter(|_| new != old) else {
            return;
        };
        let record = Record {
            revision: change.revision,
            key: &change.key,
            is_deleted: new.is_none(),
            base: old
                .filter(|_| self.projection.has_deltas)
                .unwrap_or_default(),
            text,
        };
        record.write(&mut self.records);
        self.revision = change.revision;
        match now {
            Some(now) => self.objects.insert(change.key.clone(), now),
            None => self.objects.remove(&change.key),
        };
    }

    fn end_batch(&mut self) {
        let records = std::mem::take(&mut self.records);
        if !records.is_empty() {
            self.batches.push(Batch {
                revision: self.revision,
                events: records.lines().count(),
                bytes: Block::encode(Kind::Records, self.revision, &records).into(),
            });
        }
    }
}
