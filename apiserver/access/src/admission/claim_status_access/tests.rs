//! The permissions that each part of a claim's status needs.

use apiserver::testing::{Answer, Server};
use serde_json::{Value, json};

use super::*;

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const DRIVER: &str = "system:serviceaccount:default:driver";

async fn server_with_claim() -> Server {
    let server = Server::start().await;
    let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu", "count": 2}});
    let claim = json!({"metadata": {"name": "c"}, "spec": {"devices": {"requests": [request]}}});
    server.create(CLAIMS, &claim.to_string()).await.ok();
    server
}

/// Gives [`DRIVER`] a permission in the claim's namespace.
async fn grant(server: &Server, verb: &str, subresource: &str, names: &[&str]) {
    let path = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rule = json!({"apiGroups": [GROUP], "resources": [format!("{RESOURCE}/{subresource}")], "verbs": [verb], "resourceNames": names});
    let role = json!({"metadata": {"name": verb}, "rules": [rule]});
    server
        .create(&format!("{path}/roles"), &role.to_string())
        .await
        .ok();
    let binding = json!({"metadata": {"name": verb}, "roleRef": {"kind": "Role", "name": verb}, "subjects": [{"kind": "User", "name": DRIVER}]});
    let path = format!("{path}/rolebindings");
    server.create(&path, &binding.to_string()).await.ok();
    // A consistent read waits for the cache.
    server.ask("GET", &path, "").await.ok();
}

async fn patch(server: &Server, user: &User, status: Value) -> Answer {
    let body = json!({"status": status}).to_string();
    server
        .ask_as(user, "PATCH", &format!("{CLAIMS}/c/status"), &body)
        .await
}

fn allocation() -> Value {
    let results = ["a.test", "b.test"]
        .map(|driver| json!({"request": "r", "driver": driver, "pool": "p", "device": "d"}));
    let term =
        json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n"]}]});
    json!({"allocation": {"devices": {"results": results}, "nodeSelector": {"nodeSelectorTerms": [term]}}})
}

#[tokio::test]
async fn allocating_and_reserving_need_the_cluster_wide_binding_permission() {
    let server = server_with_claim().await;
    grant(&server, "patch", "binding", &[]).await;
    let user = User::new(DRIVER, &[]);
    patch(&server, &user, json!({})).await.ok();
    let want = format!(
        "ResourceClaim.resource.k8s.io \"c\" is invalid: status.allocation: Forbidden: changing \
         status.allocation or status.reservedFor requires resource=\"resourceclaims/binding\", \
         verb=\"patch\" permission: resourceclaims.resource.k8s.io is forbidden: User \"{DRIVER}\" cannot \
         patch resource \"resourceclaims/binding\" in API group \"resource.k8s.io\" at the cluster scope"
    );
    let controller = "system:serviceaccount:kube-system:resource-claim-controller";
    for (allowed, status) in [
        ("system:kube-scheduler", allocation()),
        (
            controller,
            json!({"reservedFor": [{"resource": "pods", "name": "p", "uid": "1"}]}),
        ),
        (controller, json!({"reservedFor": null, "allocation": null})),
    ] {
        assert_eq!(
            patch(&server, &user, status.clone()).await.refusal(),
            (422, &*want)
        );
        patch(&server, &User::new(allowed, &[]), status).await.ok();
    }
}

#[tokio::test]
async fn device_status_needs_the_permission_of_its_driver_and_node() {
    let server = server_with_claim().await;
    let scheduler = User::new("system:kube-scheduler", &[]);
    patch(&server, &scheduler, allocation()).await.ok();
    grant(&server, "associated-node:patch", "driver", &["a.test"]).await;
    grant(&server, "arbitrary-node:patch", "driver", &["b.test"]).await;
    let [a, b] =
        ["a.test", "b.test"].map(|driver| json!({"driver": driver, "pool": "p", "device": "d"}));
    let mut changed = a.clone();
    changed["data"] = json!({"x": 1});
    for (node, devices, is_allowed) in [
        ("other", json!([a]), false),
        ("n", json!([a, b]), true),
        ("other", json!([changed, b]), false),
        ("other", json!([b]), false),
        ("other", json!([a]), true),
    ] {
        let mut user = User::new(DRIVER, &[]);
        user.extra.insert(NODE_NAME.into(), vec![node.into()]);
        let answer = patch(&server, &user, json!({"devices": devices})).await;
        let denial = r#"verb="[arbitrary-node:patch]" permission: resourceclaims.resource.k8s.io "a.test" is forbidden"#;
        let want = if is_allowed { 200 } else { 422 };
        assert_eq!(answer.code, want, "{node} {devices}: {}", answer.doc);
        assert!(
            is_allowed || answer.refusal().1.contains(denial),
            "{}",
            answer.doc
        );
    }
    patch(&server, &scheduler, json!({"allocation": null}))
        .await
        .ok();
}
