//! The oracle log: all changes of one epoch in the order of their revisions, built from the oracle's entries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::oracle::{Entry, Observed};
use super::resource::{self, Resource};

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ChangeKind {
    /// The object was created.
    Added,
    /// The object was updated.
    Modified,
    /// The object was removed.
    Deleted,
}

/// A change of one object.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    /// Its revision.
    pub revision: i64,
    /// The resource's plural.
    pub resource: String,
    /// The object's namespace; empty if it is cluster-scoped.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// Its type.
    pub kind: ChangeKind,
    /// The object after the change, or its last state if it was deleted.
    pub object: Value,
    /// When the oracle first saw it.
    pub time_ns: u64,
}

impl Change {
    /// Removes `managedFields`, and the type fields that the items of a list lack.
    pub fn normalize(mut object: Value) -> Value {
        if let Some(fields) = object.as_object_mut() {
            fields.remove("kind");
            fields.remove("apiVersion");
        }
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
        object
    }

    fn new(resource: &str, kind: ChangeKind, object: Value, time_ns: u64) -> Change {
        Change {
            revision: resource::revision(&object).unwrap_or_default(),
            resource: resource.to_owned(),
            namespace: resource::namespace(&object).to_owned(),
            name: resource::name(&object).to_owned(),
            kind,
            object,
            time_ns,
        }
    }

    fn key(&self) -> (String, String) {
        (self.namespace.clone(), self.name.clone())
    }
}

/// The revisions for which a resource's log is complete: after `from` up to `to`, except in the gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The revision of the first list.
    pub from: i64,
    /// The last revision that a witness reached.
    pub to: i64,
    /// Ranges `(from, to]` that no witness saw. The log has only their net effect.
    pub gaps: Vec<(i64, i64)>,
}

impl Coverage {
    /// Whether the state at `from` and all changes in `(from, to]` are known.
    pub fn contains(&self, from: i64, to: i64) -> bool {
        self.from <= from
            && to <= self.to
            && self.gaps.iter().all(|gap| to <= gap.0 || gap.1 <= from)
    }
}

/// All changes between two restores. It begins with the listed state.
#[derive(Debug, Clone, Default)]
pub struct Log {
    /// The changes of all resources, by revision.
    pub changes: Vec<Change>,
    /// The coverage of each resource, by its plural.
    pub coverage: BTreeMap<String, Coverage>,
    /// Contradictions between the oracle's sources, each with its kind and a message.
    pub discrepancies: Vec<(&'static str, String)>,
}

impl Log {
    /// Builds the log of one epoch.
    pub(super) fn build(entries: Vec<Entry>) -> Log {
        let mut sources: BTreeMap<String, Sources> = BTreeMap::new();
        for entry in entries {
            sources
                .entry(entry.resource.clone())
                .or_default()
                .add(entry);
        }
        let mut log = Log::default();
        for (resource, sources) in sources {
            sources.merge_into(&resource, &mut log);
        }
        log.changes.sort_by_key(|change| change.revision);
        log
    }

    /// The changes of these resources, by revision.
    pub fn of<'a>(&'a self, resources: &[Resource]) -> impl Iterator<Item = &'a Change> + use<'a> {
        let plurals: Vec<&str> = resources.iter().map(|resource| resource.plural).collect();
        self.changes
            .iter()
            .filter(move |change| plurals.contains(&&*change.resource))
    }

    /// Whether the change at this revision and the state of every resource before it are known exactly.
    pub fn is_exact(&self, revision: i64) -> bool {
        self.coverage
            .values()
            .all(|coverage| coverage.contains(revision - 1, revision))
    }

    /// Whether a resource's state at `from` and all its changes in `(from, to]` are known.
    pub fn covers(&self, resource: Resource, from: i64, to: i64) -> bool {
        self.coverage
            .get(resource.plural)
            .is_some_and(|coverage| coverage.contains(from, to))
    }

    /// The objects that exist at the end, by namespace and name.
    pub fn last_state(&self, resource: Resource) -> BTreeMap<(&str, &str), &Change> {
        let mut state = BTreeMap::new();
        for change in self.of(&[resource]) {
            state.insert((&*change.namespace, &*change.name), change);
        }
        state.retain(|_, change| change.kind != ChangeKind::Deleted);
        state
    }
}

struct List {
    revision: i64,
    objects: Vec<Value>,
    is_final: bool,
    time_ns: u64,
}

struct Watch {
    server: usize,
    from: i64,
    to: i64,
    revisions: Vec<i64>,
}

/// The entries of one resource.
#[derive(Default)]
struct Sources {
    lists: Vec<List>,
    watches: Vec<Watch>,
    events: BTreeMap<(i64, (String, String)), Change>,
    discrepancies: Vec<(&'static str, String)>,
}

impl Sources {
    fn add(&mut self, entry: Entry) {
        let Entry {
            resource, time_ns, ..
        } = entry;
        match entry.observed {
            Observed::List {
                revision,
                objects,
                is_final,
            } => self.lists.push(List {
                revision,
                objects,
                is_final,
                time_ns,
            }),
            Observed::Watch {
                server,
                from,
                to,
                revisions,
            } => self.watches.push(Watch {
                server,
                from,
                to,
                revisions,
            }),
            Observed::Event(kind, object) => {
                let change = Change::new(&resource, kind, object, time_ns);
                let (revision, name) = (change.revision, &change.name);
                match self.events.get(&(revision, change.key())) {
                    None => _ = self.events.insert((revision, change.key()), change),
                    Some(known) if (known.kind, &known.object) == (kind, &change.object) => {}
                    Some(_) => {
                        let message = format!(
                            "two servers sent different events for {resource} {name} at revision {revision}"
                        );
                        self.discrepancies.push(("conflicting-events", message));
                    }
                }
            }
        }
    }

    /// Compares each watch with the union of all.
    fn check_watches(&mut self, resource: &str) {
        let all: Vec<i64> = self.events.keys().map(|(revision, _)| *revision).collect();
        let after = |revision: i64| all.partition_point(|known| *known <= revision);
        for Watch {
            server,
            from,
            to,
            revisions,
        } in &self.watches
        {
            let expected = &all[after(*from)..after(*to).max(after(*from))];
            if expected == revisions {
                continue;
            }
            let same = expected
                .iter()
                .zip(revisions)
                .take_while(|(a, b)| a == b)
                .count();
            let (kind, detail) = match expected.get(same) {
                Some(missed) if !revisions.contains(missed) => (
                    "missed-event",
                    format!("lacks the event at revision {missed}, which another server sent"),
                ),
                _ => ("event-order", "repeats or reorders events".to_owned()),
            };
            let message = format!(
                "the watch of {resource} on server {server} from revision {from} to {to} {detail}"
            );
            self.discrepancies.push((kind, message));
        }
    }

    fn merge_into(mut self, resource: &str, log: &mut Log) {
        self.check_watches(resource);
        log.discrepancies.append(&mut self.discrepancies);
        self.lists.sort_by_key(|list| list.revision);
        self.watches.sort_by_key(|watch| watch.from);
        let mut watches = self.watches.iter().peekable();
        let mut extend = |to: &mut i64| {
            while let Some(watch) = watches.next_if(|watch| watch.from <= *to) {
                *to = watch.to.max(*to);
            }
        };
        let mut events = self.events.into_values().peekable();
        let mut fold = Fold {
            resource,
            log,
            state: BTreeMap::new(),
        };
        let mut coverage = Coverage::default();
        for (number, list) in self.lists.into_iter().enumerate() {
            while let Some(change) = events.next_if(|change| change.revision <= list.revision) {
                fold.push(change);
            }
            let (revision, is_final) = (list.revision, list.is_final);
            let differences = fold.differences(list);
            if number == 0 {
                coverage.from = revision;
            } else if revision <= coverage.to {
                if let Some(Change { name, .. }) = differences.first() {
                    let message = format!(
                        "a list of {resource} at revision {revision} contradicts the watch events of {name}"
                    );
                    fold.log.discrepancies.push(("list-mismatch", message));
                }
                continue;
            } else if !is_final || !differences.is_empty() {
                coverage.gaps.push((coverage.to, revision));
            }
            differences.into_iter().for_each(|change| fold.push(change));
            coverage.to = revision;
            extend(&mut coverage.to);
        }
        events.for_each(|change| fold.push(change));
        log.coverage.insert(resource.to_owned(), coverage);
    }
}

/// The state of one resource while its changes are appended to a log.
struct Fold<'a> {
    resource: &'a str,
    log: &'a mut Log,
    /// The position in the log of each existing object's last change.
    state: BTreeMap<(String, String), usize>,
}

impl Fold<'_> {
    fn push(&mut self, change: Change) {
        match change.kind {
            ChangeKind::Deleted => self.state.remove(&change.key()),
            _ => self.state.insert(change.key(), self.log.changes.len()),
        };
        self.log.changes.push(change);
    }

    /// The changes that lead from the state to a list.
    fn differences(&self, list: List) -> Vec<Change> {
        let deletion = |position: usize, revision: i64| Change {
            revision,
            kind: ChangeKind::Deleted,
            time_ns: list.time_ns,
            ..self.log.changes[position].clone()
        };
        let (mut unlisted, mut changes) = (self.state.clone(), Vec::new());
        for object in list.objects {
            let mut change = Change::new(self.resource, ChangeKind::Added, object, list.time_ns);
            if let Some(position) = unlisted.remove(&change.key()) {
                let known = &self.log.changes[position].object;
                if *known == change.object {
                    continue;
                }
                match resource::uid(known) == resource::uid(&change.object) {
                    true => change.kind = ChangeKind::Modified,
                    false => changes.push(deletion(position, change.revision)),
                }
            }
            changes.push(change);
        }
        changes.extend(
            unlisted
                .into_values()
                .map(|position| deletion(position, list.revision)),
        );
        changes
    }
}
