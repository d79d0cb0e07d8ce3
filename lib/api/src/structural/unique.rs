//! Uniqueness of the items in lists of type `set` and `map`.

use std::collections::HashMap;

use super::{FieldPath, ListType, Schema, shown};
use crate::bounded::Bounded;
use crate::doc::{Doc, Kind, Node};
use crate::field::{FieldError, FieldErrorKind};

impl Schema {
    /// The duplicates in the lists of a normalised value; each is reported once.
    pub fn validate_list_types(&self, node: Node<'_>) -> Vec<FieldError> {
        let mut errors = Bounded::default();
        self.walk(
            node,
            &mut FieldPath::default(),
            &mut |schema, node, path| {
                if node.kind() == Kind::List {
                    check(&schema.list_type, node, path, &mut errors);
                }
                schema.has_unique_lists
            },
        );
        errors.into_vec()
    }
}

fn check(of: &ListType, list: Node<'_>, path: &FieldPath, errors: &mut Bounded<FieldError>) {
    let error = |kind, index: usize, value: &str, detail: &str| FieldError {
        kind,
        field: format!("{}[{index}]", path.as_str()),
        value: Some(value.to_string()),
        detail: detail.to_string(),
    };
    let keys = match of {
        ListType::Atomic => return,
        ListType::Set => None,
        ListType::Map(keys) => Some(keys),
    };
    let is_other = |item: &Node<'_>| !matches!(item.kind(), Kind::Object | Kind::Null);
    let mut items = list.children().enumerate();
    if let Some((index, item)) = keys.and_then(|_| items.find(|(_, item)| is_other(item))) {
        let detail = "must be an object for an array of list-type map";
        return errors.add(|| error(FieldErrorKind::Invalid, index, &shown(item), detail));
    }
    if list.children().nth(1).is_none() {
        return;
    }
    let mut counts: HashMap<String, usize> = HashMap::new();
    for (index, item) in list.children().enumerate() {
        let identity = keys.map_or_else(|| shown(item), |keys| key_text(keys, item));
        if counts.get(&identity) == Some(&1) {
            errors.add(|| error(FieldErrorKind::Duplicate, index, &identity, ""));
        }
        *counts.entry(identity).or_default() += 1;
    }
}

/// The key fields of an item as JSON.
fn key_text(keys: &[Box<str>], item: Node<'_>) -> String {
    let mut key = Doc::new();
    let top = key.top();
    for field in item.children() {
        if keys.iter().any(|name| **name == *field.key()) {
            let copy = key.graft(field);
            key.put(top, field.key(), copy);
        }
    }
    key.to_string()
}
