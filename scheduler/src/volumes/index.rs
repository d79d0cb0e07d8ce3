//! Volumes and storage capacities by what a node or claim must have to use them, so that a node's filter does not look
//! at those of other nodes.
//!
//! A lookup returns candidates: all that can match, and perhaps others or some twice. The caller checks each.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use k8s_openapi::api::core::v1::NodeSelectorTerm;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::views::{CsiStorageCapacity, Node, PersistentVolume};

/// An index key, within a storage class.
#[derive(Clone, Copy, Hash)]
enum Key<'k> {
    AnyNode,
    NodeName(&'k str),
    NodeLabel(&'k str, &'k str),
    /// The namespace and name of the claim that a volume is promised to.
    Claim(&'k str, &'k str),
}

/// A requirement with the operator `In`: a node that fulfils it has one of these keys.
type AnyOf<'k> = Vec<Key<'k>>;

/// The names of objects of one kind.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// By [`bucket`]. A collision only adds candidates.
    names: HashMap<u64, BTreeSet<Arc<str>>>,
    /// The buckets that have each name.
    buckets: HashMap<Arc<str>, Vec<u64>>,
}

fn bucket(class: &str, key: Key<'_>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((class, key))
}

impl Index {
    /// The candidates for a node. No promised volume is indexed by node.
    pub(super) fn of_node<'i>(
        &'i self,
        class: &'i str,
        node: &'i Node,
    ) -> impl Iterator<Item = &'i str> {
        let labels = node
            .labels
            .iter()
            .map(|(key, value)| Key::NodeLabel(key, value));
        let keys = [Key::AnyNode, Key::NodeName(node.name())]
            .into_iter()
            .chain(labels);
        keys.flat_map(move |key| self.get(bucket(class, key)))
    }

    /// The volumes that may be promised to a claim, in order.
    pub(super) fn of_claim(
        &self,
        class: &str,
        namespace: &str,
        name: &str,
    ) -> impl Iterator<Item = &str> {
        self.get(bucket(class, Key::Claim(namespace, name)))
    }

    fn get(&self, bucket: u64) -> impl Iterator<Item = &str> {
        self.names
            .get(&bucket)
            .into_iter()
            .flatten()
            .map(|name| &**name)
    }

    pub(super) fn set_volume(&mut self, volume: &PersistentVolume) {
        let terms = match (&volume.claim, &volume.affinity) {
            (Some(claim), _) => vec![vec![vec![Key::Claim(&claim.namespace, &claim.name)]]],
            (None, Some(affinity)) => affinity.node_selector_terms.iter().map(of_term).collect(),
            (None, None) => vec![Vec::new()],
        };
        self.set(volume.name(), &volume.class, &terms);
    }

    pub(super) fn set_capacity(&mut self, name: &str, capacity: &CsiStorageCapacity) {
        let terms = Vec::from_iter(capacity.node_topology.as_ref().map(of_selector));
        self.set(name, &capacity.storage_class_name, &terms);
    }

    /// Terms are alternatives, and all requirements of a term must hold, so any one of each term finds the object.
    fn set(&mut self, name: &str, class: &str, terms: &[Vec<AnyOf<'_>>]) {
        self.remove(name);
        let mut buckets = Vec::new();
        for term in terms {
            let choices = term
                .iter()
                .map(|keys| Vec::from_iter(keys.iter().map(|key| bucket(class, *key))));
            // Drivers have their own labels for a node. The emptiest buckets tell it from the label of a zone.
            let chosen = choices.min_by_key(|buckets| self.size_of(buckets));
            buckets.extend(chosen.unwrap_or_else(|| vec![bucket(class, Key::AnyNode)]));
        }
        let name = Arc::<str>::from(name);
        for bucket in &buckets {
            self.names.entry(*bucket).or_default().insert(name.clone());
        }
        self.buckets.insert(name, buckets);
    }

    fn size_of(&self, buckets: &[u64]) -> usize {
        let names = buckets.iter().filter_map(|bucket| self.names.get(bucket));
        names.map(BTreeSet::len).sum()
    }

    pub(super) fn remove(&mut self, name: &str) {
        for bucket in self.buckets.remove(name).into_iter().flatten() {
            if let Some(names) = self.names.get_mut(&bucket) {
                names.remove(name);
                if names.is_empty() {
                    self.names.remove(&bucket);
                }
            }
        }
    }
}

fn of_term(term: &NodeSelectorTerm) -> Vec<AnyOf<'_>> {
    let labels = term.match_expressions.iter().flatten();
    let labels = labels.filter_map(|one| any_label(&one.key, &one.operator, &one.values));
    // The name is the only field that a term can select by.
    let fields = term
        .match_fields
        .iter()
        .flatten()
        .filter(|one| one.operator == "In");
    let names = fields.map(|one| {
        one.values
            .iter()
            .flatten()
            .map(|name| Key::NodeName(name))
            .collect()
    });
    labels.chain(names).collect()
}

fn of_selector(selector: &LabelSelector) -> Vec<AnyOf<'_>> {
    let exact = selector.match_labels.iter().flatten();
    let exact = exact.map(|(key, value)| vec![Key::NodeLabel(key, value)]);
    let expressions = selector.match_expressions.iter().flatten();
    let expressions = expressions.filter_map(|one| any_label(&one.key, &one.operator, &one.values));
    exact.chain(expressions).collect()
}

fn any_label<'k>(
    key: &'k str,
    operator: &str,
    values: &'k Option<Vec<String>>,
) -> Option<AnyOf<'k>> {
    let keys = values
        .iter()
        .flatten()
        .map(|value| Key::NodeLabel(key, value));
    (operator == "In").then(|| keys.collect())
}
