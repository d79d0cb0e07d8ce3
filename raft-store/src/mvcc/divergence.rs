//! Checks that a peer's database continues this member's history, before it replaces this member's.

use super::Mvcc;
use super::keys::{self, RevisionRecord, StateRecord, TermStart};
use crate::engine::{Engine, EngineError, Space};
use crate::position::LogPosition;

/// Evidence that another database lacks an entry that was applied here, at this index or before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Divergence {
    /// It has an entry of a later term in that place. This evidence survives compaction.
    Term(u64),
    /// Its revision or hash differs, which corruption can also cause.
    Data(u64),
}

impl Mvcc {
    /// `None` if there is no evidence, which does not prove that the histories agree. Blocks.
    pub(crate) fn divergence(&self, other: &dyn Engine) -> Result<Option<Divergence>, EngineError> {
        let own = self.load().record;
        let Some(applied) = own.applied else {
            return Ok(None);
        };
        if let Some(index) = replaced_entry(other, applied)? {
            return Ok(Some(Divergence::Term(index)));
        }
        Ok(has_other_data(other, &own)?.then_some(Divergence::Data(applied.index)))
    }
}

/// An index up to `committed` at which a database has applied an entry of a later term.
pub(crate) fn replaced_entry(
    engine: &dyn Engine,
    committed: LogPosition,
) -> Result<Option<u64>, EngineError> {
    let start = start_of_term_after(engine, committed.term)?;
    Ok(start.filter(|index| *index <= committed.index))
}

fn start_of_term_after(engine: &dyn Engine, term: u64) -> Result<Option<u64>, EngineError> {
    let mut cursor = engine.cursor(Space::Meta);
    cursor.seek(&TermStart::key(term.saturating_add(1)));
    match cursor.entry()? {
        Some((key, record)) => TermStart::decode(key, record),
        None => Ok(None),
    }
}

fn has_other_data(other: &dyn Engine, own: &StateRecord) -> Result<bool, EngineError> {
    let Some(state) = other.get(Space::Meta, keys::STATE)? else {
        return Ok(false);
    };
    let state = StateRecord::decode(&state)?;
    if state.revision < own.revision {
        return Ok(state.applied >= own.applied);
    }
    let key = keys::revision_key(own.revision);
    match other.get(Space::Revisions, &key)? {
        Some(record) => Ok(RevisionRecord::decode(&key, record)?.hash != own.hash),
        // Compacted.
        None => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::Divergence::{Data, Term};
    use super::*;
    use crate::mvcc::{Entry, testing};
    use crate::pb::etcdserverpb::PutRequest;
    use crate::pb::log::Command;
    use crate::pb::log::command::Op;

    /// Each word is an entry: its term, and the key that it puts, if any.
    fn state(log: &'static str) -> Mvcc {
        let mvcc = testing::store();
        for (index, word) in (1..).zip(log.split_whitespace()) {
            let (term, key) = (word[..1].parse().unwrap(), &word[1..]);
            let put = PutRequest {
                key: key.into(),
                ..PutRequest::default()
            };
            let command = Command {
                op: Some(Op::Put(put)),
                ..Command::default()
            };
            let entry = match key {
                "" => Entry::Blank,
                _ => Entry::Command(command.encode_to_vec().into()),
            };
            mvcc.apply(vec![(LogPosition { term, index }, entry)])
                .unwrap();
        }
        mvcc
    }

    #[test]
    fn only_a_different_history_diverges() {
        let own = state("1a 2 2b");
        for (other, expected) in [
            ("", None),
            ("1a 2", None),
            ("1a 2 2b", None),
            ("1a 2 2b 3 3c", None),
            ("1a 2 3 3b", Some(Term(3))),
            ("1a 4 5 5c", Some(Term(2))),
            ("1a 2 2c 2d", Some(Data(3))),
            ("1a 2 2 3", Some(Data(3))),
        ] {
            let found = own.divergence(&*state(other).load().engine);
            assert_eq!(found.unwrap(), expected, "{other}");
        }
    }
}
