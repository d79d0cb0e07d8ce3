//! Who reaches what, through all filters: every resource of the catalogue, by every path that could lead
//! to it, for those who have no business there.

use api::resources::{Resource, group_version, resources};
use apiserver_protocol::user::User;
use http::Request;
use http_body_util::{BodyExt, Full};
use tokio::time::timeout;
use tower::Service;

use super::smallest::{body, name, root};
use crate::testing::{PATIENCE, Server, until};

const METHODS: [&str; 6] = ["GET", "POST", "PUT", "PATCH", "APPLY", "DELETE"];
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// A watch that says by a bookmark when it has sent what there is.
const INITIAL: &str =
    "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
/// What nodes have some business with; of the rest they reach nothing.
const OF_NODES: [&str; 16] = [
    "certificatesigningrequests",
    "clustertrustbundles",
    "csidrivers",
    "csinodes",
    "endpoints",
    "endpointslices",
    "events",
    "localsubjectaccessreviews",
    "nodes",
    "pods",
    "resourceslices",
    "runtimeclasses",
    "servicecidrs",
    "services",
    "subjectaccessreviews",
    "tokenreviews",
];

/// Everybody may ask what they may do themselves.
fn is_for_all(resource: &Resource) -> bool {
    resource.name.starts_with("selfsubject")
}

fn stored() -> impl DoubleEndedIterator<Item = &'static Resource> {
    let all = resources().iter();
    all.filter(|resource| !resource.storage_version.is_empty() && resource.name != "namespaces")
}

/// Where the objects of a resource are that belong to others.
fn of_others(resource: &Resource) -> String {
    let namespace = match resource.namespaced {
        true => "/namespaces/n",
        false => "",
    };
    format!("{}{namespace}/{}", root(resource), resource.name)
}

fn object(resource: &Resource, name: &str) -> String {
    let kind = resource.kind;
    let version = group_version(resource.group, resource.version);
    let body = body(resource);
    let comma = if body.is_empty() { "" } else { "," };
    format!(
        r#"{{"apiVersion":"{version}","kind":"{kind}","metadata":{{"name":"{name}"}}{comma}{body}}}"#
    )
}

/// A server on which others have an object of every kind, in their namespace or in the cluster.
struct World(Server);

impl World {
    async fn new() -> Self {
        let server = Server::start().await;
        server.namespace("mine").await;
        server.namespace("n").await;
        // The other way round, so that pods are there before limits for them.
        for resource in stored().rev() {
            let made = object(resource, name(resource));
            let made = server.create(&of_others(resource), &made).await;
            // Other versions of a resource have the same objects.
            assert!(made.code == 201 || made.code == 409, "{}", made.doc);
        }
        Self(server)
    }

    /// Somebody with a role of the cluster, in a namespace or everywhere.
    async fn bound(&self, name: &str, role: &str, namespace: &str) -> User {
        let (collection, kind) = match namespace {
            "" => (format!("{RBAC}/clusterrolebindings"), "ClusterRoleBinding"),
            namespace => (
                format!("{RBAC}/namespaces/{namespace}/rolebindings"),
                "RoleBinding",
            ),
        };
        let subject =
            format!(r#"{{"apiGroup":"rbac.authorization.k8s.io","kind":"User","name":"{name}"}}"#);
        let role = format!(
            r#"{{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"{role}"}}"#
        );
        let binding = format!(
            r#"{{"kind":"{kind}","metadata":{{"name":"{name}"}},"subjects":[{subject}],"roleRef":{role}}}"#
        );
        self.0.create(&collection, &binding).await.ok();
        User::new(name, &[])
    }

    /// Somebody who may do this with all resources of the cluster.
    async fn allowed(&self, name: &str, rule: &str) -> User {
        let rule = format!(r#"{{"apiGroups":["*"],"resources":["*"],{rule}}}"#);
        let role = format!(r#"{{"metadata":{{"name":"{name}"}},"rules":[{rule}]}}"#);
        let roles = format!("{RBAC}/clusterroles");
        self.0.create(&roles, &role).await.ok();
        self.bound(name, name, "").await
    }

    async fn send(&self, user: &User, request: Request<Full<bytes::Bytes>>) -> (u16, String) {
        let Ok(response) = self.0.service(user.clone()).call(request).await;
        let (head, mut body) = response.into_parts();
        let mut text = String::new();
        // Watches have no end, but a bookmark behind what there is.
        while !text.contains("BOOKMARK")
            && let Some(frame) = timeout(PATIENCE, body.frame()).await.unwrap()
        {
            if let Ok(data) = frame.unwrap().into_data() {
                text.push_str(&String::from_utf8_lossy(&data));
            }
        }
        (head.status.as_u16(), text)
    }

    async fn ask(&self, user: &User, method: &str, path: &str, body: &str) -> (u16, String) {
        let (method, content_type, query) = match method {
            "APPLY" => ("PATCH", "application/apply-patch+yaml", "?fieldManager=m"),
            "PATCH" => ("PATCH", "application/merge-patch+json", ""),
            method => (method, "application/json", ""),
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{path}{query}"))
            .header("content-type", content_type);
        let body = Full::from(body.to_string());
        self.send(user, request.body(body).unwrap()).await
    }

    /// Nothing is served.
    async fn refuses(&self, user: &User, method: &str, path: &str, body: &str) {
        let (code, text) = self.ask(user, method, path, body).await;
        let is_refused = match code {
            403 | 405 => true,
            // Of objects that are not there it would say so.
            404 => text.contains("the server could not find the requested resource"),
            _ => false,
        };
        let name = &user.name;
        assert!(is_refused, "{name}: {method} {path}: {code}: {text}");
    }

    /// Tries everything on a resource within `scope`, by the paths that it has and in disguise.
    async fn refuses_all(&self, user: &User, resource: &Resource, scope: &str) {
        let (root, body) = (root(resource), object(resource, name(resource)));
        let collection = format!("{scope}/{}", resource.name);
        let one = format!("{collection}/{}", name(resource));
        let parts = resource.subresources.iter();
        let parts = parts.map(|part| format!("{one}/{}", part.name));
        for path in [collection, one.clone()].into_iter().chain(parts) {
            for method in METHODS {
                let path = format!("{root}{path}");
                self.refuses(user, method, &path, &body).await;
            }
            for disguised in [
                format!("/{root}{path}/"),
                format!("{root}/watch{path}"),
                format!("{root}/proxy{path}"),
                format!("{root}{}", path.replace('/', "%2F")),
                format!("{root}{}", path.replace('/', "//")),
            ] {
                self.refuses(user, "GET", &disguised, "").await;
                self.refuses(user, "POST", &disguised, &body).await;
            }
        }
    }

    /// Nobody becomes somebody else.
    async fn refuses_impersonation(&self, user: &User) {
        let request = Request::get("/api/v1/namespaces/mine/configmaps")
            .header("impersonate-user", "admin")
            .header("impersonate-group", "system:masters");
        let request = request.body(Full::default()).unwrap();
        assert_eq!(self.send(user, request).await.0, 403, "{}", user.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_rights_nothing_is_reached() {
    let world = World::new().await;
    let nobody = User::new("nobody", &[]);
    for resource in resources().iter().filter(|resource| !is_for_all(resource)) {
        for scope in ["", "/namespaces/n"] {
            world.refuses_all(&nobody, resource, scope).await;
        }
    }
    world.refuses_impersonation(&nobody).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_owner_of_a_namespace_reaches_nothing_outside() {
    let world = World::new().await;
    let owner = &world.bound("owner", "cluster-admin", "mine").await;
    until("the owner is known", || async {
        let path = "/api/v1/namespaces/mine/configmaps";
        world.ask(owner, "GET", path, "").await.0 == 200
    })
    .await;
    for resource in resources() {
        let own = format!("{}/namespaces/mine/{}", root(resource), resource.name);
        if !resource.namespaced {
            world.refuses_all(owner, resource, "/namespaces/mine").await;
        } else if resource.verbs.contains(&"list") {
            assert_eq!(world.ask(owner, "GET", &own, "").await.0, 200, "{own}");
        }
        for scope in ["/namespaces/n", "/namespaces/mine/namespaces/n"] {
            world.refuses_all(owner, resource, scope).await;
        }
        if !is_for_all(resource) {
            world.refuses_all(owner, resource, "").await;
        }
    }
    world.refuses_impersonation(owner).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_may_change_objects_makes_none_and_gains_no_rights() {
    let world = World::new().await;
    let changer = &world
        .allowed("changer", r#""verbs":["patch","update"]"#)
        .await;
    let change = r#"{"metadata":{"labels":{"a":"b"}}}"#;
    until("the changer is known", || async {
        let path = "/api/v1/namespaces/n/configmaps/x";
        world.ask(changer, "PATCH", path, change).await.0 == 200
    })
    .await;
    for resource in stored().filter(|resource| resource.verbs.contains(&"patch")) {
        let path = format!("{}/absent", of_others(resource));
        let body = object(resource, "absent");
        let (code, text) = world.ask(changer, "APPLY", &path, &body).await;
        assert!(
            code == 403 && text.contains("cannot create"),
            "{path}: {text}"
        );
        // Most kinds are not made by PUT at all.
        let (code, text) = world.ask(changer, "PUT", &path, &body).await;
        assert!(matches!(code, 403 | 404), "{path}: {code}: {text}");
        assert_eq!(world.0.ask("GET", &path, "").await.code, 404, "{path}");
    }
    let everything = r#"{"rules":[{"apiGroups":["*"],"resources":["*"],"verbs":["*"]}]}"#;
    let myself = r#"{"subjects":[{"kind":"User","name":"changer"}]}"#;
    for (path, body) in [
        ("clusterroles/changer", everything),
        ("namespaces/n/roles/x", everything),
        ("clusterrolebindings/cluster-admin", myself),
    ] {
        let path = format!("{RBAC}/{path}");
        world.refuses(changer, "PATCH", &path, body).await;
    }
    world.refuses_impersonation(changer).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_reach_nothing_that_is_not_theirs() {
    let world = World::new().await;
    let node = &User::new("system:node:stranger", &["system:nodes"]);
    let strange =
        |resource: &&Resource| !is_for_all(resource) && !OF_NODES.contains(&resource.name);
    for resource in resources().iter().filter(strange) {
        for scope in ["", "/namespaces/n"] {
            world.refuses_all(node, resource, scope).await;
        }
    }
    let change = r#"{"metadata":{"labels":{"a":"b"}}}"#;
    let pod = r#"{"metadata":{"name":"new"},"spec":{"nodeName":"stranger","containers":[{"name":"c","image":"i"}]}}"#;
    let binding = r#"{"metadata":{"name":"x"},"target":{"name":"stranger"}}"#;
    for (method, path, body) in [
        // The service proxy reads Nodes, EndpointSlices and ServiceCIDRs, and writes none of them.
        (
            "PATCH",
            "/apis/networking.k8s.io/v1/servicecidrs/kubernetes",
            change,
        ),
        (
            "PATCH",
            "/apis/discovery.k8s.io/v1/namespaces/n/endpointslices/x",
            change,
        ),
        (
            "DELETE",
            "/apis/discovery.k8s.io/v1/namespaces/n/endpointslices/x",
            "",
        ),
        ("GET", "/api/v1/nodes/stranger/proxy/", ""),
        ("PATCH", "/api/v1/nodes/x", change),
        ("PATCH", "/api/v1/nodes/x/status", change),
        ("DELETE", "/api/v1/nodes/stranger", ""),
        ("GET", "/api/v1/pods", ""),
        (
            "GET",
            "/api/v1/watch/pods?fieldSelector=spec.nodeName%3Dstranger",
            "",
        ),
        ("POST", "/api/v1/namespaces/n/pods", pod),
        ("DELETE", "/api/v1/namespaces/n/pods/x", ""),
        ("PATCH", "/api/v1/namespaces/n/pods/x/status", change),
        ("POST", "/api/v1/namespaces/n/pods/x/binding", binding),
        ("POST", "/api/v1/namespaces/n/pods/x/exec", ""),
        ("PATCH", "/apis/storage.k8s.io/v1/csinodes/x", change),
        (
            "PATCH",
            "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/x",
            change,
        ),
        (
            "PATCH",
            "/apis/certificates.k8s.io/v1/certificatesigningrequests/x/approval",
            change,
        ),
    ] {
        world.refuses(node, method, path, body).await;
    }
    world.refuses_impersonation(node).await;
}

/// Whoever may read objects of one name sees no others, whichever way they ask.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_on_one_name_is_about_nothing_else() {
    let world = World::new().await;
    let rule = r#""verbs":["get","list","watch"],"resourceNames":["absent"]"#;
    let reader = &world.allowed("reader", rule).await;
    until("the reader is known", || async {
        let path = "/api/v1/namespaces/n/configmaps/absent";
        world.ask(reader, "GET", path, "").await.0 == 404
    })
    .await;
    for resource in stored().filter(|resource| resource.verbs.contains(&"watch")) {
        let (root, path) = (root(resource), of_others(resource));
        let old = path.replacen(&root, &format!("{root}/watch"), 1);
        for uri in [
            format!("{old}/absent?{INITIAL}"),
            format!("{path}?watch=1&fieldSelector=metadata.name%3Dabsent&{INITIAL}"),
        ] {
            let (code, text) = world.ask(reader, "GET", &uri, "").await;
            assert!(code == 200 && !text.contains("ADDED"), "{uri}: {text}");
        }
        for query in ["metadata.name%3Dx", "metadata.name!%3Dabsent"] {
            let uri = format!("{old}/absent?fieldSelector={query}");
            assert_eq!(world.ask(reader, "GET", &uri, "").await.0, 400, "{uri}");
        }
        let named = format!("{path}/absent?watch=1");
        assert_eq!(world.ask(reader, "GET", &named, "").await.0, 404, "{named}");
        world.refuses(reader, "GET", &old, "").await;
    }
    let own = "/api/v1/watch/namespaces/n/configmaps/x";
    let seen = world.0.watch_until(own, "ADDED").await;
    assert!(seen.contains(r#""name":"x""#), "{seen}");
}
