//! K8: the garbage collector deletes an object only if no owner holds it, and in the end deletes all such objects.
//!
//! The workload deletes only objects without owners, so every other deletion is the collector's. Its anchors are Secrets
//! that it never deletes. They are not in the log, since a server with a wrong key cannot list them.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::folding::{self, Preceding};
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::fields::{self, array, text};
use crate::kubernetes::log::{Change, Log};
use crate::kubernetes::resource::{self, CONFIG_MAPS, Resource, SERVICE_ACCOUNTS};

pub(crate) const WORKLOAD: &str = "owners";
pub(crate) const CREATE: &str = "create-dependent";
pub(crate) const DELETE: &str = "delete-owner";
/// The resources of the trees.
pub(crate) const RESOURCES: [Resource; 2] = [CONFIG_MAPS, SERVICE_ACCOUNTS];
pub(crate) const ANCHOR_KIND: &str = "Secret";

/// Checks the deletions of the objects of the workload `owners`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K8 owners");
    evidence.require(&RESOURCES, &mut report);
    for log in &evidence.epochs {
        check_deletions(evidence, log, &mut report);
    }
    let last = RESOURCES.map(|resource| folding::final_objects(evidence, resource, WORKLOAD));
    let last: Vec<&Value> = last.iter().flatten().map(|one| &one.object).collect();
    for garbage in garbage(&last) {
        let name = resource::name(garbage);
        let message = format!("{name} remains although it is terminating or its owners are gone");
        folding::not_converged(evidence, &mut report, "uncollected", message);
    }
    folding::require_count(&mut report, "collected", "nothing was collected");
    report
}

/// The objects that the collector has yet to remove.
pub(crate) fn garbage<'a>(objects: &[&'a Value]) -> Vec<&'a Value> {
    let uids: HashSet<&str> = objects.iter().map(|object| resource::uid(object)).collect();
    let exists = |owner: &Value| owner["kind"] == ANCHOR_KIND || uids.contains(text(owner, "/uid"));
    let is_garbage = |object: &&Value| {
        let owners = fields::owners(object);
        fields::is_terminating(object) || !(owners.is_empty() || owners.iter().any(exists))
    };
    objects.iter().copied().filter(is_garbage).collect()
}

/// An object as the log last showed it.
struct Known<'a> {
    last: &'a Change,
    created: i64,
    /// The revision at which its deletion with the policy Orphan began.
    orphaning: Option<i64>,
}

fn check_deletions(evidence: &Evidence, log: &Log, report: &mut Report) {
    let preceding = Preceding::new(evidence, &[CREATE, DELETE]);
    let mut objects: HashMap<&str, Known<'_>> = HashMap::new();
    for change in folding::changes(log, &RESOURCES, WORKLOAD) {
        let (object, name, revision) = (&change.object, &change.name, change.revision);
        let known = objects.entry(resource::uid(object)).or_insert(Known {
            last: change,
            created: revision,
            orphaning: None,
        });
        let was_live = is_live(std::mem::replace(&mut known.last, change));
        if fields::is_terminating(object) && has_finalizer(object, "orphan") {
            known.orphaning.get_or_insert(revision);
        }
        let (created, owners) = (known.created, fields::owners(object));
        if !was_live || is_live(change) || owners.is_empty() || !log.is_exact(revision) {
            continue;
        }
        report.count("collected", 1);
        let records = preceding.at(change.time_ns);
        for reference in owners {
            let owner = objects.get(text(reference, "/uid"));
            let deleted = || {
                let (kind, owner) = (text(reference, "/kind"), text(reference, "/name"));
                format!(
                    "{name} was deleted at revision {revision}, although its owner {kind} {owner}"
                )
            };
            if reference["kind"] == ANCHOR_KIND || owner.is_some_and(|owner| is_live(owner.last)) {
                report.invalid("live-owner", &records, deleted() + " existed");
            } else if owner.and_then(|owner| owner.orphaning) > Some(created) {
                // Stock Kubernetes orphans only the dependents that its informers have seen.
                let message = deleted() + " was to orphan it";
                folding::invalid_on_trireme(evidence, report, "deleted-orphan", &records, message);
            }
        }
    }
}

fn is_live(change: &Change) -> bool {
    folding::exists(change) && !fields::is_terminating(&change.object)
}

fn has_finalizer(object: &Value, finalizer: &str) -> bool {
    let mut finalizers = array(object, "/metadata/finalizers").iter();
    finalizers.any(|found| found == finalizer)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::folding::testing::{assert_anomalies, owned};
    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};

    /// Two roots, `a` and `b`, and a child with these owners.
    fn tree(owners: &[&str]) -> Canned {
        let mut run = Canned::new();
        run.put(CONFIG_MAPS, owned(WORKLOAD, "a", &[]));
        run.put(CONFIG_MAPS, owned(WORKLOAD, "b", &[]));
        run.put(SERVICE_ACCOUNTS, owned(WORKLOAD, "child", owners));
        run
    }

    fn terminate_a(run: &mut Canned, finalizer: &str) {
        let mut root = owned(WORKLOAD, "a", &[]);
        root["metadata"]["deletionTimestamp"] = "now".into();
        root["metadata"]["finalizers"] = json!([finalizer]);
        run.put(CONFIG_MAPS, root);
    }

    fn after_deleting(mut run: Canned, names: &[&str]) -> Report {
        for name in names {
            let resource = RESOURCES[usize::from(*name == "child")];
            run.delete(resource, NAMESPACE, name);
        }
        check(&run.evidence())
    }

    #[test]
    fn a_dependent_goes_only_after_all_its_owners() {
        let run = || tree(&["a", "b"]);
        assert_anomalies(&after_deleting(run(), &["a", "b", "child"]), &[]);
        assert_anomalies(&after_deleting(run(), &["a", "child"]), &["live-owner"]);
        assert_anomalies(&after_deleting(run(), &["a", "b"]), &["uncollected"]);
        assert_eq!(after_deleting(run(), &["a"]).verdict, Verdict::Unknown);
    }

    #[test]
    fn foreground_deletion_takes_the_dependent_first() {
        let mut run = tree(&["a"]);
        terminate_a(&mut run, "foregroundDeletion");
        assert_anomalies(&after_deleting(run, &["child", "a"]), &[]);
    }

    #[test]
    fn a_deleted_orphan_is_invalid() {
        let mut run = tree(&["a"]);
        terminate_a(&mut run, "orphan");
        assert_anomalies(&after_deleting(run, &["a", "child"]), &["deleted-orphan"]);
    }

    #[test]
    fn the_dependent_of_an_anchor_must_stay() {
        let mut run = Canned::new();
        let mut child = owned(WORKLOAD, "child", &["anchor"]);
        child["metadata"]["ownerReferences"][0]["kind"] = ANCHOR_KIND.into();
        run.put(SERVICE_ACCOUNTS, child);
        assert_anomalies(&after_deleting(run, &["child"]), &["live-owner"]);
    }
}
