//! The pods of this node as their workers last published them, for the parts that only read:
//! the kubelet API, statistics, eviction and garbage collection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use client::View;
use k8s_openapi::api::core::v1::Pod;
use seams::lock;
use tokio::sync::watch;

use crate::spec::PodExt;

/// One pod.
#[derive(Debug, Clone, Default)]
pub struct PodEntry {
    /// The spec with the allocated resources, and the latest status, which the API may not have yet.
    pub pod: Arc<Pod>,
    /// The ID of its ready sandbox.
    pub sandbox_id: Option<String>,
    /// Whether it holds resources: it was admitted, and its containers have not all stopped for good.
    pub is_active: bool,
    /// Whether the node has evicted it; it may still be stopping.
    pub is_evicted: bool,
    /// For a static pod, the UID of its mirror pod.
    pub mirror_uid: Option<String>,
}

/// Pods by UID. Clones share the table.
#[derive(Debug, Clone, Default)]
pub struct PodTable {
    entries: Arc<Mutex<BTreeMap<String, PodEntry>>>,
    is_adopted: watch::Sender<bool>,
    changes: watch::Sender<()>,
}

impl PodEntry {
    /// Whether it is active and has a ready sandbox.
    pub fn has_sandbox(&self) -> bool {
        self.is_active && self.sandbox_id.is_some()
    }
}

impl PodTable {
    /// A snapshot, ordered by UID.
    pub fn list(&self) -> Vec<PodEntry> {
        lock(&self.entries).values().cloned().collect()
    }

    /// The pods with a sandbox on the pod network; `None` until they are [adopted](Self::adopted).
    pub fn attached(&self) -> Option<Vec<PodEntry>> {
        let is_adopted = *self.is_adopted.borrow();
        let mut entries = is_adopted.then(|| self.list())?;
        entries.retain(|it| it.has_sandbox() && !it.pod.is_host_network());
        Some(entries)
    }

    /// The pod of a name. While a deleted pod and its replacement coexist, the newer one.
    pub fn find(&self, namespace: &str, name: &str) -> Option<PodEntry> {
        let entries = lock(&self.entries);
        let named = entries
            .values()
            .filter(|entry| entry.pod.namespace() == namespace && entry.pod.name() == name);
        let age = |entry: &&PodEntry| {
            let created = entry.pod.metadata.creation_timestamp.clone();
            (!entry.pod.is_deleted(), created)
        };
        named.max_by_key(age).cloned()
    }

    /// Waits until the table has the pods that were running when the agent started.
    pub async fn adopted(&self) {
        // `self` holds the sender, so the wait cannot fail.
        _ = self.is_adopted.subscribe().wait_for(|is| *is).await;
    }

    /// Ends the waits in [`Self::adopted`].
    pub fn set_adopted(&self) {
        self.is_adopted.send_replace(true);
    }

    /// Adds or replaces the entry of a UID.
    pub fn publish(&self, entry: PodEntry) {
        lock(&self.entries).insert(entry.pod.uid().to_string(), entry);
        self.changes.send_replace(());
    }

    /// An unknown UID is no error.
    pub fn remove(&self, uid: &str) {
        lock(&self.entries).remove(uid);
        self.changes.send_replace(());
    }

    /// Signals every change of an entry.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}
