//! Divides the time of each object into consecutive phases.

use client::dynamic::{condition, is_finished, is_terminating};
use serde_json::Value;

use super::Facts;
use super::bounds::Bounds;
use super::history::{History, Moment};
use super::report::{Phase, Row, Span};
use crate::explain::facts::{items, number, text};

/// A phase and its end, if that is known.
type Step = (Phase, Option<Moment>);

/// The rows of the workload and of a Deployment's ReplicaSet.
pub(super) fn owners(facts: &Facts, bounds: &Bounds<'_>) -> Vec<Row> {
    let whole = (Phase::Rollout, (!bounds.is_running).then_some(bounds.end));
    let mut rows = vec![row(bounds, &facts.kind, &facts.workload, &[whole])];
    if let Some(set) = bounds.revision.filter(|_| facts.kind == "Deployment") {
        let created = set.created().filter(|at| bounds.contains(*at));
        let steps = [(Phase::Waiting, created.or(Some(bounds.start))), whole];
        rows.push(row(bounds, "ReplicaSet", set, &steps));
    }
    rows
}

/// `None` for a pod that was created before or after the rollout.
pub(super) fn pod(facts: &Facts, bounds: &Bounds<'_>, pod: &History) -> Option<Row> {
    let created = pod.created().filter(|at| bounds.contains(*at))?;
    let became = |name: &str| pod.reached(|one| true_since(one, name));
    let events = facts.pulls.get(pod.uid()).into_iter().flatten();
    let events =
        Vec::from_iter(events.filter(|one| one.created().is_some_and(|at| bounds.contains(at))));
    // Status writes coalesce, but a node turns to the images only once the sandbox exists.
    let sandbox = events.iter().filter_map(|event| event.created());
    let sandbox = sandbox
        .chain(became("PodReadyToStartContainers"))
        .min_by_key(|at| at.upper_ms());
    let started = pod.reached(containers_started);
    let ready = became("Ready");
    let is_one_write = sandbox == started && started.is_some_and(|at| at.is_precise);

    let mut steps = vec![
        (Phase::Waiting, Some(created)),
        (Phase::Scheduling, became("PodScheduled")),
        (
            if is_one_write {
                Phase::Node
            } else {
                Phase::Sandbox
            },
            sandbox,
        ),
    ];
    if !items(&pod.latest["spec"]["initContainers"]).is_empty() {
        steps.push((Phase::Init, became("Initialized")));
    }
    steps.extend(pull(&pod.latest, &events, started));
    steps.extend([(Phase::Start, started), (Phase::Readiness, ready)]);
    let seconds = number(&facts.workload.latest["spec"]["minReadySeconds"]);
    if let Some(ready) = ready.filter(|at| seconds > 0 && !bounds.ends_before(*at)) {
        // Controllers count from the condition's timestamp, which has whole seconds.
        let stamp = pod
            .changes
            .iter()
            .find_map(|one| true_since(&one.object, "Ready"));
        let due = stamp.unwrap_or(ready).ms + seconds * 1000;
        let end = Moment {
            ms: due.min(bounds.end.ms),
            ..ready
        };
        let is_over = !bounds.is_running || due <= bounds.end.ms;
        steps.push((Phase::MinReady, is_over.then_some(end)));
    }
    Some(row(bounds, "Pod", pod, &steps))
}

fn true_since(pod: &Value, name: &str) -> Option<Moment> {
    Moment::stamped(&condition(&pod["status"], name)?["lastTransitionTime"])
}

/// The start of the last container, each by its earliest known run.
fn containers_started(pod: &Value) -> Option<Moment> {
    let started = |status: &Value| {
        let runs = [
            &status["lastState"]["terminated"],
            &status["state"]["terminated"],
            &status["state"]["running"],
        ];
        runs.into_iter()
            .find_map(|run| Moment::stamped(&run["startedAt"]))
    };
    let statuses = items(&pod["status"]["containerStatuses"]).iter();
    let times: Option<Vec<Moment>> = statuses.map(started).collect();
    times?.into_iter().max()
}

/// `None` if no image was pulled. Those of init containers belong to their phase.
fn pull(pod: &Value, events: &[&History], started: Option<Moment>) -> Option<Step> {
    fn container(event: &History) -> &str {
        text(&event.latest["involvedObject"]["fieldPath"])
    }
    let mut statuses = items(&pod["status"]["containerStatuses"]).iter();
    if statuses.any(|one| text(&one["state"]["waiting"]["reason"]).contains("ImagePull")) {
        return Some((Phase::Pull, None));
    }
    let mut last = None;
    for event in events {
        if event.latest["reason"] != "Pulling" || container(event).starts_with("spec.init") {
            continue;
        }
        let ends = events
            .iter()
            .filter(|one| one.latest["reason"] == "Pulled" && container(one) == container(event));
        let Some(end) = ends.filter_map(|one| one.created()).min() else {
            return Some((Phase::Pull, None));
        };
        last = last.max(Some(end));
    }
    // An Event may be written after the status that follows it.
    let ends = [last?].into_iter().chain(started);
    Some((Phase::Pull, ends.min_by_key(|at| at.upper_ms())))
}

fn row(bounds: &Bounds<'_>, kind: &str, object: &History, steps: &[Step]) -> Row {
    let has_ended =
        object.is_deleted() || is_terminating(&object.latest) || is_finished(&object.latest);
    let mut spans = Vec::new();
    let mut from = bounds.start;
    for (index, &(phase, end)) in steps.iter().enumerate() {
        let to = match end {
            // A later restart has overwritten the timestamp.
            Some(end) if bounds.ends_before(end) => break,
            Some(end) => end,
            None if steps[index..].iter().any(|step| step.1.is_some()) => continue,
            None if bounds.is_running && !has_ended => bounds.end,
            None => break,
        };
        spans.push(Span {
            phase,
            start_ms: bounds.offset(from),
            end_ms: bounds.offset(to.max(from)),
            precise: from.is_precise && to.is_precise,
            running: end.is_none(),
        });
        if end.is_none() {
            break;
        }
        from = to.max(from);
    }
    Row {
        kind: kind.into(),
        name: object.name().into(),
        spans,
    }
}
