//! The objects that the benchmark creates, each with the path of its collection.

use serde_json::{Value, json};

/// The namespace of the pods that are timed.
pub(crate) const TIMED: &str = "timed";
pub(crate) const TIMED_PODS: &str = "/api/v1/namespaces/timed/pods";
/// Has all permissions, but unlike `system:masters` is subject to Priority and Fairness.
pub(crate) const USERS: &str = "users";
/// Pods of a Deployment, and Deployments of a namespace, which then has upstream's limit of 3000 pods.
const REPLICAS: u32 = 250;
const DEPLOYMENTS: u32 = 12;

type Object = (String, Value);

/// The permissions of the users, and those that a Trireme node has beyond a kubelet's.
pub(crate) fn setup() -> Vec<Object> {
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let binding = |role: &str, group: &str| {
        let binding = json!({
            "metadata": {"name": format!("bench:{role}")},
            "roleRef": {"kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "Group", "name": group}],
        });
        (format!("{rbac}/clusterrolebindings"), binding)
    };
    let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["trireme-dns"], "verbs": ["list", "watch"]});
    vec![
        (
            format!("{rbac}/clusterroles"),
            json!({"metadata": {"name": "dns"}, "rules": [rule]}),
        ),
        binding("dns", "system:nodes"),
        binding("system:node-proxier", "system:nodes"),
        binding("cluster-admin", USERS),
        namespace(TIMED),
        service(TIMED, "churn"),
    ]
}

/// Namespaces, Services, and Deployments with `pods` replicas in total.
pub(crate) fn fill(pods: u32) -> [Vec<Object>; 3] {
    let mut namespaces = Vec::new();
    let mut services = Vec::new();
    let mut deployments = Vec::new();
    for at in 0..pods.div_ceil(REPLICAS) {
        let space = format!("ns-{}", at / DEPLOYMENTS);
        let name = format!("app-{at}");
        let replicas = REPLICAS.min(pods - at * REPLICAS);
        namespaces.extend(at.is_multiple_of(DEPLOYMENTS).then(|| namespace(&space)));
        services.push(service(&space, &name));
        deployments.push(deployment(&space, &name, replicas));
    }
    [namespaces, services, deployments]
}

pub(crate) fn deployment(namespace: &str, name: &str, replicas: u32) -> Object {
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template(name)});
    (
        format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
        json!({"metadata": {"name": name}, "spec": spec}),
    )
}

pub(crate) fn pod(name: &str, app: &str) -> Object {
    let mut pod = template(app);
    pod["metadata"]["name"] = name.into();
    (TIMED_PODS.into(), pod)
}

fn template(app: &str) -> Value {
    let container = json!({"name": "c", "image": "app:1", "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}}});
    json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [container]}})
}

fn namespace(name: &str) -> Object {
    (
        "/api/v1/namespaces".into(),
        json!({"metadata": {"name": name}}),
    )
}

fn service(namespace: &str, name: &str) -> Object {
    let service = json!({"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}});
    (format!("/api/v1/namespaces/{namespace}/services"), service)
}
