//! The spans of sampled entries on their way to a disk or to a follower.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use openraft::EntryPayload;
use seams::lock;
use spans::Span;

use super::types::Entry;
use crate::traces;

/// The open spans for one follower.
const UNACKNOWLEDGED_MAX: usize = 1024;

/// `None` unless the entry is sampled.
pub(super) fn span(name: &str, entry: &Entry) -> Option<Span> {
    let EntryPayload::Normal(command) = &entry.payload else {
        return None;
    };
    Some(traces::step(
        name,
        traces::proposer(&command.0)?,
        entry.log_id.index,
    ))
}

/// Times the entries of one stream of appends. Clones share the spans.
#[derive(Clone, Default)]
pub(super) struct Replication(Arc<Mutex<Unacknowledged>>);

#[derive(Default)]
struct Unacknowledged(VecDeque<(u64, Span)>);

impl Replication {
    pub(super) fn send(&self, follower: u64, entries: &[Entry]) {
        let open = &mut lock(&self.0).0;
        let sampled = entries.iter().filter_map(|entry| {
            let span = span("raft replicate", entry)?;
            Some((
                entry.log_id.index,
                span.with("raft.follower", format_args!("{follower:x}")),
            ))
        });
        open.extend(sampled.take(UNACKNOWLEDGED_MAX - open.len()));
    }

    pub(super) fn acknowledge(&self, last: u64) {
        let open = &mut lock(&self.0).0;
        open.drain(..open.partition_point(|(index, _)| *index <= last));
    }
}

impl Drop for Unacknowledged {
    fn drop(&mut self) {
        self.0.iter_mut().for_each(|(_, span)| span.fail());
    }
}
