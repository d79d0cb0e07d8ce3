//! The policies of each namespace and their sets, computed and encoded once for all nodes. No IO.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use api::at::At;
use api::values::ip;
use apiserver_storage::Object;
use network_policy::{Labels, OVER_LIMIT, Policy, SetId};

use super::backlog::{Backlog, Cause, Hold, Pass};
use super::budget::Budget;
use super::change_log::Change;
use super::compile::{Compilation, Compiled, Stored};
use super::delta::Delta;
use super::pods::{Pod, Pods};
use super::sets::Sets;
use super::sources::{Bindings, Input, Updates, split};
use super::turn::{Stopwatch, Turn};

/// The key of the DNS pseudo pod, which no real pod can have.
const DNS_KEY: &str = "kube-system/";

#[derive(Default)]
pub(super) struct Index {
    pub(super) pods: Pods,
    pub(super) sets: Sets,
    pub(super) backlog: Backlog,
    pub(super) dns: Vec<IpAddr>,
    dns_revision: Option<u64>,
    /// By namespace and key.
    stored: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Arc<Stored>>>,
    compiled: BTreeMap<Arc<str>, Arc<Compiled>>,
    budget: Budget,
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

    /// One round: takes in all changes, and gives a turn to each namespace that is behind. The earlier rounds had every
    /// write up to `last_revision`.
    pub(super) fn apply(
        &mut self,
        mut input: Input,
        last_revision: u64,
        is_sweep: bool,
        stopwatch: Stopwatch,
    ) -> Delta {
        self.sets.round += 1;
        let round = self.sets.round;
        self.update_policies(input.policies);
        if input.pods.is_relist {
            for (key, pod) in &input.pods.objects {
                input.bindings.note(key, None, pod.as_deref());
            }
        }
        self.hold_nodes(input.bindings, last_revision);
        self.update_namespaces(input.namespaces);
        self.update_pods(input.pods);
        let has_dns = self.update_dns(input.dns.as_deref());

        for user in self.sets.refresh_outdated(&self.pods, Turn::new(stopwatch)) {
            self.backlog.add(user, Cause::Members, round);
        }
        if is_sweep || self.sets.growth > self.budget.members / 10 {
            self.check_limits(is_sweep);
        }
        self.start_passes();
        let done = self
            .backlog
            .take_turns(&mut self.sets, &self.pods, stopwatch);
        self.sets
            .trim_logs(self.backlog.oldest().unwrap_or(round + 1));

        let mut delta = self.publish(done);
        delta.has_dns = has_dns;
        delta
    }

    fn hold_nodes(&mut self, bindings: Bindings, mark: u64) {
        for (namespace, node) in bindings.0 {
            let is_first = !self.pods.is_on(&namespace, &node);
            self.backlog
                .hold(&namespace, &node, Hold { mark, is_first });
        }
    }

    fn update_namespaces(&mut self, updates: Updates) {
        for (name, object) in updates.against(self.pods.namespaces.keys()) {
            let readable = object.filter(|object| object.is_readable());
            let new = readable.map(|object| Arc::new(labels(&object)));
            let old = match new.clone() {
                Some(new) => self.pods.namespaces.insert(name.clone(), new),
                None => self.pods.namespaces.remove(&name),
            };
            if old != new {
                self.sets.record(&name, &self.pods, || {
                    let pods = self.pods.within(&name).cloned().collect();
                    Change::Labels { old, new, pods }
                });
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
        let new = pod.map(Arc::new);
        let old = self.pods.put(key, new.clone());
        self.sets.record(namespace, &self.pods, || {
            let labels = self.pods.namespaces.get(namespace).cloned();
            Change::Pod { labels, old, new }
        });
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

    fn update_policies(&mut self, updates: Updates) {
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
                Some(object) => stored.insert(key.clone(), Arc::new(Stored::new(key, object))),
                None => stored.remove(&key),
            };
            if stored.is_empty() {
                self.stored.remove(&namespace);
            }
            self.backlog
                .add(namespace, Cause::Policies, self.sets.round);
        }
    }

    /// A sweep also retries the namespaces that are over their limits.
    fn check_limits(&mut self, is_sweep: bool) {
        self.sets.growth = 0;
        for (name, compiled) in &self.compiled {
            if !self.budget.covers(&compiled.sets, &self.sets)
                || is_sweep && compiled.policies.contains_key(OVER_LIMIT)
            {
                self.backlog
                    .add(name.clone(), Cause::Limits, self.sets.round);
            }
        }
    }

    fn start_passes(&mut self) {
        self.backlog.start(|name, cause| {
            if cause == Cause::Members {
                let ids = self.compiled.get(name).into_iter().flat_map(|it| &it.sets);
                return Pass::Refresh(ids.copied().collect());
            }
            let stored = self.stored.get(name).into_iter().flat_map(BTreeMap::values);
            Pass::Compile(Box::new(Compilation::new(stored, self.budget)))
        });
    }

    /// Replaces the namespaces that are newly compiled, and returns the round's messages.
    fn publish(&mut self, done: Vec<(Arc<str>, Box<Compilation>)>) -> Delta {
        let mut delta = Delta::default();
        let mut changed = BTreeMap::<Arc<str>, BTreeSet<SetId>>::new();
        for set in self.sets.take_deltas() {
            delta.sets.insert(set.id, set.line);
            for user in set.users {
                changed.entry(user).or_default().insert(set.id);
            }
        }
        let mut unused = Vec::new();
        for (name, compilation) in done {
            let (old, (new, acquired)) = (self.namespace(&name), compilation.finish());
            let ids = changed.remove(&name).unwrap_or_default();
            let messages = delta.between(&name, (&old, &new), ids, &self.sets);
            delta.namespaces.insert(name.clone(), messages);
            let ids = old
                .sets
                .union(&acquired)
                .filter(|id| !new.sets.contains(*id));
            unused.extend(ids.map(|id| (*id, name.clone())));
            if new.policies.contains_key(OVER_LIMIT) && !old.policies.contains_key(OVER_LIMIT) {
                tracing::warn!(namespace = %name, "a namespace's NetworkPolicies exceed the limits, which isolates all its pods");
            }
            if new.policies.is_empty() {
                self.compiled.remove(&name);
            } else {
                self.compiled.insert(name, Arc::new(new));
            }
        }
        for (name, ids) in changed {
            let same = self.namespace(&name);
            let messages = delta.between(&name, (&same, &same), ids, &self.sets);
            delta.namespaces.insert(name, messages);
        }
        // Last, so that a set counts as shared in the round in which it passes from one namespace to another.
        for (id, user) in unused {
            self.sets.release(id, &user);
        }
        delta
    }
}

fn labels(object: &Object) -> Labels {
    let doc = object.doc();
    let labels = At::root(&doc).path(&["metadata", "labels"]).items();
    labels
        .map(|label| (label.key().into(), label.str().into()))
        .collect()
}
