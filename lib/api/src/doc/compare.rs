//! Equality: keys in any order, lists in theirs, numbers by kind and value (as Go compares decoded
//! values: `1` is not `1.0`).

use super::{Children, Doc, Kind, Node};
use crate::short;

impl PartialEq for Doc {
    fn eq(&self, other: &Self) -> bool {
        self.root() == other.root()
    }
}

impl PartialEq for Node<'_> {
    fn eq(&self, other: &Self) -> bool {
        if self.kind() != other.kind() {
            return false;
        }
        match self.kind() {
            Kind::Null | Kind::False | Kind::True => true,
            Kind::Int => self.as_i64() == other.as_i64(),
            Kind::Number => {
                self.as_number() == other.as_number() || self.as_f64() == other.as_f64()
            }
            Kind::String => short::equal(text(*self), text(*other)),
            Kind::List => self.children().eq(other.children()),
            Kind::Object => objects_equal(*self, *other),
        }
    }
}

/// Equal objects mostly have their keys in the same order; from where they do not, they are sorted. No value is
/// compared twice: that would double with each level.
fn objects_equal(one: Node<'_>, other: Node<'_>) -> bool {
    let (mut ours, mut theirs) = (one.children(), other.children());
    loop {
        match (ours.next(), theirs.next()) {
            (None, None) => return true,
            (Some(mine), Some(its)) if short::equal(key(mine), key(its)) => {
                if mine != its {
                    return false;
                }
            }
            (Some(mine), Some(its)) => return sorted(mine, ours) == sorted(its, theirs),
            _ => return false,
        }
    }
}

/// Entries by key; of equal keys the last.
fn sorted<'d>(first: Node<'d>, rest: Children<'d>) -> Vec<(&'d [u8], Node<'d>)> {
    let all = [first].into_iter().chain(rest);
    let mut entries: Vec<_> = all.map(|node| (key(node), node)).collect();
    entries.reverse();
    entries.sort_by_key(|entry| entry.0);
    entries.dedup_by_key(|entry| entry.0);
    entries
}

fn key(node: Node<'_>) -> &[u8] {
    node.doc.bytes(node.cell().key)
}

fn text(node: Node<'_>) -> &[u8] {
    node.doc.bytes(node.cell().span())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_out_of_order_on_every_level_are_compared_once() {
        let nested = |end: &str| Doc::literal(&(r#"{"a":"#.repeat(100) + "0" + &end.repeat(100)));
        let one = nested(r#","x":1,"y":2}"#);
        assert_eq!(one, nested(r#","y":2,"x":1}"#));
        assert_eq!(one, nested(r#","y":0,"x":1,"y":2}"#));
        assert_ne!(one, nested(r#","y":1,"x":2}"#));
    }
}
