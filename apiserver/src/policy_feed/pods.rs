//! Pods by namespace and by node. They share the cache's objects, and are parsed only once a peer selects them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::{Arc, LazyLock, OnceLock};

use api::resources::{Label, resource};
use apiserver_storage::Object;
use network_policy::{Endpoint, Labels, Member, Namespaces, SetSpec};

use super::sources::split;

/// An object keeps the first view that is built of it, so this must be the list that watches use.
static POD_FIELDS: LazyLock<&'static [Label]> = LazyLock::new(|| {
    resource("", "v1", "pods")
        .map(|pods| pods.labels)
        .unwrap_or_default()
});

/// The node of a pod; empty if it is unbound or unreadable.
pub(super) fn node_of(pod: &Object) -> &str {
    pod.selectable(*POD_FIELDS).field("spec.nodeName")
}

/// An unreadable pod has no addresses, so it is nobody's peer.
pub(super) struct Pod {
    object: Arc<Object>,
    /// Only its addresses and ports.
    endpoint: OnceLock<Box<Endpoint>>,
}

impl Pod {
    pub(super) fn new(object: Arc<Object>) -> Self {
        Self {
            object,
            endpoint: OnceLock::new(),
        }
    }

    pub(super) fn dns(addresses: Vec<IpAddr>) -> Self {
        let endpoint = Endpoint::dns(addresses);
        let json = serde_json::json!({"metadata": {"labels": endpoint.labels}});
        Self {
            object: Arc::new(Object::new(0, json.to_string())),
            endpoint: OnceLock::from(Box::new(endpoint)),
        }
    }

    /// Its members of a set that selects its namespace.
    pub(super) fn members(&self, spec: &SetSpec) -> Vec<Member> {
        let labels = self.object.selectable(*POD_FIELDS);
        if !labels.is_selected_by(&spec.pods.pods().0) {
            return Vec::new();
        }
        let endpoint = self.endpoint.get_or_init(|| {
            let Endpoint {
                addresses, ports, ..
            } = Endpoint::from_pod(&self.object.doc()).unwrap_or_default();
            Box::new(Endpoint {
                addresses,
                ports,
                ..Endpoint::default()
            })
        });
        spec.members(endpoint)
    }
}

#[derive(Default)]
pub(super) struct Pods {
    by_key: BTreeMap<Arc<str>, Arc<Pod>>,
    /// The number of pods by node and namespace.
    by_node: BTreeMap<String, BTreeMap<Arc<str>, usize>>,
    /// The number of pods by namespace.
    counts: BTreeMap<Arc<str>, usize>,
    /// The labels of the readable namespaces.
    pub(super) namespaces: BTreeMap<Arc<str>, Arc<Labels>>,
}

impl Pods {
    pub(super) fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_key.keys()
    }

    pub(super) fn total(&self) -> usize {
        self.by_key.len()
    }

    /// The number of pods in a namespace.
    pub(super) fn count(&self, namespace: &str) -> usize {
        self.counts.get(namespace).copied().unwrap_or(0)
    }

    /// Whether it holds this very object.
    pub(super) fn holds(&self, key: &str, object: &Arc<Object>) -> bool {
        self.by_key
            .get(key)
            .is_some_and(|pod| Arc::ptr_eq(&pod.object, object))
    }

    /// Sets or removes a pod, and returns the previous one.
    pub(super) fn put(&mut self, key: &Arc<str>, pod: Option<Arc<Pod>>) -> Option<Arc<Pod>> {
        let (namespace, _) = split(key);
        let old = match pod {
            Some(pod) => {
                let counts = self.by_node.entry(node_of(&pod.object).into()).or_default();
                *counts.entry(namespace.into()).or_default() += 1;
                *self.counts.entry(namespace.into()).or_default() += 1;
                self.by_key.insert(key.clone(), pod)
            }
            None => self.by_key.remove(key),
        }?;
        decrement(&mut self.counts, namespace);
        let node = node_of(&old.object);
        if let Some(counts) = self.by_node.get_mut(node) {
            decrement(counts, namespace);
            if counts.is_empty() {
                self.by_node.remove(node);
            }
        }
        Some(old)
    }

    /// The namespaces that have a pod on a node.
    pub(super) fn namespaces_on(&self, node: &str) -> impl Iterator<Item = &Arc<str>> {
        self.by_node.get(node).into_iter().flat_map(BTreeMap::keys)
    }

    /// Whether a namespace has a pod on a node.
    pub(super) fn is_on(&self, namespace: &str, node: &str) -> bool {
        let counts = self.by_node.get(node);
        counts.is_some_and(|counts| counts.contains_key(namespace))
    }

    /// The namespaces in which a set selects pods.
    pub(super) fn selected<'s>(&'s self, spec: &'s SetSpec) -> Vec<&'s str> {
        let mut names = match spec.pods.namespaces().single() {
            Some(name) => vec![name],
            None => self.counts.keys().map(|name| &**name).collect(),
        };
        names.retain(|name| selects(spec, name, self.namespaces.get(*name)));
        names
    }

    /// The number of pods in those namespaces.
    pub(super) fn candidates(&self, spec: &SetSpec) -> usize {
        let names = self.selected(spec).into_iter();
        names.map(|name| self.count(name)).sum()
    }

    pub(super) fn within(&self, namespace: &str) -> impl Iterator<Item = &Arc<Pod>> {
        // `0` is the character after `/`.
        let (first, end) = (format!("{namespace}/"), format!("{namespace}0"));
        let range = (
            Bound::Included(Arc::<str>::from(first)),
            Bound::Excluded(Arc::<str>::from(end)),
        );
        self.by_key.range::<Arc<str>, _>(range).map(|(_, pod)| pod)
    }
}

fn decrement(counts: &mut BTreeMap<Arc<str>, usize>, namespace: &str) {
    match counts.get_mut(namespace) {
        Some(count) if *count > 1 => *count -= 1,
        _ => {
            counts.remove(namespace);
        }
    }
}

/// Whether a set selects a namespace. No namespace selector matches one whose labels are unknown.
pub(super) fn selects(spec: &SetSpec, namespace: &str, labels: Option<&Arc<Labels>>) -> bool {
    match spec.pods.namespaces() {
        Namespaces::Named(name) => name == namespace,
        Namespaces::Selected(selector) => labels.is_some_and(|labels| selector.matches(labels)),
    }
}
