//! NodeDeclaredFeatures: what a pod uses that not every node's agent knows yet, its node must have
//! declared. Kubelets declare no feature for certificate volumes, so their version decides.

use crate::cycle::State;
use crate::framework::{Action, Event, Object, Plugin, Rejection, Verdict};
use crate::snapshot::NodeInfo;
use crate::views::{Node, Pod};

fn has_all(pod: &Pod, node: &Node) -> bool {
    let is_declared = |needed: &&str| node.features.iter().any(|one| one == needed);
    pod.needed_features.iter().all(is_declared)
        && !(pod.has_certificate_volumes && node.lacks_certificate_volumes)
}

pub(crate) fn filter(state: &State<'_>, node: &NodeInfo) -> Verdict {
    if has_all(&state.pod.pod, &node.node) {
        return Ok(());
    }
    let reason = "node(s) didn't match Pod's required features";
    Err(Rejection::last(Plugin::NodeDeclaredFeatures, reason).into())
}

/// What a pod needs never changes, so that only nodes can help.
pub(crate) fn hint(pod: &Pod, event: &Event<'_>) -> bool {
    let helps = Action::ADD.or(Action::NODE_FEATURES);
    match event.object {
        Object::Node(change) if event.action.is_in(helps) => {
            change.new.is_some_and(|node| has_all(pod, node))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::framework::Change;
    use crate::testing::{Cluster, node, pod};

    const NO: &str = "0/1 nodes are available: 1 node(s) didn't match Pod's required features.";

    #[test]
    fn a_pod_goes_where_what_it_uses_is_declared() {
        let rule = json!([{"action": "RestartAllContainers"}]);
        let restarts = json!([{"name": "c", "restartPolicyRules": rule}]);
        let own_users = json!({"hostNetwork": true, "hostUsers": false});
        for (spec, feature) in [
            (
                json!({"containers": restarts}),
                "RestartAllContainersOnContainerExits",
            ),
            (
                json!({"initContainers": restarts}),
                "RestartAllContainersOnContainerExits",
            ),
            (own_users, "UserNamespacesHostNetworkSupport"),
        ] {
            let pod = pod("p", json!({"spec": spec}));
            let declares = json!({"status": {"declaredFeatures": ["A", feature]}});
            let (plain, able) = (node("a", json!({})), node("b", declares));
            assert_eq!(Cluster::new([plain.clone()]).place(&pod).unwrap_err(), NO);
            let mut both = Cluster::new([plain.clone(), able.clone()]);
            assert_eq!(both.place(&pod).unwrap(), "b");
            let seen = |new| {
                let change = Change {
                    old: Some(&*plain),
                    new: Some(new),
                };
                let (action, object) = (Action::NODE_FEATURES, Object::Node(change));
                hint(&pod, &Event { action, object })
            };
            assert!(seen(&*able) && !seen(&*plain));
        }
    }

    #[test]
    fn certificate_volumes_avoid_kubelets_before_1_37() {
        let fits = |source: &str, version: &str| {
            let volume = json!({"name": "v", "projected": {"sources": [{source: {}}]}});
            let pod = pod("p", json!({"spec": {"volumes": [volume]}}));
            let status = json!({"status": {"nodeInfo": {"kubeletVersion": version}}});
            Cluster::new([node("a", status)]).place(&pod).is_ok()
        };
        for source in ["clusterTrustBundle", "podCertificate"] {
            assert!(!fits(source, "v1.36.2+trireme-0.1.0"));
            assert!(fits(source, "v1.37.0") && fits(source, ""));
        }
        assert!(fits("serviceAccountToken", "v1.36.2"));
    }

    #[test]
    fn most_pods_need_nothing() {
        let uses = |spec: Value| pod("p", json!({"spec": spec})).needed_features.len();
        assert_eq!(uses(json!({"hostNetwork": true})), 0);
        assert_eq!(uses(json!({"hostUsers": false})), 0);
        let rule = json!([{"action": "Restart"}]);
        assert_eq!(
            uses(json!({"containers": [{"name": "c", "restartPolicyRules": rule}]})),
            0
        );
    }
}
