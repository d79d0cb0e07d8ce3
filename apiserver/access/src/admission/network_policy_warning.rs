//! NetworkPolicyWarning: warns if the built-in pod network will not enforce a NetworkPolicy as it is written.

use std::sync::Arc;

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Along, Object};
use network_policy::{Mode, POLICIES_MAX, Policy, report};

use super::{Attempt, Operation, Plugin};

const GROUP: &str = "networking.k8s.io";
const RESOURCE: &str = "networkpolicies";
/// Set by node agents that run the built-in pod network.
const ANNOTATION: &str = "trireme.io/pod-network";

pub(super) struct NetworkPolicyWarning;

impl Plugin for NetworkPolicyWarning {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[(GROUP, RESOURCE)]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let Some(new) = new.filter(|_| attempt.is_of(GROUP, RESOURCE)) else {
            return Ok(());
        };
        let (mode, is_create) = (
            attempt.server.network_policy,
            attempt.operation == Operation::Create,
        );
        let nodes = || attempt.objects().list("", "nodes", "");
        if is_create && let Some(warning) = not_enforced(mode, &nodes()) {
            attempt.warn(warning);
        }
        let others = || {
            attempt
                .objects()
                .list(GROUP, RESOURCE, attempt.namespace())
                .len()
        };
        let excess = match Policy::parse(new) {
            Err(error) => error.to_string(),
            Ok(_) if is_create && others() >= POLICIES_MAX => {
                format!("the limit is {POLICIES_MAX} policies")
            }
            Ok(_) => return Ok(()),
        };
        if mode != Mode::Off && nodes().iter().any(|node| runs_pod_network(node)) {
            attempt.warn(format!(
                "this NetworkPolicy isolates all pods of its namespace: {excess}"
            ));
        }
        Ok(())
    }
}

fn not_enforced(mode: Mode, nodes: &[Arc<Object>]) -> Option<String> {
    if mode != Mode::Enforce {
        return nodes.iter().any(|node| runs_pod_network(node)).then(|| {
            format!(
                "this NetworkPolicy is not enforced: the setting network-policy is {mode}; \
                 change it with `trireme config set network-policy=enforce`"
            )
        });
    }
    let enforcing = format!(
        "\"{}\":\"{}\"",
        report::ANNOTATION,
        report::NodeStatus::Enforce.as_str()
    );
    let node = nodes
        .iter()
        .find(|node| !mentions(node, &enforcing) && runs_pod_network(node))?
        .doc();
    let name = node.root().text(&["metadata", "name"]);
    Some(format!(
        "this NetworkPolicy is not enforced on node {name}; see `trireme status`"
    ))
}

/// A text search, which spares parsing thousands of nodes.
fn mentions(node: &Object, text: &str) -> bool {
    str::from_utf8(&node.json()).is_ok_and(|json| json.contains(text))
}

fn runs_pod_network(node: &Object) -> bool {
    mentions(node, ANNOTATION)
        && matches!(
            node.doc()
                .root()
                .text(&["metadata", "annotations", ANNOTATION]),
            "vxlan" | "direct"
        )
}

#[cfg(test)]
mod tests {
    use apiserver::testing::{PATIENCE, Server};
    use serde_json::{Value, json};

    use super::*;

    async fn add_node(server: &Server, name: &str, annotations: Value) {
        let node = json!({"metadata": {"name": name, "annotations": annotations}});
        server.create("/api/v1/nodes", &node.to_string()).await.ok();
    }

    async fn warnings(server: &Server, spec: Value) -> String {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        server.api.storage.cache.catch_up(deadline).await.unwrap();
        let path = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies?dryRun=All";
        let policy = json!({"metadata": {"name": "p"}, "spec": spec});
        let created = server.create(path, &policy.to_string()).await;
        assert_eq!(created.code, 201);
        created.warnings.join("\n")
    }

    #[tokio::test]
    async fn a_policy_gets_a_warning_unless_it_is_enforced_as_written() {
        let auditing = Server::start().await;
        let enforcing = auditing
            .another_with("two", |parts| parts.options.network_policy = Mode::Enforce)
            .await;
        add_node(&auditing, "cni", json!({ANNOTATION: "none"})).await;
        assert_eq!(warnings(&auditing, json!({})).await, "");

        add_node(
            &auditing,
            "new",
            json!({ANNOTATION: "vxlan", report::ANNOTATION: "enforce"}),
        )
        .await;
        assert!(
            warnings(&auditing, json!({}))
                .await
                .contains("network-policy is audit")
        );
        assert_eq!(warnings(&enforcing, json!({})).await, "");

        let rule = json!({"from": vec![json!({"podSelector": {}}); 101], "ports": vec![json!({"port": 80}); 100]});
        let oversized = warnings(&enforcing, json!({"ingress": [rule]})).await;
        assert!(
            oversized.contains("it has 10100 combinations"),
            "{oversized}"
        );

        add_node(&auditing, "old", json!({ANNOTATION: "direct"})).await;
        assert!(
            warnings(&enforcing, json!({}))
                .await
                .contains("not enforced on node old")
        );
    }
}
