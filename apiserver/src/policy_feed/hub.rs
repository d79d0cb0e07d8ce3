//! Applies changes to the index, and queues a batch for each stream that they affect.

use std::collections::BTreeMap;

use bytes::Bytes;
use network_policy::{Message, Mode, Policy};
use tokio::sync::oneshot;

use super::budget::Budget;
use super::delta::Delta;
use super::index::Index;
use super::pods::node_of;
use super::queue::Queue;
use super::sources::Input;
use super::turn::Stopwatch;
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
    feed: Feed,
    streams: BTreeMap<String, Vec<Stream>>,
    /// The requests for the unusable policies that wait for a new index.
    inquiries: Vec<oneshot::Sender<Vec<Policy>>>,
}

/// The state that all streams are served from.
struct Feed {
    mode: Mode,
    revision: u64,
    index: Option<Index>,
    /// The revision of the mark that a node needs for its latest pod. The cache shows an object just before it
    /// reports that revision, and marks may be held, so this may take further rounds.
    awaited: BTreeMap<String, u64>,
}

struct Stream {
    queue: Queue,
    view: View,
    /// The last mark that was sent.
    mark: u64,
    /// No mark is sent before it.
    snapshot: Option<DueSnapshot>,
}

/// A snapshot replaces what the node has from elsewhere, so it waits until the node's namespaces have all changes up to
/// this round and revision.
#[derive(Clone, Copy)]
struct DueSnapshot {
    round: u64,
    revision: u64,
    confirmed: bool,
}

impl Hub {
    pub(super) fn new(mode: Mode) -> Self {
        Self {
            feed: Feed {
                mode,
                revision: 0,
                index: None,
                awaited: BTreeMap::new(),
            },
            streams: BTreeMap::new(),
            inquiries: Vec::new(),
        }
    }

    pub(super) fn revision(&self) -> u64 {
        self.feed.revision
    }

    pub(super) fn is_idle(&self) -> bool {
        self.streams.is_empty() && self.inquiries.is_empty()
    }

    pub(super) fn index(&self) -> Option<&Index> {
        self.feed.index.as_ref()
    }

    /// Whether a namespace needs another round, even without changes.
    pub(super) fn has_backlog(&self) -> bool {
        self.index()
            .is_some_and(|index| index.backlog.oldest().is_some())
    }

    /// Replies with the substitutes, once each namespace has been compiled.
    pub(super) fn report_unusable(&mut self, reply: oneshot::Sender<Vec<Policy>>) {
        self.inquiries.push(reply);
        self.answer_inquiries();
    }

    /// Adds a stream. The last round must have begun after the cache caught up for it.
    pub(super) fn subscribe(&mut self, node: String, queue: Queue) {
        let is_own = queue.is_own;
        let mut stream = Stream {
            queue,
            view: View::default(),
            mark: 0,
            snapshot: Some(self.feed.due_snapshot(true)),
        };
        if stream.serve(&node, &self.feed, &mut Delta::default(), Round::Changes) {
            let streams = self.streams.entry(node).or_default();
            let mut alike = (0..streams.len()).filter(|at| streams[*at].queue.is_own == is_own);
            if let Some(oldest) = alike.nth_back(STREAMS_PER_NODE_MAX - 1) {
                streams.remove(oldest);
            }
            streams.push(stream);
        }
    }

    /// `input` has every change up to `revision`.
    pub(super) fn advance(
        &mut self,
        revision: u64,
        input: Input,
        round: Round,
        stopwatch: Stopwatch,
    ) {
        // A snapshot may be waiting for the backlog.
        let is_for_all = round != Round::Changes || self.has_backlog();
        let feed = &mut self.feed;
        let last_revision = std::mem::replace(&mut feed.revision, revision);
        for pod in input.pods.objects.values().flatten() {
            let awaited = feed.awaited.entry(node_of(pod).into()).or_default();
            *awaited = pod.revision.max(*awaited);
        }
        let needs_snapshot = input.has_policies != feed.index.is_some();
        if needs_snapshot {
            feed.index = input.has_policies.then(|| Index::new(Budget::default()));
        }
        let delta = feed
            .index
            .as_mut()
            .map(|index| index.apply(input, last_revision, round == Round::Sweep, stopwatch));
        if needs_snapshot {
            for stream in self.streams.values_mut().flatten() {
                let confirmed = stream.snapshot.is_some_and(|due| due.confirmed);
                stream.snapshot = Some(feed.due_snapshot(confirmed));
            }
        }
        self.send(
            delta.unwrap_or_default(),
            is_for_all || needs_snapshot,
            round,
        );
        self.answer_inquiries();
        let mut awaited = std::mem::take(&mut self.feed.awaited);
        awaited.retain(|node, awaited| *awaited > self.feed.mark(node));
        self.feed.awaited = awaited;
    }

    fn send(&mut self, mut delta: Delta, is_for_all: bool, round: Round) {
        let is_for_all = is_for_all || delta.has_dns || !delta.namespaces.is_empty();
        // Returns whether the node still has a stream.
        let mut serve = |node: &str, streams: &mut Vec<Stream>| {
            streams.retain_mut(|stream| stream.serve(node, &self.feed, &mut delta, round));
            !streams.is_empty()
        };
        if is_for_all {
            return self.streams.retain(|node, streams| serve(node, streams));
        }
        for node in self.feed.awaited.keys() {
            if self
                .streams
                .get_mut(node)
                .is_some_and(|streams| !serve(node, streams))
            {
                self.streams.remove(node);
            }
        }
    }

    fn answer_inquiries(&mut self) {
        let index = self.feed.index.as_ref();
        if index.is_some_and(|index| index.backlog.oldest() == Some(1)) {
            // The first round of an index lists all policies.
            return self.inquiries.retain(|reply| !reply.is_closed());
        }
        for reply in self.inquiries.drain(..) {
            _ = reply.send(index.map(Index::unusable).unwrap_or_default());
        }
    }
}

impl Feed {
    fn round(&self) -> u64 {
        self.index.as_ref().map_or(0, |index| index.sets.round)
    }

    fn mark(&self, node: &str) -> u64 {
        let held = self
            .index
            .as_ref()
            .and_then(|index| index.backlog.held_mark(node));
        held.unwrap_or(self.revision)
    }

    fn due_snapshot(&self, confirmed: bool) -> DueSnapshot {
        DueSnapshot {
            round: self.round(),
            revision: self.revision,
            confirmed,
        }
    }

    fn is_ready(&self, node: &str, due: DueSnapshot) -> bool {
        let Some(index) = &self.index else {
            return true;
        };
        let mut namespaces = index.pods.namespaces_on(node);
        self.mark(node) >= due.revision
            && !namespaces.any(|name| index.backlog.is_behind(name, due.round))
    }
}

impl Stream {
    /// Queues the round's batch, if it has one. Returns whether the stream goes on.
    fn serve(&mut self, node: &str, feed: &Feed, delta: &mut Delta, round: Round) -> bool {
        let is_heartbeat = match round {
            Round::Changes => false,
            Round::QuietHeartbeat => !self.queue.is_quiet,
            Round::Heartbeat | Round::Sweep => true,
        };
        let mut lines = Vec::<Bytes>::new();
        if let Some(due) = self.snapshot {
            let is_ready = feed.is_ready(node, due);
            if !is_ready && !is_heartbeat {
                return true;
            }
            let snapshot = Message::Snapshot {
                mode: feed.mode,
                confirmed: due.confirmed,
                empty: feed.index.is_none(),
            };
            lines.push(snapshot.encode().into());
            if !is_ready {
                // A keep-alive: a node that reconnects waits anew. The line has no effect before the next mark, and the
                // real snapshot then overrides it.
                return self.queue.push(lines);
            }
            (self.snapshot, self.view) = (None, View::default());
        }
        let has_news = !lines.is_empty()
            || round == Round::Sweep
            || feed.awaited.contains_key(node)
            || self.view.is_affected_by(delta);
        if !has_news && !is_heartbeat {
            return true;
        }
        if has_news && let Some(index) = &feed.index {
            lines.extend(self.view.update(node, index, delta, round == Round::Sweep));
        }
        let mark = feed.mark(node);
        debug_assert!(mark >= self.mark, "a node rejects a lower mark");
        if lines.is_empty() && mark == self.mark && !is_heartbeat {
            return true;
        }
        self.mark = mark;
        lines.push(Message::Mark(mark).encode().into());
        self.queue.push(lines)
    }
}
