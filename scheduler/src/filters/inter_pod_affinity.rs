//! InterPodAffinity: near to the pods a pod needs, away from those it or they cannot stand.

use k8s_openapi::api::core::v1::PodAffinityTerm;

use crate::cycle::{State, WhatIf};
use crate::framework::{Action, Change, Event, Object, Plugin, Rejection, Verdict};
use crate::selector::selects;
use crate::snapshot::counts::{Counts, Hold};
use crate::snapshot::{NONE, NodeInfo, PodInfo, Snapshot};
use crate::views::{Node, Pod};

const UNWELCOME: &str = "node(s) didn't satisfy existing pods anti-affinity rules";
const ALONE: &str = "node(s) didn't match pod affinity rules";
const REPELLED: &str = "node(s) didn't match pod anti-affinity rules";

/// The counts that decide about a pod. They are the snapshot's own: nothing is summed here.
#[derive(Debug, Default)]
pub(crate) struct Facts<'s> {
    /// By required affinity term: the topology, and pods matching all terms by domain.
    pub(crate) needed: Vec<(u32, &'s Counts)>,
    /// By anti-affinity term: the topology, and pods that match by domain.
    pub(crate) repelled: Vec<(u32, &'s Counts)>,
    /// Terms of others that repel the pod: the holder, its topology and counts by domain.
    pub(crate) repelling: Vec<(u32, u32, &'s Counts)>,
}

impl<'s> Facts<'s> {
    pub(crate) fn new(snapshot: &'s Snapshot, pod: &PodInfo) -> Self {
        let needed = pod.needed.iter().flat_map(|(matcher, topologies)| {
            let of = |topology: &u32| (*topology, snapshot.counts(*matcher, *topology));
            topologies.iter().map(of)
        });
        let repelled = pod
            .repelled
            .iter()
            .map(|(matcher, topology)| (*topology, snapshot.counts(*matcher, *topology)));
        let mut repelling = Vec::new();
        for matcher in &snapshot.class(pod.placed.class).matchers {
            for id in &snapshot.matcher(*matcher).holders {
                let holder = snapshot.holder(*id);
                if holder.key.hold == Hold::Repels {
                    repelling.push((*id, holder.key.topology, &holder.counts));
                }
            }
        }
        Facts {
            needed: needed.collect(),
            repelled: repelled.collect(),
            repelling,
        }
    }

    pub(crate) fn is_skipped(&self) -> bool {
        self.needed.is_empty()
            && self.repelled.is_empty()
            && self
                .repelling
                .iter()
                .all(|(_, _, counts)| counts.is_empty())
    }
}

pub(crate) fn filter(state: &State<'_>, node: &NodeInfo, what_if: &WhatIf) -> Verdict {
    let facts = &state.affinity;
    if !is_near(state, node, what_if) {
        return Err(Rejection::last(Plugin::InterPodAffinity, ALONE).into());
    }
    let domain = |topology: u32| node.domains[topology as usize];
    for (at, (topology, counts)) in facts.repelled.iter().enumerate() {
        let domain = domain(*topology);
        if domain != NONE && counts.get(domain) + what_if.repelled(at) > 0 {
            return Err(Rejection::new(Plugin::InterPodAffinity, REPELLED).into());
        }
    }
    for (at, (_, topology, counts)) in facts.repelling.iter().enumerate() {
        let domain = domain(*topology);
        if domain != NONE && counts.get(domain) + what_if.repelling(at) > 0 {
            return Err(Rejection::new(Plugin::InterPodAffinity, UNWELCOME).into());
        }
    }
    Ok(())
}

/// Whether each required affinity term finds somebody in the node's domain. The first pod of a
/// group that needs itself may go anywhere with the labels.
fn is_near(state: &State<'_>, node: &NodeInfo, what_if: &WhatIf) -> bool {
    let needed = &state.affinity.needed;
    let mut all_found = true;
    for (topology, counts) in needed {
        let domain = node.domains[*topology as usize];
        if domain == NONE {
            return false;
        }
        all_found &= counts.get(domain) + what_if.needed > 0;
    }
    if all_found {
        return true;
    }
    // Taking pods off this node may leave nobody anywhere.
    let is_anybody_anywhere = needed.iter().any(|(topology, counts)| {
        let here = node.domains[*topology as usize];
        match counts.len() {
            0 => what_if.needed > 0,
            1 => counts.get(here) == 0 || counts.get(here) + what_if.needed > 0,
            _ => true,
        }
    });
    !is_anybody_anywhere && state.pod.needs_itself
}

/// Whether a pod matches a term of another; with a namespace selector namespaces are taken to match,
/// for a hint may err on the side of trying.
fn matches(term: &PodAffinityTerm, of: &Pod, pod: &Pod) -> bool {
    let listed = term.namespaces.as_deref().unwrap_or_default();
    let in_namespace = match (&term.namespace_selector, listed) {
        (Some(_), _) => true,
        (None, []) => pod.namespace() == of.namespace(),
        (None, listed) => listed.iter().any(|one| one == pod.namespace()),
    };
    in_namespace && selects(term.label_selector.as_ref(), pod.labels.iter())
}

/// Company is a pod that matches all terms.
fn is_company(pod: &Pod, other: &Pod) -> bool {
    let terms = pod.required_affinity();
    !terms.is_empty() && terms.iter().all(|term| matches(term, pod, other))
}

/// Any term is enough to repel.
fn repels(pod: &Pod, other: &Pod) -> bool {
    let mut terms = pod.required_anti_affinity().iter();
    terms.any(|term| matches(term, pod, other))
}

pub(crate) fn hint(pod: &Pod, event: &Event<'_>) -> bool {
    let of_pods = Action::ADD.or(Action::POD_LABEL).or(Action::DELETE);
    match event.object {
        Object::Pod(change) if event.action.is_in(of_pods) => pod_hint(pod, change),
        Object::Node(change) if event.action.is_in(Action::ADD.or(Action::NODE_LABEL)) => {
            node_hint(pod, change)
        }
        // The pods of a deleted node leave its domains.
        Object::Node(_) => event.action.is_in(Action::DELETE),
        // Terms may choose namespaces by their labels.
        Object::Namespace(Change {
            old,
            new: Some(new),
        }) => old.is_none_or(|old| old.metadata.labels != new.metadata.labels),
        _ => false,
    }
}

fn pod_hint(pod: &Pod, change: Change<'_, Pod>) -> bool {
    if let (Some(_), Some(new)) = (change.old, change.new)
        && new.uid() == pod.uid()
    {
        return true;
    }
    let is_nowhere = |one: &Pod| !one.occupies_node();
    if change.old.is_some_and(is_nowhere) || change.new.is_some_and(is_nowhere) {
        return false;
    }
    // The first pod of a group that needs itself may go anywhere, so the loss of company may help.
    let leaves_it_first = |old: &Pod| is_company(pod, old) && is_company(pod, pod);
    match (change.old, change.new) {
        (Some(old), Some(new)) => {
            let mut avoids = pod.required_anti_affinity().iter();
            (!is_company(pod, old) && is_company(pod, new))
                || (leaves_it_first(old) && !is_company(pod, new))
                || avoids.any(|term| matches(term, pod, old) && !matches(term, pod, new))
        }
        (None, Some(new)) => is_company(pod, new),
        (Some(old), None) => repels(pod, old) || repels(old, pod) || leaves_it_first(old),
        (None, None) => false,
    }
}

fn node_hint(pod: &Pod, change: Change<'_, Node>) -> bool {
    let Some(new) = change.new else {
        return false;
    };
    let needs = pod.required_affinity();
    // A changed label may be the topology of another pod's term, which is not known here. On a new node
    // nobody repels the pod yet, by its own terms or theirs; only company may lack.
    let has_label = |term: &PodAffinityTerm| new.label(&term.topology_key).is_some();
    change.old.is_some() || needs.is_empty() || needs.iter().any(has_label)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::{node, on, pod};

    fn term(app: &str, topology: &str) -> Value {
        json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": topology})
    }

    fn wakes(pod: &Pod, action: Action, object: Object<'_>) -> bool {
        hint(pod, &Event { action, object })
    }

    #[test]
    fn a_new_node_wakes_whom_others_repel() {
        let new = node("n", json!({}));
        let is_woken = |affinity: Value| {
            let pod = pod("p", json!({"spec": {"affinity": affinity}}));
            let change = Change {
                old: None,
                new: Some(&*new),
            };
            wakes(&pod, Action::ADD, Object::Node(change))
        };
        let needs = |topology| {
            let required = json!([term("web", topology)]);
            json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}})
        };
        assert!(is_woken(json!({})));
        assert!(is_woken(needs("kubernetes.io/hostname")));
        assert!(!is_woken(needs("topology.kubernetes.io/zone")));
    }

    #[test]
    fn whoever_one_term_is_about_makes_room_by_leaving() {
        let required = json!([term("a", "zone"), term("b", "zone")]);
        let avoids = json!({"spec": {"affinity": {"podAntiAffinity":
            {"requiredDuringSchedulingIgnoredDuringExecution": required}}}});
        let labeled = |name, app| pod(name, on("n", json!({"metadata": {"labels": {"app": app}}})));
        let (waiting, b, c) = (
            pod("p", avoids.clone()),
            labeled("b", "b"),
            labeled("c", "c"),
        );
        let is_woken = |pod: &Pod, old: &Pod, new: Option<&Pod>, action| {
            let change = Change {
                old: Some(old),
                new,
            };
            wakes(pod, action, Object::Pod(change))
        };
        assert!(is_woken(&waiting, &b, None, Action::DELETE));
        assert!(!is_woken(&waiting, &c, None, Action::DELETE));
        assert!(is_woken(&waiting, &b, Some(&c), Action::POD_LABEL));
        let avoiding = pod("q", on("n", avoids));
        assert!(is_woken(&b, &avoiding, None, Action::DELETE));
        assert!(!is_woken(&c, &avoiding, None, Action::DELETE));
    }

    #[test]
    fn a_pod_that_needs_its_own_kind_is_woken_when_that_leaves() {
        let of = |app| {
            json!({"metadata": {"labels": {"app": app}}, "spec": {"affinity": {"podAffinity":
            {"requiredDuringSchedulingIgnoredDuringExecution": [term("a", "zone")]}}}})
        };
        let (old, relabelled) = (pod("old", on("n", of("a"))), pod("old", on("n", of("b"))));
        for (new, action) in [
            (None, Action::DELETE),
            (Some(&*relabelled), Action::POD_LABEL),
        ] {
            let object = Object::Pod(Change {
                old: Some(&*old),
                new,
            });
            assert!(wakes(&pod("p", of("a")), action, object));
            assert!(!wakes(&pod("p", of("b")), action, object));
        }
    }
}
