//! The table's contents, and the transactions that take the kernel from one state to the next.
//! A transaction holds only the chains and elements that changed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use network_policy::State;

use super::layout::{self, Settings};
use super::namespace::{Compiled, Namespace, Rejection};
use super::peers::PeerSets;
use super::{LocalPod, rules};
use crate::network::nft::{Object, Transaction};

/// The wanted state.
#[derive(Clone)]
pub(super) struct Input<'a> {
    state: &'a State,
    /// By namespace.
    pods: BTreeMap<&'a str, Vec<&'a LocalPod>>,
    nodes: &'a BTreeSet<IpAddr>,
    /// The namespaces to isolate until they change, with the kernel's error.
    pub(super) rejected: BTreeMap<String, String>,
}

#[derive(Clone, Default)]
pub(super) struct Ruleset {
    pub(super) settings: Settings,
    /// Those with local pods.
    pub(super) namespaces: BTreeMap<String, Namespace>,
    pub(super) peers: PeerSets,
    nodes: BTreeSet<IpAddr>,
}

/// One half of a difference: the additions, or the removals.
#[derive(Default)]
struct Contents {
    policies: Vec<Arc<Compiled>>,
    objects: Vec<Object>,
}

impl<'a> Input<'a> {
    /// Leaves out pods that share an address or a link: one of them is stale, so both are denied.
    pub(super) fn new(state: &'a State, all: &'a [LocalPod], nodes: &'a BTreeSet<IpAddr>) -> Self {
        let (mut links, mut addresses) = (HashMap::new(), HashMap::new());
        let mut ambiguous = BTreeSet::new();
        for (index, local) in all.iter().enumerate() {
            let rivals = local
                .pod
                .addresses
                .iter()
                .filter_map(|it| addresses.insert(it, index));
            for rival in rivals.chain(links.insert(&local.link, index)) {
                if all[rival] != *local {
                    ambiguous.extend([rival, index]);
                }
            }
        }
        let mut pods = BTreeMap::<_, Vec<_>>::new();
        for (index, local) in all.iter().enumerate() {
            if !ambiguous.contains(&index) {
                pods.entry(local.pod.namespace.as_str())
                    .or_default()
                    .push(local);
            }
        }
        Self {
            state,
            pods,
            nodes,
            rejected: BTreeMap::new(),
        }
    }

    pub(super) fn namespaces_with_policies(&self) -> Vec<String> {
        let names = self.pods.keys().map(ToString::to_string);
        names
            .filter(|name| self.state.policies(name).is_some_and(|all| !all.is_empty()))
            .collect()
    }

    /// Without the pods of other namespaces.
    pub(super) fn only(&self, namespace: Option<&str>) -> Self {
        let mut input = self.clone();
        input.pods.retain(|name, _| Some(*name) == namespace);
        input
    }
}

impl Ruleset {
    /// Fills an empty table.
    pub(super) fn load(settings: &Settings, input: &Input, transaction: &mut Transaction) -> Self {
        let mut ruleset = Self {
            settings: settings.clone(),
            ..Self::default()
        };
        layout::base(settings)
            .iter()
            .for_each(|object| transaction.add(object));
        ruleset.update(input, transaction);
        ruleset
    }

    /// Adds the changes since the last call, which must have been committed. Returns whether they
    /// may deny an open connection.
    pub(super) fn update(&mut self, input: &Input, transaction: &mut Transaction) -> bool {
        let (mut added, mut removed) = (Contents::default(), Contents::default());
        let may_deny = self.update_namespaces(input, &mut added, &mut removed);
        if self.nodes != *input.nodes {
            added.objects.extend(
                input
                    .nodes
                    .difference(&self.nodes)
                    .copied()
                    .map(layout::node_element),
            );
            removed.objects.extend(
                self.nodes
                    .difference(input.nodes)
                    .copied()
                    .map(layout::node_element),
            );
            self.nodes.clone_from(input.nodes);
        }
        let families = &self.settings.families;
        for side in [&mut added, &mut removed] {
            let chains = side
                .policies
                .iter()
                .flat_map(|it| rules::compile(&it.policy, families).0);
            side.objects.extend(chains);
            side.objects.sort();
        }
        for (id, key) in added.policies.iter().flat_map(|it| &it.summary.peer_sets) {
            self.peers.acquire(*id, *key, families, transaction);
        }
        encode(&added.objects, &removed.objects, transaction);
        for id in removed
            .policies
            .iter()
            .flat_map(|it| it.summary.peer_sets.keys())
        {
            self.peers.release(*id, families, transaction);
        }
        let has_lost_peers = self
            .peers
            .update_members(input.state, families, transaction);
        may_deny || has_lost_peers
    }

    pub(super) fn isolates(&self) -> bool {
        self.namespaces.values().any(Namespace::isolates)
    }

    pub(super) fn rejected(&self) -> BTreeMap<String, String> {
        let all = self.namespaces.iter();
        all.filter_map(|(name, it)| Some((name.clone(), it.rejection.as_ref()?.to_string())))
            .collect()
    }

    /// Returns whether a namespace with isolated pods changed.
    fn update_namespaces(
        &mut self,
        input: &Input,
        added: &mut Contents,
        removed: &mut Contents,
    ) -> bool {
        self.namespaces.retain(|name, old| {
            let stays = input.pods.contains_key(name.as_str());
            if !stays {
                removed.add_difference(old, &Namespace::default());
            }
            stays
        });
        let mut may_deny = false;
        for (&name, pods) in &input.pods {
            let old = self.namespaces.entry(name.to_owned()).or_default();
            let policies = input.state.policies(name);
            if old.is_current(pods, policies) {
                continue;
            }
            let rejection = input.rejected.get(name).cloned().map(Rejection::Kernel);
            let new = old.updated(pods, policies, rejection, &self.settings.families);
            added.add_difference(&new, old);
            removed.add_difference(old, &new);
            may_deny |= new.isolates();
            *old = new;
        }
        may_deny
    }
}

impl Contents {
    fn add_difference(&mut self, namespace: &Namespace, other: &Namespace) {
        self.policies.extend(namespace.policies_not_in(other));
        self.objects
            .extend(namespace.objects.difference(&other.objects).cloned());
    }
}

/// Orders the changes so that nothing refers to a missing object. Both lists are sorted. A chain
/// that is in both keeps its name, so an edit of a policy leaves its pods' chains alone.
fn encode(added: &[Object], removed: &[Object], transaction: &mut Transaction) {
    let mut old_chains = BTreeMap::new();
    for object in removed {
        match object {
            Object::Element(_) => transaction.delete(object),
            Object::Chain(chain) => _ = old_chains.insert(&chain.name, chain),
            Object::Set(_) => {}
        }
    }
    for object in added {
        if let Object::Chain(new) = object
            && let Some(old) = old_chains.remove(&new.name)
        {
            if old != new {
                transaction.replace_rules(old, new);
            }
        } else {
            transaction.add(object);
        }
    }
    for object in removed.iter().rev() {
        match object {
            Object::Chain(chain) if old_chains.contains_key(&chain.name) => {
                transaction.delete(object)
            }
            Object::Set(_) => transaction.delete(object),
            Object::Chain(_) | Object::Element(_) => {}
        }
    }
}
