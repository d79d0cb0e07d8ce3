//! What clients must not have been told, given what happened in the store.

use std::collections::{BTreeMap, BTreeSet};

/// A change of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) revision: u64,
    /// As watches have it: `ADDED`, `MODIFIED` or `DELETED`.
    pub(super) kind: String,
    pub(super) name: String,
    /// How often the object was written since it was made, as its writers counted.
    pub(super) count: u64,
}

/// A list that somebody was given.
#[derive(Debug, Clone)]
pub(super) struct Read {
    /// What anybody knew when it was asked for.
    pub(super) known: u64,
    pub(super) revision: u64,
    /// Names and revisions.
    pub(super) objects: BTreeMap<String, u64>,
}

/// A write that was acknowledged.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) name: String,
    /// The revision that it was to replace.
    pub(super) replaced: u64,
    /// Its own revision; none for a deletion, whose answer does not say it.
    pub(super) revision: Option<u64>,
}

/// Every write is based on the one before it.
pub(super) fn counts(truth: &[Event]) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut counts = BTreeMap::new();
    for event in truth {
        let before = counts.insert(&event.name, event.count);
        let wanted = match &*event.kind {
            "ADDED" => 1,
            "MODIFIED" => before.unwrap_or_default() + 1,
            _ => before.unwrap_or_default(),
        };
        if event.count != wanted {
            complaints.push(format!("{event:?} should count {wanted}"));
        }
    }
    complaints
}

/// What was acknowledged happened, once.
pub(super) fn writes(truth: &[Event], writes: &[Write]) -> Vec<String> {
    let mut revisions = BTreeSet::new();
    let is_true = |write: &&Write| {
        let mut its = truth.iter().filter(|event| event.name == write.name);
        match write.revision {
            Some(revision) => {
                revisions.insert(revision) && its.any(|event| event.revision == revision)
            }
            None => its
                .find(|event| event.revision > write.replaced)
                .is_some_and(|event| event.kind == "DELETED"),
        }
    };
    let (_, others): (Vec<_>, Vec<_>) = writes.iter().partition(is_true);
    let complaint =
        |write: &Write| format!("it did not happen, or somebody else did it: {write:?}");
    others.into_iter().map(complaint).collect()
}

/// A list shows what was there at its revision, and nothing older than what was known.
pub(super) fn reads(truth: &[Event], reads: &[Read]) -> Vec<String> {
    let is_false = |read: &&Read| {
        let mut objects = BTreeMap::new();
        for event in truth.iter().take_while(|one| one.revision <= read.revision) {
            match &*event.kind {
                "DELETED" => objects.remove(&event.name),
                _ => objects.insert(event.name.clone(), event.revision),
            };
        }
        read.revision < read.known || read.objects != objects
    };
    let complaint = |read: &Read| format!("it was not like that: {read:?}");
    reads.iter().filter(is_false).map(complaint).collect()
}

/// A watch tells everything in order: nothing is lost, and nothing is told twice.
pub(super) fn watch(truth: &[Event], told: &[Event]) -> Option<String> {
    let at = truth
        .iter()
        .zip(told)
        .take_while(|(one, other)| one == other);
    let at = at.count();
    let (wanted, found) = (truth.get(at), told.get(at));
    (wanted != found).then(|| format!("a watch has {found:?} in the place of {wanted:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event((revision, kind, name, count): (u64, &str, &str, u64)) -> Event {
        Event {
            revision,
            kind: kind.to_string(),
            name: name.to_string(),
            count,
        }
    }

    fn truth() -> Vec<Event> {
        let events = [
            (3, "ADDED", "a", 1),
            (4, "ADDED", "b", 1),
            (6, "MODIFIED", "a", 2),
            (7, "DELETED", "a", 2),
            (8, "ADDED", "a", 1),
        ];
        events.map(event).to_vec()
    }

    #[test]
    fn lost_repeated_and_disordered_events_are_found() {
        let truth = truth();
        assert_eq!(watch(&truth, &truth), None);
        for at in 0..truth.len() {
            let mut lost = truth.clone();
            let event = lost.remove(at);
            assert!(watch(&truth, &lost).is_some(), "{event:?} is lost");
            lost.insert(at, event.clone());
            lost.insert(at, event);
            assert!(
                watch(&truth, &lost).is_some(),
                "{:?} is told twice",
                lost[at]
            );
        }
        let mut disordered = truth.clone();
        disordered.swap(1, 2);
        assert!(watch(&truth, &disordered).is_some());
    }

    #[test]
    fn lists_of_another_time_are_found() {
        let read = |known, revision, objects: &[(&str, u64)]| Read {
            known,
            revision,
            objects: objects.iter().map(|(n, r)| (n.to_string(), *r)).collect(),
        };
        let good = [
            read(0, 5, &[("a", 3), ("b", 4)]),
            read(7, 7, &[("b", 4)]),
            read(8, 9, &[("a", 8), ("b", 4)]),
        ];
        assert!(reads(&truth(), &good).is_empty());
        let bad = [
            read(6, 5, &[("a", 3), ("b", 4)]),
            read(0, 7, &[("a", 6), ("b", 4)]),
            read(0, 6, &[("a", 6)]),
        ];
        assert_eq!(reads(&truth(), &bad).len(), bad.len());
    }

    #[test]
    fn writes_that_were_lost_or_happened_twice_are_found() {
        let write = |name: &str, replaced, revision| Write {
            name: name.to_string(),
            replaced,
            revision,
        };
        let good = [
            write("a", 3, Some(6)),
            write("a", 6, None),
            write("b", 0, Some(4)),
        ];
        assert!(writes(&truth(), &good).is_empty());
        let bad = [
            write("b", 4, Some(5)),
            write("b", 4, None),
            write("a", 3, None),
        ];
        assert_eq!(writes(&truth(), &bad).len(), bad.len());
        let twice = [write("a", 3, Some(6)), write("a", 3, Some(6))];
        assert_eq!(writes(&truth(), &twice).len(), 1);
        assert!(counts(&truth()).is_empty());
        let mut repeated = truth();
        repeated[2].count = 1;
        assert_eq!(counts(&repeated).len(), 2, "{repeated:?}");
    }
}
