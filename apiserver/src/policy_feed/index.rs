//! The policies of each namespace and their sets, computed and encoded once for all nodes. No IO.

use std::borrow::Borrow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use api::at::At;
use api::values::ip;
use apiserver_storage::Object;
use bytes::Bytes;
use network_policy::{Labels, Message, OVER_LIMIT, Policy, SetId, SetSpec, within_limits};

use super::budget::Budget;
use super::pods::{Pod, Pods};
use super::sets::Sets;
use super::sources::{Input, Updates, split};

/// The key of the DNS pseudo pod, which no real pod can have.
const DNS_KEY: &str = "kube-system/";

/// A namespace as nodes get it.
#[derive(Default)]
pub(super) struct Compiled {
    /// The message of each policy, by name.
    pub(super) policies: BTreeMap<String, Bytes>,
    pub(super) sets: BTreeSet<SetId>,
    /// The substitutes among its policies.
    unusable: Vec<Policy>,
}

/// The effect of one [`Input`].
#[derive(Default)]
pub(super) struct Delta {
    pub(super) namespaces: BTreeMap<Arc<str>, NamespaceDelta>,
    /// The messages for nodes that already have these sets.
    pub(super) sets: BTreeMap<SetId, Bytes>,
    pub(super) has_dns: bool,
}

#[derive(Default)]
pub(super) struct NamespaceDelta {
    /// The messages about its policies.
    pub(super) lines: Vec<Bytes>,
    /// The sets that changed, or that it began or ceased to use.
    pub(super) sets: Vec<SetId>,
}

/// A stored policy. Those beyond the namespace's limits are never parsed.
struct Stored {
    object: Arc<Object>,
    parsed: OnceCell<Box<Parsed>>,
}

struct Parsed {
    policy: Policy,
    sets: BTreeMap<SetId, SetSpec>,
    line: Bytes,
}

#[derive(Default)]
pub(super) struct Index {
    pub(super) pods: Pods,
    pub(super) sets: Sets,
    pub(super) dns: Vec<IpAddr>,
    dns_revision: Option<u64>,
    /// By namespace and key.
    stored: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Stored>>,
    compiled: BTreeMap<Arc<str>, Arc<Compiled>>,
    budget: Budget,
    /// Members added since the namespaces were last checked against the budget.
    growth: usize,
}

impl Index {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            budget,
            ..Self::default()
        }
    }

    pub(super) fn namespace(&self, name: &str) -> Arc<Compiled> {
        self.compiled.get(name).cloned().unwrap_or_default()
    }

    /// The substitutes for unreadable, invalid and oversized policies.
    pub(super) fn unusable(&self) -> Vec<Policy> {
        self.compiled
            .values()
            .flat_map(|compiled| &compiled.unusable)
            .cloned()
            .collect()
    }

    /// A sweep also retries the namespaces that are over their limits.
    pub(super) fn apply(&mut self, input: Input, is_sweep: bool) -> Delta {
        self.update_namespaces(input.namespaces);
        self.update_pods(input.pods);
        let mut delta = Delta {
            has_dns: self.update_dns(input.dns.as_deref()),
            ..Delta::default()
        };
        // Before policies change: the users so far are the ones whose nodes have the set.
        for set in self.sets.take_deltas() {
            self.growth += set.added;
            delta.sets.insert(set.id, set.line);
            for user in set.users {
                delta.namespaces.entry(user).or_default().sets.push(set.id);
            }
        }
        let mut outdated = self.update_policies(input.policies);
        if is_sweep || self.growth > self.budget.members / 10 {
            self.growth = 0;
            for (name, compiled) in &self.compiled {
                if !self.budget.covers(&compiled.sets, &self.sets)
                    || is_sweep && compiled.policies.contains_key(OVER_LIMIT)
                {
                    outdated.insert(name.clone());
                }
            }
        }
        for name in outdated {
            self.recompile(&name, delta.namespaces.entry(name.clone()).or_default());
        }
        delta
    }

    fn update_namespaces(&mut self, updates: Updates) {
        for (name, object) in updates.against(self.pods.namespaces.keys()) {
            let old = match object.filter(|object| object.is_readable()) {
                Some(object) => self.pods.namespaces.insert(name.clone(), labels(&object)),
                None => self.pods.namespaces.remove(&name),
            };
            if old.as_ref() != self.pods.namespaces.get(&name) {
                self.sets.namespace_changed(&name, old.as_ref(), &self.pods);
            }
        }
    }

    fn update_pods(&mut self, updates: Updates) {
        let updates = updates.against(self.pods.keys());
        for (key, object) in updates {
            let is_same = object
                .as_ref()
                .is_some_and(|object| self.pods.holds(&key, object));
            if !is_same && &*key != DNS_KEY {
                self.put_pod(&key, object.map(Pod::new));
            }
        }
    }

    fn put_pod(&mut self, key: &Arc<str>, pod: Option<Pod>) {
        let (namespace, _) = split(key);
        let old = self.pods.put(key, pod);
        let labels = self.pods.namespaces.get(namespace);
        self.sets
            .pod_changed(namespace, labels, old.as_ref(), self.pods.get(key));
    }

    /// Returns whether the Service changed. An unreadable one keeps its addresses.
    fn update_dns(&mut self, service: Option<&Object>) -> bool {
        let revision = service.map(|service| service.revision);
        if revision == self.dns_revision || service.is_some_and(|service| !service.is_readable()) {
            return false;
        }
        let doc = service.map(Object::doc).unwrap_or_default();
        let addresses = At::root(&doc).path(&["spec", "clusterIPs"]).items();
        self.dns = addresses
            .filter_map(|address| ip::parse(address.str()))
            .collect();
        self.dns_revision = revision;
        self.put_pod(&DNS_KEY.into(), Some(Pod::dns(self.dns.clone())));
        true
    }

    /// Returns the namespaces whose policies changed.
    fn update_policies(&mut self, updates: Updates) -> BTreeSet<Arc<str>> {
        let mut changed = BTreeSet::new();
        let updates = updates.against(self.stored.values().flat_map(BTreeMap::keys));
        for (key, object) in updates {
            let namespace: Arc<str> = split(&key).0.into();
            let stored = self.stored.entry(namespace.clone()).or_default();
            match object {
                Some(object)
                    if stored
                        .get(&key)
                        .is_some_and(|old| Arc::ptr_eq(&old.object, &object)) =>
                {
                    continue;
                }
                Some(object) => stored.insert(
                    key,
                    Stored {
                        object,
                        parsed: OnceCell::new(),
                    },
                ),
                None => stored.remove(&key),
            };
            changed.insert(namespace);
        }
        changed
    }

    fn recompile(&mut self, namespace: &Arc<str>, delta: &mut NamespaceDelta) {
        let old = self.compiled.remove(namespace).unwrap_or_default();
        let new = self.compile(namespace);
        for id in old.sets.difference(&new.sets) {
            self.sets.release(*id, namespace);
        }
        delta.sets.extend(old.sets.symmetric_difference(&new.sets));
        for name in old
            .policies
            .keys()
            .filter(|name| !new.policies.contains_key(*name))
        {
            let removal = Message::RemovePolicy {
                namespace: namespace.to_string(),
                name: name.clone(),
            };
            delta.lines.push(removal.encode().into());
        }
        for (name, line) in &new.policies {
            if old.policies.get(name) != Some(line) {
                delta.lines.push(line.clone());
            }
        }
        if new.policies.contains_key(OVER_LIMIT) && !old.policies.contains_key(OVER_LIMIT) {
            tracing::warn!(%namespace, "a namespace's NetworkPolicies exceed the limits, which isolates all its pods");
        }
        if new.policies.is_empty() {
            self.stored.remove(namespace);
        } else {
            self.compiled.insert(namespace.clone(), Arc::new(new));
        }
    }

    /// Takes policies in the order of their names while they fit, and acquires their sets.
    fn compile(&mut self, namespace: &Arc<str>) -> Compiled {
        let stored = self.stored.get(namespace).into_iter().flatten();
        let (kept, mut substitute) = within_limits(stored.map(|(key, stored)| stored.parsed(key)));
        let (mut compiled, mut budget) = (Compiled::default(), self.budget);
        for Parsed { policy, sets, line } in kept {
            let new: Vec<_> = sets
                .iter()
                .filter(|(id, _)| !compiled.sets.contains(*id))
                .collect();
            if let Err(excess) = budget.acquire(&new, namespace, &mut self.sets, &self.pods) {
                let error = format!(
                    "{excess}, so {:?} and the policies after it allow nothing",
                    policy.name
                );
                substitute = Some(Policy::isolating(namespace, OVER_LIMIT, error));
                break;
            }
            compiled.sets.extend(sets.keys());
            compiled.add(policy, line.clone());
        }
        if let Some(policy) = substitute {
            compiled.add(&policy, Message::Policy(policy.clone()).encode().into());
        }
        compiled
    }
}

impl Compiled {
    fn add(&mut self, policy: &Policy, line: Bytes) {
        self.policies.insert(policy.name.clone(), line);
        if policy.error.is_some() {
            self.unusable.push(policy.clone());
        }
    }
}

impl Stored {
    fn parsed(&self, key: &str) -> &Parsed {
        let parse = || {
            let policy = read(key, &self.object);
            let line = Message::Policy(policy.clone()).encode().into();
            Box::new(Parsed {
                sets: policy.sets(),
                policy,
                line,
            })
        };
        self.parsed.get_or_init(parse).as_ref()
    }
}

impl Borrow<Policy> for &Parsed {
    fn borrow(&self) -> &Policy {
        &self.policy
    }
}

/// The key names the policy, so that a damaged object cannot affect another namespace.
fn read(key: &str, object: &Object) -> Policy {
    let (namespace, name) = split(key);
    match Policy::from_doc(&object.doc()) {
        policy if policy.namespace == namespace && policy.name == name => policy,
        _ => Policy::isolating(namespace, name, "the stored object cannot be read"),
    }
}

fn labels(object: &Object) -> Labels {
    let doc = object.doc();
    let labels = At::root(&doc).path(&["metadata", "labels"]).items();
    labels
        .map(|label| (label.key().into(), label.str().into()))
        .collect()
}
