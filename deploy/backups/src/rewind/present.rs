//! The cluster's objects just before a restore, reduced to what the planner reads.

use std::collections::{BTreeMap, BTreeSet};

use client::dynamic::{is_finished, is_terminating, text};
use client::restore::HOLD_LABEL;
use serde_json::{Value, json};

use super::Kind;
use super::writers::Writers;
use crate::fate::{Keeper, has_run, local_path_node};

/// All objects of the planner's kinds, at one revision.
#[derive(Default)]
pub struct Present {
    /// As text, which takes a fraction of the memory; `None` if the object was not decoded.
    objects: BTreeMap<String, Option<String>>,
    terminating_namespaces: BTreeSet<String>,
    pub(super) writers: Writers,
    /// The whole local-path volumes that were not taken, by key, as text.
    local_volumes: BTreeMap<String, String>,
    /// By the name of the Node.
    pub(super) keepers: BTreeMap<String, Keeper>,
    /// An earlier restore has rewound it to before the backup, so a missing object was not necessarily deleted.
    pub has_diverged: bool,
    /// An earlier restore is not confirmed or still waits for nodes, so nodes may run pods that it lacks.
    pub is_unconfirmed: bool,
}

/// What has become of an object of the backup.
#[derive(Debug, PartialEq)]
pub(super) enum Now {
    Unknown,
    /// It was, or is being, deleted.
    Gone,
    /// Another object has its name.
    Replaced,
    Same(Value),
}

impl Present {
    /// Adds the object at a key; `None` if it was not decoded.
    pub fn add(&mut self, key: &str, object: Option<&Value>) {
        let Some((kind, name)) = Kind::of(key).filter(|(kind, _)| !kind.is_credential()) else {
            return;
        };
        if kind == Kind::Namespace && object.is_some_and(is_terminating) {
            self.terminating_namespaces.insert(name.into());
        }
        if kind == Kind::Node {
            let keeper = object.map(Keeper::of).unwrap_or_default();
            self.keepers.insert(name.into(), keeper);
        }
        if let (Kind::Volume, Some(volume)) = (kind, object)
            && local_path_node(volume).is_some()
        {
            self.local_volumes.insert(key.into(), volume.to_string());
        }
        if let (Kind::Pod, Some(pod)) = (kind, object) {
            self.writers.add(key, pod);
        }
        self.objects.insert(
            key.into(),
            object.map(|object| reduce(kind, object).to_string()),
        );
    }

    /// Notes that the object at a key is here only because an earlier restore revived it. A Node that has reported since
    /// is real.
    pub fn forget(&mut self, key: &str) {
        let is_node = matches!(Kind::of(key), Some((Kind::Node, _)));
        if !is_node
            || self
                .get(key)
                .is_some_and(|node| node["metadata"]["labels"][HOLD_LABEL].is_string())
        {
            self.objects.remove(key);
        }
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.objects.contains_key(key)
    }

    pub(super) fn get(&self, key: &str) -> Option<Value> {
        self.objects.get(key)?.as_ref()?.parse().ok()
    }

    /// Removes the object at the key of `then`.
    pub(super) fn take(&mut self, key: &str, then: &Value) -> Now {
        self.local_volumes.remove(key);
        let now = self.get(key);
        if self.objects.remove(key).is_none() && !self.has_diverged {
            return Now::Gone;
        }
        let Some(now) = now else {
            return Now::Unknown;
        };
        let namespace = text(&then["metadata"]["namespace"]);
        let is_namespace_terminating = self.terminating_namespaces.contains(namespace);
        let is_deleted =
            is_namespace_terminating || (!namespace.is_empty() && is_terminating(&now));
        if now["metadata"]["uid"] != then["metadata"]["uid"] {
            Now::Replaced
        } else if is_deleted && !has_run(&now, is_namespace_terminating) {
            Now::Gone
        } else {
            Now::Same(now)
        }
    }

    /// Takes the next local-path volume before the key `end` that the backup lacks. The flag is false if it was
    /// [forgotten](Self::forget).
    pub(super) fn next_newer_volume(&mut self, end: &[u8]) -> Option<(String, Value, bool)> {
        let first = self.local_volumes.first_entry();
        let first = first.filter(|first| first.key().as_bytes() < end);
        let (key, volume) = first?.remove_entry();
        let is_real = self.objects.remove(&key).is_some();
        Some((key, volume.parse().ok()?, is_real))
    }

    /// The objects that were not taken.
    pub(super) fn rest(&self) -> impl Iterator<Item = (Kind, &str)> {
        self.objects.keys().filter_map(|key| Kind::of(key))
    }
}

fn reduce(kind: Kind, object: &Value) -> Value {
    let pointers: &[&str] = match kind {
        Kind::Job | Kind::CronJob => &["/status"],
        Kind::Pod if is_finished(object) => &["/spec/nodeName", "/status"],
        Kind::Pod => &["/spec/nodeName"],
        Kind::Node => &[
            "/metadata/labels",
            "/metadata/annotations",
            "/spec/taints",
            "/spec/unschedulable",
            "/status/nodeInfo/kubeletVersion",
        ],
        Kind::Volume => &[
            "/metadata/annotations",
            "/metadata/labels",
            "/spec/claimRef",
            "/spec/persistentVolumeReclaimPolicy",
            "/status/phase",
        ],
        _ => &[],
    };
    let mut reduced = json!({});
    for pointer in [
        "/metadata/uid",
        "/metadata/deletionTimestamp",
        "/metadata/finalizers",
    ]
    .iter()
    .chain(pointers)
    {
        if let Some(value) = object.pointer(pointer) {
            *pointer
                .split('/')
                .skip(1)
                .fold(&mut reduced, |at, field| &mut at[field]) = value.clone();
        }
    }
    reduced
}
