//! The webhooks and policies that the watch cache has, parsed and indexed by resource.
//!
//! No task keeps them up to date. A request compares the versions of the six collections with
//! those of the last snapshot, and parses what has changed.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use api::metadata::text;
use arc_swap::ArcSwapOption;
use seams::lock;

use super::matching::Matcher;
use super::policy::{Binding, Bound, Policy};
use super::webhook::Webhook;
use crate::error::Outcome;
use crate::storage::{Object, Objects};

/// The group of all admission configuration.
pub(super) const GROUP: &str = "admissionregistration.k8s.io";
pub(super) const MUTATING_POLICIES: &str = "mutatingadmissionpolicies";
pub(super) const MUTATING_BINDINGS: &str = "mutatingadmissionpolicybindings";
pub(super) const VALIDATING_POLICIES: &str = "validatingadmissionpolicies";
pub(super) const VALIDATING_BINDINGS: &str = "validatingadmissionpolicybindings";
const MUTATING_WEBHOOKS: &str = "mutatingwebhookconfigurations";
const VALIDATING_WEBHOOKS: &str = "validatingwebhookconfigurations";
const RESOURCES: [&str; 6] = [
    MUTATING_POLICIES,
    MUTATING_BINDINGS,
    MUTATING_WEBHOOKS,
    VALIDATING_POLICIES,
    VALIDATING_BINDINGS,
    VALIDATING_WEBHOOKS,
];

/// A snapshot.
#[derive(Default)]
pub(super) struct Configuration {
    versions: [u64; 6],
    pub(super) mutating: Phase,
    pub(super) validating: Phase,
}

/// The policies and webhooks of one phase, each in order of name.
#[derive(Default)]
pub(super) struct Phase {
    pub(super) policies: Index<Bound>,
    pub(super) webhooks: Index<Arc<Webhook>>,
}

/// Entries by the resource names in their rules.
pub(super) struct Index<T> {
    entries: Vec<T>,
    /// Positions, including those of `wildcards`.
    by_resource: HashMap<String, Vec<usize>>,
    wildcards: Vec<usize>,
}

impl<T> Default for Index<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            by_resource: HashMap::new(),
            wildcards: Vec::new(),
        }
    }
}

impl<T> Index<T> {
    fn new(entries: Vec<T>, matcher: impl Fn(&T) -> &Matcher) -> Self {
        let mut index = Self::default();
        for (position, entry) in entries.iter().enumerate() {
            let Some(resources) = matcher(entry).resources() else {
                index.wildcards.push(position);
                let lists = index.by_resource.values_mut();
                lists.for_each(|list| list.push(position));
                continue;
            };
            for resource in resources {
                let list = index.by_resource.entry(resource.to_string());
                let list = list.or_insert_with(|| index.wildcards.clone());
                list.push(position);
            }
        }
        Self { entries, ..index }
    }

    /// The entries that may match a resource, each with its position among all.
    pub(super) fn candidates(&self, resource: &str) -> Vec<(usize, &T)> {
        let positions = self.positions(resource).iter();
        positions.map(|at| (*at, &self.entries[*at])).collect()
    }

    pub(super) fn all(&self) -> &[T] {
        &self.entries
    }

    pub(super) fn has_candidates(&self, resource: &str) -> bool {
        !self.positions(resource).is_empty()
    }

    fn positions(&self, resource: &str) -> &[usize] {
        self.by_resource.get(resource).unwrap_or(&self.wildcards)
    }
}

/// Produces snapshots.
#[derive(Default)]
pub(super) struct Configurations {
    latest: ArcSwapOption<Configuration>,
    /// Mutating, then validating.
    parsed: Mutex<[ParsedPhase; 2]>,
}

impl Configurations {
    /// A snapshot that is at least as new as the cache was when the call began.
    ///
    /// # Errors
    ///
    /// If an object is unreadable: it may be the one that would reject the request.
    pub(super) fn current(&self, objects: &dyn Objects) -> Outcome<Arc<Configuration>> {
        let versions = RESOURCES.map(|resource| objects.version(GROUP, resource));
        let latest = || {
            let latest = self.latest.load_full();
            latest.filter(|latest| latest.versions == versions)
        };
        if let Some(latest) = latest() {
            return Ok(latest);
        }
        let mut parsed = lock(&self.parsed);
        if let Some(latest) = latest() {
            return Ok(latest);
        }
        let [mutating, validating] = &mut *parsed;
        let configuration = Arc::new(Configuration {
            versions,
            mutating: mutating.update(
                objects,
                [MUTATING_POLICIES, MUTATING_BINDINGS, MUTATING_WEBHOOKS],
            )?,
            validating: validating.update(
                objects,
                [
                    VALIDATING_POLICIES,
                    VALIDATING_BINDINGS,
                    VALIDATING_WEBHOOKS,
                ],
            )?,
        });
        self.latest.store(Some(configuration.clone()));
        Ok(configuration)
    }
}

/// Objects by name, with what was parsed from them.
type Parsed<T> = BTreeMap<String, (Arc<Object>, T)>;

#[derive(Default)]
struct ParsedPhase {
    policies: Parsed<Arc<Policy>>,
    bindings: Parsed<Arc<Binding>>,
    webhooks: Parsed<Vec<Arc<Webhook>>>,
}

impl ParsedPhase {
    fn update(
        &mut self,
        objects: &dyn Objects,
        [policies, bindings, webhooks]: [&str; 3],
    ) -> Outcome<Phase> {
        let list = |resource| objects.try_list(GROUP, resource, "");
        reparse(&mut self.policies, list(policies)?, "spec", Policy::parse);
        reparse(&mut self.bindings, list(bindings)?, "spec", Binding::parse);
        reparse(
            &mut self.webhooks,
            list(webhooks)?,
            "webhooks",
            Webhook::parse_all,
        );
        let mut bound = BTreeMap::new();
        for (_, binding) in self.bindings.values() {
            // A binding without its policy has no effect.
            if let Some((_, policy)) = self.policies.get(&binding.policy) {
                let entry = bound.entry(&binding.policy).or_insert_with(|| Bound {
                    policy: policy.clone(),
                    bindings: Vec::new(),
                });
                entry.bindings.push(binding.clone());
            }
        }
        let webhooks = self.webhooks.values().flat_map(|(_, all)| all.clone());
        Ok(Phase {
            policies: Index::new(bound.into_values().collect(), |one| &one.policy.matcher),
            webhooks: Index::new(webhooks.collect(), |one| &one.matcher),
        })
    }
}

/// Parses the objects whose `field` has changed. The others keep their programs and connections.
fn reparse<T>(
    parsed: &mut Parsed<T>,
    objects: Vec<Arc<Object>>,
    field: &str,
    parse: fn(&Arc<Object>) -> T,
) {
    let mut earlier = std::mem::take(parsed);
    for object in objects {
        let doc = object.kept_doc();
        let name = text(doc, "name").to_string();
        let kept = earlier.remove(&name).filter(|(old, _)| {
            Arc::ptr_eq(old, &object) || old.kept_doc().root().get(field) == doc.root().get(field)
        });
        let value = kept.map_or_else(|| parse(&object), |(_, value)| value);
        parsed.insert(name, (object, value));
    }
}
