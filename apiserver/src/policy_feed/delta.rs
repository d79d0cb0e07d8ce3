//! The messages of one round, prepared once for each namespace and not for each node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use network_policy::{Message, SetId};

use super::compile::Compiled;
use super::sets::Sets;

/// The effect of one round.
#[derive(Default)]
pub(super) struct Delta {
    pub(super) namespaces: BTreeMap<Arc<str>, NamespaceDelta>,
    /// The messages for nodes that already have these sets.
    pub(super) sets: BTreeMap<SetId, Bytes>,
    pub(super) has_dns: bool,
    /// For the nodes that begin (`true`) or cease to cover a namespace, made when the first needs it.
    coverage: BTreeMap<(Arc<str>, bool), NamespaceDelta>,
}

#[derive(Default)]
pub(super) struct NamespaceDelta {
    /// The messages about its policies, and about the sets that only it uses.
    pub(super) lines: Vec<Bytes>,
    /// The other sets that changed, or that it began or ceased to use. Their messages depend on the node.
    pub(super) shared: Vec<SetId>,
}

impl Delta {
    /// The messages that take a namespace from `old` to `new`, given its sets whose members `changed`.
    pub(super) fn between(
        &self,
        name: &str,
        (old, new): (&Compiled, &Compiled),
        mut changed: BTreeSet<SetId>,
        sets: &Sets,
    ) -> NamespaceDelta {
        let mut delta = NamespaceDelta::default();
        // Most rounds change only members.
        if !std::ptr::eq(old, new) {
            changed.extend(old.sets.symmetric_difference(&new.sets));
            delta.lines = policy_lines(name, old, new);
        }
        for id in changed {
            if sets.is_shared(id) {
                delta.shared.push(id);
            } else {
                let (had, has) = (old.sets.contains(&id), new.sets.contains(&id));
                delta.lines.extend(self.set_line(id, had, has, sets));
            }
        }
        delta
    }

    /// The messages that add all of a namespace to a node, or remove it.
    pub(super) fn coverage(
        &mut self,
        name: &Arc<str>,
        is_added: bool,
        compiled: &Compiled,
        sets: &Sets,
    ) -> &NamespaceDelta {
        let key = (name.clone(), is_added);
        if !self.coverage.contains_key(&key) {
            let nothing = &Compiled::default();
            let states = if is_added {
                (nothing, compiled)
            } else {
                (compiled, nothing)
            };
            let delta = self.between(name, states, BTreeSet::new(), sets);
            self.coverage.insert(key.clone(), delta);
        }
        &self.coverage[&key]
    }

    /// The message about a set for a node, by whether the node had it and has it now.
    pub(super) fn set_line(&self, id: SetId, had: bool, has: bool, sets: &Sets) -> Option<Bytes> {
        match (had, has) {
            (true, true) => self.sets.get(&id).cloned(),
            (false, true) => sets.line(id),
            (true, false) => Some(Message::RemoveSet(id).encode().into()),
            (false, false) => None,
        }
    }
}

fn policy_lines(namespace: &str, old: &Compiled, new: &Compiled) -> Vec<Bytes> {
    let mut lines = Vec::new();
    for name in old.policies.keys() {
        if !new.policies.contains_key(name) {
            let removal = Message::RemovePolicy {
                namespace: namespace.into(),
                name: name.clone(),
            };
            lines.push(removal.encode().into());
        }
    }
    for (name, line) in &new.policies {
        if old.policies.get(name) != Some(line) {
            lines.push(line.clone());
        }
    }
    lines
}
