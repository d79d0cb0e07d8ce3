//! Reads changes from the watch cache. Unlike `Objects::since`, it reports unreadable objects too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use apiserver_storage::collection::{Change, Pulled};
use apiserver_storage::{Collection, Cursor, Object, Storage, keys};
use network_policy::{DNS_NAME, DNS_NAMESPACE, Mode};

use super::pods::node_of;

/// The changes of one resource.
#[derive(Default)]
pub(super) struct Updates {
    /// The latest state of each changed key; `None` if it was deleted.
    pub(super) objects: BTreeMap<Arc<str>, Option<Arc<Object>>>,
    /// This is a relist: all other objects were deleted.
    pub(super) is_relist: bool,
}

/// The namespaces and nodes of newly bound pods. Unlike [`Updates`], it shows a pod that was replaced under its name, or
/// is deleted again.
#[derive(Default)]
pub(super) struct Bindings(pub(super) BTreeSet<(String, String)>);

/// The changes since the last poll.
#[derive(Default)]
pub(super) struct Input {
    /// If false, only `pods` is filled. When it becomes true, all resources are relisted.
    pub(super) has_policies: bool,
    pub(super) pods: Updates,
    /// Empty if the pods were relisted.
    pub(super) bindings: Bindings,
    pub(super) namespaces: Updates,
    pub(super) policies: Updates,
    /// The DNS Service, changed or not.
    pub(super) dns: Option<Arc<Object>>,
}

pub(super) struct Sources {
    mode: Mode,
    had_policies: bool,
    pods: Follower,
    namespaces: Follower,
    policies: Follower,
    services: Arc<Collection>,
}

struct Follower {
    collection: Arc<Collection>,
    cursor: Cursor,
}

impl Sources {
    pub(super) fn new(storage: &Storage, mode: Mode) -> Option<Self> {
        let follow = |group, resource| {
            let collection = storage.collection(group, resource)?.into_owned();
            let (_, _, cursor) = collection.state();
            Some(Follower { collection, cursor })
        };
        Some(Self {
            mode,
            had_policies: false,
            pods: follow("", "pods")?,
            namespaces: follow("", "namespaces")?,
            policies: follow("networking.k8s.io", "networkpolicies")?,
            services: storage.collection("", "services")?.into_owned(),
        })
    }

    pub(super) fn poll(&mut self) -> Input {
        let has_policies = self.mode != Mode::Off && !self.policies.collection.tree().is_empty();
        let relist = has_policies && !self.had_policies;
        self.had_policies = has_policies;
        let mut bindings = Bindings::default();
        let pods = self.pods.poll(relist, |change| {
            if has_policies {
                bindings.note(&change.key, change.before.as_deref(), change.now.as_deref());
            }
        });
        if !has_policies {
            return Input {
                pods,
                ..Input::default()
            };
        }
        let dns = keys::local(DNS_NAMESPACE, DNS_NAME);
        Input {
            has_policies,
            pods,
            bindings,
            namespaces: self.namespaces.poll(relist, |_| {}),
            policies: self.policies.poll(relist, |_| {}),
            dns: self.services.tree().get(&*dns).cloned(),
        }
    }
}

impl Follower {
    fn poll(&mut self, relist: bool, mut visit: impl FnMut(&Change)) -> Updates {
        let mut updates = Updates::default();
        if !relist
            && let Pulled::Changes(changes) = self.collection.pull(&mut self.cursor, usize::MAX)
        {
            for change in changes {
                visit(&change);
                updates
                    .objects
                    .insert(change.key.clone(), change.now.clone());
            }
            return updates;
        }
        let (tree, _, cursor) = self.collection.state();
        self.cursor = cursor;
        let objects = tree
            .iter()
            .map(|(key, object)| (key.clone(), Some(object.clone())));
        Updates {
            objects: objects.collect(),
            is_relist: true,
        }
    }
}

impl Bindings {
    /// Takes one write to a pod.
    pub(super) fn note(&mut self, key: &str, before: Option<&Object>, now: Option<&Object>) {
        let node = now.map_or("", node_of);
        if !node.is_empty() && before.map(node_of) != Some(node) {
            self.0.insert((split(key).0.into(), node.into()));
        }
    }
}

impl Input {
    pub(super) fn may_take_long(&self) -> bool {
        let all = [&self.pods, &self.namespaces, &self.policies];
        self.pods.is_relist
            || self.has_policies && all.iter().any(|updates| !updates.objects.is_empty())
    }
}

impl Updates {
    /// The changes, with a deletion for each known key that a relist lacks.
    pub(super) fn against<'k>(
        mut self,
        known: impl Iterator<Item = &'k Arc<str>>,
    ) -> BTreeMap<Arc<str>, Option<Arc<Object>>> {
        if self.is_relist {
            for key in known {
                self.objects.entry(key.clone()).or_default();
            }
        }
        self.objects
    }
}

/// The namespace and the name in the key of a namespaced object.
pub(super) fn split(key: &str) -> (&str, &str) {
    key.split_once('/').unwrap_or(("", key))
}
