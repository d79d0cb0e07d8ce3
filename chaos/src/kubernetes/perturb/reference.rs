//! Recordings of unperturbed runs, and what two of them require of a trial.
//!
//! An object that both have under one name is compared by name. The others have generated names, and are matched by
//! their content.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::diff::{Mismatch, Pair, align, diff};
use super::outcome::Difference;
use crate::kubernetes::resource::{self, PODS, SECRETS};

/// The characters that are shown of a value.
const VALUE_LENGTH: usize = 160;
const MISSING: &str = "is missing";

/// Identifies an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) resource: String,
    /// `NAMESPACE/NAME`, or `NAME`.
    pub(super) object: String,
}

impl Key {
    pub(super) fn difference(&self, detail: &str) -> Difference {
        Difference {
            resource: self.resource.clone(),
            object: self.object.clone(),
            path: String::new(),
            detail: detail.to_owned(),
        }
    }
}

pub(super) fn full_name(namespace: &str, name: &str) -> String {
    match namespace {
        "" => name.to_owned(),
        namespace => format!("{namespace}/{name}"),
    }
}

pub(super) fn name_of(object: &Value) -> String {
    full_name(resource::namespace(object), resource::name(object))
}

/// The normalized objects of a cluster, and their history since it last settled.
#[derive(Debug, Clone, Default)]
pub(super) struct Snapshot {
    pub(super) objects: BTreeMap<Key, Arc<Value>>,
    /// The objects when the cluster last settled.
    pub(super) settled: BTreeMap<Key, Arc<Value>>,
    pub(super) deleted: BTreeSet<Key>,
    /// The revision of the first change of each resource.
    pub(super) changed: BTreeMap<String, i64>,
}

impl Snapshot {
    /// Starts a new history from the current state.
    pub(super) fn settle(&mut self) {
        self.settled.clone_from(&self.objects);
        self.deleted.clear();
        self.changed.clear();
    }

    fn has_replaced(&self, key: &Key) -> bool {
        self.settled.contains_key(key)
            && self.deleted.contains(key)
            && self.objects.contains_key(key)
    }

    /// `None` unless the object exists at both ends of the history.
    fn has_kept_data(&self, key: &Key) -> Option<bool> {
        Some(self.settled.get(key)?["data"] == self.objects.get(key)?["data"])
    }
}

/// A request of the operator that changes the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) verb: String,
    /// With its subresource.
    pub(super) resource: String,
    /// `None` if the name is generated or unknown.
    pub(super) object: Option<String>,
}

/// How the operator uses the API.
#[derive(Debug, Clone, Default)]
pub(super) struct Usage {
    /// The resources that it watches, or reads from a server's cache.
    pub(super) followed: BTreeSet<String>,
    /// Without watches, it polls.
    pub(super) has_watches: bool,
    /// The resources of which it accepts stale data in some read.
    pub(super) cached: BTreeSet<String>,
    /// The namespace and name of each Lease that it holds.
    pub(super) leases: BTreeSet<(String, String)>,
}

/// One step of a recording, after it has settled.
#[derive(Debug, Clone, Default)]
pub(super) struct Step {
    pub(super) snapshot: Snapshot,
    pub(super) writes: Vec<Write>,
    /// The longest time between two changes.
    pub(super) longest_pause: Duration,
}

/// An unperturbed run.
#[derive(Debug, Clone, Default)]
pub(super) struct Recording {
    pub(super) steps: Vec<Step>,
    pub(super) usage: Usage,
    /// Whether the operator exited with an error.
    pub(super) has_crashed: bool,
    /// Whether a second instance of the operator failed beside the first.
    pub(super) is_exclusive: bool,
}

/// Two recordings with the same number of steps.
pub(super) struct Reference(pub(super) [Recording; 2]);

impl Reference {
    pub(super) fn step(&self, step: usize) -> [&Step; 2] {
        self.0.each_ref().map(|recording| &recording.steps[step])
    }

    pub(super) fn steps(&self) -> Range<usize> {
        0..self.0[0].steps.len()
    }

    pub(super) fn usage(&self) -> &Usage {
        &self.0[1].usage
    }

    pub(super) fn is_exclusive(&self) -> bool {
        self.0[1].is_exclusive
    }

    pub(super) fn longest_pause(&self, steps: Range<usize>) -> Duration {
        let steps = steps.flat_map(|step| self.step(step));
        let pauses = steps.map(|step| step.longest_pause);
        pauses.max().unwrap_or_default()
    }

    /// The resource that a step's command changes first.
    pub(super) fn subject(&self, step: usize) -> Option<&String> {
        let step = self.0[0].steps.get(step).filter(|_| step > 0)?;
        let changed = step.snapshot.changed.iter();
        Some(changed.min_by_key(|(_, revision)| **revision)?.0)
    }

    /// How `actual` differs from the state before the step `steps.end`. Its history covers `steps`, which may be empty.
    pub(super) fn differences(&self, steps: Range<usize>, actual: &Snapshot) -> Vec<Difference> {
        let references = self.step(steps.end - 1).map(|step| &step.snapshot);
        let objects = match_objects(references, actual).into_iter();
        let differences =
            objects.flat_map(|(resource, pair, actual)| compare(resource, pair, actual));
        differences
            .chain(self.regenerated_secrets(steps, actual))
            .collect()
    }

    /// A random password matches any other, but it must not change while the references keep theirs.
    fn regenerated_secrets(&self, steps: Range<usize>, actual: &Snapshot) -> Vec<Difference> {
        let is_regenerated = |key: &&Key| {
            let mut steps = steps.clone().flat_map(|step| self.step(step));
            key.resource == SECRETS.plural
                && actual.has_kept_data(key) == Some(false)
                && steps.all(|step| step.snapshot.has_kept_data(key) == Some(true))
        };
        let describe = |key: &Key| Difference {
            path: "data".to_owned(),
            ..key.difference("has changed")
        };
        Vec::from_iter(actual.objects.keys().filter(is_regenerated).map(describe))
    }

    /// The objects that both references replaced during `step`, and `actual` did not. There are none if the step's
    /// command replaces its own object, which an operator need not notice.
    pub(super) fn missing_replacements(&self, step: usize, actual: &Snapshot) -> Vec<Difference> {
        let [first, second] = self.step(step).map(|step| &step.snapshot);
        let is_replaced = |key: &&Key| first.has_replaced(key) && second.has_replaced(key);
        let replaced = first.deleted.iter().filter(is_replaced);
        if replaced
            .clone()
            .any(|key| Some(&key.resource) == self.subject(step))
        {
            return Vec::new();
        }
        let kept = replaced.filter(|key| !actual.deleted.contains(key));
        kept.map(|key| key.difference("was not replaced")).collect()
    }

    /// Whether the difference is only the lack of an object that the reference created during `step`.
    pub(super) fn lacks_product_of(&self, step: usize, difference: &Difference) -> bool {
        let Snapshot {
            objects, settled, ..
        } = &self.step(step)[0].snapshot;
        let mut created = objects.keys().filter(|key| !settled.contains_key(key));
        created.any(|key| key.difference(MISSING) == *difference)
    }

    /// The objects that `actual` lost during `steps` although the references kept them.
    pub(super) fn wrong_deletions(
        &self,
        steps: Range<usize>,
        actual: &Snapshot,
    ) -> Vec<Difference> {
        let ends = self.step(steps.end - 1).map(|step| &step.snapshot.objects);
        let allowed = self.0.each_ref().map(|recording| {
            let steps = recording.steps[steps.clone()].iter();
            BTreeSet::from_iter(steps.flat_map(|step| &step.snapshot.deleted))
        });
        let was_settled = |key: &&Key| actual.settled.contains_key(key);
        let lost = BTreeSet::from_iter(actual.deleted.iter().filter(was_settled));
        let is_wrong = |key: &&Key| {
            if allowed.iter().any(|keys| keys.contains(key)) {
                return false;
            }
            if ends.iter().all(|objects| objects.contains_key(key)) {
                // Whether a built-in controller replaces a new pod depends on timing.
                return was_settled(key) || key.resource != PODS.plural;
            }
            // Objects with generated names can only be counted.
            let count = |keys: &BTreeSet<&Key>| {
                keys.iter()
                    .filter(|one| one.resource == key.resource)
                    .count()
            };
            was_settled(key) && allowed.iter().all(|keys| count(&lost) > count(keys))
        };
        let wrong = actual.deleted.iter().filter(is_wrong);
        wrong.map(|key| key.difference("was deleted")).collect()
    }

    /// Describes the first object without a counterpart in the other recording, which may have ended too early.
    pub(super) fn disagreement(&self) -> Option<String> {
        self.steps().find_map(|step| {
            let snapshots = self.step(step).map(|step| &step.snapshot);
            let mut objects = match_objects(snapshots, snapshots[0]).into_iter();
            objects.find_map(|(resource, pair, _)| match pair {
                [Value::Null, object] | [object, Value::Null] => {
                    Some(format!("{resource} {} after step {step}", name_of(object)))
                }
                _ => None,
            })
        })
    }

    /// The fields in which the recordings disagree, among the resources that the steps changed.
    pub(super) fn varying_fields(&self) -> BTreeSet<String> {
        let mut fields = BTreeSet::new();
        for step in self.steps() {
            let [first, second] = self.step(step).map(|step| &step.snapshot);
            for (resource, [one, other], _) in match_objects([first, second], first) {
                if first.changed.contains_key(resource) || second.changed.contains_key(resource) {
                    let differences = compare(resource, [one; 2], other);
                    fields.extend(differences.iter().map(Difference::field));
                }
            }
        }
        fields
    }
}

/// Each object's resource, its counterparts in the references, and the object.
fn match_objects<'a>(
    [first, second]: [&'a Snapshot; 2],
    actual: &'a Snapshot,
) -> Vec<(&'a str, Pair<'a>, &'a Value)> {
    let has_fixed_name = |key| first.objects.contains_key(key) && second.objects.contains_key(key);
    let mut matched = Vec::new();
    for key in first.objects.keys().filter(|key| has_fixed_name(key)) {
        let get = |state: &'a Snapshot| state.objects.get(key).map_or(&Value::Null, Arc::as_ref);
        matched.push((key.resource.as_str(), [first, second].map(get), get(actual)));
    }
    let mut generated: BTreeMap<&str, [Vec<&Value>; 3]> = BTreeMap::new();
    for (run, snapshot) in [first, second, actual].into_iter().enumerate() {
        for (key, object) in &snapshot.objects {
            if !has_fixed_name(key) {
                generated.entry(&key.resource).or_default()[run].push(object);
            }
        }
    }
    for (resource, [first, second, actual]) in generated {
        let aligned = align([&first, &second], &actual).into_iter();
        matched.extend(aligned.map(|(pair, object)| (resource, pair, object)));
    }
    matched
}

/// How one object differs from its references. An absent object is null.
pub(super) fn compare(resource: &str, references: Pair<'_>, actual: &Value) -> Vec<Difference> {
    let existing = if actual.is_null() {
        references[0]
    } else {
        actual
    };
    let describe = |mismatch: Mismatch<'_>| Difference {
        resource: resource.to_owned(),
        object: name_of(existing),
        detail: detail(resource, &mismatch),
        path: mismatch.path,
    };
    Vec::from_iter(diff(references, actual, "").into_iter().map(describe))
}

fn detail(resource: &str, mismatch: &Mismatch<'_>) -> String {
    let is_opaque = mismatch.path.is_empty() || resource == SECRETS.plural;
    match (mismatch.expected, mismatch.actual) {
        (_, Value::Null) if is_opaque => MISSING.to_owned(),
        (Value::Null, _) if is_opaque => "should not exist".to_owned(),
        _ if is_opaque => "differs".to_owned(),
        (expected, Value::Null) => format!("lacks {}", excerpt(expected)),
        (Value::Null, actual) => format!("has the extra value {}", excerpt(actual)),
        (expected, actual) => format!("is {} instead of {}", excerpt(actual), excerpt(expected)),
    }
}

fn excerpt(value: &Value) -> String {
    let mut text = value.to_string();
    if let Some((end, _)) = text.char_indices().nth(VALUE_LENGTH) {
        text.replace_range(end.., "…");
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `NAME=VALUE` is an object, and `-NAME` the deletion of a settled one.
    fn snapshot(text: &str) -> Snapshot {
        let key = |name: &str| Key {
            resource: "maps".into(),
            object: name.into(),
        };
        let mut snapshot = Snapshot::default();
        for word in text.split_whitespace() {
            if let Some((name, value)) = word.split_once('=') {
                let object = json!({"metadata": {"name": name}, "value": value});
                snapshot.objects.insert(key(name), object.into());
            } else {
                snapshot.deleted.insert(key(&word[1..]));
                snapshot.settled.insert(key(&word[1..]), Arc::default());
            }
        }
        snapshot
    }

    fn reference(runs: [&str; 2]) -> Reference {
        Reference(runs.map(|text| Recording {
            steps: vec![Step {
                snapshot: snapshot(text),
                ..Step::default()
            }],
            ..Recording::default()
        }))
    }

    fn joined(differences: &[Difference]) -> String {
        Vec::from_iter(differences.iter().map(ToString::to_string)).join("; ")
    }

    #[test]
    fn objects_with_generated_names_are_matched_by_content() {
        let reference = reference(["a=1 p=2 q=3", "a=1 r=3 s=2"]);
        for (actual, expected) in [
            ("a=1 x=3 y=2", ""),
            ("x=3 y=2", "maps a is missing"),
            ("a=1 x=3", "maps p is missing"),
            ("a=1 x=3 y=2 z=2", "maps z should not exist"),
            ("a=1 x=3 y=4", r#"maps y: value is "4" instead of "2""#),
        ] {
            assert_eq!(
                joined(&reference.differences(0..1, &snapshot(actual))),
                expected
            );
        }
    }

    #[test]
    fn the_references_must_have_the_same_number_of_objects() {
        assert_eq!(reference(["a=1 p=2", "a=2 q=3"]).disagreement(), None);
        for runs in [["a=1 b=1", "a=1"], ["p=2", "q=2 b=1"]] {
            assert_eq!(
                reference(runs).disagreement().unwrap(),
                "maps b after step 0"
            );
        }
    }

    #[test]
    fn only_what_a_reference_deleted_may_be_deleted() {
        let reference = reference(["a=1 b=1 -b -p", "a=1 b=1 -b -q"]);
        for (steps, actual, expected) in [
            (0..1, "a=1 b=1 -b -x", ""),
            (0..1, "a=1 b=1", ""),
            (0..1, "a=1 b=1 -a", "maps a was deleted"),
            (0..1, "-b -x -y", "maps x was deleted; maps y was deleted"),
            (1..1, "a=1 -b", "maps b was deleted"),
        ] {
            let wrong = reference.wrong_deletions(steps, &snapshot(actual));
            assert_eq!(joined(&wrong), expected, "{actual}");
        }
    }

    #[test]
    fn what_the_references_replaced_must_be_replaced() {
        let reference = reference(["a=1 b=1 -a -b", "a=1 b=1 -a"]);
        let missing = |actual| joined(&reference.missing_replacements(0, &snapshot(actual)));
        assert_eq!(missing("a=1 b=1"), "maps a was not replaced");
        assert_eq!(missing("a=1 b=1 -a"), "");
    }

    #[test]
    fn a_random_secret_may_change_only_when_the_references_change_theirs() {
        let history = |passwords: [u8; 2]| {
            let key = Key {
                resource: "secrets".into(),
                object: "s".into(),
            };
            let [settled, objects] =
                passwords.map(|data| [(key.clone(), Arc::new(json!({"data": data})))].into());
            Snapshot {
                objects,
                settled,
                ..Snapshot::default()
            }
        };
        let mut reference = reference(["", ""]);
        reference.0[0].steps[0].snapshot = history([1, 1]);
        for (second, actual, expected) in [
            ([2, 2], [4, 4], ""),
            ([2, 2], [4, 5], "secrets s: data has changed"),
            ([2, 3], [4, 5], ""),
        ] {
            reference.0[1].steps[0].snapshot = history(second);
            assert_eq!(
                joined(&reference.differences(0..1, &history(actual))),
                expected
            );
        }
    }

    #[test]
    fn the_values_of_secrets_are_not_shown() {
        let secret = |token| json!({"metadata": {"name": "s"}, "data": {"token": token}});
        let found = compare("secrets", [&secret("old"); 2], &secret("new"));
        assert_eq!(joined(&found), "secrets s: data.token differs");
    }
}
