//! The past: keys as they were at an older revision, and what each revision changed.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;

use super::Mvcc;
use super::cached::read_in_place;
use super::index::Index;
use super::keys::{self, ChangeRecord, KeyMeta, RevisionRecord, VersionRecord};
use super::span::Span;
use super::state::{Failure, Published, Row, Source};
use super::versions::{Reader, Versions, read_version};
use crate::engine::{EngineError, Space};
use crate::error::{Error, Result};
use crate::pb::mvccpb::event::EventType;
use crate::pb::mvccpb::{Event, KeyValue};
use crate::watch::{Change, History, Revision};

/// How keys were at one older revision.
pub(super) struct Past {
    /// What to undo in the index: the keys that changed since, each with the `mod_revision` that it
    /// had at the time, 0 if it did not exist.
    changed: BTreeMap<Bytes, i64>,
}

/// A key at an older revision: unchanged since, or to be read.
enum Found {
    Unchanged(Bytes, KeyMeta),
    Changed(Bytes, i64),
}

impl Past {
    /// Finds what changed in the span after `at`, up to `latest`, which the engine has.
    pub(super) fn plan(
        engine: Reader<'_>,
        index: &Index,
        span: &Span<'_>,
        at: i64,
        latest: i64,
    ) -> Result<Past, Failure> {
        let mut past = Past {
            changed: BTreeMap::new(),
        };
        if Past::revisions_to_undo(index, span, at, latest) == 0 {
            return Ok(past);
        }
        for_revisions(engine, at + 1, latest, |_, record| {
            for change in record.changes {
                past.undo_one(span, change.key, change.previous);
            }
            // Of one key, only the first change counts.
            Ok(!span.is_point() || past.changed.is_empty())
        })?;
        Ok(past)
    }

    /// How many revisions are looked at to read the span as it was; each costs about as much as a
    /// key that is read.
    pub(super) fn revisions_to_undo(index: &Index, span: &Span<'_>, at: i64, latest: i64) -> usize {
        let key = span.is_point().then(|| index.get(span.start)).flatten();
        match key {
            Some(meta) if meta.modified <= at => 0,
            _ => usize::try_from(latest - at).unwrap_or(0),
        }
    }

    /// Undoes changes that the engine does not have, in their order.
    pub(super) fn undo(&mut self, span: &Span<'_>, changes: &[Change]) {
        for change in changes {
            let key = Bytes::copy_from_slice(change.key());
            self.undo_one(span, key, change.prev_revision);
        }
    }

    fn undo_one(&mut self, span: &Span<'_>, key: Bytes, previous: i64) {
        if span.contains(&key) {
            // The first change after the revision knows the version of that time.
            self.changed.entry(key).or_insert(previous);
        }
    }

    /// The first `limit` keys in the span, which lies in the one planned for, and with
    /// `want_count`, how many there were.
    pub(super) fn rows(
        &self,
        source: &impl Source,
        span: &Span<'_>,
        limit: usize,
        want_count: bool,
    ) -> Result<(Vec<Row>, usize), Failure> {
        let index = source.index();
        let changed = || self.changed.iter().filter(|(key, _)| span.contains(key));
        let count = if want_count {
            let gone = changed().filter(|(key, _)| index.get(key).is_some());
            let had = changed().filter(|(_, then)| **then != 0);
            span.count(index) - gone.count() + had.count()
        } else {
            0
        };
        let rows = merge(index, span, changed())
            .take(limit)
            .map(|found| match found {
                Found::Unchanged(key, meta) => Ok(Row {
                    key,
                    meta,
                    value: None,
                }),
                Found::Changed(key, then) => Ok(row_of(source.version(&key, then)?, key, then)),
            });
        Ok((rows.collect::<Result<_, Failure>>()?, count))
    }
}

/// The keys at the older revision, ascending: those of the index that did not change, and those
/// that changed and existed.
fn merge<'a>(
    index: &'a Index,
    span: &Span<'a>,
    changed: impl Iterator<Item = (&'a Bytes, &'a i64)> + 'a,
) -> impl Iterator<Item = Found> + 'a {
    let mut latest = span.entries(index).peekable();
    let mut changed = changed.peekable();
    std::iter::from_fn(move || next_found(&mut latest, &mut changed))
}

fn next_found<'a>(
    latest: &mut Peekable<impl Iterator<Item = (&'a [u8], &'a KeyMeta)>>,
    changed: &mut Peekable<impl Iterator<Item = (&'a Bytes, &'a i64)>>,
) -> Option<Found> {
    loop {
        let Some((key, then)) = changed.peek() else {
            let (key, meta) = latest.next()?;
            return Some(Found::Unchanged(Bytes::copy_from_slice(key), *meta));
        };
        if let Some((unchanged, meta)) = latest.next_if(|(latest, _)| *latest < &key[..]) {
            let unchanged = Bytes::copy_from_slice(unchanged);
            return Some(Found::Unchanged(unchanged, *meta));
        }
        // The index holds the key as it is now, if at all.
        latest.next_if(|(latest, _)| *latest == &key[..]);
        let found = (**then != 0).then(|| Found::Changed((*key).clone(), **then));
        changed.next();
        if found.is_some() {
            return found;
        }
    }
}

/// Visits the records of the revisions `from..=to` until the visitor says no.
pub(super) fn for_revisions(
    engine: Reader<'_>,
    from: i64,
    to: i64,
    mut visit: impl FnMut(i64, RevisionRecord) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let mut cursor = engine.cursor(Space::Revisions);
    cursor.seek(&keys::revision_key(from));
    while let Some((key, record)) = cursor.entry()? {
        let revision = keys::revision_of_key(key)?;
        if revision > to {
            break;
        }
        let record = RevisionRecord::decode(key, Bytes::copy_from_slice(record))?;
        if !visit(revision, record)? {
            break;
        }
        cursor.next();
    }
    Ok(())
}

fn row_of(record: VersionRecord, key: Bytes, modified: i64) -> Row {
    Row {
        key,
        meta: record.meta(modified),
        value: Some(record.value),
    }
}

/// The chained hash at a revision that has not been compacted.
pub(super) fn hash_at(state: &Published, revision: i64) -> Result<u64, Failure> {
    if revision == state.revision() {
        return Ok(state.record.hash);
    }
    let key = keys::revision_key(revision);
    match state.engine.get(Space::Revisions, &key)? {
        Some(record) => Ok(RevisionRecord::decode(&key, record)?.hash),
        // A fresh store.
        None if revision <= 1 => Ok(0),
        // A restored store has no records for the revisions that it skipped.
        None => Err(Failure::Gone),
    }
}

impl History for Mvcc {
    fn current_revision(&self) -> i64 {
        self.revision()
    }

    fn compact_revision(&self) -> i64 {
        Mvcc::compact_revision(self)
    }

    fn revisions(&self, from: i64, max_bytes: usize) -> Result<Vec<Arc<Revision>>> {
        if from > self.revision() {
            return Ok(Vec::new());
        }
        let compact_revision = Mvcc::compact_revision(self);
        if from < compact_revision {
            return Err(Error::Compacted { compact_revision });
        }
        let (state, _pin) = self.pinned(from.max(1))?;
        let mut found = Vec::new();
        let mut bytes = 0;
        let engine = Reader::Disk(&*state.engine);
        let mut versions = Versions::new(engine);
        for_revisions(engine, from, state.revision(), |number, record| {
            if record.changes.is_empty() {
                // Where a restored store begins.
                return Ok(true);
            }
            let revision = revision_of(&mut versions, number, record)?;
            bytes += revision.weight();
            found.push(Arc::new(revision));
            Ok(bytes < max_bytes)
        })
        .map_err(fatal)?;
        Ok(found)
    }

    fn version_at(&self, key: &[u8], mod_revision: i64) -> Result<Option<KeyValue>> {
        let state = self.load();
        match read_in_place(&*state.engine, |engine| {
            read_version(engine, key, mod_revision)
        }) {
            Ok(version) => {
                let row = row_of(version, Bytes::copy_from_slice(key), mod_revision);
                Ok(Some(row.into_key_value()))
            }
            Err(Failure::Gone) => Ok(None),
            Err(failure) => Err(fatal(failure)),
        }
    }
}

/// Turns the record of a revision back into what watchers get.
fn revision_of(
    versions: &mut Versions<'_>,
    number: i64,
    record: RevisionRecord,
) -> Result<Revision, Failure> {
    let change = |change: ChangeRecord| {
        let previous = change.previous;
        if change.delete {
            return Ok(Change::new(deleted(change.key, number), previous));
        }
        let version = versions.read(&change.key, number)?;
        let row = row_of(version, change.key, number);
        Ok(Change::new(written(row.into_key_value()), previous))
    };
    let changes = record.changes.into_iter().map(change);
    let changes = changes.collect::<Result<_, Failure>>()?;
    Ok(Revision::new(number, changes))
}

/// The event of a put.
pub(super) fn written(kv: KeyValue) -> Event {
    Event {
        r#type: EventType::Put as i32,
        kv: Some(kv),
        prev_kv: None,
    }
}

/// The event of a deletion, which knows only the key and the revision.
pub(super) fn deleted(key: Bytes, revision: i64) -> Event {
    Event {
        r#type: EventType::Delete as i32,
        kv: Some(KeyValue {
            key,
            mod_revision: revision,
            ..KeyValue::default()
        }),
        prev_kv: None,
    }
}

/// The error of a read whose revision is pinned: nothing it needs can be gone.
pub(super) fn fatal(failure: Failure) -> Error {
    match failure {
        Failure::Refused(error) => error,
        Failure::Engine(error) => error.into(),
        Failure::Gone => version_missing().into(),
    }
}

/// The engine lacks a version that nobody may have collected.
pub(super) fn version_missing() -> EngineError {
    EngineError::corrupt(Space::Kv, "a version is missing")
}
