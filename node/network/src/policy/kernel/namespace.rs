//! Attaches a namespace's policies to its local pods. Pods with the same policies share a chain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use network_policy::{Direction, Policies, Policy};

use super::LocalPod;
use super::layout::{self, DIRECTIONS};
use super::peers::Key;
use super::rules::{self, Summary};
use crate::network::Family;
use crate::network::nft::{Object, SetKind, Tuple, Verdict, digest};

/// The kernel searches a table's sets linearly for each rule that it adds.
pub(super) const MAX_SETS: usize = 4096;
/// The rules of each pod, added up. The kernel validates them all on most changes to the table.
const MAX_POD_RULES: usize = 1_000_000;

/// The reason why a namespace's pods are isolated instead of following its policies.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("its policies need {0} address sets on this node; the limit is {max}", max = MAX_SETS)]
    TooManySets(usize),
    #[error("its pods on this node need {0} rules in all; the limit is {max}", max = MAX_POD_RULES)]
    TooManyRules(usize),
    #[error("the kernel rejects its rules: {0}")]
    Kernel(String),
}

/// The rules themselves are compiled again when they are needed, to save memory.
pub(super) struct Compiled {
    pub(super) policy: Policy,
    pub(super) summary: Summary,
}

#[derive(Clone, Default)]
pub(super) struct Namespace {
    pub(super) pods: Vec<LocalPod>,
    /// By name, each with the indexes of the pods that it selects; `None` if they are unknown.
    policies: Option<Vec<(Arc<Compiled>, Vec<usize>)>>,
    pub(super) rejection: Option<Rejection>,
    /// The pods' chains and elements.
    pub(super) objects: BTreeSet<Object>,
}

impl Namespace {
    pub(super) fn is_current(&self, pods: &[&LocalPod], policies: Option<&Policies>) -> bool {
        self.has_pods(pods)
            && match (&self.policies, policies) {
                (Some(old), Some(new)) => old.iter().map(|it| &it.0.policy).eq(new.values()),
                (old, new) => old.is_none() && new.is_none(),
            }
    }

    /// The namespace with other pods or policies. Unchanged policies keep their `Arc`.
    pub(super) fn updated(
        &self,
        pods: &[&LocalPod],
        policies: Option<&Policies>,
        rejection: Option<Rejection>,
        families: &[Family],
    ) -> Self {
        let has_same_pods = self.has_pods(pods);
        let previous = self.policies.as_deref().unwrap_or_default();
        let attach = |policy: &Policy| {
            let index = previous.binary_search_by(|it| it.0.policy.name.cmp(&policy.name));
            let compiled = match index
                .ok()
                .map(|it| &previous[it])
                .filter(|it| it.0.policy == *policy)
            {
                Some(same) if has_same_pods => return same.clone(),
                Some((compiled, _)) => compiled.clone(),
                None => Arc::new(Compiled {
                    policy: policy.clone(),
                    summary: rules::compile(policy, families).1,
                }),
            };
            let selected = (0..pods.len()).filter(|index| policy.selects(&pods[*index].pod));
            (compiled, Vec::from_iter(selected))
        };
        let mut next = Self {
            pods: pods.iter().copied().cloned().collect(),
            policies: policies.map(|all| all.values().map(attach).collect()),
            ..Self::default()
        };
        next.rejection = rejection.or_else(|| next.check_limits(families).err());
        next.objects = next
            .pod_objects()
            .into_iter()
            .chain(next.port_objects(families))
            .collect();
        next
    }

    /// Whether its pods are denied everything, since its policies are unknown or unusable.
    pub(super) fn is_closed(&self) -> bool {
        self.policies.is_none() || self.rejection.is_some()
    }

    pub(super) fn isolates(&self) -> bool {
        !self.pods.is_empty() && (self.is_closed() || self.loaded().next().is_some())
    }

    /// The policies that are in the kernel, each with the indexes of its pods.
    pub(super) fn loaded(&self) -> impl Iterator<Item = &(Arc<Compiled>, Vec<usize>)> {
        let usable = self.policies.as_deref().filter(|_| !self.is_closed());
        usable
            .unwrap_or_default()
            .iter()
            .filter(|it| !it.1.is_empty())
    }

    /// The loaded policies that `other` lacks.
    pub(super) fn policies_not_in(&self, other: &Self) -> Vec<Arc<Compiled>> {
        let theirs = BTreeSet::from_iter(other.loaded().map(|it| Arc::as_ptr(&it.0)));
        let own = self.loaded().map(|it| &it.0);
        own.filter(|it| !theirs.contains(&Arc::as_ptr(it)))
            .cloned()
            .collect()
    }

    /// The loaded policies of each pod.
    pub(super) fn policies_by_pod(&self) -> Vec<Vec<&Compiled>> {
        let mut by_pod = vec![Vec::new(); self.pods.len()];
        for (compiled, selected) in self.loaded() {
            selected
                .iter()
                .for_each(|index| by_pod[*index].push(&**compiled));
        }
        by_pod
    }

    fn has_pods(&self, pods: &[&LocalPod]) -> bool {
        self.pods.iter().eq(pods.iter().copied())
    }

    fn check_limits(&self, families: &[Family]) -> Result<(), Rejection> {
        let summaries = || self.loaded().map(|it| &it.0.summary);
        let peers = BTreeSet::from_iter(summaries().flat_map(|it| it.peer_sets.keys()));
        let ports = BTreeSet::from_iter(summaries().flat_map(|it| &it.local_ports));
        let constant: usize = summaries().map(|it| it.constant_sets).sum();
        let sets = (peers.len() + ports.len()) * families.len() + constant;
        if sets > MAX_SETS {
            return Err(Rejection::TooManySets(sets));
        }
        let rules: usize = self
            .loaded()
            .map(|(it, pods)| it.summary.rules * pods.len())
            .sum();
        if rules > MAX_POD_RULES {
            return Err(Rejection::TooManyRules(rules));
        }
        Ok(())
    }

    fn pod_objects(&self) -> Vec<Object> {
        let (mut objects, mut verdicts) = (Vec::new(), BTreeMap::new());
        for (local, policies) in self.pods.iter().zip(self.policies_by_pod()) {
            let identity = Vec::from_iter(policies.iter().copied().map(std::ptr::from_ref));
            let shared = verdicts.entry(identity).or_insert_with(|| {
                DIRECTIONS.map(|direction| self.verdict(local, &policies, direction, &mut objects))
            });
            objects.extend(layout::pod_elements(local, shared.clone()));
        }
        objects
    }

    /// Adds the chain that the verdict leads to, whose name determines its rules.
    fn verdict(
        &self,
        local: &LocalPod,
        policies: &[&Compiled],
        direction: Direction,
        objects: &mut Vec<Object>,
    ) -> Verdict {
        if !self.is_closed()
            && policies
                .iter()
                .all(|it| it.policy.rules(direction).is_none())
        {
            return match policies {
                [] => Verdict::Accept,
                _ => Verdict::Goto(layout::ISOLATED.into()),
            };
        }
        let chains = policies
            .iter()
            .filter_map(|it| it.summary.chains.get(&direction));
        let rules = layout::pod_rules(direction, chains);
        let name = format!("pods-{:016x}", digest((&local.pod.namespace, &rules)));
        objects.push(Object::chain(1, &name, rules));
        Verdict::Goto(name)
    }

    fn port_objects(&self, families: &[Family]) -> Vec<Object> {
        let mut ports = BTreeSet::new();
        for (it, _) in self.loaded() {
            ports.extend(
                it.summary
                    .local_ports
                    .iter()
                    .map(|port| (&it.policy.namespace, port)),
            );
        }
        let mut objects = Vec::new();
        for (namespace, port) in ports {
            let set = |ip| rules::local_port_set(namespace, port, ip);
            let declare = |ip: &Family| {
                Object::set(&set(*ip), Key::AddressAndPort.fields(*ip), SetKind::Plain)
            };
            objects.extend(families.iter().map(declare));
            for LocalPod { pod, .. } in &self.pods {
                for &address in &pod.addresses {
                    let keys = pod
                        .resolve(port)
                        .map(|number| Tuple::from(address).port(number));
                    objects.extend(
                        keys.map(|key| Object::element(&set(Family::of(address)), key, None)),
                    );
                }
            }
        }
        objects
    }
}
