//! What the users of a node's proxy may do, and the identity that the API server has there.

use api::user_name::KUBELET_CLIENT;
use apiserver_protocol::body::RequestBody;
use apiserver_protocol::user::User;
use serde_json::json;
use tower::Service;

use super::*;
use crate::testing::Server;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// A user who has these verbs on `nodes/proxy`.
async fn user_with(server: &Server, verbs: &[&str]) -> User {
    let name = verbs.join("-");
    let rule = json!({"verbs": verbs, "apiGroups": [""], "resources": ["nodes/proxy"]});
    let role = json!({"metadata": {"name": name}, "rules": [rule]});
    let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name}});
    for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        let path = format!("{RBAC}/{resource}");
        server.create(&path, &object.to_string()).await.ok();
    }
    let user = User::new(&name, &[]);
    let is_bound = || async { proxy(server, &user, "pods", "close").await != 403 };
    testing::until("the binding is in effect", is_bound).await;
    user
}

/// The status of a GET through the proxy of a node that does not exist: 404 if it is allowed.
async fn proxy(server: &Server, user: &User, path: &str, connection: &str) -> u16 {
    let path = format!("/api/v1/nodes/n/proxy/{path}");
    get(server, user, &path, connection).await
}

async fn get(server: &Server, user: &User, path: &str, connection: &str) -> u16 {
    let request = Request::get(path).header("connection", connection);
    let request = request.body(Full::<Bytes>::default()).unwrap();
    let response = server.service(user.clone()).call(request).await;
    response.unwrap().status().as_u16()
}

#[tokio::test]
async fn sessions_through_a_nodes_proxy_need_create() {
    let server = Server::start().await;
    let reader = user_with(&server, &["get"]).await;
    let operator = user_with(&server, &["get", "create"]).await;
    for (path, connection, for_reader) in [
        ("containerLogs/n/p/c", "close", 404),
        ("exec/n/p/c", "Upgrade", 403),
        ("exec/n/p/c", "close", 403),
        ("attach/n/p/c", "close", 403),
        ("portForward/n/p", "close", 403),
        ("metrics/../%65xec/n/p/c", "close", 403),
        ("cri/exec/token", "keep-alive, upgrade", 403),
    ] {
        let found = proxy(&server, &reader, path, connection).await;
        assert_eq!(found, for_reader, "{path}");
        let found = proxy(&server, &operator, path, connection).await;
        assert_eq!(found, 404, "{path}");
    }
}

#[tokio::test]
async fn the_kubelet_client_may_call_kubelets_and_read_no_secret() {
    let server = Server::start().await;
    let user = User::new(KUBELET_CLIENT, &[]);
    let is_bound = || async { proxy(&server, &user, "exec/n/p/c", "Upgrade").await == 404 };
    testing::until("the binding is in effect", is_bound).await;
    assert_eq!(get(&server, &user, "/api/v1/secrets", "close").await, 403);
}

#[tokio::test]
async fn a_request_that_is_proxied_back_to_the_api_is_rejected() {
    let world = World::new().await;
    for (user, header, expected) in [
        (KUBELET_CLIENT, "x-forwarded-for", 403),
        (KUBELET_CLIENT, "x-other", 200),
        ("jane", "x-forwarded-for", 200),
    ] {
        let peer = Peer {
            address: "192.0.2.1:5".parse().unwrap(),
            certificates: Vec::new(),
            user: Some(User::new(user, &[])),
            leave: tokio::sync::Notify::new(),
        };
        let request = Request::get("/version").header(header, "192.0.2.2");
        let request = request.body(RequestBody::local(Full::<Bytes>::default()));
        let response = handler::handle(&world.api, &peer, request.unwrap()).await;
        assert_eq!(response.status(), expected, "{user} {header}");
    }
    world.tasks.shutdown().await;
}
