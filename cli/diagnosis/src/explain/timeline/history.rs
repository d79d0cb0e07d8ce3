//! An object with the changes that the API server remembers, and the times that they prove.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::explain::facts::{items, text, time};

/// A server that saw a creation further from its timestamp was cut off, and caught up later.
const LAG_MAX_MS: i64 = 3000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    /// Since the epoch.
    pub(super) ms: i64,
    /// Otherwise it is rounded down to a second.
    pub(super) is_precise: bool,
}

pub(super) struct Change {
    pub(super) at: Moment,
    is_creation: bool,
    is_deletion: bool,
    pub(super) object: Value,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) latest: Value,
    /// Oldest first. They may start in the middle of the object's life.
    pub(super) changes: Vec<Change>,
}

impl Moment {
    pub(super) fn precise(ms: i64) -> Self {
        Self {
            ms,
            is_precise: true,
        }
    }

    /// A timestamp in an object.
    pub(super) fn stamped(value: &Value) -> Option<Self> {
        Some(Self {
            ms: time(value)?.as_millisecond(),
            is_precise: false,
        })
    }

    /// The latest time that it can stand for.
    pub(super) fn upper_ms(self) -> i64 {
        self.ms + if self.is_precise { 0 } else { 999 }
    }

    /// Whether it is later, whatever was rounded off.
    pub(super) fn is_after(self, other: Self) -> bool {
        self.ms > other.upper_ms()
    }
}

impl Change {
    /// `None` for a watch event without a time, such as an error.
    pub(super) fn parse(mut event: Value) -> Option<Self> {
        Some(Self {
            at: Moment::precise(time(&event["time"])?.as_millisecond()),
            is_creation: event["type"] == "ADDED",
            is_deletion: event["type"] == "DELETED",
            object: event.get_mut("object")?.take(),
        })
    }

    pub(super) fn is_plausible(&self) -> bool {
        let stamp = Moment::stamped(&self.object["metadata"]["creationTimestamp"]);
        !self.is_creation || stamp.is_some_and(|stamp| (self.at.ms - stamp.ms).abs() <= LAG_MAX_MS)
    }
}

impl History {
    /// Groups objects and changes by UID.
    pub(super) fn join(objects: Vec<Value>, changes: Vec<Change>) -> Vec<Self> {
        let uid = |object: &Value| text(&object["metadata"]["uid"]).to_string();
        let version = |object: &Value| {
            text(&object["metadata"]["resourceVersion"])
                .parse::<u64>()
                .ok()
        };
        let mut all = BTreeMap::<String, Self>::new();
        for object in objects {
            let history = all.entry(uid(&object)).or_default();
            history.latest = object;
        }
        for change in changes {
            let history = all.entry(uid(&change.object)).or_default();
            if version(&change.object) >= version(&history.latest) {
                history.latest.clone_from(&change.object);
            }
            history.changes.push(change);
        }
        all.into_values().collect()
    }

    pub(super) fn name(&self) -> &str {
        text(&self.latest["metadata"]["name"])
    }

    pub(super) fn uid(&self) -> &str {
        text(&self.latest["metadata"]["uid"])
    }

    /// Whether `parent` is its owner or its ControllerRevision.
    pub(super) fn is_of(&self, parent: &Self) -> bool {
        let metadata = &self.latest["metadata"];
        let hash = metadata["labels"]["controller-revision-hash"].as_str();
        hash.is_some_and(|hash| parent.name().ends_with(hash))
            || items(&metadata["ownerReferences"])
                .iter()
                .any(|owner| owner["uid"] == parent.uid())
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.changes.last().is_some_and(|change| change.is_deletion)
    }

    pub(super) fn created(&self) -> Option<Moment> {
        let seen = self.transitions(|_| true).first().copied();
        seen.or_else(|| Moment::stamped(&self.latest["metadata"]["creationTimestamp"]))
    }

    /// The times at which `holds` was seen to become true.
    pub(super) fn transitions(&self, holds: impl Fn(&Value) -> bool) -> Vec<Moment> {
        let mut times = Vec::new();
        let mut may_have_held = true;
        for change in &self.changes {
            let is_true = holds(&change.object);
            if is_true && (change.is_creation || !may_have_held) {
                times.push(change.at);
            }
            may_have_held = is_true;
        }
        times
    }

    /// When the object first had the timestamp that `stamp` reads, or else that timestamp.
    pub(super) fn reached(&self, stamp: impl Fn(&Value) -> Option<Moment>) -> Option<Moment> {
        let first = self.changes.first().filter(|change| !change.is_creation);
        let earlier = first.and_then(|change| stamp(&change.object));
        let seen = self.transitions(|object| stamp(object).is_some());
        earlier
            .or(seen.first().copied())
            .or_else(|| stamp(&self.latest))
    }
}
