//! Pairing of new values with old ones, for ratcheting and transition rules.

use std::collections::BTreeMap;

use super::{ListType, Schema};
use crate::apply::Scalar;
use crate::doc::{Kind, Node};

/// Objects with more keys are indexed.
const LINEAR_MAX: usize = 16;

/// The old values of the children of one value: fields pair by key, items of a list of type `map`
/// by their keys, and other items not at all.
pub struct Correlation<'s, 'd>(Index<'s, 'd>);

enum Index<'s, 'd> {
    None,
    Object(Node<'d>),
    Fields(BTreeMap<&'d str, Node<'d>>),
    Items(&'s [Box<str>], BTreeMap<Vec<Scalar>, Node<'d>>),
}

impl<'d> Correlation<'_, 'd> {
    /// The old value of a child of the new value.
    pub fn old_of(&self, child: Node<'_>) -> Option<Node<'d>> {
        match &self.0 {
            Index::None => None,
            Index::Object(old) => old.get(child.key()),
            Index::Fields(fields) => fields.get(child.key()).copied(),
            Index::Items(keys, items) => items.get(&item_key(keys, child)?).copied(),
        }
    }
}

impl Schema {
    /// Pairs the children of a value with those of its old value.
    pub fn correlate<'d>(&self, new: Node<'_>, old: Option<Node<'d>>) -> Correlation<'_, 'd> {
        let Some(old) = old.filter(|old| old.kind() == new.kind()) else {
            return Correlation(Index::None);
        };
        Correlation(match (old.kind(), &self.list_type) {
            (Kind::Object, _) if old.children().nth(LINEAR_MAX).is_none() => Index::Object(old),
            (Kind::Object, _) => {
                Index::Fields(old.children().map(|field| (field.key(), field)).collect())
            }
            (Kind::List, ListType::Map(keys)) => {
                let mut items = BTreeMap::new();
                for item in old.children() {
                    if let Some(key) = item_key(keys, item) {
                        items.entry(key).or_insert(item);
                    }
                }
                Index::Items(keys, items)
            }
            _ => Index::None,
        })
    }

    /// Whether ratcheting counts a value as unchanged. The order in lists of type `map` is ignored.
    /// As upstream, an object with a field that has no schema always counts as changed.
    pub fn is_unchanged(&self, new: Node<'_>, old: Node<'_>) -> bool {
        let kind = new.kind();
        let is_map_list = kind == Kind::List && matches!(self.list_type, ListType::Map(_));
        if kind != Kind::Object && !is_map_list {
            return new == old;
        }
        if kind != old.kind() || new.len() != old.len() {
            return false;
        }
        let correlation = self.correlate(new, Some(old));
        new.children().all(|child| {
            let schema = match is_map_list {
                true => self.items.as_ref(),
                false => self.field(child.key()),
            };
            let pair = schema.zip(correlation.old_of(child));
            pair.is_some_and(|(schema, old)| schema.is_unchanged(child, old))
        })
    }
}

fn item_key(keys: &[Box<str>], item: Node<'_>) -> Option<Vec<Scalar>> {
    let value = |key: &str| Scalar::of(item.get(key).filter(|value| !value.is_null())?);
    keys.iter().map(|key| value(key)).collect()
}
