//! The state of each kind: Healthy needs evidence, and an unreadable list is not an empty one.

use serde_json::{Value, json};

use super::super::facts::Facts;
use super::super::report::State::{self, Healthy, Pending, Progressing, Stuck, Unhealthy, Unknown};
use super::super::{related, report};
use super::{facts, object};

#[track_caller]
pub(super) fn check(facts: &Facts, state: State, part: &str) {
    let report = report(facts);
    let text = report.text();
    assert!(
        report.state == state && text.contains(part),
        "{:?}: {text}",
        report.state
    );
}

fn alone(group: &str, kind: &str, value: Value) -> Facts {
    facts(object(group, kind, "a", value), Vec::new())
}

/// An object with conditions, given as `TYPE=STATUS[=REASON] ...`.
fn with(conditions: &str) -> Value {
    let conditions = conditions.split_whitespace().map(|one| {
        let parts = Vec::from_iter(one.split('='));
        json!({"type": parts[0], "status": parts[1], "reason": parts.get(2)})
    });
    json!({"status": {"conditions": Vec::from_iter(conditions)}})
}

#[test]
fn a_missing_or_malformed_status_is_never_healthy() {
    for (group, kind) in [
        ("", "Pod"),
        ("", "Node"),
        ("", "Service"),
        ("", "PersistentVolume"),
        ("", "PersistentVolumeClaim"),
        ("apps", "ReplicaSet"),
        ("batch", "Job"),
        ("batch", "CronJob"),
        ("autoscaling", "HorizontalPodAutoscaler"),
        ("policy", "PodDisruptionBudget"),
        ("a.b", "Thing"),
    ] {
        for status in [
            Value::Null,
            json!("fine"),
            json!({"conditions": [1, {"type": "Ready", "status": []}]}),
        ] {
            let facts = alone(
                group,
                kind,
                json!({"metadata": {"generation": 1}, "status": status}),
            );
            assert_ne!(report(&facts).state, Healthy, "{kind}: {status}");
        }
    }
}

#[test]
fn conditions_decide_the_state() {
    let (thing, node, job) = (("a.b", "Thing"), ("", "Node"), ("batch", "Job"));
    let scaler = ("autoscaling", "HorizontalPodAutoscaler");
    for ((group, kind), conditions, state, part) in [
        (thing, "Ready=True Degraded=False", Healthy, "Ready=True"),
        (thing, "Ready=True Synced=False", Unhealthy, "Synced=False"),
        (
            thing,
            "Ready=True BackupFailed=True",
            Unhealthy,
            "BackupFailed",
        ),
        (thing, "Ready=Unknown", Unknown, "unknown"),
        (
            thing,
            "Accepted=True Polished=False",
            Unknown,
            "Polished=False",
        ),
        (node, "Ready=True DiskPressure=False", Healthy, "is ready"),
        (
            node,
            "Ready=True NetworkUnavailable=True",
            Unhealthy,
            "New pods stay away",
        ),
        (
            node,
            "Ready=True DiskPressure=True",
            Unhealthy,
            "DiskPressure",
        ),
        (node, "Ready=Unknown", Unhealthy, "is not ready"),
        (job, "Complete=True", Healthy, "is complete"),
        (
            job,
            "Failed=True=DeadlineExceeded",
            Unhealthy,
            "DeadlineExceeded",
        ),
        (scaler, "AbleToScale=True", Unknown, "unknown"),
        (
            scaler,
            "AbleToScale=True ScalingActive=True",
            Healthy,
            "scales",
        ),
        (
            scaler,
            "ScalingActive=False=FailedGetResourceMetric",
            Stuck,
            "kubectl top",
        ),
    ] {
        check(&alone(group, kind, with(conditions)), state, part);
    }
}

#[test]
fn a_condition_of_an_earlier_generation_proves_nothing() {
    let mut thing = with("Ready=True");
    thing["metadata"]["generation"] = 2.into();
    thing["status"]["conditions"][0]["observedGeneration"] = 1.into();
    check(&alone("a.b", "Thing", thing), Unknown, "has not seen");
}

#[test]
fn a_huge_message_is_cut_off() {
    let thing = with(&format!("Ready=False={}", "é".repeat(500_000)));
    assert!(report(&alone("a.b", "Thing", thing)).text().len() < 5000);
}

#[test]
fn an_unreadable_list_is_not_an_empty_one() {
    let claim = alone(
        "",
        "PersistentVolumeClaim",
        json!({"spec": {"storageClassName": "fast"}}),
    );
    let service = alone("", "Service", json!({"spec": {"selector": {"a": "b"}}}));
    let job = alone("batch", "Job", json!({"status": {"active": 1}}));
    let budget = alone(
        "policy",
        "PodDisruptionBudget",
        json!({"spec": {"selector": {}}}),
    );
    for (mut facts, read, part, unread) in [
        (budget, Pending, "matches no pod", Unknown),
        (claim, Stuck, "fast does not exist", Pending),
        (
            service,
            Unhealthy,
            "no pod matches its selector a=b",
            Unknown,
        ),
        (job, Progressing, "is running", Unknown),
    ] {
        check(&facts, read, part);
        facts.complete.clear();
        check(&facts, unread, "unknown");
    }
}

#[test]
fn a_cron_job_is_judged_by_its_schedule_and_its_last_run() {
    let (start, end) = ("2026-01-01T00:00:00Z", "2026-01-01T00:01:00Z");
    let cron = |schedule: &str, succeeded: Option<&str>, job: Option<(&str, &str)>| {
        let spec = json!({"schedule": schedule, "concurrencyPolicy": "Forbid"});
        let status = json!({"lastScheduleTime": start, "lastSuccessfulTime": succeeded});
        let mut facts = alone("batch", "CronJob", json!({"spec": spec, "status": status}));
        facts.related.extend(job.map(|(created, conditions)| {
            let mut job = with(conditions);
            job["metadata"] =
                json!({"creationTimestamp": created, "ownerReferences": [{"uid": "a"}]});
            object("batch", "Job", "run", job)
        }));
        facts
    };
    let earlier = Some(("2025-12-01T00:00:00Z", "Failed=True"));
    check(
        &cron("@daily", Some(end), earlier),
        Healthy,
        "2026-01-02T00:00:00Z",
    );
    check(&cron("@daily", None, None), Unknown, "unknown result");
    check(
        &cron("@daily", None, Some((start, "Failed=True"))),
        Unhealthy,
        "job.batch/run",
    );
    check(
        &cron("*/5 * * * *", Some(end), None),
        Stuck,
        "due at 2026-01-01T00:05:00Z",
    );
    check(
        &cron("*/5 * * * *", None, Some((start, ""))),
        Stuck,
        "Forbid",
    );
    check(
        &cron("0 0 31 2 *", Some(end), None),
        Stuck,
        "matches no date",
    );
}

#[test]
fn a_bound_claim_is_not_healthy_before_it_has_its_size() {
    let claim = |capacity: &str| {
        let spec = json!({"resources": {"requests": {"storage": "2Gi"}}});
        let status = json!({"phase": "Bound", "capacity": {"storage": capacity}});
        alone(
            "",
            "PersistentVolumeClaim",
            json!({"spec": spec, "status": status}),
        )
    };
    check(&claim("10Gi"), Healthy, "is bound");
    check(&claim("900Mi"), Progressing, "requests 2Gi and has 900Mi");
}

#[test]
fn a_retained_volume_stays_reserved_for_its_claim() {
    let volume = |phase: &str| {
        let spec = json!({"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"namespace": "shop", "name": "db"}});
        alone(
            "",
            "PersistentVolume",
            json!({"spec": spec, "status": {"phase": phase}}),
        )
    };
    check(
        &volume("Released"),
        Pending,
        r#"'{"spec":{"claimRef":{"uid":null}}}'"#,
    );
    check(
        &volume("Available"),
        Healthy,
        "reserved for the claim shop/db",
    );
}

#[test]
fn a_null_selector_selects_nothing_and_an_empty_one_everything() {
    let query = |selector: Value| {
        related::label_selector(&object(
            "policy",
            "PodDisruptionBudget",
            "a",
            json!({"spec": {"selector": selector}}),
        ))
    };
    assert_eq!(query(Value::Null), None);
    assert_eq!(query(json!({})).unwrap(), "");
    let terms = json!([{"key": "b", "operator": "NotIn", "values": ["x", "y"]}, {"key": "c", "operator": "DoesNotExist"}]);
    assert_eq!(
        query(json!({"matchLabels": {"a": "1"}, "matchExpressions": terms})).unwrap(),
        "a=1,b notin (x,y),!c"
    );
}
