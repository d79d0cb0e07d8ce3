//! What two versions of a role or binding both grant. Keeping the later version instead would also keep what it has gained.

use std::collections::{BTreeMap, BTreeSet};

use api::codec::json as documents;
use api::minor::Minor;
use apiserver_access::authorization::bootstrap_policy::{self, Wanted};
use apiserver_access::authorization::rules::{self, Rule};
use apiserver_storage::keys;
use client::dynamic::{items, text};
use serde_json::{Value, json};

use super::{get, set};

const AGGREGATE_TO: &str = "rbac.authorization.k8s.io/aggregate-to-";
const AUTO_UPDATE: &[&str] = &[
    "metadata",
    "annotations",
    "rbac.authorization.kubernetes.io/autoupdate",
];
const SELECTORS: &[&str] = &["aggregationRule", "clusterRoleSelectors"];
/// Bounds the rules that one role gains by splitting, since a rule has as many parts as the product of its lists.
const PARTS_MAX: usize = 1000;
/// The lost rules that are shown for one role.
const LINES_MAX: usize = 10;

/// The roles and bindings that every API server creates when it starts, by key.
pub(super) struct Defaults(BTreeMap<String, Wanted>);

/// The result of [`intersect`].
pub(super) struct Common {
    /// `None` if it stays deleted.
    pub(super) object: Option<Value>,
    /// What the backup's version grants beyond it, for people.
    pub(super) lost: Option<String>,
}

impl Defaults {
    pub(super) fn new() -> Self {
        let all = bootstrap_policy::wanted(Minor::NEWEST).into_iter();
        let keyed = all.map(|one| {
            let local = keys::local(&one.namespace, &one.name);
            (format!("{}{}/{local}", keys::ROOT, one.resource), one)
        });
        Self(keyed.collect())
    }

    /// An object as an API server would repair it. What it repairs was not revoked.
    pub(super) fn reconcile(&self, key: &str, now: Option<Value>) -> Option<Value> {
        let repaired = self.0.get(key).and_then(|wanted| {
            let existing = now.as_ref().map(|now| now.to_string().into_bytes());
            let existing = existing.map(documents::parse).transpose().ok()?;
            let step = bootstrap_policy::plan(existing.as_ref(), wanted)?;
            let mut bytes = Vec::new();
            documents::write(step.doc.root(), &mut bytes);
            serde_json::from_slice::<Value>(&bytes).ok()
        });
        repaired.or(now)
    }
}

/// The labels by which a ClusterRole selects others.
pub(super) fn aggregation_labels(role: &Value) -> Vec<String> {
    let mut labels = Vec::new();
    for selector in items(get(role, SELECTORS)) {
        labels.extend(fields(&selector["matchLabels"]).cloned());
        let expressions = items(&selector["matchExpressions"]).iter();
        labels.extend(expressions.map(|one| text(&one["key"]).to_string()));
    }
    labels
}

/// The backup's role or binding without what the later one no longer grants.
pub(super) fn intersect(then: &Value, now: Option<&Value>, labels: &BTreeSet<String>) -> Common {
    let role = |binding: &Value| ["kind", "name"].map(|field| binding["roleRef"][field].clone());
    let Some(later) = now.filter(|now| role(now) == role(then)) else {
        let mut lost = String::from(match now {
            Some(_) => "created again with another role",
            None => "deleted",
        });
        if then["roleRef"].is_object() {
            let subjects = Vec::from_iter(items(&then["subjects"]).iter().map(subject));
            let role = subject(&then["roleRef"]);
            lost = format!("{lost}; it gave {role} to {}", subjects.join(", "));
        }
        return Common {
            object: None,
            lost: Some(lost),
        };
    };
    let mut object = then.clone();
    let mut lost = retain(&mut object, later, &["subjects"], subject);
    let selector = |selector: &Value| format!("the selector {selector}");
    lost.extend(retain(&mut object, later, SELECTORS, selector));
    let lost_rules = narrow_rules(&mut object, later);
    if items(get(&object, SELECTORS)).is_empty() {
        // A rule without selectors is invalid.
        set(&mut object, &["aggregationRule"], &Value::Null);
        lost.extend(lost_rules);
    }
    // Otherwise the rules are copies, and their sources are reported.
    for label in fields(&then["metadata"]["labels"]) {
        let path = ["metadata", "labels", label.as_str()];
        let is_selected = label.starts_with(AGGREGATE_TO) || labels.contains(label);
        let is_role = then["roleRef"].is_null() && then["metadata"]["namespace"].is_null();
        if is_role && is_selected && get(then, &path) != get(later, &path) {
            set(&mut object, &path, &Value::Null);
            lost.push(format!("the label {label}"));
        }
    }
    // Without it, the API server would put a default's subjects and rules back.
    if !lost.is_empty() && get(later, AUTO_UPDATE) == "false" {
        set(&mut object, AUTO_UPDATE, get(later, AUTO_UPDATE));
    }
    Common {
        object: Some(object),
        lost: (!lost.is_empty()).then(|| lost.join(", ")),
    }
}

/// Removes the items of a list that the `later` object lacks, and returns their names.
fn retain(
    object: &mut Value,
    later: &Value,
    path: &[&str],
    name: impl Fn(&Value) -> String,
) -> Vec<String> {
    let names = BTreeSet::from_iter(items(get(later, path)).iter().map(&name));
    let all = items(get(object, path)).iter().cloned();
    let (kept, lost): (Vec<_>, Vec<_>) = all.partition(|item| names.contains(&name(item)));
    if !lost.is_empty() {
        set(object, path, &Value::from(kept));
    }
    lost.iter().map(name).collect()
}

/// Such as `User "jane"`. The quotes keep one subject's name from posing as another subject.
fn subject(subject: &Value) -> String {
    let (kind, name) = (text(&subject["kind"]), text(&subject["name"]));
    match text(&subject["namespace"]) {
        "" => format!("{kind} {name:?}"),
        namespace => format!("{kind} {name:?} in {namespace}"),
    }
}

/// Leaves a role the rules that the `later` one covers, and returns the others for people.
fn narrow_rules(role: &mut Value, later: &Value) -> Vec<String> {
    if role["rules"] == later["rules"] {
        return Vec::new();
    }
    let [then, now] =
        [&*role, later].map(|one| Vec::from_iter(items(&one["rules"]).iter().map(rule)));
    let (kept, lost) = if rules::are_comparable(&now, &then) && rules::are_comparable(&then, &now) {
        let lost = rules::missing(&now, &then);
        if lost.is_empty() {
            return Vec::new();
        }
        // Either side may have the wildcard that covers the other's rule.
        let mut kept = covered(&then, &now);
        let mut others = covered(&now, &then);
        others.retain(|one| !is_covered(&kept, one));
        kept.append(&mut others);
        (kept, rules::describe(lost))
    } else {
        let now = BTreeSet::from_iter(now);
        let kept = then.into_iter().filter(|one| now.contains(one));
        (kept.collect(), "rules that are too large to compare".into())
    };
    role["rules"] = kept.iter().map(stored).collect();
    let mut lines = Vec::from_iter(lost.lines().take(LINES_MAX).map(String::from));
    lines.extend(lost.lines().nth(LINES_MAX).map(|_| "and more".to_string()));
    lines
}

/// The rules that `owned` covers, and the covered parts of the others. The two must be comparable.
fn covered(owned: &[Rule], wanted: &[Rule]) -> Vec<Rule> {
    let (mut whole, partial): (Vec<_>, Vec<_>) = wanted
        .iter()
        .cloned()
        .partition(|one| is_covered(owned, one));
    let parts = rules::missing(&[], &partial).into_iter();
    whole.extend(parts.filter(|part| is_covered(owned, part)).take(PARTS_MAX));
    whole
}

fn is_covered(owned: &[Rule], rule: &Rule) -> bool {
    let rule = std::slice::from_ref(rule);
    rules::are_comparable(owned, rule) && rules::missing(owned, rule).is_empty()
}

fn rule(stored: &Value) -> Rule {
    let list = |field: &str| {
        Vec::from_iter(
            items(&stored[field])
                .iter()
                .map(|one| text(one).to_string()),
        )
    };
    Rule {
        groups: list("apiGroups"),
        resources: list("resources"),
        paths: list("nonResourceURLs"),
        names: list("resourceNames"),
        verbs: list("verbs"),
    }
}

fn stored(rule: &Rule) -> Value {
    let mut stored = json!({"verbs": rule.verbs});
    for (field, list) in [
        ("apiGroups", &rule.groups),
        ("resources", &rule.resources),
        ("nonResourceURLs", &rule.paths),
        ("resourceNames", &rule.names),
    ] {
        if !list.is_empty() {
            stored[field] = json!(list);
        }
    }
    stored
}

fn fields(map: &Value) -> impl Iterator<Item = &String> {
    map.as_object().into_iter().flat_map(|map| map.keys())
}
