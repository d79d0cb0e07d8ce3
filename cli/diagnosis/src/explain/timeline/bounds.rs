//! The revision, start and end of the latest rollout.

use serde_json::Value;

use super::Facts;
use super::history::{History, Moment};
use crate::explain::facts::{items, number, text};

const REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
const FROM_FIRST_POD: &str =
    "The start of this rollback is not recorded; times count from its first pod.";

pub(super) struct Bounds<'a> {
    /// `None` if it does not exist yet, or is unreadable.
    pub(super) revision: Option<&'a History>,
    pub(super) start: Moment,
    /// The present while it is running.
    pub(super) end: Moment,
    pub(super) is_running: bool,
    pub(super) note: Option<&'static str>,
}

impl<'a> Bounds<'a> {
    /// `None` if the start or the end is no longer known.
    pub(super) fn of(facts: &'a Facts) -> Option<Self> {
        let workload = &facts.workload;
        let revision = current_revision(facts);
        let template = &workload.latest["spec"]["template"];
        let mut edits = workload.transitions(|one| one["spec"]["template"] == *template);
        let edit = edits.pop().or_else(|| leading_edit(facts, revision?));
        let ((start, note), end) = match edit {
            Some(start) => {
                // By the latest partition, because lowering it continues the rollout.
                let is_end = |one: &Value| is_rolled_out(one, partition(&workload.latest));
                let mut ends = workload.transitions(is_end).into_iter();
                ((start, None), ends.find(|end| *end > start))
            }
            None => {
                let (start, note) = stamped_start(facts, revision?)?;
                let end = match is_unfinished(&workload.latest) {
                    true => None,
                    false => Some(stamped_end(workload, start)?),
                };
                ((start, note), end)
            }
        };
        // This machine's clock may be behind the server's.
        let changes = facts.pods.iter().flat_map(|pod| &pod.changes);
        let now = changes.map(|one| one.at.ms).fold(facts.now, i64::max);
        Some(Self {
            revision,
            start,
            end: end.unwrap_or(Moment::precise(now)),
            is_running: end.is_none(),
            note,
        })
    }

    pub(super) fn contains(&self, moment: Moment) -> bool {
        !self.start.is_after(moment) && !self.ends_before(moment)
    }

    pub(super) fn ends_before(&self, moment: Moment) -> bool {
        !self.is_running && moment.is_after(self.end)
    }

    /// Milliseconds since the start, within the bounds.
    pub(super) fn offset(&self, moment: Moment) -> i64 {
        (moment.ms.min(self.end.ms) - self.start.ms).max(0)
    }
}

fn revisions(facts: &Facts) -> impl Iterator<Item = &History> {
    facts
        .revisions
        .iter()
        .filter(|one| one.is_of(&facts.workload))
}

fn revision_number(object: &Value) -> i64 {
    let annotation = text(&object["metadata"]["annotations"][REVISION]);
    annotation.parse().unwrap_or(number(&object["revision"]))
}

fn current_revision(facts: &Facts) -> Option<&History> {
    let template = |object: &Value| {
        let mut template = object["spec"]["template"].clone();
        if let Some(Value::Object(labels)) = template.pointer_mut("/metadata/labels") {
            labels.remove("pod-template-hash");
        }
        template
    };
    let workload = &facts.workload.latest;
    let current = revisions(facts).filter(|one| match &*facts.kind {
        "Deployment" => template(&one.latest) == template(workload),
        _ => is_observed(workload),
    });
    current.max_by_key(|one| revision_number(&one.latest))
}

/// The history of an idle workload begins with the edit, so it lacks the previous template.
/// Unlike scaling, that edit makes the controller create or renumber a revision.
fn leading_edit(facts: &Facts, revision: &History) -> Option<Moment> {
    let first = facts.workload.changes.first()?;
    let is_revised = match &*facts.kind {
        "Deployment" => revision_number(&first.object) < revision_number(&revision.latest),
        _ => revision.changes.iter().any(|one| one.at >= first.at),
    };
    (is_revised && !is_observed(&first.object)).then_some(first.at)
}

/// A rollback reuses a revision, whose creation then says nothing.
fn stamped_start(facts: &Facts, revision: &History) -> Option<(Moment, Option<&'static str>)> {
    let created = revision.created()?;
    let newest = revisions(facts).filter_map(History::created).max()?;
    let annotations = &revision.latest["metadata"]["annotations"];
    if annotations[REVISION_HISTORY].is_null() && !newest.is_after(created) {
        return Some((created, None));
    }
    let pods = facts.pods.iter().filter(|pod| pod.is_of(revision));
    let creations = pods.filter_map(History::created);
    let first = creations.filter(|at| !newest.is_after(*at)).min()?;
    Some((first, Some(FROM_FIRST_POD)))
}

/// Only Deployments record it. Scaling and replaced pods leave the condition as it is.
fn stamped_end(workload: &History, start: Moment) -> Option<Moment> {
    let done =
        progress(&workload.latest).filter(|one| one["reason"] == "NewReplicaSetAvailable")?;
    let stamp = Moment::stamped(&done["lastUpdateTime"])?;
    // Pausing and resuming a finished rollout overwrites both times.
    let is_overwritten =
        done["lastTransitionTime"] == done["lastUpdateTime"] && stamp.is_after(start);
    let mut seen = workload.transitions(|one| progress(one) == Some(done));
    let end = seen.pop().unwrap_or(stamp);
    (!is_overwritten && !start.is_after(end)).then_some(end)
}

fn progress(workload: &Value) -> Option<&Value> {
    let mut conditions = items(&workload["status"]["conditions"]).iter();
    conditions.find(|one| one["type"] == "Progressing")
}

fn is_observed(workload: &Value) -> bool {
    number(&workload["status"]["observedGeneration"]) >= number(&workload["metadata"]["generation"])
}

/// Why the controller does not replace pods, if the spec forbids it.
pub(super) fn hold(workload: &Value) -> Option<&'static str> {
    let spec = &workload["spec"];
    if spec["paused"] == true {
        Some("The Deployment is paused; `kubectl rollout resume` continues it.")
    } else if spec["updateStrategy"]["type"] == "OnDelete" {
        Some("The update strategy is OnDelete: pods are updated only when you delete them.")
    } else {
        None
    }
}

/// The number of a StatefulSet's pods that keep their revision.
fn partition(workload: &Value) -> i64 {
    number(&workload["spec"]["updateStrategy"]["rollingUpdate"]["partition"])
}

/// The numbers of existing, updated and available pods.
fn counts(workload: &Value) -> [i64; 3] {
    let fields = match workload["spec"]["replicas"].is_null() {
        true => [
            "currentNumberScheduled",
            "updatedNumberScheduled",
            "numberAvailable",
        ],
        false => ["replicas", "updatedReplicas", "availableReplicas"],
    };
    fields.map(|field| number(&workload["status"][field]))
}

fn is_rolled_out(workload: &Value, partition: i64) -> bool {
    let nodes = number(&workload["status"]["desiredNumberScheduled"]);
    let desired = workload["spec"]["replicas"].as_i64().unwrap_or(nodes);
    let [existing, updated, available] = counts(workload);
    is_observed(workload) && [existing, available] == [desired; 2] && updated + partition >= desired
}

/// Unavailable pods alone do not show this: they may have failed long after the rollout.
fn is_unfinished(workload: &Value) -> bool {
    let [existing, updated, _] = counts(workload);
    let reason = progress(workload).map(|one| text(&one["reason"]));
    let status = &workload["status"];
    let awaits_last_pod = status["currentRevision"] != status["updateRevision"]
        && partition(workload) == 0
        && !is_rolled_out(workload, 0);
    updated + partition(workload) < existing
        || awaits_last_pod
        || !matches!(
            reason,
            None | Some("NewReplicaSetAvailable" | "DeploymentPaused")
        )
}
