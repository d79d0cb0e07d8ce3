//! The versions of one workload's ConfigMaps in an epoch, indexed to give the state at any revision.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::log::{Change, ChangeKind, Log};
use crate::kubernetes::resource::CONFIG_MAPS;
use crate::kubernetes::workloads::config_maps::{Contents, LABEL, Selector, contents};

pub(super) struct Versions<'a> {
    log: &'a Log,
    /// All changes by revision, each with the object before it.
    changes: Vec<(&'a Change, Option<&'a Value>)>,
    by_name: BTreeMap<&'a str, Vec<&'a Change>>,
}

impl<'a> Versions<'a> {
    /// The versions in each epoch.
    pub(super) fn of(evidence: &'a Evidence, workload: &str) -> Vec<Versions<'a>> {
        let index = |log: &'a Log| {
            let mut versions = Versions {
                log,
                changes: Vec::new(),
                by_name: BTreeMap::new(),
            };
            for change in log.of(&[CONFIG_MAPS]) {
                if change.namespace == evidence.setup.namespace
                    && change.object["metadata"]["labels"][LABEL] == workload
                {
                    let earlier = versions.by_name.entry(&change.name).or_default();
                    versions
                        .changes
                        .push((change, earlier.last().and_then(|last| object(last))));
                    earlier.push(change);
                }
            }
            versions
        };
        evidence.epochs.iter().map(index).collect()
    }

    /// Whether the state at `from` and all changes in `(from, to]` are known.
    pub(super) fn covers(&self, from: i64, to: i64) -> bool {
        self.log.covers(CONFIG_MAPS, from, to)
    }

    /// The changes in `(from, to]`, each with the object before it.
    pub(super) fn between(&self, from: i64, to: i64) -> &[(&'a Change, Option<&'a Value>)] {
        let after = |revision| {
            self.changes
                .partition_point(|(change, _)| change.revision <= revision)
        };
        &self.changes[after(from)..after(to.max(from))]
    }

    /// The changes of one object.
    pub(super) fn of_name(&self, name: &str) -> &[&'a Change] {
        self.by_name.get(name).map_or(&[], Vec::as_slice)
    }

    /// The selected objects at a revision.
    pub(super) fn state(&self, revision: i64, selector: &Selector) -> Contents {
        let objects = self.by_name.values().filter_map(|changes| {
            let known = changes.partition_point(|change| change.revision <= revision);
            object(changes[..known].last()?)
        });
        contents(objects.filter(|object| selector.matches(object)))
    }
}

/// The object after a change, unless it was deleted.
pub(super) fn object(change: &Change) -> Option<&Value> {
    (change.kind != ChangeKind::Deleted).then_some(&change.object)
}

/// Describes the first difference between two sets of objects.
pub(super) fn difference(actual: &Contents, expected: &Contents) -> Option<String> {
    let name = actual
        .keys()
        .chain(expected.keys())
        .find(|name| actual.get(*name) != expected.get(*name))?;
    let describe = |contents: &Contents| match contents.get(name) {
        Some((revision, value)) => format!("{value:?} at revision {revision}"),
        None => "absent".to_owned(),
    };
    Some(format!(
        "{name} is {}, but should be {}",
        describe(actual),
        describe(expected)
    ))
}
