//! The webhooks and policies of static manifests and of the watch cache, parsed and indexed by resource.
//!
//! No task keeps them up to date. A request compares the versions of the six collections with
//! those of the last snapshot, and parses what has changed.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use api::metadata::text;
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Object, Objects};
use arc_swap::{ArcSwap, ArcSwapOption};
use seams::lock;

use super::manifests::ManifestDirectory;
use super::matching::Matcher;
use super::policy::{Binding, Bound, Policy};
use super::webhook::Webhook;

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

/// The policies and webhooks of one phase, each in order of name, the static ones first.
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
pub(super) struct Configurations {
    directories: Mutex<Vec<ManifestDirectory>>,
    statics: ArcSwap<Configuration>,
    latest: ArcSwapOption<Configuration>,
    /// Mutating, then validating.
    parsed: Mutex<[ParsedPhase; 2]>,
}

impl Configurations {
    pub(super) fn new(directories: Vec<ManifestDirectory>) -> Self {
        Self {
            statics: ArcSwap::from_pointee(parse_manifests(&directories)),
            directories: Mutex::new(directories),
            latest: ArcSwapOption::empty(),
            parsed: Mutex::default(),
        }
    }

    pub(super) fn directory(&self, position: usize) -> ManifestDirectory {
        lock(&self.directories)[position].clone()
    }

    pub(super) fn set_directory(&self, position: usize, directory: ManifestDirectory) {
        let mut directories = lock(&self.directories);
        directories[position] = directory;
        self.statics.store(Arc::new(parse_manifests(&directories)));
        // Waits for a snapshot that is being built from the old manifests.
        let _parsed = lock(&self.parsed);
        self.latest.store(None);
    }

    /// A snapshot of the static manifests alone.
    pub(super) fn statics(&self) -> Arc<Configuration> {
        self.statics.load_full()
    }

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
        let statics = self.statics();
        let list = |resource| objects.try_list(GROUP, resource, "");
        let configuration = Arc::new(Configuration {
            versions,
            mutating: mutating.update(
                &statics.mutating,
                [
                    list(MUTATING_POLICIES)?,
                    list(MUTATING_BINDINGS)?,
                    list(MUTATING_WEBHOOKS)?,
                ],
            ),
            validating: validating.update(
                &statics.validating,
                [
                    list(VALIDATING_POLICIES)?,
                    list(VALIDATING_BINDINGS)?,
                    list(VALIDATING_WEBHOOKS)?,
                ],
            ),
        });
        self.latest.store(Some(configuration.clone()));
        Ok(configuration)
    }
}

fn parse_manifests(directories: &[ManifestDirectory]) -> Configuration {
    let phase = |prefix: &str| {
        let kinds = [
            "AdmissionPolicy",
            "AdmissionPolicyBinding",
            "WebhookConfiguration",
        ];
        let lists = kinds.map(|suffix| {
            let kind = format!("{prefix}{suffix}");
            let objects = directories.iter().flat_map(|one| &one.objects);
            let objects = objects.filter(|one| one.kept_doc().root().text(&["kind"]) == kind);
            objects.cloned().collect()
        });
        ParsedPhase::default().update(&Phase::default(), lists)
    };
    Configuration {
        versions: [0; 6],
        mutating: phase("Mutating"),
        validating: phase("Validating"),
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
        statics: &Phase,
        [policies, bindings, webhooks]: [Vec<Arc<Object>>; 3],
    ) -> Phase {
        reparse(&mut self.policies, policies, "spec", Policy::parse);
        reparse(&mut self.bindings, bindings, "spec", Binding::parse);
        reparse(&mut self.webhooks, webhooks, "webhooks", Webhook::parse_all);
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
        let webhooks = statics.webhooks.all().iter().cloned().chain(webhooks);
        let policies = statics.policies.all().iter().cloned();
        let policies = policies.chain(bound.into_values());
        Phase {
            policies: Index::new(policies.collect(), |one| &one.policy.matcher),
            webhooks: Index::new(webhooks.collect(), |one| &one.matcher),
        }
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
