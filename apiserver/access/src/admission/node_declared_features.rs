//! NodeDeclaredFeatureValidator: a pod that runs changes only as its node has declared that it can.

use api::doc::Doc;
use api::quota::amounts::Amounts;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use apiserver_strategies::validation::At;

use super::{Attempt, Operation, Plugin};

const INIT_CONTAINERS: &str = "InPlacePodVerticalScalingInitContainers";
const WHOLE_PODS: &str = "InPlacePodLevelResourcesVerticalScaling";

pub(super) struct NodeDeclaredFeatureValidator;

impl Plugin for NodeDeclaredFeatureValidator {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[("", "pods")]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let is_change = attempt.operation == Operation::Update
            && attempt.resource() == ("", "pods")
            && matches!(attempt.subresource(), "" | "resize");
        let (Some(new), Some(old), true) = (new, old, is_change) else {
            return Ok(());
        };
        let (spec, before) = (At::root(new).get("spec"), At::root(old).get("spec"));
        let name = spec.get("nodeName").str();
        let needed = needed(spec, before);
        if name.is_empty() || needed.is_empty() {
            return Ok(());
        }
        let node = attempt.get("", "nodes", "", name).await?;
        let node = node.ok_or_else(|| attempt.forbidden(format!("node {name:?} not found")))?;
        let node = node.doc();
        let declared = At::root(&node).path(&["status", "declaredFeatures"]);
        let missing = needed.into_iter().filter(|one| !declared.contains(one));
        let missing: Vec<&str> = missing.collect();
        if missing.is_empty() {
            return Ok(());
        }
        let missing = missing.join(", ");
        Err(attempt.forbidden(format!(
            "pod update requires features {missing} which are not available on node {name:?}"
        )))
    }
}

/// The features that a change takes, in order.
fn needed(new: At<'_>, old: At<'_>) -> Vec<&'static str> {
    let amounts = |owner: At<'_>| {
        ["requests", "limits"].map(|list| Amounts::read(owner.path(&["resources", list])))
    };
    let resized = |new: At<'_>, old: At<'_>| amounts(new) != amounts(old);
    let mut containers = new
        .get("initContainers")
        .items()
        .zip(old.get("initContainers").items());
    let is_sidecar = |container: At<'_>| container.get("restartPolicy").str() == "Always";
    let rules = [
        (resized(new, old), WHOLE_PODS),
        (
            containers.any(|(new, old)| !is_sidecar(old) && resized(new, old)),
            INIT_CONTAINERS,
        ),
    ];
    let needed = rules.into_iter().filter(|(is_needed, _)| *is_needed);
    needed.map(|(_, feature)| feature).collect()
}

#[cfg(test)]
mod tests {
    use apiserver::testing::Server;

    #[tokio::test]
    async fn a_pod_is_resized_only_as_its_node_can() {
        let server = Server::start().await;
        server.namespace("a").await;
        let (nodes, pods) = ("/api/v1/nodes", "/api/v1/namespaces/a/pods");
        let node =
            r#"{"metadata":{"name":"m"},"status":{"allocatable":{"cpu":"8","memory":"8Gi"}}}"#;
        server.create(nodes, node).await.ok();
        let pod = r#"{"metadata":{"name":"p"},"spec":{"nodeName":"m","resources":{"requests":{"cpu":"1"},"limits":{"cpu":"1"}},"containers":[{"name":"c","image":"i"}]}}"#;
        server.create(pods, pod).await.ok();
        let resize = r#"{"spec":{"resources":{"requests":{"cpu":"2"},"limits":{"cpu":"2"}}}}"#;
        let path = format!("{pods}/p/resize");
        let refused = server.ask("PATCH", &path, resize).await;
        let want = "pods \"p\" is forbidden: pod update requires features \
                    InPlacePodLevelResourcesVerticalScaling which are not available on node \"m\"";
        assert_eq!(refused.refusal(), (403, want));
        let declares =
            r#"{"status":{"declaredFeatures":["InPlacePodLevelResourcesVerticalScaling"]}}"#;
        let path_of_node = format!("{nodes}/m/status");
        server.ask("PATCH", &path_of_node, declares).await.ok();
        server.ask("PATCH", &path, resize).await.ok();
    }
}
