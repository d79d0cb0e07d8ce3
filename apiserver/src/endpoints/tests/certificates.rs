//! ClusterTrustBundles, PodCertificateRequests and their volume sources, through the whole filter chain.

use api::minor::Minor;
use apiserver_protocol::user::{MASTERS, NODES, User};
use apiserver_strategies::kinds::certificates::testing::{
    SIGNER, authority, bundle, issued, key, outcome, request,
};
use http::Request;
use serde_json::{Value, json};

use super::{call, whole};
use crate::testing::Server;

const GROUP: &str = "/apis/certificates.k8s.io/v1";
const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/a/podcertificaterequests";
const PODS: &str = "/api/v1/namespaces/a/pods";
const NONE: &Value = &Value::Null;
/// The ways to update: PUT and the types of patches.
const UPDATES: [&str; 5] = ["PUT", "apply", "json", "merge", "strategic-merge"];

struct Client<'a>(&'a Server, User);

impl<'a> Client<'a> {
    async fn admin(server: &'a Server) -> Self {
        server.namespace("a").await;
        Self(server, User::new("admin", &[MASTERS]))
    }

    /// `how` is a method, or one of [`UPDATES`].
    async fn send(&self, how: &str, path: &str, body: &Value) -> (u16, Value) {
        let (method, media, query) = match how {
            "GET" | "POST" | "PUT" | "DELETE" => (how, "json".into(), ""),
            "apply" => (
                "PATCH",
                "apply-patch+yaml".into(),
                "?fieldManager=m&force=true",
            ),
            _ => ("PATCH", format!("{how}-patch+json"), ""),
        };
        let head = Request::builder()
            .method(method)
            .uri(format!("{path}{query}"));
        let head = head.header("content-type", format!("application/{media}"));
        let body = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let response = call(self.0, self.1.clone(), head, &body).await;
        let code = response.status().as_u16();
        let bytes = whole(response.into_body()).await;
        (code, serde_json::from_slice(&bytes).unwrap())
    }

    async fn ok(&self, how: &str, path: &str, body: &Value) -> Value {
        let (code, answer) = self.send(how, path, body).await;
        assert!(code < 300, "{how} {path}: {answer}");
        answer
    }

    async fn fails(&self, how: &str, path: &str, body: &Value, want: (u16, &str)) {
        let (code, answer) = self.send(how, path, body).await;
        let message = answer["message"].as_str().unwrap_or_default();
        assert!(
            code == want.0 && message.contains(want.1),
            "{want:?}: {answer}"
        );
    }

    /// Sets a top-level field, and reads it back.
    async fn update(&self, how: &str, path: &str, field: &str, value: &Value) {
        let mut body = self.ok("GET", path, NONE).await;
        body["metadata"]
            .as_object_mut()
            .unwrap()
            .remove("managedFields");
        body[field] = value.clone();
        if how == "json" {
            body = json!([{"op": "add", "path": format!("/{field}"), "value": value}]);
        }
        self.ok(how, path, &body).await;
        assert_eq!(&self.ok("GET", path, NONE).await[field], value, "{how}");
    }

    async fn count(&self, path: &str, selector: &str) -> usize {
        let path = format!("{path}?fieldSelector={selector}");
        let list = self.ok("GET", &path, NONE).await;
        list["items"].as_array().unwrap().len()
    }

    async fn grant(&self, to: &Self, verb: &str, resource: &str, names: &[&str]) {
        let metadata = json!({"generateName": "test-"});
        let role = json!({"metadata": metadata, "rules": [
            {"verbs": [verb], "apiGroups": ["certificates.k8s.io"], "resources": [resource], "resourceNames": names}]});
        let rbac = "/apis/rbac.authorization.k8s.io/v1";
        let role = self
            .ok("POST", &format!("{rbac}/clusterroles"), &role)
            .await;
        let binding = json!({"metadata": metadata, "subjects": [{"kind": "User", "name": to.1.name}],
            "roleRef": {"kind": "ClusterRole", "name": role["metadata"]["name"]}});
        let bindings = format!("{rbac}/clusterrolebindings");
        self.ok("POST", &bindings, &binding).await;
        // A consistent list waits for the cache that authorization reads.
        self.ok("GET", &bindings, NONE).await;
    }
}

fn pod(node: &str, signer: &str, seconds: i64) -> Value {
    json!({"metadata": {"generateName": "p-"}, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "v", "projected": {"sources": [
            {"podCertificate": {"signerName": signer, "keyType": "ED25519", "keyPath": "k", "maxExpirationSeconds": seconds}},
            {"clusterTrustBundle": {"name": "b", "path": "b"}}]}}]}})
}

#[tokio::test]
async fn the_kinds_and_sources_exist_from_1_37() {
    let server = Server::start_at(Minor::V1_36).await;
    let admin = Client::admin(&server).await;
    let node = Client(&server, User::new("system:node:n", &[NODES]));
    for is_served in [false, true] {
        if is_served {
            server.finalize().await;
        }
        let discovery = admin.ok("GET", GROUP, NONE).await.to_string();
        for resource in ["clustertrustbundles", "podcertificaterequests/status"] {
            assert_eq!(discovery.contains(resource), is_served, "{discovery}");
        }
        let created = admin.ok("POST", PODS, &pod("n", SIGNER, 3600)).await;
        for source in ["clusterTrustBundle", "podCertificate"] {
            assert_eq!(created["spec"].to_string().contains(source), is_served);
        }
        for path in [
            BUNDLES,
            &format!("{REQUESTS}?fieldSelector=spec.nodeName=n"),
        ] {
            let (code, _) = node.send("GET", path, NONE).await;
            assert_eq!(code, if is_served { 200 } else { 403 }, "{path}");
        }
    }
}

#[tokio::test]
async fn bundles_support_all_operations() {
    let server = Server::start().await;
    let admin = Client::admin(&server).await;
    admin.ok("POST", BUNDLES, &bundle()).await;
    let path = format!("{BUNDLES}/a.io:s:x");
    for how in UPDATES {
        admin.update(how, &path, "spec", &bundle()["spec"]).await;
    }
    let account = User::new("system:serviceaccount:a:b", &["system:serviceaccounts"]);
    let account = Client(&server, account);
    assert_eq!(account.count(BUNDLES, "spec.signerName=a.io/s").await, 1);
    assert_eq!(account.count(BUNDLES, "spec.signerName=a.io/t").await, 0);
    account.fails("DELETE", &path, NONE, (403, "")).await;
    admin.ok("DELETE", BUNDLES, NONE).await;
    admin.fails("GET", &path, NONE, (404, "")).await;
}

#[tokio::test]
async fn requests_support_all_operations() {
    let server = Server::start().await;
    let admin = Client::admin(&server).await;
    let key = key();
    let mut request = request(&key);
    request["spec"]["maxExpirationSeconds"].take();
    request["status"] = outcome("Issued");
    let path = format!("{REQUESTS}/x");
    for how in UPDATES {
        let created = admin.ok("POST", REQUESTS, &request).await;
        assert_eq!(created["spec"]["maxExpirationSeconds"], 86400);
        assert_eq!(created["status"], json!({}));
        let now = created["metadata"]["creationTimestamp"].as_str().unwrap();
        let status = issued(&key, now, 3600, &[]);
        admin
            .update(how, &format!("{path}/status"), "status", &status)
            .await;
        for how in ["PUT", "merge"] {
            let mut object = admin.ok("GET", &path, NONE).await;
            object["metadata"]["labels"] = json!({"by": how});
            let updated = admin.ok(how, &path, &object).await;
            assert_eq!(updated["metadata"]["labels"]["by"], how);
        }
        let selector = "spec.podName=p,spec.nodeName=n,spec.signerName=a.io/s";
        assert_eq!(admin.count(REQUESTS, selector).await, 1);
        admin.ok("DELETE", &path, NONE).await;
    }
}

#[tokio::test]
async fn pods_request_lifetimes_within_bounds() {
    let server = Server::start().await;
    let admin = Client::admin(&server).await;
    for (signer, allowed, rejected, detail) in [
        (SIGNER, 3600, 3599, "maxExpirationSeconds must be >= 3600"),
        (SIGNER, 7_862_400, 7_862_401, "must be <= 7862400"),
        ("a.kubernetes.io/s", 86400, 86401, "must be <= 86400"),
    ] {
        admin.ok("POST", PODS, &pod("n", signer, allowed)).await;
        let pod = pod("n", signer, rejected);
        admin.fails("POST", PODS, &pod, (422, detail)).await;
    }
}

#[tokio::test]
async fn the_bundles_of_a_signer_need_attest() {
    let server = Server::start().await;
    let admin = Client::admin(&server).await;
    let user = Client(&server, User::new("u", &[]));
    admin.grant(&user, "*", "clustertrustbundles", &[]).await;
    admin.grant(&user, "attest", "signers", &["a.io/t"]).await;
    let unlinked = json!({"metadata": {"name": "x"}, "spec": {"trustBundle": authority()}});
    user.ok("POST", BUNDLES, &unlinked).await;
    let denied = (403, r#"not permitted to attest for signerName "a.io/s""#);
    let path = format!("{BUNDLES}/a.io:s:x");
    user.fails("POST", BUNDLES, &bundle(), denied).await;
    user.fails("apply", &path, &bundle(), denied).await;
    admin.ok("POST", BUNDLES, &bundle()).await;
    user.fails("merge", &path, &bundle(), denied).await;
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    user.fails("merge", &path, &label, denied).await;
    let finalizer = json!({"metadata": {"finalizers": ["a.io/f"]}});
    user.ok("merge", &path, &finalizer).await;
    admin.grant(&user, "attest", "signers", &["a.io/*"]).await;
    user.ok("merge", &path, &bundle()).await;
}

#[tokio::test]
async fn the_status_of_a_request_needs_sign() {
    let server = Server::start().await;
    let admin = Client::admin(&server).await;
    let user = Client(&server, User::new("u", &[]));
    admin.grant(&user, "patch", "*", &[]).await;
    admin.grant(&user, "sign", "signers", &["a.io/t"]).await;
    let created = admin.ok("POST", REQUESTS, &request(&key())).await;
    let path = format!("{REQUESTS}/x");
    let mut patch = json!({"status": outcome("Denied")});
    assert_eq!(user.ok("merge", &path, &patch).await["status"], json!({}));
    let path = format!("{path}/status");
    patch["spec"] = json!({"signerName": "a.io/t", "podName": "other"});
    let denied =
        r#"spec.signerName: Forbidden: User "u" is not permitted to "sign" for signer "a.io/s""#;
    user.fails("merge", &path, &patch, (422, denied)).await;
    admin.grant(&user, "sign", "signers", &[SIGNER]).await;
    let updated = user.ok("merge", &path, &patch).await;
    assert_eq!(updated["status"], patch["status"]);
    assert_eq!(updated["spec"], created["spec"]);
}

#[tokio::test]
async fn a_node_requests_only_the_identity_of_its_own_pods() {
    let server = Server::start().await;
    let admin = Client::admin(&server).await;
    let node = Client(&server, User::new("system:node:n", &[NODES]));
    let mut base = request(&key());
    base["metadata"] = json!({"generateName": "r-"});
    let registered = node
        .ok("POST", "/api/v1/nodes", &json!({"metadata": {"name": "n"}}))
        .await;
    base["spec"]["nodeUID"] = registered["metadata"]["uid"].clone();
    let account = "/api/v1/namespaces/a/serviceaccounts/default";
    let account = admin.ok("GET", account, NONE).await;
    base["spec"]["serviceAccountUID"] = account["metadata"]["uid"].clone();
    let request_for = async |pod: Value| {
        let pod = admin.ok("POST", PODS, &pod).await;
        let mut request = base.clone();
        request["spec"]["podName"] = pod["metadata"]["name"].clone();
        request["spec"]["podUID"] = pod["metadata"]["uid"].clone();
        request
    };
    let own = request_for(pod("n", SIGNER, 3600)).await;
    node.ok("POST", REQUESTS, &own).await;
    for (field, want) in [
        ("nodeName", (403, "which is not the requesting node")),
        ("nodeUID", (500, "inconsistent with the running node")),
        ("podName", (500, r#"pod "other" not found"#)),
        ("podUID", (500, "contains pod UID")),
        ("serviceAccountName", (403, "contains serviceAccountName")),
        ("serviceAccountUID", (500, "names service account UID")),
    ] {
        let mut wrong = own.clone();
        wrong["spec"][field] = "other".into();
        node.fails("POST", REQUESTS, &wrong, want).await;
    }
    let elsewhere = REQUESTS.replace("/a/", "/default/");
    node.fails("POST", &elsewhere, &own, (500, "retrieving pod"))
        .await;
    let mut mirror = pod("n", SIGNER, 3600);
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "m"});
    for (pod, detail) in [
        (pod("m", SIGNER, 3600), "is not running on node"),
        (pod("", SIGNER, 3600), "is not running on node"),
        (mirror.clone(), "is a mirror pod"),
    ] {
        let request = request_for(pod).await;
        node.fails("POST", REQUESTS, &request, (403, detail)).await;
    }
    mirror["metadata"]["ownerReferences"] = json!([
        {"apiVersion": "v1", "kind": "Node", "name": "n", "uid": base["spec"]["nodeUID"], "controller": true}]);
    node.fails("POST", PODS, &mirror, (403, "podcertificates"))
        .await;

    let unmounted = request_for(pod("n", "a.io/t", 3600)).await;
    let verb = "request-serviceaccounts-podcertificate-signer";
    for account in ["other", "default"] {
        node.fails("POST", REQUESTS, &unmounted, (403, "does not mount"))
            .await;
        admin.grant(&node, verb, "a.io:s", &[account]).await;
    }
    node.ok("POST", REQUESTS, &unmounted).await;
}

#[tokio::test]
async fn a_node_reads_only_its_own_requests_and_changes_none() {
    let server = Server::start().await;
    let admin = Client::admin(&server).await;
    let node = Client(&server, User::new("system:node:n", &[NODES]));
    let other = Client(&server, User::new("system:node:m", &[NODES]));
    admin.ok("POST", REQUESTS, &request(&key())).await;
    let path = format!("{REQUESTS}/x");
    let status = format!("{path}/status");
    for path in [&format!("{REQUESTS}?fieldSelector=spec.nodeName=n"), &path] {
        node.ok("GET", path, NONE).await;
        other.fails("GET", path, NONE, (403, "")).await;
    }
    assert_eq!(other.count(REQUESTS, "spec.nodeName=m").await, 0);
    let empty = json!({});
    for (how, path) in [
        ("GET", REQUESTS),
        ("merge", &path),
        ("merge", &status),
        ("DELETE", &path),
        ("POST", BUNDLES),
    ] {
        node.fails(how, path, &empty, (403, "cannot")).await;
    }
    admin.grant(&node, "*", "*", &[]).await;
    node.fails("merge", &status, &empty, (403, "unexpected"))
        .await;
}
