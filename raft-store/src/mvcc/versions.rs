//! Reads versions from the engine: one, or many in the order in which they were written.

use bytes::Bytes;

use super::keys::{self, VersionRecord};
use super::state::{Failure, Row};
use crate::engine::{Cursor, Engine, EngineError, Space};

/// Versions that are this few revisions apart are mostly reached by stepping, which costs a tenth
/// of looking one up.
const NEAR: i64 = 6;
/// So many versions are looked up before a cursor is opened, which costs several look-ups.
const FEW: usize = 16;

/// An engine, and how far a read may go.
#[derive(Clone, Copy)]
pub(super) enum Reader<'a> {
    /// It may block.
    Disk(&'a dyn Engine),
    /// It fails on a cache miss.
    Cache(&'a dyn Engine),
}

impl<'a> Reader<'a> {
    fn get(self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self {
            Self::Disk(engine) => engine.get(space, key),
            Self::Cache(engine) => engine.get_cached(space, key),
        }
    }

    pub(super) fn cursor(self, space: Space) -> Box<dyn Cursor + 'a> {
        match self {
            Self::Disk(engine) => engine.cursor(space),
            Self::Cache(engine) => engine.cursor_cached(space),
        }
    }
}

/// Reads the values that are missing in `rows`.
pub(super) fn read_values(engine: Reader<'_>, rows: &mut [Row]) -> Result<(), Failure> {
    let missing = rows.iter_mut().filter(|row| row.value.is_none());
    let mut missing: Vec<&mut Row> = missing.collect();
    missing.sort_unstable_by(|a, b| {
        let order = a.meta.modified.cmp(&b.meta.modified);
        order.then_with(|| a.key.cmp(&b.key))
    });
    let mut versions = Versions::new(engine);
    for row in missing {
        row.value = Some(versions.read(&row.key, row.meta.modified)?.value);
    }
    Ok(())
}

/// Reads the version of `key` that was written at exactly `revision`.
pub(super) fn read_version(
    engine: Reader<'_>,
    key: &[u8],
    revision: i64,
) -> Result<VersionRecord, Failure> {
    look_up(engine, &keys::version_key(key, revision))
}

fn look_up(engine: Reader<'_>, place: &[u8]) -> Result<VersionRecord, Failure> {
    match engine.get(Space::Kv, place)? {
        Some(record) => Ok(VersionRecord::decode(place, record)?),
        None => Err(Failure::Gone),
    }
}

/// Reads many versions. What ascends by revision and key is read fastest.
pub(super) struct Versions<'a> {
    engine: Reader<'a>,
    /// Opened once many versions are wanted and two are near each other.
    cursor: Option<Box<dyn Cursor + 'a>>,
    /// How many were read.
    count: usize,
    revision: i64,
    place: Vec<u8>,
}

impl<'a> Versions<'a> {
    pub(super) fn new(engine: Reader<'a>) -> Versions<'a> {
        Versions {
            engine,
            cursor: None,
            count: 0,
            revision: i64::MIN,
            place: Vec::new(),
        }
    }

    /// As [`read_version`].
    pub(super) fn read(&mut self, key: &[u8], revision: i64) -> Result<VersionRecord, Failure> {
        keys::version_key_into(key, revision, &mut self.place);
        let before = std::mem::replace(&mut self.revision, revision);
        let is_near = revision
            .checked_sub(before)
            .is_some_and(|gap| (0..=NEAR).contains(&gap));
        self.count += 1;
        let steps = is_near && self.count > FEW;
        match steps.then(|| self.step()).transpose()?.flatten() {
            Some(record) => Ok(VersionRecord::decode(&self.place, record)?),
            None => look_up(self.engine, &self.place),
        }
    }

    /// Moves the cursor forward to the place; none if it does not come by there.
    fn step(&mut self) -> Result<Option<Bytes>, EngineError> {
        let cursor = match &mut self.cursor {
            Some(cursor) => cursor,
            none => {
                let cursor = none.insert(self.engine.cursor(Space::Kv));
                cursor.seek(&self.place);
                cursor
            }
        };
        for _ in 0..NEAR {
            match cursor.entry()? {
                Some((key, _)) if key < &self.place[..] => cursor.next(),
                _ => break,
            }
        }
        if matches!(cursor.entry()?, Some((key, _)) if key < &self.place[..]) {
            cursor.seek(&self.place);
        }
        let found = cursor.entry()?.filter(|(key, _)| **key == self.place[..]);
        Ok(found.map(|(_, record)| Bytes::copy_from_slice(record)))
    }
}
