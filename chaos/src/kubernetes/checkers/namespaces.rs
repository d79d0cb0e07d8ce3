//! K11: no object exists in a namespace that has been removed, and every terminating namespace is removed in the end.

use std::collections::{BTreeSet, HashMap};

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields;
use crate::kubernetes::log::Log;
use crate::kubernetes::resource::{CONFIG_MAPS, NAMESPACES};

pub(crate) const WORKLOAD: &str = "namespaces";
pub(crate) const CREATE: &str = "create-in-namespace";
pub(crate) const DELETE: &str = "delete-namespace";

/// Checks the namespaces of the workload `namespaces`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K11 namespaces");
    evidence.require(&[NAMESPACES, CONFIG_MAPS], &mut report);
    let preceding = Preceding::new(evidence, &[CREATE, DELETE]);
    for log in &evidence.epochs {
        check_log(log, &preceding, &mut report);
    }
    for namespace in folding::final_objects(evidence, NAMESPACES, WORKLOAD) {
        if fields::is_terminating(&namespace.object) {
            let message = format!("namespace {} is still terminating", namespace.name);
            folding::not_converged(evidence, &mut report, "stuck-namespace", message);
        }
    }
    folding::require_count(&mut report, "removed", "no namespace was removed");
    report
}

fn check_log(log: &Log, preceding: &Preceding, report: &mut Report) {
    let mut contents: HashMap<&str, BTreeSet<&str>> = HashMap::new();
    let mut existing = BTreeSet::new();
    for change in folding::changes(log, &[NAMESPACES, CONFIG_MAPS], WORKLOAD) {
        let (name, revision) = (&*change.name, change.revision);
        let is_namespace = change.resource == NAMESPACES.plural;
        let namespace = if is_namespace {
            name
        } else {
            &change.namespace
        };
        let objects = contents.entry(namespace).or_default();
        let names = if is_namespace {
            &mut existing
        } else {
            &mut *objects
        };
        match folding::exists(change) {
            true => names.insert(name),
            false => names.remove(name),
        };
        if existing.contains(namespace) || !log.is_exact(revision) {
            continue;
        }
        report.count("removed", i64::from(is_namespace));
        if let Some(orphan) = objects.first() {
            let message = format!(
                "ConfigMap {orphan} exists at revision {revision}, but its namespace {namespace} does not"
            );
            report.invalid("orphaned-object", &preceding.at(change.time_ns), message);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, object};
    use super::*;
    use crate::kubernetes::canned::Canned;

    fn checked(steps: &[&str]) -> Report {
        let mut run = Canned::new();
        run.put(NAMESPACES, object(WORKLOAD, "doomed", json!({})));
        let inside = json!({"metadata": {"namespace": "doomed"}});
        let terminating = json!({"metadata": {"deletionTimestamp": "now"}});
        for step in steps {
            match *step {
                "create" => run.put(CONFIG_MAPS, object(WORKLOAD, "data", inside.clone())),
                "delete" => run.delete(CONFIG_MAPS, "doomed", "data"),
                "terminate" => run.put(NAMESPACES, object(WORKLOAD, "doomed", terminating.clone())),
                _ => run.delete(NAMESPACES, "", "doomed"),
            };
        }
        check(&run.evidence())
    }

    #[test]
    fn a_namespace_that_is_emptied_first_is_valid() {
        assert_anomalies(&checked(&["create", "terminate", "delete", "remove"]), &[]);
    }

    #[test]
    fn an_object_without_its_namespace_is_invalid() {
        assert_anomalies(&checked(&["create", "remove"]), &["orphaned-object"]);
        assert_anomalies(&checked(&["remove", "create"]), &["orphaned-object"]);
    }

    #[test]
    fn a_namespace_that_stays_terminating_is_invalid() {
        assert_anomalies(&checked(&["terminate"]), &["stuck-namespace"]);
    }
}
