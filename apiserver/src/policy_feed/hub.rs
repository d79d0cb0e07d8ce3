//! Applies changes to the index, and queues a batch for each stream that they affect.

use std::collections::BTreeMap;

use bytes::Bytes;
use network_policy::{Message, Mode, Policy};

use super::budget::Budget;
use super::index::{Delta, Index};
use super::pods::node_of;
use super::queue::Queue;
use super::sources::Input;
use super::view::View;

/// A further stream ends the node's oldest, whose connection is probably dead. Other users' streams count separately.
pub(super) const STREAMS_PER_NODE_MAX: usize = 3;

/// The reason for a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    Changes,
    /// Every stream gets a mark.
    Heartbeat,
    /// A heartbeat in a large cluster, which skips the quiet streams.
    QuietHeartbeat,
    /// A heartbeat that also drops unused namespaces and rechecks the limits.
    Sweep,
}

pub(super) struct Hub {
    mode: Mode,
    revision: u64,
    index: Option<Index>,
    streams: BTreeMap<String, Vec<(View, Queue)>>,
    /// The revision of the mark that a node needs for its latest pod. The cache shows an object just before it
    /// reports that revision, so this may take a second round.
    awaited: BTreeMap<String, u64>,
}

impl Hub {
    pub(super) fn new(mode: Mode) -> Self {
        Self {
            mode,
            revision: 0,
            index: None,
            streams: BTreeMap::new(),
            awaited: BTreeMap::new(),
        }
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn is_idle(&self) -> bool {
        self.streams.is_empty()
    }

    pub(super) fn has_index(&self) -> bool {
        self.index.is_some()
    }

    pub(super) fn unusable(&self) -> Vec<Policy> {
        self.index.as_ref().map(Index::unusable).unwrap_or_default()
    }

    /// Adds a stream. The last round must have begun after the cache caught up for it.
    pub(super) fn subscribe(&mut self, node: String, mut queue: Queue) {
        let mut view = View::default();
        let mut lines = snapshot(self.mode, true, self.index.as_ref(), &node, &mut view);
        lines.push(Message::Mark(self.revision).encode().into());
        if queue.push(lines) {
            let streams = self.streams.entry(node).or_default();
            let mut alike = (0..streams.len()).filter(|at| streams[*at].1.is_own == queue.is_own);
            if let Some(oldest) = alike.nth_back(STREAMS_PER_NODE_MAX - 1) {
                streams.remove(oldest);
            }
            streams.push((view, queue));
        }
    }

    /// `input` has every change up to `revision`.
    pub(super) fn advance(&mut self, revision: u64, input: Input, round: Round) {
        self.revision = revision;
        for pod in input.pods.objects.values().flatten() {
            let awaited = self.awaited.entry(node_of(pod).into()).or_default();
            *awaited = pod.revision.max(*awaited);
        }
        let needs_snapshot = input.has_policies != self.index.is_some();
        if needs_snapshot {
            self.index = input.has_policies.then(|| Index::new(Budget::default()));
        }
        let delta = self
            .index
            .as_mut()
            .map(|index| index.apply(input, round == Round::Sweep));
        self.send(&delta.unwrap_or_default(), needs_snapshot, round);
        self.awaited.retain(|_, awaited| *awaited > revision);
    }

    fn send(&mut self, delta: &Delta, needs_snapshot: bool, round: Round) {
        let (mode, index, awaited) = (self.mode, self.index.as_ref(), &self.awaited);
        let mark = Bytes::from(Message::Mark(self.revision).encode());
        let is_for_all = needs_snapshot || round != Round::Changes;
        // Returns whether the node still has a stream.
        let serve = |node: &str, streams: &mut Vec<(View, Queue)>| {
            streams.retain_mut(|(view, queue)| {
                let has_news = round == Round::Sweep
                    || awaited.contains_key(node)
                    || view.is_affected_by(delta);
                let is_skipped = round == Round::QuietHeartbeat && queue.is_quiet;
                let mut lines = match index {
                    _ if needs_snapshot => snapshot(mode, false, index, node, view),
                    Some(index) if has_news => {
                        view.update(node, index, delta, round == Round::Sweep)
                    }
                    _ if has_news || is_for_all && !is_skipped => Vec::new(),
                    _ => return true,
                };
                lines.push(mark.clone());
                queue.push(lines)
            });
            !streams.is_empty()
        };
        if is_for_all || delta.has_dns || !delta.namespaces.is_empty() {
            return self.streams.retain(|node, streams| serve(node, streams));
        }
        for node in awaited.keys() {
            if self
                .streams
                .get_mut(node)
                .is_some_and(|streams| !serve(node, streams))
            {
                self.streams.remove(node);
            }
        }
    }
}

/// Resets a view, and returns the messages that fill it.
fn snapshot(
    mode: Mode,
    confirmed: bool,
    index: Option<&Index>,
    node: &str,
    view: &mut View,
) -> Vec<Bytes> {
    *view = View::default();
    let empty = index.is_none();
    let mut lines = vec![Bytes::from(
        Message::Snapshot {
            mode,
            confirmed,
            empty,
        }
        .encode(),
    )];
    if let Some(index) = index {
        let delta = Delta {
            has_dns: true,
            ..Delta::default()
        };
        lines.extend(view.update(node, index, &delta, false));
    }
    lines
}
