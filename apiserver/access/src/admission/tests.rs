//! The small plugins for storage, ingresses, nodes and resizes, as clients of a server meet them.

mod calls;
mod confinement;
mod consistency;
mod kubescape_needs_shared;
mod manifests;
mod policies;
mod webhooks;

use api::doc::Doc;
use apiserver::testing::{Server, until};
use apiserver_strategies::validation::At;

const STORAGE: &str = "storage.k8s.io";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const CLAIM: &str = r#""accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}"#;
const PROVISIONER: &str = r#""provisioner":"x.y/z""#;

fn object(name: &str, annotations: &str, rest: &str) -> String {
    format!(r#"{{"metadata":{{"name":"{name}","annotations":{{{annotations}}}}},{rest}}}"#)
}

/// Makes a class and waits until plugins see it.
async fn class(server: &Server, group: &str, resource: &str, body: &str) {
    let path = format!("/apis/{group}/v1/{resource}");
    let made = server.create(&path, body).await.ok();
    let name = made.root().text(&["metadata", "name"]);
    until("the cache has the class", || async {
        let objects = server.api.objects();
        objects.get(group, resource, "", name).is_some()
    })
    .await;
}

/// The JSON at a path, `-` for none.
fn shown(doc: &Doc, path: &[&'static str]) -> String {
    let node = At::root(doc).path(path).node();
    node.map_or("-".to_string(), |node| node.to_string())
}

#[tokio::test]
async fn a_claim_that_names_no_class_gets_the_default() {
    let server = Server::start().await;
    let path = format!("{CLAIMS}?dryRun=All");
    let given = async |annotations: &str, more: &str| {
        let body = object("c", annotations, &format!(r#""spec":{{{CLAIM}{more}}}"#));
        let made = server.create(&path, &body).await.ok();
        shown(&made, &["spec", "storageClassName"])
    };
    // The newer is also the first by name: it wins whether or not a second ends between them.
    for (name, prefix, value, want) in [
        ("c", "storageclass", false, "-"),
        ("b", "storageclass.beta", true, r#""b""#),
        ("a", "storageclass", true, r#""a""#),
    ] {
        let mark = format!(r#""{prefix}.kubernetes.io/is-default-class":"{value}""#);
        let body = object(name, &mark, PROVISIONER);
        class(&server, STORAGE, "storageclasses", &body).await;
        assert_eq!(given("", "").await, want);
    }
    assert_eq!(given("", r#","storageClassName":"""#).await, r#""""#);
    let noted = r#""volume.beta.kubernetes.io/storage-class":"c""#;
    assert_eq!(given(noted, "").await, "-");
}

#[tokio::test]
async fn an_ingress_that_names_no_class_gets_the_default() {
    let server = Server::start().await;
    let path = "/apis/networking.k8s.io/v1/namespaces/default/ingresses?dryRun=All";
    let backend = r#""defaultBackend":{"service":{"name":"s","port":{"number":80}}}"#;
    let given = async |annotations: &str, more: &str| {
        let body = object("i", annotations, &format!(r#""spec":{{{backend}{more}}}"#));
        let made = server.create(path, &body).await.ok();
        shown(&made, &["spec", "ingressClassName"])
    };
    for (name, value, want) in [("a", false, "-"), ("b", true, r#""b""#)] {
        let mark = format!(r#""ingressclass.kubernetes.io/is-default-class":"{value}""#);
        let body = object(name, &mark, r#""spec":{"controller":"example.com/c"}"#);
        class(&server, "networking.k8s.io", "ingressclasses", &body).await;
        assert_eq!(given("", "").await, want);
    }
    assert_eq!(given("", r#","ingressClassName":"a""#).await, r#""a""#);
    assert_eq!(given(r#""kubernetes.io/ingress.class":"a""#, "").await, "-");
}

#[tokio::test]
async fn only_a_new_node_is_tainted_as_not_ready() {
    let server = Server::start().await;
    let taint = r#"{"key":"node.kubernetes.io/not-ready","effect":"NoSchedule"}"#;
    let other = r#"{"key":"node.kubernetes.io/not-ready","effect":"NoExecute"}"#;
    for (name, sent, want) in [
        ("a", "", format!("[{taint}]")),
        ("b", taint, format!("[{taint}]")),
        ("c", other, format!("[{other},{taint}]")),
    ] {
        let body = object(name, "", &format!(r#""spec":{{"taints":[{sent}]}}"#));
        let made = server.create("/api/v1/nodes", &body).await.ok();
        assert_eq!(shown(&made, &["spec", "taints"]), want);
    }
    let ready = r#"{"spec":{"taints":null}}"#;
    let changed = server.ask("PATCH", "/api/v1/nodes/a", ready).await.ok();
    assert_eq!(shown(&changed, &["spec", "taints"]), "-");
}

#[tokio::test]
async fn new_storage_gets_one_finalizer_that_can_be_taken_away() {
    const FINALIZERS: [&str; 2] = ["metadata", "finalizers"];
    let server = Server::start().await;
    let claim = format!(r#""spec":{{{CLAIM}}}"#);
    let volume = r#""spec":{"accessModes":["ReadWriteOnce"],"capacity":{"storage":"1Gi"},"hostPath":{"path":"/v"}}"#;
    let classes = "/apis/storage.k8s.io/v1/volumeattributesclasses";
    for (path, rest, short) in [
        (CLAIMS, claim.as_str(), "pvc"),
        ("/api/v1/persistentvolumes", volume, "pv"),
        (classes, r#""driverName":"d","parameters":{"a":"b"}"#, "vac"),
    ] {
        let want = format!(r#"["kubernetes.io/{short}-protection"]"#);
        for (name, sent) in [("a", "[]"), ("b", want.as_str())] {
            let body = format!(r#"{{"metadata":{{"name":"{name}","finalizers":{sent}}},{rest}}}"#);
            let made = server.create(path, &body).await.ok();
            assert_eq!(shown(&made, &FINALIZERS), want);
        }
        let unused = r#"{"metadata":{"finalizers":null}}"#;
        let changed = server.ask("PATCH", &format!("{path}/a"), unused).await.ok();
        assert_eq!(shown(&changed, &FINALIZERS), "-", "{path}");
    }
}

#[tokio::test]
async fn a_claim_grows_only_if_its_class_lets_it() {
    let server = Server::start().await;
    for (name, allows) in [("elastic", true), ("fixed", false)] {
        let rest = format!(r#"{PROVISIONER},"allowVolumeExpansion":{allows}"#);
        class(&server, STORAGE, "storageclasses", &object(name, "", &rest)).await;
    }
    let grow = async |name: &str| {
        let spec = format!(r#""spec":{{{CLAIM},"storageClassName":"{name}"}}"#);
        server.create(CLAIMS, &object(name, "", &spec)).await.ok();
        let status = format!("{CLAIMS}/{name}/status");
        let bound = r#"{"status":{"phase":"Bound"}}"#;
        server.ask("PATCH", &status, bound).await.ok();
        let more = r#"{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}"#;
        server.ask("PATCH", &format!("{CLAIMS}/{name}"), more).await
    };
    grow("elastic").await.ok();
    for name in ["fixed", "missing"] {
        let want = format!(
            "persistentvolumeclaims {name:?} is forbidden: only dynamically provisioned pvc can be \
             resized and the storageclass that provisions the pvc must support resize"
        );
        assert_eq!(grow(name).await.refusal(), (403, want.as_str()));
    }
}

#[tokio::test]
async fn a_pod_grows_only_on_a_linux_node_that_has_room() {
    let server = Server::start().await;
    server.namespace("a").await;
    let pods = "/api/v1/namespaces/a/pods";
    // A pod is named as its node, and a node as its system.
    let pod = |name: &str, size: u8| {
        let spec = format!(
            r#""spec":{{"nodeName":"{name}","automountServiceAccountToken":false,"containers":[{{"name":"c","image":"i","resources":{{"requests":{{"cpu":"{size}","memory":"{size}G"}}}}}}]}}"#
        );
        object(name, "", &spec)
    };
    let resize = async |name: &str, size: u8| {
        let path = format!("{pods}/{name}/resize");
        server.ask("PATCH", &path, &pod(name, size)).await
    };
    let full = "node didn't have enough allocatable resources: cpu, requested: 3000, allocatable: \
                2000; memory, requested: 3000000000, allocatable: 2000000000";
    let foreign = r#"pod resize is only supported on linux nodes, node "windows" is "windows""#;
    for (name, why, cause) in [
        ("linux", full, "NodeCapacity"),
        ("windows", foreign, "UnsupportedPlatform"),
    ] {
        let node = format!(
            r#"{{"metadata":{{"name":"{name}","labels":{{"kubernetes.io/os":"{name}"}}}},"status":{{"allocatable":{{"cpu":"2","memory":"2G"}}}}}}"#
        );
        server.create("/api/v1/nodes", &node).await.ok();
        server.create(pods, &pod(name, 1)).await.ok();
        let refused = resize(name, 3).await;
        let want = format!("pods {name:?} is forbidden: {why}");
        assert_eq!(refused.refusal(), (403, want.as_str()));
        let causes = shown(&refused.doc, &["details", "causes"]);
        assert!(causes.contains(cause), "{causes}");
    }
    resize("linux", 2).await.ok();
}
