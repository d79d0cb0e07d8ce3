//! Timelines of constructed histories. Times are milliseconds since the epoch.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::history::{Change, History};
use super::report::{Phase, State};
use super::{Facts, observe, timeline};

const DAY: i64 = 86_400_000;

fn stamp(ms: i64) -> String {
    Timestamp::from_second(ms / 1000).unwrap().to_string()
}

fn history(name: &str, owner: &str, versions: Vec<(i64, Value)>) -> History {
    let created = versions[0].0;
    let changes = versions.into_iter().map(|(ms, mut object)| {
        object["metadata"] = json!({"name": name, "uid": name,
            "creationTimestamp": stamp(created), "ownerReferences": [{"uid": owner}]});
        let time = Timestamp::from_millisecond(ms).unwrap().to_string();
        let kind = if ms == created { "ADDED" } else { "MODIFIED" };
        Change::parse(json!({"time": time, "type": kind, "object": object})).unwrap()
    });
    History::join(Vec::new(), changes.collect()).remove(0)
}

/// `times`: created, scheduled, sandbox ready, started, ready.
fn pod(name: &str, times: &[i64]) -> History {
    let mut conditions = Vec::new();
    let mut containers = Vec::new();
    let mut versions = Vec::new();
    let steps = [
        "created",
        "PodScheduled",
        "PodReadyToStartContainers",
        "started",
        "Ready",
    ];
    for (&ms, step) in times.iter().zip(steps) {
        let at = stamp(ms);
        match step {
            "created" => {}
            "started" => containers.push(json!({"state": {"running": {"startedAt": at}}})),
            _ => conditions.push(json!({"type": step, "status": "True", "lastTransitionTime": at})),
        }
        let status = json!({"conditions": conditions, "containerStatuses": containers});
        versions.push((ms, json!({"status": status})));
    }
    history(name, "set", versions)
}

/// A Deployment whose template changed at 10.1 s.
fn rollout(end: Option<i64>, pods: Vec<History>) -> Facts {
    let new = json!({"spec": {"replicas": 2, "template": "new"}});
    let mut versions = vec![(0, json!({"spec": {"replicas": 2}})), (10_100, new.clone())];
    if let Some(end) = end {
        let mut done = new.clone();
        done["status"] = json!({"replicas": 2, "updatedReplicas": 2, "availableReplicas": 2,
            "conditions": [{"type": "Progressing", "reason": "NewReplicaSetAvailable",
                "lastUpdateTime": stamp(end)}]});
        versions.push((end, done));
    }
    Facts {
        now: 20_100,
        kind: "Deployment".into(),
        workload: history("web", "", versions),
        revisions: vec![history("set", "web", vec![(10_110, new)])],
        pods,
        ..Facts::default()
    }
}

fn finished() -> Facts {
    let pods = vec![
        pod("first", &[10_120, 10_130, 10_200, 10_300, 12_300]),
        pod("second", &[12_320, 12_330, 12_400, 12_500, 14_500]),
        pod("scaled-up", &[DAY, DAY + 10]),
    ];
    rollout(Some(14_520), pods)
}

#[test]
fn consecutive_pods_add_up_and_later_ones_do_not_count() {
    let result = timeline(&finished());
    assert_eq!(
        result.headline,
        "deployment/web rolled out in 4.42s; longest: readiness (4s)"
    );
    let names = Vec::from_iter(result.rows.iter().map(|row| &*row.name));
    assert_eq!(names, ["web", "set", "first", "second"]);
    assert!(result.notes.is_empty());
}

#[test]
fn an_implausible_history_is_replaced_by_timestamps() {
    let mut facts = finished();
    facts.pods[0].changes[0].at.ms += 5000;
    observe::drop_implausible(&mut facts);
    let result = timeline(&facts);
    assert!(result.headline.contains("in about 4s; longest: readiness"));
    assert!(result.notes[0].contains("saw the changes late"));
}

#[test]
fn a_history_that_starts_after_a_transition_does_not_date_it() {
    let mut facts = finished();
    facts.pods[0].changes.drain(..3);
    let result = timeline(&facts);
    assert!(!result.precise);
    let spans = &result.rows[2].spans;
    assert_eq!(
        Vec::from_iter(spans.iter().map(|span| span.end_ms)),
        [0, 0, 0, 0, 2200]
    );
}

#[test]
fn a_rollback_does_not_start_with_its_old_replica_set() {
    let mut facts = finished();
    let reused = facts.revisions[0].latest.clone();
    facts.revisions = vec![
        history("set", "web", vec![(0, reused)]),
        history("other", "web", vec![(5000, json!({}))]),
    ];
    assert_eq!(timeline(&facts).total_ms, Some(4420));
    facts.workload.changes.drain(..2);
    assert_eq!(timeline(&facts).total_ms, Some(3880));
    facts.pods.drain(..2);
    assert_eq!(timeline(&facts).state, State::Unknown);
}

#[test]
fn parallel_pulls_count_once_and_are_still_running() {
    let mut facts = rollout(None, Vec::new());
    for index in 0..25 {
        let name = format!("{index:060}");
        facts.pods.push(pod(&name, &[10_120, 10_130]));
        let event = history("event", "", vec![(11_100, json!({"reason": "Pulling"}))]);
        facts.pulls.insert(name, vec![event]);
    }
    let result = timeline(&facts);
    assert!(
        result
            .headline
            .ends_with("for 10s; longest: image pull (9s)")
    );
    assert_eq!(result.omitted_pods, 5);
    let last = result.rows[2].spans.last().unwrap();
    assert!(last.running && last.phase == Phase::Pull);
    assert!(
        result
            .text()
            .lines()
            .all(|line| line.chars().count() <= 100)
    );
}

#[test]
fn unreadable_pods_are_not_absent() {
    let mut facts = rollout(Some(14_520), Vec::new());
    facts.unreadable.push("cannot list pods".into());
    let result = timeline(&facts);
    assert_eq!(result.notes, ["Incomplete: cannot list pods"]);
    assert!(result.critical_path.is_empty());
}

/// `finished()`, in a history that begins with the edit.
fn idle_before(kind: &str) -> Facts {
    let mut facts = finished();
    facts.kind = kind.into();
    facts.workload.changes.remove(0);
    facts.workload.changes[0].object["metadata"]["generation"] = json!(2);
    facts.workload.latest["status"]["conditions"] = json!([]);
    facts
}

#[test]
fn a_history_may_begin_with_the_edit_but_scaling_is_none() {
    let mut facts = idle_before("StatefulSet");
    assert_eq!(timeline(&facts).total_ms, Some(4420));
    facts.revisions[0].changes.clear();
    assert_eq!(timeline(&facts).state, State::Unknown);

    let mut facts = idle_before("Deployment");
    let annotations = json!({"deployment.kubernetes.io/revision": "2"});
    facts.revisions[0].latest["metadata"]["annotations"] = annotations.clone();
    assert_eq!(timeline(&facts).total_ms, Some(4420));
    facts.workload.changes[0].object["metadata"]["annotations"] = annotations;
    assert_eq!(timeline(&facts).state, State::Unknown);
}

#[test]
fn a_rollout_ends_at_its_partition() {
    let mut facts = idle_before("StatefulSet");
    facts.workload.changes[1].object["status"]["updatedReplicas"] = json!(1);
    facts.workload.latest["status"]["updatedReplicas"] = json!(1);
    assert_eq!(timeline(&facts).state, State::Progressing);
    facts.workload.latest["spec"]["updateStrategy"] = json!({"rollingUpdate": {"partition": 1}});
    assert_eq!(timeline(&facts).total_ms, Some(4420));
    facts.workload.changes.clear();
    assert_eq!(timeline(&facts).state, State::Unknown);
}

#[test]
fn a_stateful_set_that_awaits_its_last_pod_needs_no_history() {
    let mut facts = idle_before("StatefulSet");
    facts.workload.changes.clear();
    facts.workload.latest["status"] = json!({"replicas": 2, "updatedReplicas": 2,
        "availableReplicas": 1, "currentRevision": "old", "updateRevision": "set"});
    assert_eq!(timeline(&facts).state, State::Progressing);
}

#[test]
fn a_rollout_that_waits_for_the_user_says_so() {
    for (field, value, word) in [
        ("paused", json!(true), "paused"),
        ("updateStrategy", json!({"type": "OnDelete"}), "OnDelete"),
    ] {
        let mut facts = rollout(None, Vec::new());
        facts.workload.latest["spec"][field] = value;
        assert!(timeline(&facts).text().contains(word));
    }
}

#[test]
fn a_late_creation_is_not_charged_to_an_unfinished_pod() {
    let pods = vec![
        pod("first", &[10_120, 10_130, 10_200, 10_300, 14_000]),
        pod("late", &[13_500, 13_510, 13_600, 13_700, 14_500]),
    ];
    let result = timeline(&rollout(Some(14_520), pods));
    assert_eq!(result.critical_path[0].phase, Phase::Waiting);
}

#[test]
fn min_ready_seconds_count_from_the_timestamp_and_not_its_arrival() {
    let mut first = pod("first", &[10_120, 10_130, 10_200, 10_300, 11_990]);
    first.changes[4].at.ms = 12_010;
    let mut facts = rollout(Some(14_520), vec![first]);
    facts.workload.latest["spec"]["minReadySeconds"] = json!(2);
    assert_eq!(timeline(&facts).rows[2].end(), 2900);
}
