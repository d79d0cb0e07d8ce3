//! K10: two pods of one StatefulSet identity never run at the same time.
//!
//! All containers of an identity append to one file, so the order of its lines is the order in real time, whatever the
//! nodes' clocks say. A pod that writes after its successor has written is a violation.

use std::collections::{BTreeSet, HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::resource::{self, PODS};

pub(crate) const WORKLOAD: &str = "containers";
/// Deletes a pod of the StatefulSet gracefully.
pub(crate) const MOVE: &str = "move-pod";
/// The note with a [`Journal`].
pub(crate) const JOURNAL: &str = "journal";

/// The journal of one identity.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Journal {
    pub(crate) identity: String,
    pub(crate) stints: Vec<Stint>,
}

/// Consecutive lines of one pod.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stint {
    pub(crate) uid: String,
    pub(crate) node: String,
    /// The time of the first line on the history's clock. It only selects the operations to show.
    pub(crate) time_ns: u64,
}

/// Checks the journals of the workload `containers`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = check_journals(evidence);
    evidence.require(&[PODS], &mut report);
    report
}

/// As [`check`], for a run without restores, which needs no log of pods.
pub(crate) fn check_journals(evidence: &Evidence) -> Report {
    let mut report = check_overlaps(evidence);
    folding::require_count(&mut report, "moves", "no identity moved to another node");
    report
}

/// As [`check_journals`], for pods that may stay on one node.
pub(crate) fn check_overlaps(evidence: &Evidence) -> Report {
    let mut report = Report::new("K10 identities");
    let (preceding, epochs) = (Preceding::new(evidence, &[MOVE]), last_epochs(evidence));
    for note in evidence.notes(JOURNAL) {
        let Ok(Journal { identity, stints }) = Journal::deserialize(&note.value) else {
            report.unknown(format!("record {} is not a journal", note.index));
            continue;
        };
        let (mut superseded, mut rivals) = (HashSet::new(), HashSet::new());
        for pair in stints.windows(2) {
            let (before, stint) = (&pair[0], &pair[1]);
            superseded.insert(&before.uid);
            if !superseded.contains(&stint.uid) {
                report.count("handovers", 1);
                report.count("moves", i64::from(before.node != stint.node));
                continue;
            }
            // Two pods that run at once alternate many times.
            if !rivals.insert(BTreeSet::from([&before.uid, &stint.uid])) {
                continue;
            }
            // A restore drops or revives pods without their nodes' consent, as a forced deletion does.
            let epoch = |stint: &Stint| epochs.get(&*stint.uid).copied();
            let is_one_history = epoch(before).is_some() && epoch(before) == epoch(stint);
            if evidence.epochs.len() > 1 && !is_one_history {
                report.count("excused_by_restore", 1);
                continue;
            }
            let message = format!(
                "{identity} ran as pod {} on {} both before and after it ran as pod {} on {}",
                stint.uid, stint.node, before.uid, before.node
            );
            report.invalid("two-instances", &preceding.at(stint.time_ns), message);
        }
    }
    report
}

/// The last epoch in which each pod existed, by UID.
fn last_epochs(evidence: &Evidence) -> HashMap<&str, usize> {
    let mut epochs = HashMap::new();
    for (epoch, log) in evidence.epochs.iter().enumerate() {
        let pods = folding::changes(log, &[PODS], WORKLOAD);
        epochs.extend(pods.map(|pod| (resource::uid(&pod.object), epoch)));
    }
    epochs
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, owned};
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};

    /// A journal with stints of these pods. The first letter of a pod's UID is its node.
    fn checked(mut run: Canned, pods: &[&str]) -> Report {
        let stint = |uid: &&str| json!({"uid": uid, "node": uid[..1], "time_ns": 0});
        let stints: Vec<_> = pods.iter().map(stint).collect();
        run.note(JOURNAL, json!({"identity": "web-0", "stints": stints}));
        check(&run.evidence())
    }

    #[test]
    fn pods_that_run_in_turn_are_valid() {
        assert_anomalies(&checked(Canned::new(), &["a1", "b2", "a3"]), &[]);
    }

    #[test]
    fn a_pod_that_runs_after_its_successor_started_is_invalid() {
        for pods in [["a1", "b2", "a1", "b2"], ["a1", "b2", "a3", "a1"]] {
            assert_anomalies(&checked(Canned::new(), &pods), &["two-instances"]);
        }
    }

    #[test]
    fn a_restore_excuses_only_the_pods_that_it_separates() {
        let restored = || {
            let mut run = Canned::new();
            run.put(PODS, owned(WORKLOAD, "a1", &[]));
            run.restore_with(|run| _ = run.delete(PODS, NAMESPACE, "a1"));
            run.put(PODS, owned(WORKLOAD, "b2", &[]));
            run.put(PODS, owned(WORKLOAD, "a3", &[]));
            run
        };
        assert_anomalies(&checked(restored(), &["a1", "b2", "a1"]), &[]);
        let report = checked(restored(), &["b2", "a3", "b2"]);
        assert_anomalies(&report, &["two-instances"]);
    }

    #[test]
    fn a_run_on_one_node_is_unknown() {
        let report = checked(Canned::new(), &["a1", "a2"]);
        assert_eq!(report.verdict, Verdict::Unknown);
    }
}
