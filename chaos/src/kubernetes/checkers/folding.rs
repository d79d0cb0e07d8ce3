//! Helpers for the checkers that fold the oracle log.

use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields;
use crate::kubernetes::log::{Change, ChangeKind, Log};
use crate::kubernetes::resource::Resource;

/// The number of operations that illustrate an anomaly.
const SHOWN: usize = 4;

/// The changes of one workload's objects.
pub(super) fn changes<'a>(
    log: &'a Log,
    resources: &[Resource],
    workload: &'a str,
) -> impl Iterator<Item = &'a Change> + use<'a> {
    log.of(resources)
        .filter(move |change| fields::belongs_to(&change.object, workload))
}

/// A workload's objects at the end of the run.
pub(super) fn final_objects<'a>(
    evidence: &'a Evidence,
    resource: Resource,
    workload: &str,
) -> Vec<&'a Change> {
    let log = evidence.epochs.last();
    let state = log.map(|log| log.last_state(resource)).unwrap_or_default();
    state
        .into_values()
        .filter(|change| fields::belongs_to(&change.object, workload))
        .collect()
}

/// Whether the object exists after the change.
pub(super) fn exists(change: &Change) -> bool {
    change.kind != ChangeKind::Deleted
}

/// Finds the operations that preceded a change.
pub(super) struct Preceding(Vec<(u64, u64)>);

impl Preceding {
    /// Indexes the operations with these names.
    pub(super) fn new(evidence: &Evidence, names: &[&str]) -> Preceding {
        let operations = evidence.operations.iter();
        let named = operations.filter(|operation| names.contains(&&*operation.f));
        Preceding(named.map(|one| (one.start_ns, one.start)).collect())
    }

    /// The record indexes of the last few that were invoked by this time.
    pub(super) fn at(&self, time_ns: u64) -> Vec<u64> {
        let end = self.0.partition_point(|(start, _)| *start <= time_ns);
        let last = &self.0[end.saturating_sub(SHOWN)..end];
        last.iter().map(|(_, index)| *index).collect()
    }
}

/// Reports the violation of a guarantee that only Trireme gives. On a foreign cluster it is only counted.
pub(super) fn invalid_on_trireme(
    evidence: &Evidence,
    report: &mut Report,
    kind: &str,
    records: &[u64],
    message: String,
) {
    match evidence.setup.is_foreign {
        true => report.count(&format!("tolerated_{}", kind.replace('-', "_")), 1),
        false => report.invalid(kind, records, message),
    }
}

/// Reports a state that did not converge. A foreign cluster may back off for longer than the run waits.
pub(super) fn not_converged(evidence: &Evidence, report: &mut Report, kind: &str, message: String) {
    match evidence.setup.is_foreign {
        true => report.unknown(message),
        false => report.invalid(kind, &[], message),
    }
}

/// Makes the report unknown if a count is zero.
pub(in crate::kubernetes) fn require_count(report: &mut Report, count: &str, otherwise: &str) {
    if *report.counts.entry(count.to_owned()).or_default() == 0 {
        report.unknown(otherwise);
    }
}

/// Nanoseconds as milliseconds, for a count.
pub(in crate::kubernetes) fn millis(nanos: u64) -> i64 {
    i64::try_from(nanos / 1_000_000).unwrap_or(i64::MAX)
}

#[cfg(test)]
pub(in crate::kubernetes) mod testing {
    use serde_json::{Value, json};

    use crate::checkers::{Report, Verdict};
    use crate::kubernetes::fields;

    /// An object of a workload, with further fields.
    pub(in crate::kubernetes) fn object(workload: &str, name: &str, mut rest: Value) -> Value {
        rest["metadata"]["name"] = name.into();
        rest["metadata"]["labels"] = fields::labels(workload);
        rest
    }

    /// An object whose UID is its name, and whose owners have these UIDs.
    pub(in crate::kubernetes) fn owned(workload: &str, name: &str, owners: &[&str]) -> Value {
        let owners: Vec<Value> = owners.iter().map(|uid| json!({"uid": uid})).collect();
        let metadata = json!({"uid": name, "ownerReferences": owners});
        object(workload, name, json!({"metadata": metadata}))
    }

    /// Asserts that the anomalies are exactly of these kinds, and that the report is valid without any.
    #[track_caller]
    pub(in crate::kubernetes) fn assert_anomalies(report: &Report, kinds: &[&str]) {
        let found: Vec<&str> = report.anomalies.iter().map(|one| &*one.kind).collect();
        assert_eq!(found, kinds, "{report}");
        assert_eq!(
            report.verdict == Verdict::Valid,
            kinds.is_empty(),
            "{report}"
        );
    }
}
