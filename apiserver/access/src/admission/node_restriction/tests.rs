//! A node among others, and what it must not do.

use apiserver::testing::{Answer, Server};
use apiserver_protocol::user::{NODES, User};

fn refused(answer: &Answer, want: &str) {
    let (code, message) = answer.refusal();
    let (_, why) = message
        .split_once(" is forbidden: ")
        .unwrap_or(("", message));
    assert_eq!((code, why), (403, want));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_write_about_themselves() {
    let server = Server::start().await;
    server.namespace("a").await;
    server.namespace("kube-node-lease").await;
    let node = User::new("system:node:n", &[NODES]);
    let ask = |method: &'static str, path: &'static str, body: &'static str| {
        let (server, node) = (&server, &node);
        async move { server.ask_as(node, method, path, body).await }
    };
    let nodes = "/api/v1/nodes";
    refused(
        &ask("POST", nodes, r#"{"metadata":{"name":"m"}}"#).await,
        r#"node "n" is not allowed to modify node "m""#,
    );
    refused(
        &ask(
            "POST",
            nodes,
            r#"{"metadata":{"name":"n","labels":{"k8s.io/x":"y"}}}"#,
        )
        .await,
        r#"node "n" is not allowed to set the following labels: k8s.io/x"#,
    );
    ask(
        "POST",
        nodes,
        r#"{"metadata":{"name":"n","labels":{"x":"y"}}}"#,
    )
    .await
    .ok();
    refused(
        &ask("PATCH", "/api/v1/nodes/n", r#"{"spec":{"taints":null}}"#).await,
        r#"node "n" is not allowed to modify taints"#,
    );
    refused(
        &ask(
            "PATCH",
            "/api/v1/nodes/n",
            r#"{"metadata":{"labels":{"kubernetes.io/x":"y"}}}"#,
        )
        .await,
        "is not allowed to modify labels: kubernetes.io/x",
    );
    let pods = "/api/v1/namespaces/a/pods";
    refused(
        &ask(
            "POST",
            pods,
            r#"{"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#,
        )
        .await,
        r#"pod does not have "kubernetes.io/config.mirror" annotation, node "n" can only create mirror pods"#,
    );
    let pod = r#"{"metadata":{"name":"p"},"spec":{"nodeName":"m","containers":[{"name":"c","image":"i"}]}}"#;
    server.create(pods, pod).await.ok();
    refused(
        &ask("DELETE", "/api/v1/namespaces/a/pods/p", "").await,
        r#"node "n" can only delete pods with spec.nodeName set to itself"#,
    );
    refused(
        &ask(
            "PATCH",
            "/api/v1/namespaces/a/pods/p/status",
            r#"{"status":{"phase":"Running"}}"#,
        )
        .await,
        r#"node "n" can only update pod status for pods with spec.nodeName set to itself"#,
    );
    let eviction = r#"{"metadata":{"name":"p"}}"#;
    refused(
        &ask("POST", "/api/v1/namespaces/a/pods/p/eviction", eviction).await,
        "node n can only evict pods with spec.nodeName set to itself",
    );
    let own = pod.replace(r#""nodeName":"m""#, r#""nodeName":"n""#);
    let own = own.replace(r#""name":"p""#, r#""name":"own""#);
    server.create(pods, &own).await.ok();
    let eviction = r#"{"metadata":{"name":"own"}}"#;
    ask("POST", "/api/v1/namespaces/a/pods/own/eviction", eviction)
        .await
        .ok();
    let lease = r#"{"metadata":{"name":"m"},"spec":{}}"#;
    refused(
        &ask(
            "POST",
            "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases",
            lease,
        )
        .await,
        "can only access node lease with the same name as the requesting node",
    );
    refused(
        &ask(
            "POST",
            "/apis/coordination.k8s.io/v1/namespaces/a/leases",
            lease,
        )
        .await,
        r#"can only access leases in the "kube-node-lease" system namespace"#,
    );
    let other = User::new("alice", &["devs"]);
    let taken = server
        .ask_as(&other, "POST", nodes, r#"{"metadata":{"name":"m"}}"#)
        .await;
    taken.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_get_tokens_for_the_driver_that_took_over_a_pod_s_volume() {
    let server = Server::start().await;
    server.namespace("a").await;
    let accounts = "/api/v1/namespaces/a/serviceaccounts";
    server
        .create(accounts, r#"{"metadata":{"name":"robot"}}"#)
        .await
        .ok();
    let driver = r#"{"metadata":{"name":"file.csi.azure.com"},"spec":{"tokenRequests":[{"audience":"vault"}]}}"#;
    server
        .create("/apis/storage.k8s.io/v1/csidrivers", driver)
        .await
        .ok();
    let pod = r#"{"metadata":{"name":"p"},"spec":{"nodeName":"n","serviceAccountName":"robot",
        "containers":[{"name":"c","image":"i"}],
        "volumes":[{"name":"v","azureFile":{"secretName":"s","shareName":"t"}}]}}"#;
    let pod = server.create("/api/v1/namespaces/a/pods", pod).await.ok();
    let uid = pod.root().text(&["metadata", "uid"]);
    let node = User::new("system:node:n", &[NODES]);
    let ask = async |audience: &str| {
        let body = format!(
            r#"{{"spec":{{"audiences":["{audience}"],"boundObjectRef":
                {{"apiVersion":"v1","kind":"Pod","name":"p","uid":"{uid}"}}}}}}"#
        );
        let path = format!("{accounts}/robot/token");
        server.ask_as(&node, "POST", &path, &body).await
    };
    refused(
        &ask("elsewhere").await,
        r#"audience "elsewhere" not found in pod spec volume, system:node:n is not authorized to request tokens for this audience"#,
    );
    ask("vault").await.ok();
    let driver = "/apis/storage.k8s.io/v1/csidrivers/file.csi.azure.com";
    server.ask("DELETE", driver, "").await.ok();
    assert_eq!(server.ask("GET", driver, "").await.code, 404);
    refused(
        &ask("vault").await,
        r#"error validating audience "vault": csidriver.storage.k8s.io "file.csi.azure.com" not found"#,
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_chooses_its_pod_range_only_if_the_masters_allocate_none() {
    const NODES_PATH: &str = "/api/v1/nodes";
    let lenient = Server::start().await;
    let server = lenient
        .another_with("two", |parts| {
            parts.options.admission.allocates_pod_ranges = true
        })
        .await;
    let node = User::new("system:node:n", &[NODES]);
    let ask = async |method, path, body| server.ask_as(&node, method, path, body).await;
    let why = r#"node "n" is not allowed to set its podCIDRs while allocate-node-cidrs is true"#;
    let ranged = [
        r#"{"metadata":{"name":"n"},"spec":{"podCIDR":"198.51.100.0/24"}}"#,
        r#"{"metadata":{"name":"n"},"spec":{"podCIDRs":["198.51.100.0/24"]}}"#,
    ];
    for body in ranged {
        refused(&ask("POST", NODES_PATH, body).await, why);
    }
    ask("POST", NODES_PATH, r#"{"metadata":{"name":"n"}}"#)
        .await
        .ok();
    let own = "/api/v1/nodes/n";
    for body in ranged {
        refused(&ask("PATCH", own, body).await, why);
        let written = ask("PATCH", "/api/v1/nodes/n/status", body).await.ok();
        assert!(!written.to_string().contains("198.51.100.0"));
    }
    lenient.ask_as(&node, "PATCH", own, ranged[0]).await.ok();
    // A node that has a range keeps working, and gets no second one.
    ask("PATCH", own, r#"{"metadata":{"labels":{"x":"y"}}}"#)
        .await
        .ok();
    let second = r#"{"spec":{"podCIDRs":["198.51.100.0/24","fd51::/64"]}}"#;
    assert_eq!(ask("PATCH", own, second).await.code, 422);
}
