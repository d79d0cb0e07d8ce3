//! Removes the fields that a minor lacks or disables, by the schema's `since=`, `until=` and `gate=` marks.
//!
//! The schema is the union of the served minors, so the codecs lose no stored field. Only requests are restricted.

use std::collections::BTreeSet;

use crate::conform::{MOST, Strict};
use crate::doc::{Doc, Id, Kind, Node};
use crate::gates;
use crate::minor::Minor;
use crate::schema::{Field, Shape, Type};

/// Upstream removes these structs together with their last field, if that is disabled.
const REMOVED_WHEN_EMPTIED: [&str; 1] = ["lifecycle"];

/// Removes the fields that `minor` does not have, and reports them as a strict decoder does.
pub fn drop_unknown(doc: &mut Doc, schema: &Type, minor: Minor) -> Vec<Strict> {
    let mut strict = Vec::new();
    let mut found = Vec::new();
    walk(doc, schema, &mut |field, place| {
        let is_unknown = !field.facts.minors.contains(minor);
        if is_unknown {
            found.extend(place.link());
            strict.extend((strict.len() < MOST).then(|| Strict::UnknownField(place.path())));
        }
        is_unknown
    });
    unlink_all(doc, found);
    strict
}

/// The path of a field that `minor` does not have, if the document has any. It need not conform to the type.
pub fn first_unknown(doc: &Doc, schema: &Type, minor: Minor) -> Option<String> {
    let mut path = None;
    walk(doc, schema, &mut |field, place| {
        if path.is_none() && !field.facts.minors.contains(minor) {
            path = Some(place.path());
        }
        path.is_some()
    });
    path
}

/// Removes the fields of features that are off, unless the old object uses the feature anywhere.
pub fn drop_disabled(new: &mut Doc, old: Option<&Doc>, schema: &Type, minor: Minor) {
    let mut in_use = None;
    let mut found = Vec::new();
    walk(new, schema, &mut |field, place| {
        let mut off = field
            .facts
            .gates
            .iter()
            .filter(|gate| !gates::is_on(gate, minor));
        let is_dropped = off.any(|gate| {
            let in_use = in_use.get_or_insert_with(|| gates_in_use(old, schema));
            !in_use.contains(gate)
        });
        if is_dropped {
            let emptied = place.parent.filter(|parent| {
                REMOVED_WHEN_EMPTIED.contains(&parent.node.key()) && parent.node.len() == 1
            });
            found.extend(emptied.unwrap_or(place).link());
        }
        is_dropped
    });
    unlink_all(new, found);
}

fn gates_in_use(doc: Option<&Doc>, schema: &Type) -> BTreeSet<&'static str> {
    let mut gates = BTreeSet::new();
    if let Some(doc) = doc {
        walk(doc, schema, &mut |field, _| {
            gates.extend(field.facts.gates.iter().copied());
            false
        });
    }
    gates
}

fn unlink_all(doc: &mut Doc, links: Vec<(Id, Id)>) {
    for (parent, child) in links {
        doc.unlink(parent, child);
    }
}

/// A value, and the way to it from the root.
struct Place<'a> {
    node: Node<'a>,
    /// Its position, if the parent is a list.
    index: usize,
    parent: Option<&'a Self>,
}

/// Is called with a field's value, and returns whether to skip what that contains.
type Visitor<'v> = dyn FnMut(&Field, &Place<'_>) -> bool + 'v;

/// Visits the fields that are conditional, or that may contain such a field.
fn walk(doc: &Doc, schema: &Type, visit: &mut Visitor<'_>) {
    let root = Place {
        node: doc.root(),
        index: 0,
        parent: None,
    };
    root.walk_struct(schema, visit);
}

impl<'a> Place<'a> {
    fn child(&'a self, node: Node<'a>, index: usize) -> Self {
        Self {
            node,
            index,
            parent: Some(self),
        }
    }

    fn walk_struct(&self, schema: &Type, visit: &mut Visitor<'_>) {
        for position in schema.conditional {
            let field = &schema.fields[usize::from(*position)];
            if let Some(node) = self.node.get(&field.name) {
                let place = self.child(node, 0);
                if !visit(field, &place) {
                    place.walk_value(&field.shape, visit);
                }
            }
        }
    }

    fn walk_value(&self, shape: &Shape, visit: &mut Visitor<'_>) {
        let item = match shape {
            Shape::Struct(schema) => return self.walk_struct(schema, visit),
            Shape::List(list) => &list.item,
            Shape::Map(map) => &map.item,
            _ => return,
        };
        for (index, node) in self.node.children().enumerate() {
            self.child(node, index).walk_value(item, visit);
        }
    }

    /// The IDs of its parent and of itself.
    fn link(&self) -> Option<(Id, Id)> {
        Some((self.parent?.node.id(), self.node.id()))
    }

    /// Such as `spec.containers[0].name`.
    fn path(&self) -> String {
        match self.parent.filter(|parent| parent.parent.is_some()) {
            None => self.node.key().to_string(),
            Some(list) if list.node.kind() == Kind::List => {
                format!("{}[{}]", list.path(), self.index)
            }
            Some(parent) => format!("{}.{}", parent.path(), self.node.key()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNT_OPTIONS: &str =
        r#"{"containers":[{},{"volumeMounts":[{"bindMountOptions":["noexec"]}]}]}"#;
    const NO_MOUNT_OPTIONS: &str = r#"{"containers":[{},{"volumeMounts":[{}]}]}"#;

    fn pod_spec() -> &'static Type {
        crate::schema::type_named("core/v1.PodSpec").unwrap()
    }

    fn enabled(new: &str, old: Option<&str>, minor: Minor) -> String {
        let mut new = Doc::literal(new);
        drop_disabled(&mut new, old.map(Doc::literal).as_ref(), pod_spec(), minor);
        new.to_string()
    }

    #[test]
    fn a_new_alpha_field_is_first_unknown_and_then_disabled() {
        let mut doc = Doc::literal(MOUNT_OPTIONS);
        assert_eq!(drop_unknown(&mut doc, pod_spec(), Minor::V1_37), []);
        let path = "containers[1].volumeMounts[0].bindMountOptions";
        let strict = drop_unknown(&mut doc, pod_spec(), Minor::V1_36);
        assert_eq!(strict, [Strict::UnknownField(path.into())]);
        assert_eq!(doc.to_string(), NO_MOUNT_OPTIONS);
        assert_eq!(enabled(MOUNT_OPTIONS, None, Minor::V1_37), NO_MOUNT_OPTIONS);
    }

    #[test]
    fn a_gated_field_stays_if_its_gate_is_on_or_in_use() {
        let bundle = r#"{"volumes":[{"projected":{"sources":[{"clusterTrustBundle":{}}]}}]}"#;
        let dropped = r#"{"volumes":[{"projected":{"sources":[{}]}}]}"#;
        assert_eq!(enabled(bundle, None, Minor::V1_37), bundle);
        assert_eq!(enabled(bundle, Some(bundle), Minor::V1_36), bundle);
        assert_eq!(enabled(bundle, Some(MOUNT_OPTIONS), Minor::V1_36), dropped);
    }

    #[test]
    fn a_lifecycle_is_removed_with_its_last_field() {
        let signals = r#"{"containers":[{"lifecycle":{"stopSignal":"SIGINT"}},{"lifecycle":{"preStop":{},"stopSignal":"SIGINT"}}]}"#;
        let dropped = r#"{"containers":[{},{"lifecycle":{"preStop":{}}}]}"#;
        assert_eq!(enabled(signals, None, Minor::V1_36), dropped);
    }
}
