//! The status of a CustomResourceDefinition: accepted names and conditions, with upstream's reasons and messages.
//! These functions are pure; `definitions` supplies the names that other CRDs hold and commits the result.

use std::collections::HashSet;

use api::doc::{Doc, New, Node};
use api::field::aggregate;
use api::structural::Schema;
use api::{edit, metadata};

use super::{APPROVED, schema, structural};
use crate::kinds::conditions;
use crate::validation::{At, Errors};

/// Keeps a deleted CRD until its objects are gone.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

const CA_BUNDLE: [&str; 5] = ["spec", "conversion", "webhook", "clientConfig", "caBundle"];
const ACCEPTED: [&str; 2] = ["status", "acceptedNames"];
const PRESERVES: [&str; 2] = ["spec", "preserveUnknownFields"];
const CONDITIONS: [&str; 2] = ["status", "conditions"];
const NON_STRUCTURAL: &str = "NonStructuralSchema";

/// `spec.names` or `status.acceptedNames`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    /// The name in paths.
    pub plural: String,
    /// The name of one object.
    pub singular: String,
    /// The kind of objects.
    pub kind: String,
    /// The kind of lists.
    pub list_kind: String,
    /// Short names.
    pub short_names: Vec<String>,
    /// Categories, such as `all`.
    pub categories: Vec<String>,
}

impl Names {
    /// Reads them.
    pub fn of(at: At<'_>) -> Self {
        let text = |key| at.get(key).str().to_string();
        let texts = |key| {
            at.get(key)
                .items()
                .map(|one| one.str().to_string())
                .collect()
        };
        Self {
            plural: text("plural"),
            singular: text("singular"),
            kind: text("kind"),
            list_kind: text("listKind"),
            short_names: texts("shortNames"),
            categories: texts("categories"),
        }
    }

    /// Those that a CRD asks for, and those that it has.
    pub fn requested_and_accepted(crd: &Doc) -> (Self, Self) {
        let crd = At::root(crd);
        (
            Self::of(crd.path(&["spec", "names"])),
            Self::of(crd.path(&ACCEPTED)),
        )
    }

    /// Whether a resource can be served under them.
    pub fn is_complete(&self) -> bool {
        let required = [&self.plural, &self.singular, &self.kind, &self.list_kind];
        required.iter().all(|name| !name.is_empty())
    }
}

/// Whether `spec.names` pass validation.
pub fn has_valid_names(crd: &Doc) -> bool {
    let mut errors = Errors::default();
    super::names(&mut errors, At::root(crd).path(&["spec", "names"]));
    errors.is_empty()
}

/// Accepts the requested names that none of the `others` in the group has, and sets the conditions that follow.
/// Idempotent.
pub fn reconcile(crd: &mut Doc, others: &[Names], now: &str) {
    if let Some(approval) = approval(At::root(crd)) {
        set_condition(crd, "KubernetesAPIApprovalPolicyConformant", &approval, now);
    }
    let accepted = accept_names(crd, others);
    set_condition(crd, "NamesAccepted", &accepted, now);
    if !super::is_established(At::root(crd)) {
        let established = if !accepted.holds {
            Condition::new(false, "NotAccepted", "not all names are accepted")
        } else if super::is_malformed_bundle(At::root(crd).path(&CA_BUNDLE)) {
            let message = "The conversion webhook CABundle is invalid";
            Condition::new(false, "InvalidCABundle", message)
        } else {
            let message = "the initial names have been accepted";
            Condition::new(true, "InitialNamesAccepted", message)
        };
        set_condition(crd, "Established", &established, now);
    }
}

/// Whether a CRD has the condition `NonStructuralSchema` exactly if it should. The message is not compared, so servers
/// of different releases do not overwrite each other's.
pub fn is_structure_reported(crd: &Doc) -> bool {
    let crd = At::root(crd);
    let condition = crd.path(&CONDITIONS).find("type", NON_STRUCTURAL);
    condition.is_some() == crd.path(&PRESERVES).flag()
}

/// Sets or removes that condition. Validation has always required a structural schema of a CRD that prunes.
pub fn report_structure(crd: &mut Doc, now: &str) {
    let root = At::root(crd);
    if !root.path(&PRESERVES).flag() {
        return remove_items(crd, &CONDITIONS, |one| {
            one.text(&["type"]) == NON_STRUCTURAL
        });
    }
    let mut errors = Errors::default();
    errors.invalid(root.path(&PRESERVES), "must be false");
    for version in root.path(&["spec", "versions"]).items() {
        let at = schema::of_version(version);
        // Compiling bounds the depth of the recursive check.
        if at.node().is_some_and(|node| Schema::compile(node).is_ok()) {
            structural::validate(&mut errors, at);
        }
    }
    let violations = Condition::new(true, "Violations", aggregate(&errors.into_vec()));
    set_condition(crd, NON_STRUCTURAL, &violations, now);
}

/// The first DELETE of a CRD only marks it.
pub(super) fn is_held(crd: &Doc) -> bool {
    metadata::text(crd, "deletionTimestamp").is_empty()
}

/// Starts the deletion of a CRD that has just got its `deletionTimestamp`.
pub(super) fn mark_deleted(crd: &mut Doc) {
    if !has_cleanup_finalizer(crd) {
        let metadata = crd.object(crd.top(), "metadata");
        let finalizers = crd.list(metadata, "finalizers");
        crd.push(finalizers, CLEANUP_FINALIZER);
    }
    let now = metadata::text(crd, "deletionTimestamp").to_string();
    let message =
        "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
    let pending = Condition::new(true, "InstanceDeletionPending", message);
    set_condition(crd, "Terminating", &pending, &now);
}

/// Whether it has [`CLEANUP_FINALIZER`].
pub fn has_cleanup_finalizer(crd: &Doc) -> bool {
    let finalizers = At::root(crd).path(&["metadata", "finalizers"]);
    finalizers.contains(CLEANUP_FINALIZER)
}

/// Records that objects of a deleted CRD remain.
pub fn mark_cleanup_running(crd: &mut Doc, now: &str) {
    let message = "CustomResource deletion is in progress";
    let running = Condition::new(true, "InstanceDeletionInProgress", message);
    set_condition(crd, "Terminating", &running, now);
}

/// Records that a deleted CRD has no objects left, and removes the finalizer.
pub fn finish_cleanup(crd: &mut Doc, now: &str) {
    let done = Condition::new(false, "InstanceDeletionCompleted", "removed all instances");
    set_condition(crd, "Terminating", &done, now);
    let path = ["metadata", "finalizers"];
    remove_items(crd, &path, |one| one.as_str() == Some(CLEANUP_FINALIZER));
}

fn remove_items(crd: &mut Doc, path: &[&str], is_removed: fn(Node<'_>) -> bool) {
    let Some(list) = crd.find_path(path) else {
        return;
    };
    for item in edit::items_at(crd, path) {
        if is_removed(crd.node(item)) {
            crd.unlink(list, item);
        }
    }
}

struct Condition {
    holds: bool,
    reason: &'static str,
    message: String,
}

impl Condition {
    fn new(holds: bool, reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            holds,
            reason,
            message: message.into(),
        }
    }
}

fn set_condition(crd: &mut Doc, kind: &str, condition: &Condition, now: &str) {
    let at = conditions::of_type(crd, kind);
    let status = if condition.holds { "True" } else { "False" };
    let before = crd.node(at);
    if before.text(&["status"]) != status || before.text(&["lastTransitionTime"]).is_empty() {
        crd.set(at, "lastTransitionTime", now);
    }
    crd.set(at, "status", status);
    crd.set(at, "reason", condition.reason);
    crd.set(at, "message", &condition.message);
}

/// Each field is accepted or keeps its former value. The last conflict is the one reported.
fn accept_names(crd: &mut Doc, others: &[Names]) -> Condition {
    let mut resources: HashSet<&String> = HashSet::new();
    let mut kinds: HashSet<&String> = HashSet::new();
    for other in others {
        resources.extend([&other.plural, &other.singular]);
        resources.extend(&other.short_names);
        kinds.extend([&other.kind, &other.list_kind]);
    }
    let (wanted, own) = Names::requested_and_accepted(crd);
    let one = std::slice::from_ref;
    let mut outcome = Condition::new(true, "NoConflicts", "no conflicts found");
    let none = HashSet::new();
    for (field, reason, wanted, own, taken) in [
        (
            "plural",
            "PluralConflict",
            one(&wanted.plural),
            one(&own.plural),
            &resources,
        ),
        (
            "singular",
            "SingularConflict",
            one(&wanted.singular),
            one(&own.singular),
            &resources,
        ),
        (
            "shortNames",
            "ShortNamesConflict",
            &wanted.short_names,
            &own.short_names,
            &resources,
        ),
        (
            "kind",
            "KindConflict",
            one(&wanted.kind),
            one(&own.kind),
            &kinds,
        ),
        (
            "listKind",
            "ListKindConflict",
            one(&wanted.list_kind),
            one(&own.list_kind),
            &kinds,
        ),
        ("categories", "", &wanted.categories, &own.categories, &none),
    ] {
        let conflicts = wanted
            .iter()
            .filter(|name| taken.contains(name) && !own.contains(name));
        let conflicts: Vec<String> = conflicts
            .map(|name| format!("{name:?} is already in use"))
            .collect();
        if !conflicts.is_empty() {
            outcome = Condition::new(false, reason, aggregate(&conflicts));
            continue;
        }
        let path = [ACCEPTED[0], ACCEPTED[1], field];
        if matches!(field, "shortNames" | "categories") {
            let list = crd.set_path(&path, New::List);
            for name in wanted {
                crd.push(list, name);
            }
        } else {
            crd.set_path(&path, &wanted[0]);
        }
    }
    outcome
}

/// None unless the group is one of the Kubernetes project's.
fn approval(crd: At<'_>) -> Option<Condition> {
    if !super::is_protected(crd.path(&["spec", "group"]).str()) {
        return None;
    }
    let annotations = crd.path(&["metadata", "annotations"]);
    let text = annotations.entry(APPROVED).map_or("", At::str);
    let demand = format!("protected groups must have approval annotation {APPROVED:?}");
    let see = "see https://github.com/kubernetes/enhancements/pull/1111";
    Some(if text.is_empty() {
        Condition::new(false, "MissingAnnotation", format!("{demand}, {see}"))
    } else if text.starts_with("unapproved") {
        Condition::new(
            false,
            "UnapprovedAnnotation",
            format!("not approved: {text:?}"),
        )
    } else if super::is_url(text) {
        Condition::new(true, "ApprovedAnnotation", format!("approved in {text}"))
    } else {
        let form = r#"with either a URL or a reason starting with "unapproved""#;
        Condition::new(
            false,
            "InvalidAnnotation",
            format!("{demand} {form}, {see}"),
        )
    })
}
