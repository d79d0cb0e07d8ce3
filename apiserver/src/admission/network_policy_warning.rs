//! NetworkPolicyWarning: warns that the built-in pod network does not enforce a new NetworkPolicy.

use api::doc::Doc;

use super::{Attempt, Operation, Plugin};
use crate::error::Outcome;
use crate::storage::{Along, Object};

const GROUP: &str = "networking.k8s.io";
/// Set by node agents that run the built-in pod network.
const ANNOTATION: &str = "trireme.io/pod-network";
const WARNING: &str = "this NetworkPolicy is not enforced: Trireme's built-in pod network does not \
                       implement network policies; set pod-network to none on the nodes and install \
                       a CNI plugin that does";

pub(super) struct NetworkPolicyWarning;

impl Plugin for NetworkPolicyWarning {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[(GROUP, "networkpolicies")]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        _new: Option<&Doc>,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        if attempt.operation == Operation::Create && attempt.is_of(GROUP, "networkpolicies") {
            let nodes = attempt.objects().list("", "nodes", "");
            if nodes.iter().any(|node| runs_pod_network(node)) {
                attempt.warn(WARNING);
            }
        }
        Ok(())
    }
}

fn runs_pod_network(node: &Object) -> bool {
    // The text search spares parsing thousands of other nodes.
    str::from_utf8(&node.json).is_ok_and(|json| json.contains(ANNOTATION))
        && matches!(
            node.doc()
                .root()
                .text(&["metadata", "annotations", ANNOTATION]),
            "vxlan" | "direct"
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Server, until};

    #[tokio::test]
    async fn a_policy_gets_a_warning_only_while_a_node_runs_the_pod_network() {
        let server = Server::start().await;
        let policies = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies?dryRun=All";
        let policy = r#"{"metadata":{"name":"p"},"spec":{"podSelector":{}}}"#;
        for (network, expected) in [("none", &[][..]), ("vxlan", &[WARNING])] {
            let node = format!(
                r#"{{"metadata":{{"name":"{network}","annotations":{{"{ANNOTATION}":"{network}"}}}}}}"#
            );
            server.create("/api/v1/nodes", &node).await.ok();
            until("the cache has the node", || async {
                server.api.objects().get("", "nodes", "", network).is_some()
            })
            .await;
            let created = server.create(policies, policy).await;
            assert_eq!(created.code, 201);
            assert_eq!(created.warnings, expected);
        }
    }
}
