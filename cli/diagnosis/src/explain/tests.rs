//! States that a test cluster does not reach cheaply. `tests/end_to_end` has the others.

mod drivers;
mod kinds;

use std::collections::HashMap;
use std::sync::Arc;

use client::discovery::Resource;
use serde_json::{Value, json};

use super::facts::{Facts, Object};
use super::report::State;

fn object(group: &str, kind: &str, name: &str, mut value: Value) -> Object {
    value["metadata"]["name"] = name.into();
    value["metadata"]["uid"] = name.into();
    let resource = Resource {
        group: group.into(),
        kind: kind.into(),
        ..Resource::default()
    };
    Object {
        resource: Arc::new(resource),
        value,
    }
}

fn facts(subject: Object, related: Vec<Object>) -> Facts {
    Facts {
        now: "2026-01-01T01:00:00Z".parse().unwrap(),
        subject,
        related,
        complete: [
            "Pod",
            "Job",
            "StorageClass",
            "PersistentVolume",
            "EndpointSlice",
        ]
        .map(String::from)
        .into(),
        nodes: HashMap::new(),
        referenced: HashMap::new(),
        attachments: None,
        warnings: HashMap::new(),
        stale: Vec::new(),
        unreadable: Vec::new(),
    }
}

#[test]
fn a_terminating_pod_waits_for_its_grace_period_and_its_node() {
    let explain = |end: &str, node: Option<Option<Object>>| {
        let metadata = json!({"deletionTimestamp": end, "deletionGracePeriodSeconds": 30});
        let mut facts = facts(
            object(
                "",
                "Pod",
                "p",
                json!({"metadata": metadata, "spec": {"nodeName": "n"}}),
            ),
            Vec::new(),
        );
        facts.nodes.extend(node.map(|node| ("n".to_string(), node)));
        super::report(&facts).text()
    };
    let (future, past) = ("2026-01-01T01:00:10Z", "2026-01-01T00:55:30Z");
    let silent = object(
        "",
        "Node",
        "n",
        json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}),
    );
    for (text, expected) in [
        (
            explain(future, None),
            "Terminating for 20s\n\n- pod/p: is shutting down",
        ),
        (
            explain(past, None),
            "for 5m\n\n- pod/p: its grace period is over",
        ),
        (explain(past, Some(None)), "its node n does not exist"),
        (
            explain(past, Some(Some(silent))),
            "its node n is not ready (Ready=Unknown)",
        ),
    ] {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn cycles_of_owners_end_and_users_text_stays_text() {
    let owned = |name: &str, owner: &str| {
        let metadata = json!({
            "deletionTimestamp": "2026-01-01T00:00:00Z",
            "finalizers": ["foregroundDeletion", "x/$(y)'\u{1b}[2J"],
            "ownerReferences": [{"uid": owner, "blockOwnerDeletion": true}],
        });
        object("a.b", "Thing", name, json!({"metadata": metadata}))
    };
    let report = super::report(&facts(
        owned("a;", "b"),
        vec![owned("a;", "b"), owned("b", "a;")],
    ));
    assert_eq!(report.findings.len(), 4);
    let text = report.text();
    assert!(
        text.contains("kubectl patch 'thing.a.b/a;' --type=json -p '[")
            && text.contains(r"$(y)'\''\u001b"),
        "{text}"
    );
    assert!(!text.contains('\u{1b}'), "{text:?}");
}

#[test]
fn crashing_pods_are_grouped_and_failed_requests_are_shown() {
    let pod = |name: &str| {
        let container = json!({
            "name": "app",
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}},
        });
        let metadata = json!({"ownerReferences": [{"uid": "d"}]});
        object(
            "",
            "Pod",
            name,
            json!({"metadata": metadata, "spec": {"nodeName": "n"}, "status": {"containerStatuses": [container]}}),
        )
    };
    let set = object(
        "apps",
        "DaemonSet",
        "d",
        json!({"status": {"desiredNumberScheduled": 2}}),
    );
    let mut facts = facts(set, vec![pod("a"), pod("b")]);
    facts.unreadable.push("cannot list events".into());
    let report = super::report(&facts);
    assert_eq!(report.state, State::Stuck);
    let text = report.text();
    let expected = "- pod/a and 1 more: container app is in CrashLoopBackOff: it last exited with code 137 (OOMKilled)\n  \
                    kubectl logs pod/a -c app --previous\n\nThis may be incomplete: cannot list events";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn a_failed_mount_outranks_an_old_exit() {
    let lost = json!({"name": "db", "state": {"terminated": {"exitCode": 137}}});
    let pod = json!({"spec": {"nodeName": "n"}, "status": {"phase": "Running", "containerStatuses": [lost]}});
    let mut facts = facts(object("", "Pod", "p", pod), Vec::new());
    facts
        .warnings
        .insert("p".into(), "FailedMount: no such directory".into());
    let reason = &super::pods::report(&facts).findings[0].reason;
    assert!(reason.contains("FailedMount"), "{reason}");
}
