//! The rule's decisions. `tests/end_to_end/drills/revocations.rs` follows them through each kind of restore.

use serde_json::{Value, json};

use super::{ACCOUNT_NAME, ACCOUNT_UID, Access, ENFORCE, Later, TOKEN_TYPE, set};
use crate::rewind::Change;

type Object = (&'static str, Value);

const CREATED: i64 = 5;
const NAMESPACE: &str = "/registry/namespaces/a";

fn key(name: &str) -> String {
    format!("/registry/{name}")
}

/// A serving cluster with these objects, whose namespaces are those of the backup.
fn cluster(objects: &[Object]) -> Later {
    let mut later = Later::default();
    (later.revision, later.is_current) = (Some(100), true);
    later.lasting_namespaces = ["a", "kube-system"].map(String::from).into();
    for (name, object) in objects {
        later.add(&key(name), object);
    }
    later
}

/// The restored objects, null for one that is left out, and the plan.
fn restore(then: &[Object], later: Later, regrants: bool) -> (Vec<Value>, String) {
    let mut access = Access::new(later, regrants, [1; 16]);
    let mut restored = Vec::new();
    for (name, object) in then {
        restored.push(match access.visit(&key(name), CREATED, Some(object)) {
            Change::None => object.clone(),
            Change::Edit(edited) => edited,
            Change::Omit => Value::Null,
        });
    }
    (restored, access.describe().unwrap_or_default())
}

fn binding(role: &str, users: &[&str]) -> Object {
    let subjects = users
        .iter()
        .map(|name| json!({"kind": "User", "name": name}));
    let role = json!({"kind": "ClusterRole", "name": role});
    let object = json!({"metadata": {"namespace": "a"}, "roleRef": role, "subjects": Value::from_iter(subjects)});
    ("rolebindings/a/team", object)
}

fn role(verbs: &[&str], resources: &[&str]) -> Object {
    let rule = json!({"apiGroups": [""], "resources": resources, "verbs": verbs});
    ("clusterroles/r", json!({"rules": [rule]}))
}

fn account(uid: &str) -> Object {
    ("serviceaccounts/a/ci", json!({"metadata": {"uid": uid}}))
}

fn token(token: &str, account_uid: &str) -> Object {
    let annotations = json!({ACCOUNT_NAME: "ci", ACCOUNT_UID: account_uid});
    let metadata = json!({"uid": token, "namespace": "a", "annotations": annotations});
    let secret = json!({"type": TOKEN_TYPE, "metadata": metadata, "data": {"token": token}});
    ("secrets/a/token", secret)
}

fn join_token(uid: &str, secret: &str) -> Object {
    let object = json!({"metadata": {"uid": uid}, "data": {"token-secret": secret}});
    ("secrets/kube-system/bootstrap-token-abcdef", object)
}

#[test]
fn what_has_not_changed_is_restored_without_a_word() {
    let then = [
        binding("edit", &["jane"]),
        role(&["get"], &["pods"]),
        token("t", "u"),
        account("u"),
        join_token("j", "s"),
    ];
    let (restored, plan) = restore(&then, cluster(&then), false);
    assert_eq!(restored, then.map(|(_, object)| object));
    assert_eq!(plan, "");
}

#[test]
fn a_binding_keeps_only_the_subjects_of_both_states_unless_asked() {
    let then = [binding("edit", &["jane", "joe"])];
    for (now, expected) in [
        (
            vec![binding("edit", &["joe", "eve"])],
            binding("edit", &["joe"]).1,
        ),
        (vec![binding("admin", &["jane", "joe"])], Value::Null),
        (vec![], Value::Null),
    ] {
        let (restored, plan) = restore(&then, cluster(&now), false);
        assert_eq!(restored, [expected]);
        for words in ["--regrant", "a/team", "User \"jane\""] {
            assert!(plan.contains(words), "{plan}");
        }
        let (restored, plan) = restore(&then, cluster(&now), true);
        assert_eq!(restored[0], then[0].1);
        assert!(
            plan.contains("GRANTED AGAIN") && plan.contains("jane"),
            "{plan}"
        );
    }
}

#[test]
fn a_role_keeps_only_the_rules_of_both_states() {
    let pods = role(&["get"], &["pods"]);
    for (then, now) in [
        (role(&["get", "list"], &["pods", "secrets"]), pods.clone()),
        (role(&["*"], &["*"]), pods.clone()),
        (
            role(&["get"], &["pods", "secrets"]),
            role(&["*"], &["pods"]),
        ),
        (pods.clone(), role(&["*"], &["*"])),
    ] {
        let has_lost = then != pods;
        let (restored, plan) = restore(&[then], cluster(&[now]), false);
        assert_eq!(restored[0], pods.1);
        assert_eq!(plan.contains("clusterroles/r: {"), has_lost, "{plan}");
    }
}

#[test]
fn a_role_that_is_too_large_to_compare_regains_nothing() {
    let names = Vec::from_iter((0..2000).map(|number| number.to_string()));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let later = cluster(&[role(&names[1..], &names)]);
    let (restored, plan) = restore(&[role(&names, &names)], later, false);
    assert_eq!(restored[0]["rules"], json!([]));
    assert!(plan.contains("too large"), "{plan}");
}

#[test]
fn a_role_is_not_aggregated_again() {
    let selectors = json!({"clusterRoleSelectors": [{"matchLabels": {"part-of": "ops"}}]});
    let whole = ("clusterroles/ops", json!({"aggregationRule": selectors}));
    let part = |labels: Value| ("clusterroles/part", json!({"metadata": {"labels": labels}}));
    let then = [part(json!({"part-of": "ops", "version": "1"}))];
    let (restored, _) = restore(&then, cluster(&[whole, part(json!({}))]), false);
    assert_eq!(restored[0], part(json!({"version": "1"})).1);
}

#[test]
fn a_default_binding_returns_unless_it_was_opted_out_of() {
    const GROUP: &str = "rbac.authorization.k8s.io";
    let admins = json!({"apiGroup": GROUP, "kind": "Group", "name": "system:masters"});
    let jane = json!({"apiGroup": GROUP, "kind": "User", "name": "jane"});
    let binding = |subjects: Value, auto_update: &str| {
        let annotations = json!({"rbac.authorization.kubernetes.io/autoupdate": auto_update});
        let role = json!({"apiGroup": GROUP, "kind": "ClusterRole", "name": "cluster-admin"});
        let object = json!({"metadata": {"annotations": annotations}, "roleRef": role, "subjects": subjects});
        ("clusterrolebindings/cluster-admin", object)
    };
    let then = [binding(json!([admins, jane]), "true")];
    let (restored, _) = restore(&then, cluster(&[]), false);
    assert_eq!(restored[0], binding(json!([admins]), "true").1);
    let hardened = [binding(json!([jane]), "false")];
    assert_eq!(
        restore(&then, cluster(&hardened), false).0[0],
        hardened[0].1
    );
}

#[test]
fn a_namespace_keeps_its_stricter_pod_security_level_unless_asked() {
    let namespace = |level: Option<&str>| {
        let mut object = json!({"metadata": {"labels": {"team": "a"}}});
        set(&mut object, ENFORCE, &level.into());
        [("namespaces/a", object)]
    };
    for (loose, strict) in [(Some("privileged"), None), (None, Some("restricted"))] {
        let (loose, strict) = (namespace(loose), namespace(strict));
        let mut deleted = cluster(&[]);
        deleted.observe(NAMESPACE, 10, Some(&strict[0].1));
        deleted.observe(NAMESPACE, 11, None);
        for later in [cluster(&strict), deleted] {
            let (restored, plan) = restore(&loose, later, false);
            assert_eq!(restored[0], strict[0].1);
            assert!(plan.contains("namespaces/a: the Pod Security"), "{plan}");
        }
        assert_eq!(restore(&loose, cluster(&strict), true).0[0], loose[0].1);
        assert_eq!(restore(&strict, cluster(&loose), false).0[0], strict[0].1);
        let plan = Access::new(cluster(&loose), false, [0; 16]);
        assert!(plan.outdated(&cluster(&loose)).is_empty());
        assert_eq!(plan.outdated(&cluster(&strict)).len(), 1);
    }
}

#[test]
fn no_flag_revives_a_token() {
    let then = [token("old", "u"), account("u"), join_token("j", "s")];
    for now in [
        join_token("again", "s"),
        join_token("j", "changed"),
        account("u"),
    ] {
        let (restored, plan) = restore(&then, cluster(&[account("u"), now]), true);
        assert_eq!(restored, [Value::Null, account("u").1, Value::Null]);
        assert!(
            plan.contains("a/token") && plan.contains("abcdef"),
            "{plan}"
        );
    }
    let bundle = ("secrets/kube-system/trireme-certs-abcdef", json!({}));
    assert_eq!(restore(&[bundle], cluster(&[]), true).0, [Value::Null]);
}

#[test]
fn a_replaced_account_or_token_keeps_its_successors_identity() {
    let then = [token("old", "u"), account("u")];
    for uid in ["u", "successor"] {
        let now = [token("new", uid), account(uid)];
        let (restored, _) = restore(&then, cluster(&now), false);
        assert_eq!(restored, now.map(|(_, object)| object));
    }
}

#[test]
fn a_deleted_account_returns_with_a_new_uid_and_keeps_its_dependents() {
    let (restored, _) = restore(&[token("old", "u"), account("u")], cluster(&[]), false);
    let uid = &restored[1]["metadata"]["uid"];
    assert_eq!(uid.as_str().map(str::len), Some(36));
    assert_eq!(restored[0]["metadata"]["annotations"][ACCOUNT_UID], *uid);
    assert_eq!(restored[0]["data"], json!({}));

    let dependent = |uid: &Value| {
        let owner = json!({"apiVersion": "v1", "kind": "ServiceAccount", "name": "ci", "uid": uid});
        json!({"metadata": {"namespace": "a", "ownerReferences": [owner]}}).to_string()
    };
    let stored = dependent(&json!("u"));
    let relink = |salt| Access::new(cluster(&[]), false, salt).relink(stored.as_bytes(), CREATED);
    assert_eq!(relink([1; 16]), Some(dependent(uid)));
    assert_ne!(relink([2; 16]), Some(dependent(uid)));
}

#[test]
fn a_deleted_namespace_returns_without_what_was_revoked_before() {
    let then = [
        binding("edit", &["jane", "joe"]),
        token("t", "u"),
        account("u"),
    ];
    let without_namespace = || {
        let mut later = cluster(&[]);
        later.lasting_namespaces.clear();
        later
    };
    let (restored, plan) = restore(&then, without_namespace(), false);
    assert_eq!(restored, then.clone().map(|(_, object)| object));
    assert!(plan.contains("the deleted namespace a"), "{plan}");

    let (mut later, narrowed) = (without_namespace(), binding("edit", &["joe"]));
    later.observe(&key(narrowed.0), 10, Some(&narrowed.1));
    later.observe(&key(then[1].0), 11, None);
    let terminating = json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}});
    later.observe(NAMESPACE, 12, Some(&terminating));
    later.observe(&key(then[0].0), 13, None);
    later.observe(&key(then[2].0), 14, None);
    later.observe(NAMESPACE, 15, None);
    let (restored, plan) = restore(&then, later, false);
    assert_eq!(restored, [narrowed.1, Value::Null, account("u").1]);
    assert!(!plan.contains("unknown"), "{plan}");

    let mut later = without_namespace();
    later.observe(NAMESPACE, 12, Some(&terminating));
    later.observe(NAMESPACE, 13, None);
    later.observe(NAMESPACE, 14, Some(&json!({"metadata": {}})));
    let (_, plan) = restore(&then, later, false);
    assert!(plan.contains("the deleted namespace a"), "{plan}");
}

#[test]
fn going_back_returns_what_the_first_restore_removed_but_no_join_token() {
    let then = [binding("edit", &["jane"]), join_token("j", "s")];
    for (rewound_to, expected) in [(CREATED - 1, then[0].1.clone()), (CREATED, Value::Null)] {
        let mut later = cluster(&[]);
        later.rewound_to = Some(rewound_to);
        assert_eq!(restore(&then, later, false).0, [expected, Value::Null]);
    }
}

#[test]
fn the_archive_counts_where_no_later_state_does_and_the_rest_is_called_unknown() {
    let then = [binding("edit", &["jane"]), join_token("j", "s")];
    let (restored, plan) = restore(&then, Later::default(), false);
    assert_eq!(restored, then.clone().map(|(_, object)| object));
    assert!(
        plan.contains("unknown what was revoked after this state"),
        "{plan}"
    );

    let mut stopped = cluster(&then);
    stopped.is_current = false;
    for mut later in [Later::default(), stopped] {
        later.observe(&key(then[1].0), 101, None);
        let (restored, plan) = restore(&then, later, false);
        assert_eq!(restored, [then[0].1.clone(), Value::Null]);
        assert!(plan.contains("after revision 101"), "{plan}");
    }
}

#[test]
fn another_clusters_backup_brings_its_bindings_but_no_join_token() {
    let then = [binding("edit", &["jane"]), join_token("j", "s")];
    let (restored, plan) = restore(&then, Later::of_other_cluster(None), false);
    assert_eq!(restored, [then[0].1.clone(), Value::Null]);
    assert!(plan.contains("unknown what was revoked"), "{plan}");
}

#[test]
fn a_plan_is_outdated_by_a_revocation() {
    let then = [binding("edit", &["jane"])];
    let mut access = Access::new(cluster(&then), false, [0; 16]);
    access.visit(&key(then[0].0), CREATED, Some(&then[0].1));
    assert!(access.outdated(&cluster(&then)).is_empty());
    assert_eq!(access.outdated(&cluster(&[])), [then[0].0]);
}
