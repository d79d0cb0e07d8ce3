//! The nodes that may run Traefik, which reads all Secrets, and the handover from a DaemonSet that ran on any node.

use serde_json::Value;

use crate::daemonset::{Fit, Placement};
use crate::node::Node;
use crate::pod::Pod;
use crate::template::Template;

/// Lets a node run Traefik if its value is `true` or `kept`. NodeRestriction keeps nodes from changing it.
pub const NODE_LABEL: &str = "node-restriction.kubernetes.io/ingress";
/// The node neither runs Traefik nor forwards to it.
pub(crate) const OFF: &str = "false";
/// The masters have labelled the node, and remove the label once another node serves.
pub(super) const KEPT: &str = "kept";
/// The names that a warning shows.
const NAMED_MAX: usize = 5;

/// A new value of [`NODE_LABEL`]; `None` removes it.
pub(super) type Change<'n> = (&'n Node, Option<&'static str>);

/// The observed state.
pub(super) struct Observed<'o> {
    /// The placement that the manifest asks for.
    pub(super) wanted: Placement,
    pub(super) nodes: &'o [Node],
    /// The DaemonSet's active pods.
    pub(super) pods: Vec<Pod>,
}

impl<'o> Observed<'o> {
    /// The labels under which the restriction stops no traffic. Before the first forwarding, a node that the
    /// `current` placement keeps Traefik off may have another server on its ports.
    pub(super) fn before_restriction(
        &self,
        current: &Placement,
        has_forwarded: bool,
    ) -> Vec<Change<'o>> {
        let is_needed = self.pods.iter().any(Pod::is_ready) || self.successors().next().is_none();
        let unlabelled = self.nodes.iter().filter(|node| !node.has_label(NODE_LABEL));
        let change = |node: &'o Node| {
            if self.pods_on(node).next().is_none() {
                return (!has_forwarded && !may_run(current, node)).then_some((node, Some(OFF)));
            }
            (is_needed && !self.qualifies(node)).then_some((node, Some(KEPT)))
        };
        unlabelled.filter_map(change).collect()
    }

    /// Releases the kept nodes once they have a ready pod to forward to.
    pub(super) fn handover(&self) -> Vec<Change<'o>> {
        if !self.successors().any(Pod::is_ready) {
            return Vec::new();
        }
        let kept = self.nodes.iter().filter(|node| is_kept(node));
        kept.map(|node| (node, None)).collect()
    }

    /// The pods that stay after the handover.
    fn successors(&self) -> impl Iterator<Item = &Pod> {
        let qualified = self.nodes.iter().filter(|node| self.qualifies(node));
        qualified.flat_map(|node| self.pods_on(node))
    }

    fn qualifies(&self, node: &Node) -> bool {
        !is_kept(node) && self.wanted.fit(&without_taints(node, "")) == Fit::Run
    }

    fn pods_on(&self, node: &'o Node) -> impl Iterator<Item = &Pod> {
        let pods = self.pods.iter();
        pods.filter(move |pod| pod.target_node() == Some(node.name()))
    }
}

pub(super) fn of(daemon_set: &Value) -> Placement {
    Placement::new(&Template::new(daemon_set["spec"]["template"].clone()))
}

/// False for the DaemonSet of a release that ran Traefik on every node.
pub(super) fn is_restricted(daemon_set: &Value) -> bool {
    let affinity = &daemon_set["spec"]["template"]["spec"]["affinity"];
    affinity.to_string().contains(NODE_LABEL)
}

pub(super) fn is_kept(node: &Node) -> bool {
    node.label(NODE_LABEL) == Some(KEPT)
}

/// What an administrator must do about the placement, given the nodes that are labelled for it.
pub(super) fn warning(daemon_set: &Value, nodes: &[Node]) -> Option<String> {
    if !is_restricted(daemon_set) {
        return Some(format!(
            "Traefik reads all Secrets, and may run on every node. With ingress=traefik, masters of this release \
             restrict it to their own nodes and to those with the label {NODE_LABEL}=true"
        ));
    }
    let kept = Vec::from_iter(nodes.iter().filter(|node| is_kept(node)).map(Node::name));
    if !kept.is_empty() {
        let more = if kept.len() > NAMED_MAX { ", ..." } else { "" };
        let names = kept[..kept.len().min(NAMED_MAX)].join(", ");
        return Some(format!(
            "Traefik reads all Secrets, and stays on {names}{more} until it is ready on a master or a labelled node. {}",
            remedy()
        ));
    }
    let placement = of(daemon_set);
    (!nodes.iter().any(|node| may_run(&placement, node))).then(no_node_warning)
}

/// The warning for a cluster in which no node qualifies.
pub fn no_node_warning() -> String {
    format!(
        "no node may run Traefik, so no Ingress is served. It reads all Secrets, and runs only on untainted masters \
         that run pods and on labelled nodes. {}",
        remedy()
    )
}

fn remedy() -> String {
    format!("Label the nodes that you trust: kubectl label node NAME {NODE_LABEL}=true --overwrite")
}

/// Ignores the taints of conditions, such as not-ready, which pass by themselves.
fn may_run(placement: &Placement, node: &Node) -> bool {
    placement.fit(&without_taints(node, "node.kubernetes.io/")) == Fit::Run
}

fn without_taints(node: &Node, prefix: &str) -> Node {
    let mut node = node.clone();
    (node.spec.taints).retain(|taint| !taint.key.starts_with(prefix));
    node
}
