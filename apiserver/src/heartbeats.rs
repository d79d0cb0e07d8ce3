//! Renewals of nodes' Leases, which are most of the requests of a large cluster, and the hints in responses to nodes.

use std::time::Duration;

use api::slack;
use apiserver_protocol::request::RequestInfo;
use apiserver_protocol::respond::Reply;
use apiserver_protocol::user::User;
use apiserver_storage::Objects as _;
use http::HeaderValue;
use tokio::time::sleep;

use crate::instance::Api;

/// All servers release their renewals on the same ticks, so these share Raft messages, syncs and wake-ups.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Delays the renewal of a node's Lease until the next batch, unless the cluster is small.
pub(crate) async fn wait_for_batch(api: &Api, info: &RequestInfo) {
    if is_renewal(info) && !api.storage.slack().is_zero() {
        sleep(api.seams.clock.until_tick(BATCH_INTERVAL)).await;
    }
}

fn is_renewal(info: &RequestInfo) -> bool {
    let target = (&*info.group, &*info.resource, &*info.namespace);
    matches!(&*info.verb, "update" | "patch")
        && target == ("coordination.k8s.io", "leases", "kube-node-lease")
}

/// Adds the headers of [`slack`] to a response for a node. After a failure the cache may be empty.
pub(crate) fn announce_slack(api: &Api, info: &RequestInfo, user: &User, reply: &mut Reply) {
    if user.node_name().is_none() || !reply.status().is_success() {
        return;
    }
    let headers = reply.headers_mut();
    let millis = u64::try_from(api.storage.slack().as_millis()).unwrap_or_default();
    headers.insert(slack::HEADER, millis.into());
    if millis == 0 {
        return;
    }
    // Relays need the kubelet client certificate.
    if api.backends.client_name().is_some() && !api.relay_check.is_reported() {
        headers.insert(slack::TUNNELS_HEADER, HeaderValue::from_static("1"));
    }
    if is_renewal(info)
        && let Some(revisions) = polled_revisions(api)
    {
        headers.insert(slack::POLLED_HEADER, revisions);
    }
}

/// `None` if an object is unreadable.
fn polled_revisions(api: &Api) -> Option<HeaderValue> {
    let [masters, authorities] = slack::POLLED.map(|[resource, namespace, name]| {
        let object = api.storage.try_get("", resource, namespace, name).ok()?;
        Some(object.map_or(0, |object| object.revision))
    });
    format!("{}.{}", masters?, authorities?).try_into().ok()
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
            response.headers().clone()
        };
        let small = renew("system:node:a", "system:nodes").await;
        assert_eq!(small[slack::HEADER], "0");
        assert!(!small.contains_key(slack::POLLED_HEADER));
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
        let large = renew("system:node:a", "system:nodes").await;
        assert_eq!(large[slack::HEADER], "30");
        assert!(
            !large.contains_key(slack::TUNNELS_HEADER),
            "it cannot relay"
        );
        assert!(
            !renew("admin", "system:masters")
                .await
                .contains_key(slack::HEADER)
        );

        let maps = "/api/v1/namespaces/kube-system/configmaps";
        server.namespace("kube-system").await;
        server
            .create(maps, r#"{"metadata":{"name":"trireme-authorities"}}"#)
            .await
            .ok();
        server.ask("GET", maps, "").await.ok();
        let rotated = renew("system:node:a", "system:nodes").await;
        assert_ne!(rotated[slack::POLLED_HEADER], large[slack::POLLED_HEADER]);
    }
}
