//! The requirements of a long label selector, merged by key, so that a match costs by the object's labels and not by the
//! selector's length.

use std::collections::BTreeMap;

use super::{Operator, Requirement};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ByKey {
    /// At most one requirement for each key and operator.
    merged: BTreeMap<String, Vec<Requirement>>,
    /// The number of keys that an object must have.
    required: usize,
}

impl ByKey {
    pub(super) fn new(requirements: &[Requirement]) -> Self {
        let mut merged: BTreeMap<String, Vec<Requirement>> = BTreeMap::new();
        for one in requirements {
            let of_key = merged.entry(one.key.clone()).or_default();
            match of_key.iter_mut().find(|own| own.operator == one.operator) {
                Some(own) => merge(own, one),
                None => of_key.push(one.clone()),
            }
        }
        for one in merged.values_mut().flatten() {
            one.values.sort_unstable();
        }
        let required = merged.values().filter(|all| is_required(all)).count();
        Self { merged, required }
    }

    pub(super) fn requirements(&self) -> impl Iterator<Item = &Requirement> {
        self.merged.values().flatten()
    }

    /// The labels must have distinct keys.
    pub(super) fn matches<'l>(&self, labels: impl Iterator<Item = (&'l str, &'l str)>) -> bool {
        let mut required = 0;
        for (key, value) in labels {
            let of_key = self.merged.get(key).map_or(&[][..], Vec::as_slice);
            if !of_key.iter().all(|one| one.matches(Some(value))) {
                return false;
            }
            required += usize::from(is_required(of_key));
        }
        required == self.required
    }
}

fn is_required(of_key: &[Requirement]) -> bool {
    of_key.iter().any(|one| !one.matches(None))
}

/// Makes `own` hold only where `other` does too. Both have the same key and operator.
fn merge(own: &mut Requirement, other: &Requirement) {
    match own.operator {
        Operator::NotIn | Operator::NotEquals => own.values.extend_from_slice(&other.values),
        Operator::In | Operator::Equals | Operator::DoubleEquals => {
            // Repeated values would survive every intersection, and be searched for each time.
            own.values.dedup();
            own.values.retain(|value| other.matches(Some(value)));
        }
        Operator::GreaterThan | Operator::LessThan => {
            let is_stricter = own.matches(other.values.first().map(String::as_str));
            if is_stricter {
                own.values.clone_from(&other.values);
            }
        }
        Operator::Exists | Operator::DoesNotExist => {}
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;
    use crate::selector::LabelSelector;

    const TERM: &str =
        r"![abc]|[abc]|[abc](=|==|!=|>|<)[0-3]|[abc] (in|notin) \([0-3](,[0-3]){0,3}\)";

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4000))]
        #[test]
        fn merging_keeps_the_meaning(
            terms in prop::collection::vec(TERM, 0..5),
            labels in prop::collection::btree_map("[a-d]", "[0-3x]", 0..5),
        ) {
            let selector = LabelSelector::parse(&terms.join(",")).unwrap();
            let holds = |one: &Requirement| one.matches(labels.get(&one.key).map(String::as_str));
            let expected = selector.requirements().iter().all(holds);
            let by_key = ByKey::new(selector.requirements());
            prop_assert_eq!(by_key.requirements().all(holds), expected);
            let pairs = labels.iter().map(|(key, value)| (&**key, &**value));
            prop_assert_eq!(by_key.matches(pairs), expected);
        }
    }

    #[test]
    fn terms_on_one_key_take_one_lookup() {
        let terms = Vec::from_iter((0..10_000).map(|n| format!("a!={n}")));
        let selector = LabelSelector::parse(&terms.join(",")).unwrap();
        for (value, expected) in [("x", true), ("9999", false), ("10", false)] {
            let lookups = Cell::new(0);
            let is_match = selector.matches_by(|_| {
                lookups.update(|count| count + 1);
                Some(value)
            });
            assert_eq!((is_match, lookups.get()), (expected, 1));
        }
    }
}
