//! Log entries on their way to being applied, decoded once: whether applying them takes long is
//! asked of them before they are applied.

use bytes::Bytes;
use prost::Message;

use super::{Entry, check};
use crate::auth::{Caller, ChangeKind};
use crate::pb::log::Command;
use crate::pb::log::command::Op;
use crate::position::LogPosition;

/// Commands of this size together are applied within a millisecond or two.
const AT_ONCE_BYTES: usize = 128 << 10;

/// Entries in order, decoded.
pub struct Decoded {
    pub(super) entries: Vec<Pending>,
    /// Of all commands, as they were encoded.
    bytes: usize,
}

/// One decoded entry.
pub(super) struct Pending {
    pub(super) position: LogPosition,
    pub(super) step: Step,
    /// Whether anybody waits for its response from this member.
    pub(super) is_awaited: bool,
    /// Set if the write is sampled.
    pub(super) proposer: Option<spans::Context>,
}

/// What one entry asks for.
pub(super) enum Step {
    /// Nothing.
    Blank,
    /// A membership, opaque here.
    Membership(Bytes),
    /// An action with its caller, unless that is exempt from permissions; or why it is not understood.
    Command(Result<(Action, Option<Caller>), String>),
}

/// The effect of a command.
pub(super) enum Action {
    /// With whether it may use the headroom of a full store.
    Op(Op, bool),
    Auth(Box<ChangeKind>),
}

impl Decoded {
    /// Says for each entry whether its response is needed. By default all are.
    pub(crate) fn answering(mut self, awaited: impl IntoIterator<Item = bool>) -> Decoded {
        for (entry, is_awaited) in self.entries.iter_mut().zip(awaited) {
            entry.is_awaited = is_awaited;
        }
        self
    }

    pub(super) fn ops(&self) -> impl Iterator<Item = &Op> {
        self.entries.iter().filter_map(|entry| match &entry.step {
            Step::Command(Ok((Action::Op(op, _), _))) => Some(op),
            _ => None,
        })
    }

    /// Whether the entries cost about as much as their size says, and that is little.
    pub(super) fn is_light(&self) -> bool {
        let light = |step: &Step| match step {
            Step::Blank | Step::Membership(_) => true,
            Step::Command(Ok((Action::Op(op, _), _))) => check::is_light(op),
            Step::Command(_) => false,
        };
        self.bytes <= AT_ONCE_BYTES && self.entries.iter().all(|entry| light(&entry.step))
    }
}

impl From<Vec<(LogPosition, Entry)>> for Decoded {
    fn from(entries: Vec<(LogPosition, Entry)>) -> Decoded {
        let mut bytes = 0;
        let mut step = |entry| match entry {
            Entry::Blank => Step::Blank,
            Entry::Membership(membership) => Step::Membership(membership),
            Entry::Command(command) => {
                bytes += command.len();
                Step::Command(operation(command))
            }
        };
        let entries = entries.into_iter();
        let entries = entries
            .map(|(position, entry)| Pending {
                position,
                proposer: match &entry {
                    Entry::Command(command) => crate::traces::proposer(command),
                    Entry::Blank | Entry::Membership(_) => None,
                },
                step: step(entry),
                is_awaited: true,
            })
            .collect();
        Decoded { entries, bytes }
    }
}

fn operation(command: Bytes) -> Result<(Action, Option<Caller>), String> {
    let command = Command::decode(command).map_err(|error| error.to_string())?;
    let action = match (
        command.op,
        command.auth_change.and_then(|change| change.kind),
    ) {
        (Some(op), _) => Action::Op(op, command.uses_headroom),
        (None, Some(change)) => Action::Auth(Box::new(change)),
        (None, None) => return Err("no operation".to_owned()),
    };
    Ok((action, command.caller))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::etcdserverpb::PutRequest;

    fn is_light(commands: Vec<Bytes>) -> bool {
        let at = |index| LogPosition { term: 1, index };
        let entries = (1..).zip(commands);
        let entries = entries.map(|(index, command)| (at(index), Entry::Command(command)));
        Decoded::from(entries.collect::<Vec<_>>()).is_light()
    }

    #[test]
    fn much_at_once_and_what_is_not_understood_are_not_light() {
        let put = |len: usize| {
            let request = PutRequest {
                value: vec![7; len].into(),
                ..PutRequest::default()
            };
            let command = Command {
                op: Some(Op::Put(request)),
                ..Command::default()
            };
            Bytes::from(command.encode_to_vec())
        };
        assert!(is_light(vec![put(10), put(10)]));
        assert!(!is_light(vec![
            put(AT_ONCE_BYTES / 2),
            put(AT_ONCE_BYTES / 2)
        ]));
        assert!(!is_light(vec![put(10), Bytes::from_static(b"nonsense")]));
        assert!(!is_light(vec![Bytes::new()]), "no operation");
    }
}
