//! The part of the index that one node has, and the messages that bring it up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use network_policy::{Message, SetId};

use super::compile::Compiled;
use super::delta::Delta;
use super::index::Index;

type Covered = BTreeMap<Arc<str>, Arc<Compiled>>;

#[derive(Default)]
pub(super) struct View {
    has_dns: bool,
    covered: Covered,
    /// Covered namespaces without a pod on the node since the last sweep. They stay until the next one, since a
    /// force-deleted pod runs for a while.
    unused: BTreeSet<Arc<str>>,
}

impl View {
    pub(super) fn is_affected_by(&self, delta: &Delta) -> bool {
        delta.has_dns
            || self
                .covered
                .keys()
                .any(|name| delta.namespaces.contains_key(name))
    }

    /// The messages for a node. It must see every delta that affects it.
    pub(super) fn update(
        &mut self,
        node: &str,
        index: &Index,
        delta: &mut Delta,
        is_sweep: bool,
    ) -> Vec<Bytes> {
        let before = self.covered.clone();
        let mut lines: Vec<Bytes> = Vec::new();
        let mut shared = BTreeSet::<SetId>::new();
        if delta.has_dns || !self.has_dns {
            self.has_dns = true;
            lines.push(Message::Dns(index.dns.clone()).encode().into());
        }
        for (name, compiled) in &mut self.covered {
            if let Some(changed) = delta.namespaces.get(name) {
                *compiled = index.namespace(name);
                lines.extend_from_slice(&changed.lines);
                shared.extend(&changed.shared);
            }
        }
        for name in index.pods.namespaces_on(node) {
            self.unused.remove(name);
            if !before.contains_key(name) && !index.backlog.is_withheld(name, node) {
                let compiled = index.namespace(name);
                lines.push(Message::Namespace(name.to_string()).encode().into());
                let added = delta.coverage(name, true, &compiled, &index.sets);
                lines.extend_from_slice(&added.lines);
                shared.extend(&added.shared);
                self.covered.insert(name.clone(), compiled);
            }
        }
        if is_sweep {
            for name in &self.unused {
                let compiled = self.covered.remove(name).unwrap_or_default();
                let removed = delta.coverage(name, false, &compiled, &index.sets);
                lines.extend_from_slice(&removed.lines);
                shared.extend(&removed.shared);
                lines.push(Message::RemoveNamespace(name.to_string()).encode().into());
            }
            self.unused = self.covered.keys().cloned().collect();
            for name in index.pods.namespaces_on(node) {
                self.unused.remove(name);
            }
        }
        for id in shared {
            let (had, has) = (uses(&before, id), uses(&self.covered, id));
            lines.extend(delta.set_line(id, had, has, &index.sets));
        }
        lines
    }
}

fn uses(covered: &Covered, id: SetId) -> bool {
    covered.values().any(|compiled| compiled.sets.contains(&id))
}
