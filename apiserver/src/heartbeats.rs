//! Renewals of nodes' Leases, which are most of the requests of a large cluster, and the nodes' slack.

use std::time::Duration;

use api::slack;
use tokio::time::sleep;

use crate::instance::Api;
use crate::request::RequestInfo;
use crate::respond::Reply;
use crate::user::User;

/// All servers release their renewals on the same ticks, so these share Raft messages, syncs and wake-ups.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Delays the renewal of a node's Lease until the next batch, unless the cluster is small.
pub(crate) async fn wait_for_batch(api: &Api, info: &RequestInfo) {
    let request = (&*info.verb, &*info.group, &*info.resource, &*info.namespace);
    let is_renewal = matches!(
        request,
        (
            "update" | "patch",
            "coordination.k8s.io",
            "leases",
            "kube-node-lease"
        )
    );
    if is_renewal && !current_slack(api).is_zero() {
        sleep(api.seams.clock.until_tick(BATCH_INTERVAL)).await;
    }
}

/// Adds the slack to a response for a node. After a failure the cache may be empty.
pub(crate) fn announce_slack(api: &Api, user: &User, reply: &mut Reply) {
    if user.node_name().is_some() && reply.status().is_success() {
        let millis = u64::try_from(current_slack(api).as_millis()).unwrap_or_default();
        reply.headers_mut().insert(slack::HEADER, millis.into());
    }
}

fn current_slack(api: &Api) -> Duration {
    let nodes = api.storage.collection("", "nodes");
    slack::for_nodes(nodes.map_or(0, |nodes| nodes.tree().len()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::Request;
    use http_body_util::Full;
    use tower::Service;

    use super::*;
    use crate::testing::Server;

    #[tokio::test]
    async fn only_nodes_of_a_large_cluster_get_slack() {
        const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        let server = Server::start().await;
        server.namespace("kube-node-lease").await;
        server
            .create(LEASES, r#"{"metadata":{"name":"a"}}"#)
            .await
            .ok();
        let renew = async |name: &str, group: &str| {
            let request = Request::patch(format!("{LEASES}/a"))
                .header("content-type", "application/merge-patch+json");
            let request =
                request.body(Full::new(Bytes::from(r#"{"spec":{"holderIdentity":"a"}}"#)));
            let response = server
                .service(User::new(name, &[group]))
                .call(request.unwrap())
                .await
                .unwrap();
            assert_eq!(response.status(), 200);
            response.headers().get(slack::HEADER).cloned()
        };
        assert_eq!(renew("system:node:a", "system:nodes").await.unwrap(), "0");
        for at in 0..103 {
            server
                .create(
                    "/api/v1/nodes",
                    &format!(r#"{{"metadata":{{"name":"n{at}"}}}}"#),
                )
                .await
                .ok();
        }
        server.ask("GET", "/api/v1/nodes", "").await.ok();
        assert_eq!(renew("system:node:a", "system:nodes").await.unwrap(), "30");
        assert_eq!(renew("admin", "system:masters").await, None);
    }
}
