//! What is said of changes, and who owns them. Every expectation is what kube-apiserver answered.

use api::doc::Doc;

use crate::controllers::bootstrap::myself;
use crate::testing::Server;

const APPS: &str = "/apis/apps/v1/namespaces/default";
const CORE: &str = "/api/v1/namespaces/default";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";

fn workload(kind: &str, more: &str) -> String {
    format!(
        r#"{{"apiVersion":"apps/v1","kind":"{kind}","metadata":{{"name":"w"}},"spec":{{"selector":{{"matchLabels":{{"a":"b"}}}},
        "template":{{"metadata":{{"labels":{{"a":"b"}}}},"spec":{{"serviceAccountName":"s",
        "containers":[{{"name":"c","image":"i","env":[{{"name":"A","value":"1"}}]}}]}}}}{more}}}}}"#
    )
}

/// The code of the answer, and its message.
async fn patch(server: &Server, path: &str, media_type: &str, body: &str) -> (u16, String) {
    let headers = [("content-type", media_type)];
    let (head, body) = server
        .send(&myself(), "PATCH", path, &headers, body.as_bytes())
        .await;
    let answer = Doc::literal(str::from_utf8(&body).unwrap());
    let message = answer.root().text(&["message"]).to_string();
    (head.status.as_u16(), message)
}

#[tokio::test]
async fn strategic_patches_of_the_wrong_type_are_refused_in_the_words_of_their_converter() {
    let server = Server::start().await;
    let all = format!("{APPS}/deployments");
    server.create(&all, &workload("Deployment", "")).await.ok();
    for (body, want) in [
        (r#"{"spec":{"replicas":"1"}}"#, "unrecognized type: int32"),
        (
            r#"{"spec":{"replicas":1.5}}"#,
            "cannot convert float64 to int32",
        ),
        (
            r#"{"spec":{"strategy":[]}}"#,
            "cannot restore struct from: slice",
        ),
        (
            r#"{"metadata":{"labels":{"a":1}}}"#,
            "cannot convert int64 to string",
        ),
        (
            r#"{"metadata":{"labels":{"a":true}}}"#,
            "unrecognized type: string",
        ),
        (
            r#"{"metadata":{"labels":"a"}}"#,
            "cannot restore map from string",
        ),
        (
            r#"{"metadata":{"finalizers":1}}"#,
            "cannot restore slice from int64",
        ),
        (
            r#"{"metadata":{"creationTimestamp":1}}"#,
            "json: cannot unmarshal number into Go value of type string",
        ),
    ] {
        let (code, message) = patch(&server, &format!("{all}/w"), STRATEGIC, body).await;
        assert!(code == 422 && message.ends_with(want), "{body}: {message}");
    }
}

#[tokio::test]
async fn what_may_not_change_of_a_pod_is_shown_as_go_holds_it() {
    let server = Server::start().await;
    server.namespace("n").await;
    let pods = "/api/v1/namespaces/n/pods";
    let pod = r#"{"metadata":{"name":"p"},"spec":{"automountServiceAccountToken":false,"containers":[{"name":"c","image":"i"}]}}"#;
    server.create(pods, pod).await.ok();
    let change = r#"{"spec":{"hostPID":true}}"#;
    let (_, message) = patch(&server, &format!("{pods}/p"), STRATEGIC, change).await;
    let want = r#"@@ -45,7 +45,7 @@
  "NodeName": "",
  "SecurityContext": {
   "HostNetwork": false,
-  "HostPID": false,
+  "HostPID": true,
   "HostIPC": false,
   "ShareProcessNamespace": null,
   "HostUsers": null,
"#;
    assert!(message.ends_with(want), "{message}");
}

#[tokio::test]
async fn whoever_repeats_an_element_owns_it() {
    let server = Server::start().await;
    let one = format!("{APPS}/deployments/w?fieldManager=");
    let config = workload("Deployment", "");
    assert_eq!(
        patch(&server, &format!("{one}a"), APPLY, &config).await.0,
        201
    );
    let again = r#"[{"op":"add","path":"/spec/template/spec/containers/0/env/-","value":{"name":"A","value":"2"}}]"#;
    let media_type = "application/json-patch+json";
    assert_eq!(
        patch(&server, &format!("{one}b"), media_type, again)
            .await
            .0,
        200
    );
    let want = r#"Apply failed with 1 conflict: conflict with "b" using apps/v1: .spec.template.spec.containers[name="c"].env[name="A"]"#;
    let refused = patch(&server, &format!("{one}a"), APPLY, &config).await;
    assert_eq!(refused, (409, want.to_string()));
}

#[tokio::test]
async fn what_decoding_fills_in_is_no_change() {
    let server = Server::start().await;
    let claims = r#","volumeClaimTemplates":[{"metadata":{"name":"v"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1"}}}}]"#;
    let (all, set) = (
        format!("{APPS}/statefulsets"),
        workload("StatefulSet", claims),
    );
    let made = server.create(&all, &set).await.ok();
    assert!(made.to_string().contains(r#""f:serviceAccount":{}"#));
    let path = format!("{all}/w?fieldManager=other");
    assert_eq!(server.ask("PUT", &path, &set).await.ok(), made);

    let (all, set) = (format!("{APPS}/daemonsets"), workload("DaemonSet", ""));
    let made = server.create(&all, &set).await.ok().to_string();
    assert!(made.contains(r#""f:deprecated.daemonset.template.generation":{}"#));
}

#[tokio::test]
async fn json_is_stored_as_protobuf_would_be() {
    let server = Server::start().await;
    let node = r#"{"metadata":{"name":"n"},"status":{"images":[{"names":[]}]}}"#;
    let made = server.create("/api/v1/nodes", node).await.ok().to_string();
    assert!(made.contains(r#""images":[{"names":null}]"#), "{made}");
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    let slice = r#"{"metadata":{"name":"e"},"addressType":"IPv4","endpoints":[],"ports":[]}"#;
    let made = server.create(slices, slice).await.ok().to_string();
    assert!(made.contains(r#""endpoints":null,"ports":null"#), "{made}");
    let secret = r#"{"metadata":{"name":"s"},"data":{"k":[104,105]}}"#;
    let made = server.create(&format!("{CORE}/secrets"), secret).await.ok();
    assert_eq!(made.root().text(&["data", "k"]), "aGk=");
}

#[tokio::test]
async fn the_warning_about_duplicate_owners_names_the_stage() {
    let server = Server::start().await;
    let owner = r#"{"apiVersion":"v1","kind":"Pod","name":"p","uid":"u"}"#;
    let body = format!(r#"{{"metadata":{{"name":"m","ownerReferences":[{owner},{owner}]}}}}"#);
    for (method, name, want) in [("POST", "", "entries;"), ("PATCH", "/m", "entries after")] {
        let path = format!("{CORE}/configmaps{name}");
        let answer = server.ask(method, &path, &body).await;
        assert!(answer.warnings[0].contains(want), "{answer:?}");
    }
}

#[tokio::test]
async fn the_core_group_may_be_written_with_a_slash() {
    let server = Server::start().await;
    let body = r#"{"kind":"ConfigMap","apiVersion":"/v1","metadata":{"name":"m"}}"#;
    let doc = server
        .create(&format!("{CORE}/configmaps"), body)
        .await
        .ok();
    assert_eq!(doc.root().text(&["apiVersion"]), "v1");
}

#[tokio::test]
async fn findings_in_a_json_patch_follow_its_operations() {
    let server = Server::start().await;
    let test = r#""op":"test","path":"/kind","value":"Namespace""#;
    let body = format!(r#"[{{{test},"x":1}},{{{test},"op":"test"}}]"#);
    let path = format!("{CORE}?fieldValidation=Strict");
    let (_, message) = patch(&server, &path, "application/json-patch+json", &body).await;
    let want = r#"unknown field "[0].x", json patch duplicate field "[1].op""#;
    assert!(message.ends_with(want), "{message}");
}
