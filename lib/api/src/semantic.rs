//! Semantic equality: quantities compare by amount, so `1Gi` equals `1073741824`.
//!
//! Quantities are the only values with several canonical notations. Only the schema tells them from strings, whose
//! text must still match.

use std::collections::HashMap;

use crate::doc::{Doc, Id, Node};
use crate::schema::{Shape, Type};
use crate::values::Quantity;

/// Whether two conformed values of a type are equal but for the notation of their quantities.
pub fn equal(one: Node<'_>, other: Node<'_>, schema: &Type) -> bool {
    if one == other {
        return true;
    }
    let mut copy = Doc::new();
    let root = copy.graft(one);
    copy.set_root(root);
    let mut found = Respellings::new();
    structure(copy.root(), other, schema, &mut found);
    for (id, text) in found {
        copy.assign(id, text);
    }
    copy.root() == other
}

/// A copy of `doc` in which each quantity has the notation of the equal amount at the same place in `like`, or
/// `None` if there is no such difference. Plain equality between the copy and `like`, or any parts of them, is
/// semantic equality. List elements are paired by position.
pub fn respelled(doc: &Doc, like: &Doc, schema: &Type) -> Option<Doc> {
    let mut found = Respellings::new();
    structure(doc.root(), like.root(), schema, &mut found);
    if found.is_empty() {
        return None;
    }
    let mut copy = doc.clone();
    for (id, text) in found {
        copy.assign(id, text);
    }
    Some(copy)
}

/// Places of quantities, each with the other document's notation.
type Respellings<'d> = Vec<(Id, &'d str)>;

fn structure<'d>(node: Node<'_>, like: Node<'d>, schema: &Type, found: &mut Respellings<'d>) {
    let mut hint = 0;
    for child in node.children() {
        let Some(position) = schema.position(child.key(), hint) else {
            continue;
        };
        hint = position + 1;
        let shape = &schema.fields[position].shape;
        if may_hold_quantity(shape)
            && let Some(other) = like.get(child.key())
        {
            value(child, other, shape, found);
        }
    }
}

fn value<'d>(node: Node<'_>, like: Node<'d>, shape: &Shape, found: &mut Respellings<'d>) {
    match shape {
        Shape::Quantity => {
            if let (Some(text), Some(other)) = (node.as_str(), like.as_str())
                && text != other
                && let (Ok(amount), Ok(wanted)) = (Quantity::parse(text), Quantity::parse(other))
                && amount == wanted
            {
                found.push((node.id(), other));
            }
        }
        Shape::Struct(schema) => structure(node, like, schema, found),
        Shape::List(list) => {
            for (item, other) in node.children().zip(like.children()) {
                value(item, other, &list.item, found);
            }
        }
        Shape::Map(map) if node != like => {
            let others: HashMap<_, _> = like.children().map(|one| (one.key(), one)).collect();
            for entry in node.children() {
                if let Some(other) = others.get(entry.key()) {
                    value(entry, *other, &map.item, found);
                }
            }
        }
        _ => {}
    }
}

fn may_hold_quantity(shape: &Shape) -> bool {
    match shape {
        Shape::Quantity | Shape::Struct(_) => true,
        Shape::List(list) => may_hold_quantity(&list.item),
        Shape::Map(map) => may_hold_quantity(&map.item),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    fn pod(memory: &str, size: &str, variable: &str) -> Doc {
        Doc::literal(&format!(
            r#"{{"spec":{{"volumes":[{{"name":"v","emptyDir":{{"sizeLimit":"{size}"}}}}],"containers":[{{"name":"c",
            "env":[{{"name":"A","value":"{variable}"}}],"resources":{{"limits":{{"cpu":"1","memory":"{memory}"}}}}}}]}}}}"#
        ))
    }

    #[test]
    fn quantities_compare_by_amount_and_strings_by_text() {
        let schema = schema::kind("", "v1", "Pod").unwrap();
        let one = pod("1Gi", "1k", "1Gi");
        for (other, want) in [
            (pod("1Gi", "1k", "1Gi"), true),
            (pod("1073741824", "1e3", "1Gi"), true),
            (pod("1G", "1k", "1Gi"), false),
            (pod("1073741824", "1Ki", "1Gi"), false),
            (pod("1Gi", "1k", "1073741824"), false),
        ] {
            assert_eq!(equal(one.root(), other.root(), schema), want, "{other}");
        }
    }

    #[test]
    fn only_equal_amounts_are_respelled() {
        let schema = schema::kind("", "v1", "Pod").unwrap();
        let one = pod("1Gi", "1k", "1Gi");
        let like = pod("1073741824", "2e3", "1073741824");
        let want = pod("1073741824", "1k", "1Gi");
        assert_eq!(respelled(&one, &like, schema), Some(want));
        assert_eq!(respelled(&one, &pod("2Gi", "1k", "x"), schema), None);
    }
}
