//! A node's copy of the policies and sets. It changes by whole batches, so it is always complete.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Batch, Member, Message, Mode, Policy, SetId, StreamError};

/// The policies of one namespace, by name.
pub type Policies = BTreeMap<String, Policy>;

static NO_POLICIES: Policies = BTreeMap::new();

/// The result of a stream. The default covers no namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The cluster's setting.
    pub mode: Mode,
    /// The last mark; 0 before the first snapshot.
    pub revision: u64,
    /// No namespace has policies.
    pub empty: bool,
    /// The addresses of the DNS pseudo pod. The sets already hold them.
    pub dns: Vec<IpAddr>,
    /// The covered namespaces.
    pub namespaces: BTreeMap<String, Policies>,
    /// The [`Policy::sets`] of their policies.
    pub sets: BTreeMap<SetId, BTreeSet<Member>>,
}

/// The parts of a [`State`] that a batch touched. It equals the default after a bare mark.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The state was replaced; the other fields are then empty.
    pub snapshot: bool,
    /// Namespaces whose coverage or policies changed.
    pub namespaces: BTreeSet<String>,
    /// Sets that were created, changed or removed, with their members that were added (`true`) or removed.
    pub sets: BTreeMap<SetId, BTreeMap<Member, bool>>,
}

impl State {
    /// The policies of a namespace; `None` if they are unknown.
    pub fn policies(&self, namespace: &str) -> Option<&Policies> {
        self.namespaces
            .get(namespace)
            .or(self.empty.then_some(&NO_POLICIES))
    }

    /// Whether a set has a member.
    pub fn contains(&self, set: SetId, member: Member) -> bool {
        self.sets
            .get(&set)
            .is_some_and(|members| members.contains(&member))
    }

    /// Empties the sets, except for DNS. After a reboot, saved addresses may belong to other pods.
    pub fn forget_peers(&mut self) {
        for members in self.sets.values_mut() {
            members.retain(|member| self.dns.contains(&member.address));
        }
    }

    /// Applies a batch.
    ///
    /// # Errors
    ///
    /// If it is older than the state, unless it is a confirmed snapshot.
    pub fn apply(&mut self, batch: Batch) -> Result<Changes, StreamError> {
        let is_confirmed = matches!(
            batch.messages.first(),
            Some(Message::Snapshot {
                confirmed: true,
                ..
            })
        );
        if batch.revision < self.revision && !is_confirmed {
            return Err(StreamError::Older {
                offered: batch.revision,
                applied: self.revision,
            });
        }
        let mut changes = Changes::default();
        for message in batch.messages {
            self.apply_message(message, &mut changes);
        }
        self.revision = batch.revision;
        if changes.snapshot {
            changes.namespaces.clear();
            changes.sets.clear();
        }
        Ok(changes)
    }

    fn apply_message(&mut self, message: Message, changes: &mut Changes) {
        match message {
            Message::Snapshot { mode, empty, .. } => {
                *self = Self {
                    mode,
                    empty,
                    ..Self::default()
                };
                changes.snapshot = true;
            }
            Message::Dns(addresses) => self.dns = addresses,
            Message::Namespace(name) => {
                self.namespaces.entry(name.clone()).or_default();
                changes.namespaces.insert(name);
            }
            Message::RemoveNamespace(name) => {
                self.namespaces.remove(&name);
                changes.namespaces.insert(name);
            }
            Message::Policy(policy) => {
                changes.namespaces.insert(policy.namespace.clone());
                let policies = self.namespaces.entry(policy.namespace.clone()).or_default();
                policies.insert(policy.name.clone(), policy);
            }
            Message::RemovePolicy { namespace, name } => {
                if let Some(policies) = self.namespaces.get_mut(&namespace) {
                    policies.remove(&name);
                }
                changes.namespaces.insert(namespace);
            }
            Message::Members { set, add, remove } => {
                let members = self.sets.entry(set).or_default();
                for member in remove {
                    if members.remove(&member) {
                        changes.record(set, member, false);
                    }
                }
                for member in add {
                    if members.insert(member) {
                        changes.record(set, member, true);
                    }
                }
                changes.sets.entry(set).or_default();
            }
            Message::RemoveSet(set) => {
                for member in self.sets.remove(&set).unwrap_or_default() {
                    changes.record(set, member, false);
                }
                changes.sets.entry(set).or_default();
            }
            Message::Mark(_) => {}
        }
    }
}

impl Changes {
    /// An addition and a removal of one member cancel out.
    fn record(&mut self, set: SetId, member: Member, is_added: bool) {
        if self.snapshot {
            return;
        }
        let members = self.sets.entry(set).or_default();
        if members.remove(&member).is_none() {
            members.insert(member, is_added);
        }
    }
}
