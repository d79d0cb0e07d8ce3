//! The defaults that confine tenants: the built-in Pod Security level, and the permission for external IPs.

use std::sync::Arc;

use apiserver::controllers::bootstrap::pod_security::label_namespaces;
use apiserver::testing::{Answer, Lossy, OneMember, PATIENCE, Server, until};
use apiserver_access::admission::{PodSecurityConfig, PodSecurityMode, PodSecurityReport};
use apiserver_protocol::user::User;
use serde_json::{Value, json};
use tokio::time::Instant;

const ENFORCE: &str = "pod-security.kubernetes.io/enforce";

/// A server with a master's defaults, in a cluster at the format level of 0.3.0. `file` has the fields of a
/// PodSecurityConfiguration.
async fn upgraded(mut file: Value) -> Server {
    let one = OneMember::start().await;
    let store = Lossy::with_newest_level(Arc::new(one.member.clone()), 4);
    let first = Server::over(Arc::new(store), "one", one).await;
    file["apiVersion"] = "pod-security.admission.config.k8s.io/v1".into();
    file["kind"] = "PodSecurityConfiguration".into();
    let mut config = PodSecurityConfig::parse(file.to_string().as_bytes()).unwrap();
    config.mode = PodSecurityMode::EnforceOnceFinalized;
    let server = first.another_with("two", |parts| {
        parts.options.admission.pod_security = config;
        parts.options.admission.restricts_external_ips = true;
    });
    server.await
}

async fn finalize(server: &Server) {
    server.finalize().await;
    until("the server has the level", || async {
        server.api.storage.cache.confines_tenants()
    })
    .await;
}

fn host_pod(metadata: &Value) -> Value {
    let containers = json!([{"name": "c", "image": "i"}]);
    json!({"metadata": metadata, "spec": {"hostPID": true, "nodeName": "n", "containers": containers}})
}

async fn create_host_pod(server: &Server, namespace: &str) -> Answer {
    let pod = host_pod(&json!({"generateName": "p"})).to_string();
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    server.create(&pods, &pod).await
}

async fn report(server: &Server) -> PodSecurityReport {
    let admission = &server.api.admission;
    let report = admission.pod_security_report(Instant::now() + PATIENCE);
    report.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn finalizing_labels_exactly_the_namespaces_whose_workloads_would_stop() {
    let server = upgraded(json!({"exemptions": {"namespaces": ["exempt"]}})).await;
    let with_pods = ["chosen", "exempt", "kube-system", "pod"];
    for name in with_pods.into_iter().chain(["plain", "template"]) {
        server.namespace(name).await;
    }
    for name in with_pods {
        let answer = create_host_pod(&server, name).await;
        let is_covered = ["chosen", "pod"].contains(&name);
        assert_eq!(answer.warnings.len(), usize::from(is_covered), "{name}");
        answer.ok();
    }
    let baseline = json!({"metadata": {"labels": {ENFORCE: "baseline"}}}).to_string();
    let chosen = "/api/v1/namespaces/chosen";
    server.ask("PATCH", chosen, &baseline).await.ok();
    let template = json!({"metadata": {"name": "t"}, "template": host_pod(&json!({}))});
    let template = template.to_string();
    let templates = |namespace| format!("/api/v1/namespaces/{namespace}/podtemplates");
    server.create(&templates("template"), &template).await.ok();
    assert_eq!(report(&server).await.violating, ["pod", "template"]);

    assert_eq!(label_namespaces(&server.api).await.unwrap(), 2);
    finalize(&server).await;
    for name in ["exempt", "kube-system", "pod", "template"] {
        let answer = create_host_pod(&server, name).await;
        assert_eq!((answer.code, answer.warnings.len()), (201, 0), "{name}");
    }
    let want = "pods \"p\" is forbidden: violates PodSecurity \"baseline:latest\": host namespaces (hostPID=true); an \
        administrator can allow it with `kubectl label namespace plain pod-security.kubernetes.io/enforce=privileged`";
    let pod = host_pod(&json!({"name": "p"})).to_string();
    let answer = server.create("/api/v1/namespaces/plain/pods", &pod).await;
    assert_eq!(answer.refusal(), (403, want));

    // A tenant's template earns no label any more.
    server.create(&templates("plain"), &template).await.ok();
    assert_eq!(label_namespaces(&server.api).await.unwrap(), 2);
    assert_eq!(report(&server).await.labelled, ["pod", "template"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_level_to_enforce_replaces_the_built_in_one() {
    for (defaults, code) in [
        (json!({"audit": "restricted"}), 403),
        (json!({"enforce": "privileged"}), 201),
    ] {
        let server = upgraded(json!({"defaults": defaults})).await;
        finalize(&server).await;
        server.namespace("a").await;
        assert_eq!(create_host_pod(&server, "a").await.code, code, "{defaults}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clusters_own_pods_pass_and_their_imitations_do_not() {
    let server = upgraded(json!({})).await;
    finalize(&server).await;
    server.namespace("default").await;
    let node = r#"{"metadata":{"name":"n"}}"#;
    let node = server.create("/api/v1/nodes", node).await.ok();
    let uid = node.root().text(&["metadata", "uid"]);
    let owner =
        json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": uid, "controller": true});
    let annotations = json!({"kubernetes.io/config.mirror": "x"});
    let mirror =
        json!({"name": "static-n", "annotations": annotations, "ownerReferences": [owner]});
    let recycler = json!({"name": "recycler-for-v"});
    let node = User::new("system:node:n", &["system:nodes", "system:masters"]);
    let account = |name| {
        let name = format!("system:serviceaccount:kube-system:{name}");
        User::new(&name, &["system:masters"])
    };
    let (binder, other) = (
        account("persistent-volume-binder"),
        account("job-controller"),
    );
    for (user, metadata, is_created) in [
        (&other, &mirror, false),
        (&other, &recycler, false),
        (&binder, &json!({"name": "p"}), false),
        (&node, &mirror, true),
        (&binder, &recycler, true),
    ] {
        let (pods, pod) = ("/api/v1/namespaces/default/pods", host_pod(metadata));
        let answer = server.ask_as(user, "POST", pods, &pod.to_string()).await;
        if is_created {
            answer.ok();
        } else {
            assert!(answer.refusal().1.contains("violates PodSecurity"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_external_ip_needs_its_own_permission() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    const WEB: &str = "/api/v1/namespaces/default/services/web";
    let server = upgraded(json!({})).await;
    let bind = async |role: &str| {
        let binding = json!({
            "metadata": {"generateName": "editor"},
            "roleRef": {"kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "User", "name": "editor"}],
        });
        let bindings = format!("{RBAC}/namespaces/default/rolebindings");
        server.create(&bindings, &binding.to_string()).await.ok();
    };
    let editor = User::new("editor", &[]);
    let set = async |ips: &[&str]| {
        let patch = json!({"spec": {"externalIPs": ips}}).to_string();
        server.ask_as(&editor, "PATCH", WEB, &patch).await
    };
    let web = r#"{"metadata":{"name":"web"},"spec":{"ports":[{"port":80}]}}"#;
    let services = "/api/v1/namespaces/default/services";
    server.create(services, web).await.ok();
    bind("system:aggregate-to-edit").await;
    until("the editor may write", || async {
        set(&[]).await.code == 200
    })
    .await;
    let answer = set(&["192.0.2.1", "192.0.2.2"]).await;
    let mut warnings = answer.warnings.iter();
    assert!(warnings.any(|text| text.contains("services/externalips")));
    answer.ok();

    finalize(&server).await;
    set(&["192.0.2.1"]).await.ok();
    let answer = set(&["192.0.2.3"]).await;
    assert_eq!(answer.code, 403);
    assert!(answer.refusal().1.contains("services/externalips"));

    let rule =
        json!({"apiGroups": [""], "resources": ["services/externalips"], "verbs": ["create"]});
    let role = json!({"metadata": {"name": "external-ips"}, "rules": [rule]}).to_string();
    let roles = format!("{RBAC}/clusterroles");
    server.create(&roles, &role).await.ok();
    bind("external-ips").await;
    until("the permission counts", || async {
        set(&["192.0.2.3"]).await.code == 200
    })
    .await;
}
