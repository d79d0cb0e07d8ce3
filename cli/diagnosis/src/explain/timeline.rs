//! `trireme explain rollout`: where the time of a workload's latest rollout went.
//!
//! - `observe` reads the objects with their `history`
//! - `bounds` finds the rollout's start and end, and `phases` divides each pod's time, without IO
//! - `report` is the result

mod bounds;
mod history;
mod observe;
mod phases;
mod report;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::Result;
use client::discovery::Wanted;
use seams::Clock;

use bounds::Bounds;
use history::History;
use report::{Phase, Row, Share, State};

pub use report::Timeline;

const PODS_MAX: usize = 20;
/// A pod's successor may seem to be created this much before the pod is available.
const OVERLAP_MS: i64 = 5;

#[derive(Default)]
struct Facts {
    /// Milliseconds since the epoch.
    now: i64,
    kind: String,
    workload: History,
    /// ReplicaSets or ControllerRevisions.
    revisions: Vec<History>,
    pods: Vec<History>,
    /// The Events `Pulling` and `Pulled`, by the UID of their pod.
    pulls: BTreeMap<String, Vec<History>>,
    /// Why a history was not read or not used.
    history_failure: Option<String>,
    /// The lists that failed.
    unreadable: Vec<String>,
}

/// Only the workload must be readable; other failures are reported with the result.
pub async fn explain(
    client: &kube::Client,
    clock: &dyn Clock,
    wanted: Wanted<'_>,
    namespace: &str,
    name: &str,
) -> Result<Timeline> {
    let facts = observe::facts(client, clock, wanted, namespace, name);
    Ok(timeline(&super::within_deadline(facts).await?))
}

fn timeline(facts: &Facts) -> Timeline {
    let mut timeline = Timeline::default();
    let cause = facts.history_failure.as_deref();
    let cause = cause.unwrap_or("the API server's history does not cover the rollout");
    match Bounds::of(facts) {
        Some(bounds) => {
            fill(&mut timeline, facts, &bounds);
            let note = format!("Times are accurate to a second: {cause}.");
            timeline.notes.extend((!timeline.precise).then_some(note));
        }
        None => timeline
            .notes
            .push(format!("Its start or end is not recorded: {cause}.")),
    }
    if timeline.state != State::Complete {
        let hold = bounds::hold(&facts.workload.latest);
        timeline.notes.extend(hold.map(String::from));
    }
    let failures = facts.unreadable.iter();
    timeline
        .notes
        .extend(failures.map(|failure| format!("Incomplete: {failure}")));
    timeline.headline = timeline.summary(&facts.kind, facts.workload.name());
    timeline
}

fn fill(timeline: &mut Timeline, facts: &Facts, bounds: &Bounds<'_>) {
    let own = facts
        .pods
        .iter()
        .filter(|pod| bounds.revision.is_some_and(|one| pod.is_of(one)));
    let mut pods = Vec::from_iter(own.filter_map(|pod| phases::pod(facts, bounds, pod)));
    let total = bounds.offset(bounds.end);
    timeline.state = if bounds.is_running {
        State::Progressing
    } else {
        State::Complete
    };
    timeline.total_ms = Some(total);
    timeline.critical_path = critical_path(&pods, total);
    timeline.rows = phases::owners(facts, bounds);
    let mut spans = timeline.rows.iter().chain(&pods).flat_map(|row| &row.spans);
    timeline.precise = spans.all(|span| span.precise);
    timeline.notes.extend(bounds.note.map(String::from));
    if pods.is_empty() && facts.unreadable.is_empty() {
        timeline
            .notes
            .push("Found no pod that this rollout created.".into());
    }
    timeline.omitted_pods = pods.len().saturating_sub(PODS_MAX);
    pods.sort_by_key(|pod| Reverse(pod.end()));
    pods.truncate(PODS_MAX);
    pods.sort_by_key(|pod| (pod.created(), pod.end()));
    timeline.rows.extend(pods);
}

/// Divides the total among the phases of the last pod, of the pod that finished before that one
/// was created, and so on. Pods that start in parallel thus count once. The longest phase is first.
fn critical_path(pods: &[Row], total: i64) -> Vec<Share> {
    let last_before = |time: i64| {
        let earlier = pods.iter().filter(|pod| pod.created() < time);
        let finished = earlier.filter(|pod| pod.end() <= time + OVERLAP_MS);
        finished.max_by_key(|pod| (pod.end(), -pod.created()))
    };
    let mut sums = BTreeMap::<Phase, i64>::new();
    let mut cursor = total;
    while let Some(pod) = last_before(cursor) {
        for span in pod.spans.iter().filter(|span| span.phase != Phase::Waiting) {
            *sums.entry(span.phase).or_default() +=
                (span.end_ms.min(cursor) - span.start_ms).max(0);
        }
        cursor = pod.created();
    }
    if !pods.is_empty() {
        let rest = total - sums.values().sum::<i64>();
        sums.insert(Phase::Waiting, rest);
    }
    let shares = sums
        .into_iter()
        .map(|(phase, duration_ms)| Share { phase, duration_ms });
    let mut shares = Vec::from_iter(shares.filter(|share| share.duration_ms > 0));
    shares.sort_by_key(|share| Reverse(share.duration_ms));
    shares
}
