//! How a sampled write keeps its trace on every member: its `traceparent` ends the opaque metadata of its log entry.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use prost::Message;
use seams::lock;
use spans::{Context, Span};

const MARKER: &str = "\0traceparent=";
/// An older entry is replayed after a restart or an outage, which is no part of the write.
const AGE_MAX: Duration = Duration::from_secs(60);
/// The sampled revisions that a member remembers; half a megabyte.
const REVISIONS_MAX: usize = 16 << 10;

/// The first fields of [`crate::pb::log::Command`].
#[derive(Message)]
struct Head {
    #[prost(bytes = "bytes", tag = "1")]
    metadata: Bytes,
    #[prost(uint64, tag = "2")]
    proposed_at_ms: u64,
}

/// Adds the current span to the metadata of a write. Clients choose the metadata, so a stamp of theirs is voided.
pub(crate) fn stamp(metadata: &mut Bytes) {
    let end = match spans::current() {
        Some(context) => format!("{MARKER}{context}"),
        None if read_stamp(metadata).is_some() => MARKER.to_owned(),
        None => return,
    };
    *metadata = [metadata, end.as_bytes()].concat().into();
}

fn read_stamp(metadata: &[u8]) -> Option<Context> {
    let start = metadata.len().checked_sub(MARKER.len() + Context::LENGTH)?;
    Context::parse(metadata[start..].strip_prefix(MARKER.as_bytes())?)
}

/// The span that proposed an encoded command.
pub(crate) fn proposer(command: &Bytes) -> Option<Context> {
    spans::is_enabled().then(|| recent_stamp(command))?
}

fn recent_stamp(command: &Bytes) -> Option<Context> {
    let head = Head::decode(command.clone()).ok()?;
    let context = read_stamp(&head.metadata)?;
    // Two machines share no monotonic clock.
    let proposed_at = UNIX_EPOCH.checked_add(Duration::from_millis(head.proposed_at_ms))?;
    (proposed_at.elapsed().unwrap_or_default() < AGE_MAX).then_some(context)
}

/// A step in the life of the entry at `index`.
pub(crate) fn step(name: &str, proposer: Context, index: u64) -> Span {
    let mut span = Span::under(Some(proposer), name);
    span.set_number("raft.index", index.cast_signed());
    span
}

/// The spans that applied the latest sampled revisions, in order.
#[derive(Default)]
pub(crate) struct Revisions(Mutex<VecDeque<(i64, Context)>>);

impl Revisions {
    pub(crate) fn record(&self, revision: i64, context: Context) {
        let mut all = lock(&self.0);
        if all.len() == REVISIONS_MAX {
            all.pop_front();
        }
        all.push_back((revision, context));
    }

    pub(crate) fn get(&self, revision: i64) -> Option<Context> {
        let all = lock(&self.0);
        let at = all.binary_search_by_key(&revision, |(revision, _)| *revision);
        Some(all[at.ok()?].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::log::Command;

    #[test]
    fn only_a_recent_sampled_command_has_a_proposer() {
        let context = Context::parse(b"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
        let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        for (current, proposed_at_ms, expected) in [
            (context, now, context),
            (None, now, None),
            (context, now - 61_000, None),
        ] {
            let mut command = Command {
                metadata: format!("author{MARKER}{}", context.unwrap()).into(),
                proposed_at_ms,
                ..Command::default()
            };
            spans::within(current, || stamp(&mut command.metadata));
            assert!(command.metadata.starts_with(b"author"));
            assert_eq!(recent_stamp(&command.encode_to_vec().into()), expected);
        }
    }
}
