//! The table, and how it is brought into a cluster.

use std::collections::BTreeMap;

use api::codec::yaml;
use apiserver::testing::{Server, until};
use apiserver_protocol::user::{NODES, User};
use apiserver_storage::fake::Fake;

use super::*;

fn one(resource: &str, name: &str) -> Wanted {
    let found = wanted(Minor::NEWEST)
        .into_iter()
        .find(|one| one.resource == resource && one.name == name);
    found.unwrap_or_else(|| panic!("{resource} {name}"))
}

#[test]
fn the_table_reads_as_objects() {
    let count = |resource: &str| {
        parse(&[TABLE], Minor::V1_36)
            .iter()
            .filter(|one| one.resource == resource)
            .count()
    };
    assert_eq!(
        [
            "clusterroles",
            "clusterrolebindings",
            "roles",
            "rolebindings"
        ]
        .map(count),
        [69, 50, 7, 7]
    );
    assert_eq!(
        one("clusterroles", "view").doc.to_string(),
        r#"{"kind":"ClusterRole","apiVersion":"rbac.authorization.k8s.io/v1","metadata":{"name":"view","labels":{"kubernetes.io/bootstrapping":"rbac-defaults","rbac.authorization.k8s.io/aggregate-to-edit":"true"},"annotations":{"rbac.authorization.kubernetes.io/autoupdate":"true"}},"aggregationRule":{"clusterRoleSelectors":[{"matchLabels":{"rbac.authorization.k8s.io/aggregate-to-view":"true"}}]},"rules":null}"#
    );
    assert_eq!(
        one("clusterrolebindings", "system:controller:job-controller")
            .doc
            .root()
            .get("subjects")
            .map(|s| s.to_string()),
        Some(
            r#"[{"kind":"ServiceAccount","name":"job-controller","namespace":"kube-system"}]"#
                .to_string()
        )
    );
    assert!(node_rules(Minor::NEWEST).len() > 20);
}

/// Upstream's fixtures are in the folder named by `RBAC_FIXTURES`.
#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "a fixture outside of the repository"
)]
fn the_table_is_upstreams_needs_rbac_fixtures() {
    let folder = std::env::var("RBAC_FIXTURES").expect("RBAC_FIXTURES is set");
    let mut all = BTreeMap::new();
    for file in [
        "cluster-roles",
        "controller-roles",
        "cluster-role-bindings",
        "controller-role-bindings",
        "namespace-roles",
        "namespace-role-bindings",
    ] {
        let text = std::fs::read_to_string(format!("{folder}/{file}.yaml")).unwrap();
        let (list, _) = yaml::parse(text.as_bytes()).unwrap();
        for item in list.root().get("items").unwrap().children() {
            let key = |at: &str| item.text(&["metadata", at]).to_string();
            let key = (
                item.text(&["kind"]).to_string(),
                key("namespace"),
                key("name"),
            );
            // A fork adds these.
            if !key.2.contains("openshift") && !key.2.contains("service-ca") {
                all.insert(key, item.to_string());
            }
        }
    }
    let mut differences = Vec::new();
    for wanted in parse(&[TABLE], Minor::V1_36) {
        let kind = wanted.doc.root().text(&["kind"]).to_string();
        let fixture = all.remove(&(kind, wanted.namespace, wanted.name.clone()));
        let fixture = fixture.unwrap_or_else(|| panic!("{} is not upstream's", wanted.name));
        let pair = [fixture, wanted.doc.to_string()];
        let [mut theirs, ours] = pair.map(|text| comparable(&wanted.name, &text));
        // OpenShift's fork adds rules for a ConfigMap that only its own controller writes.
        if wanted.name == "system:controller:selinux-warning-controller"
            && let Some(serde_json::Value::Array(rules)) = theirs.get_mut("rules")
        {
            rules.retain(|rule| rule["resources"] != serde_json::json!(["configmaps"]));
        }
        if theirs != ours {
            differences.push(format!("upstream: {theirs}\nours:     {ours}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(all.is_empty(), "missing: {all:?}");
}

/// An object without the table's deliberate differences: our controllers may patch what they may update, and two
/// read from the API what upstream's read from an informer.
fn comparable(name: &str, json: &str) -> serde_json::Value {
    let mut object: serde_json::Value = serde_json::from_str(json).unwrap();
    let read = |verb: &str, resource: &str| serde_json::json!({"apiGroups": [""], "resources": [resource], "verbs": [verb]});
    let added = match name {
        "system:controller:legacy-service-account-token-cleaner" => Some(read("list", "pods")),
        "system:controller:resourcequota-controller" => Some(read("get", "resourcequotas")),
        _ => None,
    };
    let mut rules = object
        .get_mut("rules")
        .and_then(|rules| rules.as_array_mut());
    if let (Some(rules), Some(added)) = (&mut rules, added) {
        rules.retain(|rule| *rule != added);
    }
    for rule in rules.into_iter().flatten() {
        let verbs = rule["verbs"].as_array_mut().unwrap();
        if name.contains("controller") && verbs.contains(&"update".into()) {
            verbs.retain(|verb| verb != "patch");
        }
    }
    object
}

#[test]
fn an_empty_cluster_gets_all_and_then_nothing() {
    let fake = Fake::default();
    let steps = plan_all(&fake);
    assert_eq!(steps.len(), wanted(Minor::NEWEST).len());
    assert!(steps.iter().all(|step| step.operation == Operation::Create));
    for step in steps {
        fake.put(GROUP, step.resource, &step.doc);
    }
    assert!(plan_all(&fake).is_empty());
}

#[test]
fn what_was_added_stays_and_what_lacks_is_added() {
    let wanted = one("clusterroles", "system:kube-dns");
    let existing = Doc::literal(
        r#"{"metadata":{"name":"system:kube-dns","labels":{"mine":"x"}},"rules":[{"verbs":["list"],"apiGroups":[""],"resources":["*"]},{"verbs":["get"],"apiGroups":[""],"resources":["secrets"]}]}"#,
    );
    let step = plan(Some(&existing), &wanted).unwrap();
    assert_eq!(step.operation, Operation::Update);
    assert_eq!(
        step.doc.to_string(),
        r#"{"metadata":{"name":"system:kube-dns","labels":{"mine":"x","kubernetes.io/bootstrapping":"rbac-defaults"},"annotations":{"rbac.authorization.kubernetes.io/autoupdate":"true"}},"rules":[{"verbs":["list"],"apiGroups":[""],"resources":["*"]},{"verbs":["get"],"apiGroups":[""],"resources":["secrets"]},{"verbs":["watch"],"apiGroups":[""],"resources":["endpoints"]},{"verbs":["watch"],"apiGroups":[""],"resources":["services"]}]}"#
    );
    assert!(plan(Some(&step.doc), &wanted).is_none());

    let mut kept = existing.clone();
    kept.set_path(&["metadata", "annotations", AUTO_UPDATE], "false");
    assert!(plan(Some(&kept), &wanted).is_none());
}

#[test]
fn bindings_get_subjects_and_the_right_role() {
    let wanted = one("clusterrolebindings", "system:discovery");
    let mut existing = wanted.doc.clone();
    let top = existing.top();
    existing.remove(top, "subjects");
    let step = plan(Some(&existing), &wanted).unwrap();
    assert_eq!(
        (step.operation, &step.doc),
        (Operation::Update, &wanted.doc)
    );
    existing.set_path(&["roleRef", "name"], "cluster-admin");
    let step = plan(Some(&existing), &wanted).unwrap();
    assert_eq!(
        (step.operation, &step.doc),
        (Operation::Recreate, &wanted.doc)
    );
}

#[test]
fn aggregated_roles_keep_what_they_gathered() {
    let wanted = one("clusterroles", "admin");
    let mut existing = wanted.doc.clone();
    existing.set_path(&["rules"], New::List);
    let list = existing.find_path(&["rules"]).unwrap();
    node_rules(Minor::NEWEST)[0].write(&mut existing, list);
    assert!(plan(Some(&existing), &wanted).is_none());
    let top = existing.top();
    existing.remove(top, "aggregationRule");
    let step = plan(Some(&existing), &wanted).unwrap();
    assert!(step.doc.find_path(&["aggregationRule"]).is_some());
}

async fn node_may(server: &Server, verb: &str, group: &str, resource: &str) -> bool {
    let node = User::new("system:node:n", &[NODES]);
    let attributes =
        apiserver_access::authorization::Attributes::resource(&node, verb, group, resource);
    server
        .api
        .authorizer
        .authorize(&attributes)
        .await
        .is_allowed()
}

#[tokio::test]
async fn nodes_of_an_upgraded_cluster_may_do_what_the_agent_needs_but_not_list_all_pods() {
    let old = Server::start().await;
    let binding = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/trireme:node-proxier";
    old.ask("DELETE", binding, "").await.ok();
    until("nodes have upstream's permissions only", || async {
        !node_may(&old, "list", "", "nodes").await
    })
    .await;

    let upgraded = old.another("upgraded").await;
    for (verbs, group, resource) in [
        ("list watch", "", "nodes"),
        ("list watch", "", "services"),
        ("list watch", "discovery.k8s.io", "endpointslices"),
        ("list watch", "networking.k8s.io", "servicecidrs"),
        ("get list watch", "node.k8s.io", "runtimeclasses"),
        (
            "create get watch",
            "certificates.k8s.io",
            "certificatesigningrequests",
        ),
        ("create", "authentication.k8s.io", "tokenreviews"),
        ("create", "authorization.k8s.io", "subjectaccessreviews"),
        ("create patch", "", "events"),
        ("create delete", "", "pods"),
    ] {
        for verb in verbs.split(' ') {
            until(resource, || node_may(&upgraded, verb, group, resource)).await;
        }
    }
    for resource in ["pods", "secrets", "persistentvolumes"] {
        assert!(
            !node_may(&upgraded, "list", "", resource).await,
            "{resource}"
        );
    }
}
