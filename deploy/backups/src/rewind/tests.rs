//! The planner's decisions. `tests/end_to_end/drills/confirmation.rs` follows them through a cluster.

use client::restore::{HOLD_LABEL, SCHEDULING_GATE};
use serde_json::{Value, json};

use super::{Change, Kind, Planner, Present};

mod newer_pods;

type Objects<'a> = &'a [(&'a str, Value)];

/// The restored objects, null for one that is left out, and the plan.
fn plan(then: Objects, now: Option<Objects>) -> (Vec<Value>, String) {
    let present = now.map(|objects| {
        let mut present = Present::default();
        for (key, object) in objects {
            present.add(
                &format!("/registry/{key}"),
                Some(object).filter(|one| !one.is_null()),
            );
        }
        present
    });
    let mut planner = Planner::new(present);
    let restored = then.iter().map(|(key, object)| {
        match planner.visit(&format!("/registry/{key}"), Some(object)) {
            Change::None => object.clone(),
            Change::Edit(edited) => edited,
            Change::Omit => Value::Null,
        }
    });
    (restored.collect(), planner.describe())
}

fn label(object: &Value) -> Option<&str> {
    object["metadata"]["labels"][HOLD_LABEL].as_str()
}

fn job(status: Value) -> (&'static str, Value) {
    (
        "jobs/a/j",
        json!({"metadata": {"uid": "j", "namespace": "a"}, "spec": {"template": {"spec": {"restartPolicy": "Never"}}}, "status": status}),
    )
}

fn pod(key: &'static str, phase: &str, finalizers: &[&str]) -> (&'static str, Value) {
    let metadata = json!({"uid": key, "ownerReferences": [{"uid": "j"}], "finalizers": finalizers});
    (
        key,
        json!({"metadata": metadata, "spec": {"restartPolicy": "Never"}, "status": {"phase": phase}}),
    )
}

fn volume(policy: &str, claim: &str) -> (&'static str, Value) {
    let spec = json!({"persistentVolumeReclaimPolicy": policy, "claimRef": {"uid": claim, "namespace": "a", "name": "c"}});
    (
        "persistentvolumes/v",
        json!({"metadata": {"uid": "v"}, "spec": spec}),
    )
}

fn terminating_namespace() -> (&'static str, Value) {
    (
        "namespaces/a",
        json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}}),
    )
}

#[test]
fn the_prefixes_are_in_the_order_of_the_keys() {
    assert!(Kind::PREFIXES.is_sorted_by_key(|(prefix, _)| prefix));
}

#[test]
fn a_node_keeps_its_present_owner() {
    const OWNER: &str = "trireme.io/node-owner";
    let node = |uid: &str, owner: &str| {
        let metadata = json!({"uid": uid, "annotations": {OWNER: owner}});
        [("minions/n", json!({ "metadata": metadata }))]
    };
    let owner = |now: Option<Objects>| {
        let (restored, _) = plan(&node("old", "former 1"), now);
        restored[0]["metadata"]["annotations"][OWNER].clone()
    };
    assert_eq!(owner(Some(&node("new", "present 2"))), "present 2");
    assert_eq!(owner(None), "former 1");
}

#[test]
fn a_job_keeps_its_progress_and_counts_no_pod_twice() {
    let running = |key| pod(key, "Running", &["tracking"]);
    let then = [
        job(json!({})),
        running("pods/a/0"),
        running("pods/a/1"),
        running("pods/a/2"),
    ];
    let now = [
        job(json!({"succeeded": 2, "completedIndexes": "0,1"})),
        pod("pods/a/1", "Succeeded", &[]),
        running("pods/a/2"),
    ];
    let (restored, _) = plan(&then, Some(&now));
    assert_eq!(restored[0]["status"], now[0].1["status"]);
    assert_eq!(restored[1..3], [Value::Null, now[1].1.clone()]);
    assert_eq!(
        [label(&restored[0]), label(&restored[3])],
        [Some("true"); 2]
    );
    // The way back from that restore.
    assert_eq!(plan(&now, Some(&then)).0[0]["status"], now[0].1["status"]);
}

#[test]
fn a_job_stays_finished_unless_the_deletion_of_its_namespace_ended_it() {
    let failed = job(json!({"conditions": [{"type": "Failed", "status": "True"}]}));
    let then = [job(json!({}))];
    let now = [failed, terminating_namespace()];
    assert_eq!(plan(&then, Some(&now[..1])).0[0], now[0].1);
    let (restored, _) = plan(&then, Some(&now));
    assert_eq!(
        (label(&restored[0]), &restored[0]["status"]),
        (Some("true"), &json!({}))
    );
}

#[test]
fn no_volume_is_erased_on_rewound_state() {
    let claim = (
        "persistentvolumeclaims/a/c",
        json!({"metadata": {"uid": "c", "namespace": "a"}}),
    );
    let all = [terminating_namespace(), claim, volume("Delete", "c")];
    for (then, now, policy, held, words) in [
        (&all[..], None, "Retain", Some("Delete"), "not erased"),
        (&all[2..], None, "Retain", Some("Delete"), "not erased"),
        (&all[1..], None, "Delete", None, "is unknown"),
        (
            &all[1..],
            Some(vec![]),
            "Delete",
            None,
            "WITHOUT THEIR DATA",
        ),
        (
            &all[..],
            Some(vec![volume("Retain", "c")]),
            "Retain",
            None,
            "became Retain",
        ),
        (
            &all[..],
            Some(vec![volume("Delete", "other")]),
            "Retain",
            None,
            "another claim",
        ),
    ] {
        let (restored, text) = plan(then, now.as_deref());
        let restored = restored.last().unwrap();
        assert_eq!(
            restored["spec"]["persistentVolumeReclaimPolicy"], policy,
            "{text}"
        );
        assert_eq!(label(restored), held, "{text}");
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn an_unreadable_node_has_not_left() {
    let then = ["minions/left", "minions/unreadable"].map(|key| {
        (
            key,
            json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
        )
    });
    let (nodes, text) = plan(&then, Some(&[("minions/unreadable", Value::Null)]));
    assert_eq!(
        [0, 1].map(|at| &nodes[at]["status"]["conditions"][0]["status"]),
        ["Unknown", "True"]
    );
    assert!(text.contains("as NotReady:\n    left\nUntil"), "{text}");
}

#[test]
fn a_second_restore_does_not_trust_what_the_first_revived() {
    const KEY: &str = "/registry/minions/n";
    let then = json!({"metadata": {"uid": "n"}});
    let silent = json!({"metadata": {"uid": "n", "labels": {HOLD_LABEL: "true"}}});
    for (now, has_diverged, has_left) in [
        (&silent, false, true),
        (&then, false, false),
        (&silent, true, false),
    ] {
        let mut present = Present::default();
        present.has_diverged = has_diverged;
        present.add(KEY, Some(now));
        present.forget(KEY);
        let mut planner = Planner::new(Some(present));
        planner.visit(KEY, Some(&then));
        assert_eq!(planner.revived() == [KEY], has_left, "{now} {has_diverged}");
    }
}

#[test]
fn the_volume_of_a_claim_with_an_owner_is_held() {
    let claim = (
        "persistentvolumeclaims/a/c",
        json!({"metadata": {"uid": "c", "ownerReferences": [{"uid": "j"}]}}),
    );
    assert_eq!(
        label(&plan(&[claim, volume("Delete", "c")], None).0[1]),
        Some("Delete")
    );
}

#[test]
fn a_plan_is_outdated_once_a_job_makes_progress() {
    const KEY: &str = "/registry/jobs/a/j";
    let present = |succeeded: u32| {
        let mut present = Present::default();
        present.add(KEY, Some(&job(json!({"succeeded": succeeded})).1));
        present
    };
    let mut planner = Planner::new(Some(present(1)));
    planner.visit(KEY, Some(&job(json!({})).1));
    assert!(planner.outdated_jobs(&present(1)).is_empty());
    assert_eq!(planner.outdated_jobs(&present(2)), ["a/j"]);
}

/// A Job with this status, and its pods with their phases and finalizers.
fn running_job(status: Value, pods: &[(&'static str, &str, &[&str])]) -> Present {
    let mut present = Present::default();
    present.add("/registry/jobs/a/j", Some(&job(status).1));
    for (key, phase, finalizers) in pods {
        let mut pod = pod(key, phase, finalizers).1;
        pod["metadata"]["ownerReferences"] =
            json!([{"kind": "Job", "uid": "j", "controller": true}]);
        pod["metadata"]["namespace"] = "a".into();
        present.add(&format!("/registry/{key}"), Some(&pod));
    }
    present
}

const TRACKED: &[&str] = &["batch.kubernetes.io/job-tracking"];

#[test]
fn a_job_keeps_the_newer_pods_that_it_has_yet_to_count() {
    let pods = [
        ("pods/a/counted", "Succeeded", &[][..]),
        ("pods/a/ended", "Succeeded", TRACKED),
        ("pods/a/running", "Running", TRACKED),
    ];
    let kept = json!([["pods/a/ended", null], ["pods/a/running", "true"]]);
    // The second is the way back from a restore.
    for (succeeded, expected) in [(0, kept), (2, json!([]))] {
        let mut planner = Planner::new(Some(running_job(json!({"succeeded": 1}), &pods)));
        planner.visit(
            "/registry/jobs/a/j",
            Some(&job(json!({"succeeded": succeeded})).1),
        );
        let added = std::iter::from_fn(|| planner.next_added(&[u8::MAX]));
        let added = added.map(|(_, _, pod)| json!([pod["metadata"]["uid"], label(&pod)]));
        assert_eq!(Value::from_iter(added), expected);
    }
}

#[test]
fn a_job_keeps_a_pod_that_it_has_only_noted() {
    let now = [job(
        json!({"uncountedTerminatedPods": {"succeeded": ["gone"]}}),
    )];
    let (restored, _) = plan(&[job(json!({}))], Some(&now));
    assert_eq!(restored[0]["status"], now[0].1["status"]);
}

#[test]
fn a_plan_is_outdated_once_a_job_starts_a_pod() {
    let pods = ["pods/a/0", "pods/a/1"].map(|key| (key, "Running", TRACKED));
    let present = |count: usize| running_job(json!({}), &pods[..count]);
    let mut planner = Planner::new(Some(present(1)));
    planner.visit("/registry/jobs/a/j", Some(&job(json!({})).1));
    assert!(planner.outdated_jobs(&present(1)).is_empty());
    assert_eq!(planner.outdated_jobs(&present(2)), ["a/j"]);
}

#[test]
fn a_completed_job_stays_finished_while_its_namespace_is_deleted() {
    let complete = job(json!({"conditions": [{"type": "Complete", "status": "True"}]}));
    let now = [complete, terminating_namespace()];
    assert_eq!(plan(&[job(json!({}))], Some(&now)).0[0], now[0].1);
}

#[test]
fn a_deleted_volume_returns_with_its_data_only_if_its_node_lists_it() {
    let mut local = volume("Delete", "c");
    local.1["spec"]["hostPath"] = json!({"type": "DirectoryOrCreate"});
    local.1["metadata"]["name"] = "v".into();
    local.1["metadata"]["annotations"] = json!({
        "pv.kubernetes.io/provisioned-by": "trireme.io/local-path", "trireme.io/local-path-node": "n",
    });
    let listed = |claim: &str| json!({"v": {"claim": claim, "deleted": ""}});
    for (policy, volumes, said) in [
        ("Delete", listed("a/c"), "their nodes keep"),
        ("Delete", listed("b/c"), "another claim"),
        ("Delete", json!({}), "WITHOUT THEIR DATA"),
        ("Retain", listed("a/c"), "their nodes keep"),
        ("Retain", json!({}), "do not report their data"),
    ] {
        local.1["spec"]["persistentVolumeReclaimPolicy"] = policy.into();
        let list = json!({"volumes": volumes, "unlisted": 0}).to_string();
        let node = json!({"metadata": {"annotations": {"trireme.io/kept-volumes": list}}});
        let mut present = Present::default();
        present.add("/registry/minions/n", Some(&node));
        let mut planner = Planner::new(Some(present));
        planner.visit("/registry/persistentvolumes/v", Some(&local.1));
        // A repeated restore takes the revived ones for deleted.
        assert_eq!(planner.revived().is_empty(), said == "their nodes keep");
        let (restored, text) = plan(std::slice::from_ref(&local), Some(&[("minions/n", node)]));
        assert!(text.contains(said), "{text}");
        assert_eq!(restored[0]["spec"]["hostPath"]["type"], "Directory");
    }
}

#[test]
fn a_newer_local_path_volume_stays_and_is_retained_unless_it_was_deleted() {
    let key = |name: &str| format!("/registry/persistentvolumes/{name}");
    let local = |name: &str, phase: &str| {
        let mut local = volume("Delete", name).1;
        local["status"]["phase"] = phase.into();
        local["metadata"]["name"] = name.into();
        local["metadata"]["annotations"] = json!({
            "pv.kubernetes.io/provisioned-by": "trireme.io/local-path", "trireme.io/local-path-node": "n",
        });
        local
    };
    let mut present = Present::default();
    for name in ["both", "newer", "revived"] {
        present.add(&key(name), Some(&local(name, "Bound")));
    }
    present.add(&key("released"), Some(&local("released", "Released")));
    present.add(&key("csi"), Some(&volume("Delete", "csi").1));
    present.forget(&key("revived"));
    let mut planner = Planner::new(Some(present));
    assert_eq!(planner.next_added(key("both").as_bytes()), None);
    planner.visit(&key("both"), Some(&local("both", "Bound")));
    let added = std::iter::from_fn(|| planner.next_added(&[u8::MAX]));
    let policies = added.map(|(_, _, mut volume)| {
        let policy = volume["spec"]["persistentVolumeReclaimPolicy"].take();
        json!([volume["metadata"]["name"], policy])
    });
    assert_eq!(
        Value::from_iter(policies),
        json!([
            ["newer", "Retain"],
            ["released", "Delete"],
            ["revived", "Delete"]
        ])
    );
    let text = planner.describe();
    assert!(text.contains("on the disks:\n    csi\n  Newer"), "{text}");
    assert!(text.contains("Retain:\n    newer\nUntil"), "{text}");
}

#[test]
fn a_recycled_volume_has_lost_its_data() {
    let bound = [volume("Recycle", "c")];
    let mut free = bound.clone();
    free[0].1["spec"]["claimRef"] = Value::Null;
    for (then, now, is_lost) in [
        (&bound, &free, true),
        (&bound, &bound, false),
        (&free, &free, false),
    ] {
        let (_, text) = plan(then, Some(now));
        assert_eq!(text.contains("WITHOUT THEIR DATA"), is_lost, "{text}");
    }
}

fn exclusive_claim() -> (&'static str, Value) {
    (
        "persistentvolumeclaims/a/c",
        json!({"spec": {"accessModes": ["ReadWriteOncePod"]}}),
    )
}

fn writer(key: &'static str, uid: &str, node: &str) -> (&'static str, Value) {
    let metadata = json!({"uid": uid, "namespace": "a", "creationTimestamp": "then", "ownerReferences": [{"controller": true}]});
    (
        key,
        json!({"metadata": metadata, "spec": {"nodeName": node, "volumes": [{"persistentVolumeClaim": {"claimName": "c"}}]}}),
    )
}

#[test]
fn a_pod_that_has_moved_stops_before_it_returns() {
    let mut then = [exclusive_claim(), writer("pods/a/db", "old", "n1")];
    let restored =
        |then: Objects, key, node| plan(then, Some(&[writer(key, "new", node)])).0.remove(1);
    assert_eq!(restored(&then, "pods/a/db", "n1"), then[1].1);
    let successor = &restored(&then, "pods/a/db", "n2")["metadata"];
    assert_eq!(
        [&successor["uid"], &successor["deletionTimestamp"]],
        ["new", "then"]
    );
    assert_eq!(restored(&then, "pods/a/other", "n2"), Value::Null);
    then[1].1["metadata"]["ownerReferences"] = Value::Null;
    assert_eq!(
        label(&restored(&then, "pods/a/other", "n2")),
        Some("exclusive")
    );
}

#[test]
fn a_newer_user_of_an_exclusive_claim_is_added_in_the_order_of_the_keys() {
    let mut present = Present::default();
    present.add("/registry/pods/a/m", Some(&writer("", "new", "n2").1));
    let mut planner = Planner::new(Some(present));
    planner.visit("/registry/namespaces/a", Some(&json!({})));
    planner.visit(
        "/registry/persistentvolumeclaims/a/c",
        Some(&exclusive_claim().1),
    );
    let added = ["a", "z", "z"].map(|end| {
        planner
            .next_added(format!("/registry/pods/a/{end}").as_bytes())
            .is_some()
    });
    assert_eq!(added, [false, true, false]);
}

#[test]
fn a_newer_pod_of_a_stateful_set_stays_until_its_node_has_stopped_it() {
    let mut present = Present::default();
    for (name, node) in [
        ("a/db-1", "known"),
        ("a/db-2", "newer"),
        ("b/db-0", "known"),
    ] {
        let mut pod = writer("", name, node).1;
        pod["metadata"]["namespace"] = name[..1].into();
        pod["metadata"]["ownerReferences"][0]["kind"] = "StatefulSet".into();
        present.add(&format!("/registry/pods/{name}"), Some(&pod));
    }
    let mut planner = Planner::new(Some(present));
    for key in ["/registry/minions/known", "/registry/namespaces/a"] {
        planner.visit(key, Some(&json!({})));
    }
    let added = std::iter::from_fn(|| planner.next_added(&[u8::MAX]));
    let added = added.map(|(_, _, pod)| json!([pod["metadata"]["uid"], label(&pod)]));
    assert_eq!(
        Value::from_iter(added),
        json!([["a/db-1", null], ["a/db-2", "stopping"]])
    );
    assert_eq!(planner.awaited_nodes(), Some(Vec::new()));
}

#[test]
fn without_a_comparison_exclusive_claims_and_stateful_sets_wait() {
    let mut one_off = writer("pods/a/once", "once", "n1");
    one_off.1["spec"]["restartPolicy"] = "Never".into();
    let shared = ("persistentvolumeclaims/a/shared", json!({}));
    let then = [
        exclusive_claim(),
        shared,
        one_off,
        ("statefulsets/a/db", json!({})),
    ];
    let labels = |now| json!(Vec::from_iter(plan(&then, now).0.iter().map(label)));
    assert_eq!(
        labels(None),
        json!(["exclusive", null, "exclusive", "awaits-nodes"])
    );
    assert_eq!(labels(Some(&then)), json!([null, null, "true", null]));
}

#[test]
fn without_a_comparison_the_user_of_a_shared_disk_waits() {
    let mut then = [
        exclusive_claim(),
        volume("Retain", "c"),
        writer("pods/a/db", "old", "n1"),
    ];
    assert_eq!(label(&plan(&then, None).0[2]), Some("exclusive"));
    then[1].1["spec"]["local"] = json!({});
    then[1].1["spec"]["nodeAffinity"] = json!({});
    assert_eq!(label(&plan(&then, None).0[2]), None);
}

#[test]
fn without_a_comparison_the_pod_of_a_stateful_set_waits_unless_a_volume_pins_it() {
    let mut then = [volume("Retain", "c"), writer("pods/a/db", "old", "n1")];
    assert_eq!(label(&plan(&then, None).0[1]), None);
    then[1].1["metadata"]["ownerReferences"][0]["kind"] = "StatefulSet".into();
    assert_eq!(label(&plan(&then, None).0[1]), Some("awaits-nodes"));
    assert_eq!(label(&plan(&then, Some(&then)).0[1]), None);
    let exclusive = [exclusive_claim(), then[1].clone()];
    assert_eq!(label(&plan(&exclusive, None).0[1]), Some("exclusive"));
    let mut held = then.clone();
    held[1].1["metadata"]["labels"][HOLD_LABEL] = "true".into();
    assert_eq!(label(&plan(&held, None).0[1]), Some("exclusive"));
    then[0].1["spec"]["local"] = json!({});
    then[0].1["spec"]["nodeAffinity"] = json!({});
    assert_eq!(label(&plan(&then, None).0[1]), None);
}

#[test]
fn a_node_keeps_its_present_cordon_and_taints() {
    let node = |uid, key: &str, is_cordoned: bool| {
        let spec =
            json!({"taints": [{"key": key, "effect": "NoExecute"}], "unschedulable": is_cordoned});
        [("minions/n", json!({"metadata": {"uid": uid}, "spec": spec}))]
    };
    for (uid, is_cordoned) in [("same", true), ("same", false), ("rejoined", true)] {
        let then = node("same", "node.kubernetes.io/out-of-service", !is_cordoned);
        let now = node(uid, "maintenance", is_cordoned);
        let (restored, text) = plan(&then, Some(&now));
        assert_eq!(restored[0]["spec"], now[0].1["spec"]);
        assert!(text.contains("keep the present ones:\n    n"), "{text}");
        assert!(plan(&now, None).1.contains("evict pods:\n    n"));
        assert_eq!(plan(&then, None).0[0]["spec"]["taints"], json!([]));
    }
    let silent = node("same", "node.kubernetes.io/unreachable", false);
    assert!(!plan(&silent, None).1.contains("evict pods"));
    let healthy = [("minions/n", json!({"metadata": {"uid": "same"}}))];
    assert_eq!(plan(&healthy, Some(&silent)).0[0]["spec"], Value::Null);
    let new = node(
        "same",
        "node.cloudprovider.kubernetes.io/uninitialized",
        false,
    );
    assert_eq!(plan(&new, Some(&healthy)).0[0]["spec"], new[0].1["spec"]);
}

#[test]
fn a_node_regains_neither_the_ingress_label_nor_its_pod() {
    const INGRESS: &str = "node-restriction.kubernetes.io/ingress";
    let node = |labels: Value| {
        let metadata = json!({"uid": "n", "labels": labels});
        ("minions/n", json!({ "metadata": metadata }))
    };
    let owners = json!([{"kind": "DaemonSet"}]);
    let traefik = json!({"metadata": {"ownerReferences": owners}, "spec": {"nodeName": "n"}});
    let then = [
        node(json!({INGRESS: "true", "rack": "1"})),
        ("pods/a/traefik", traefik),
    ];
    for (now, expected) in [
        (vec![node(json!({}))], Value::Null),
        (vec![node(json!({INGRESS: "false"}))], json!("false")),
        (vec![], Value::Null),
    ] {
        let (restored, text) = plan(&then, Some(&now));
        assert_eq!(restored[0]["metadata"]["labels"][INGRESS], expected);
        assert_eq!(restored[0]["metadata"]["labels"]["rack"], "1");
        assert_eq!(restored[1], Value::Null);
        assert!(text.contains("earlier ones back:\n    n"), "{text}");
    }
    for now in [None, Some(&then[..1])] {
        let (restored, _) = plan(&then, now);
        assert_eq!(restored[0]["metadata"]["labels"][INGRESS], "true");
        assert_eq!(restored[1], then[1].1);
    }

    let mut unconfirmed = Present::default();
    unconfirmed.has_diverged = true;
    let change = Planner::new(Some(unconfirmed)).visit("/registry/minions/n", Some(&then[0].1));
    assert!(matches!(change, Change::Edit(node) if node["metadata"]["labels"][INGRESS].is_null()));
}

#[test]
fn a_backup_of_an_unconfirmed_cluster_keeps_the_meaning_of_its_labels() {
    let mut then = [job(json!({})), volume("Retain", "c")];
    then[0].1["spec"]["suspend"] = true.into();
    then[0].1["metadata"]["labels"][HOLD_LABEL] = "suspended".into();
    then[1].1["metadata"]["labels"][HOLD_LABEL] = "Delete".into();
    assert_eq!(plan(&then, None).0, then.clone().map(|(_, object)| object));
    let kept = plan(&then, Some(&[volume("Retain", "c")])).0.remove(1);
    assert_eq!((label(&kept), &kept["spec"]), (None, &then[1].1["spec"]));

    let keys = ["/registry/minions/left", "/registry/minions/reported"];
    let mut planner = Planner::new(None);
    planner.visit(
        keys[0],
        Some(&json!({"metadata": {"labels": {HOLD_LABEL: "true"}}})),
    );
    planner.visit(keys[1], Some(&json!({})));
    planner.inherit(keys.map(String::from).into());
    assert_eq!(planner.revived(), keys[..1]);
}

#[test]
fn a_foreign_scheduling_gate_does_not_replace_the_hold() {
    for (gate, expected) in [
        (SCHEDULING_GATE, "suspended"),
        ("example.com/quota", "true"),
    ] {
        let mut copy = pod("pods/a/p", "Pending", &[]);
        copy.1["metadata"]["labels"][HOLD_LABEL] = "suspended".into();
        copy.1["spec"]["schedulingGates"] = json!([{"name": gate}]);
        assert_eq!(label(&plan(&[copy], None).0[0]), Some(expected));
    }
}

#[test]
fn a_pod_that_was_pending_keeps_its_later_node() {
    let now = [writer("pods/a/db", "same", "n2")];
    assert_eq!(
        plan(&[writer("pods/a/db", "same", "")], Some(&now)).0[0],
        now[0].1
    );
}

#[test]
fn an_earlier_restore_may_have_hidden_a_writer_and_has_killed_the_pods_of_jobs() {
    let mut present = Present::default();
    present.has_diverged = true;
    present.is_unconfirmed = true;
    let mut planner = Planner::new(Some(present));
    let mut visit =
        |(key, object): (&str, Value)| planner.visit(&format!("/registry/{key}"), Some(&object));
    visit(exclusive_claim());
    assert!(
        matches!(visit(writer("pods/a/db", "old", "n1")), Change::Edit(pod) if label(&pod).is_some())
    );
    let mut of_job = pod("pods/a/job", "Running", &[]);
    of_job.1["metadata"]["ownerReferences"][0]["kind"] = "Job".into();
    assert_eq!(visit(of_job), Change::Omit);
}

#[test]
fn a_pod_that_was_scheduled_since_stays_on_its_node() {
    let pod = |uid, spec| [("pods/a/p", json!({"metadata": {"uid": uid}, "spec": spec}))];
    let gated = json!({"schedulingGates": [{"name": "quota"}]});
    let bound = json!({"nodeName": "n1"});
    for (uid, expected) in [("same", &bound), ("other", &gated)] {
        let (restored, _) = plan(&pod("same", &gated), Some(&pod(uid, &bound)));
        assert_eq!(restored[0]["spec"], *expected);
    }
}
