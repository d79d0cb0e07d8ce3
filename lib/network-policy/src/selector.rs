//! Label selectors that can be serialized.

use std::collections::BTreeMap;
use std::fmt;

use api::selector::{LabelSelector, Operator, Requirement};
use serde::{Deserialize, Serialize};

/// The labels of a pod or a namespace.
pub type Labels = BTreeMap<String, String>;

/// A label selector. The default selects everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Term>", into = "Vec<Term>")]
pub struct Selector(pub LabelSelector);

/// Key, operator and values. The text form would not do: its parser trips over some lists with empty values.
#[derive(Serialize, Deserialize)]
struct Term(
    String,
    #[serde(with = "OperatorName")] Operator,
    Vec<String>,
);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Operator")]
enum OperatorName {
    Equals,
    DoubleEquals,
    NotEquals,
    In,
    NotIn,
    Exists,
    DoesNotExist,
    GreaterThan,
    LessThan,
}

impl Selector {
    /// Whether the labels meet all requirements.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.matches_map(Some(labels))
    }

    /// The number of values that a match may compare.
    pub(crate) fn weight(&self) -> usize {
        let requirements = self.0.requirements().iter();
        requirements.map(|one| one.values.len().max(1)).sum()
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl From<Vec<Term>> for Selector {
    fn from(terms: Vec<Term>) -> Self {
        let requirement = |Term(key, operator, mut values)| {
            // A match searches them, so an unsorted `NotIn` would select too much.
            values.sort_unstable();
            Requirement {
                key,
                operator,
                values,
            }
        };
        let requirements = terms.into_iter().map(requirement).collect();
        Self(LabelSelector::new(requirements))
    }
}

impl From<Selector> for Vec<Term> {
    fn from(selector: Selector) -> Self {
        let term = |one: Requirement| Term(one.key, one.operator, one.values);
        selector
            .0
            .requirements()
            .iter()
            .cloned()
            .map(term)
            .collect()
    }
}
