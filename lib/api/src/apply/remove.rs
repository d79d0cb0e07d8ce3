//! Removes fields from a document, and decides what becomes of an object or list that loses all its contents.
//!
//! `{}` often means something else than an absent field, so an emptied value stays if an applier sent it. One that no
//! applier sent becomes null where null is valid, since `{}` could lack required fields.

use super::atom::{Atom, Place};
use super::set::{Set, Step};
use crate::doc::{Doc, Id, Kind, New, Node};
use crate::schema::Type;

/// The paths at which appliers chose what an emptied value becomes.
#[derive(Clone, Copy)]
pub(super) struct Emptied<'a> {
    /// `{}` or `[]`.
    pub(super) empty: Option<&'a Set>,
    /// Null. This takes precedence.
    pub(super) null: Option<&'a Set>,
}

impl Emptied<'_> {
    fn below(self, step: &Step) -> Self {
        Self {
            empty: self.empty.and_then(|set| set.below(step)),
            null: self.null.and_then(|set| set.below(step)),
        }
    }

    fn value(self, step: &Step, kind: Kind, place: Place<'_>) -> New<'static> {
        let has = |set: Option<&Set>| set.is_some_and(|set| set.has_step(step));
        let is_nullable = match place {
            Place::Custom(custom) => custom.is_nullable(),
            Place::Shaped(..) | Place::Struct(_) => true,
            Place::Untyped => false,
        };
        match kind {
            _ if has(self.null) => New::Null,
            Kind::Object if has(self.empty) || !is_nullable => New::Object,
            Kind::List if has(self.empty) => New::List,
            _ => New::Null,
        }
    }
}

/// A copy of a document without some fields.
pub(super) fn remove(node: Node<'_>, unwanted: &Set, schema: &Type, emptied: Emptied<'_>) -> Doc {
    let mut out = Doc::new();
    if let Some(top) = remaining(&mut out, node, unwanted, Place::root(schema), emptied) {
        out.set_root(top);
    }
    out
}

/// The paths of the values that satisfy a predicate, outside of atomic values.
pub(super) fn paths_where(node: Node<'_>, place: Place<'_>, matches: fn(Node<'_>) -> bool) -> Set {
    let mut set = Set::default();
    let atom = place.atom(Some(node));
    if matches!(atom, Atom::Leaf) {
        return set;
    }
    for child in node.children() {
        let below = paths_where(child, place_of(atom, child), matches);
        if (matches(child) || !below.is_empty())
            && let Some(step) = step_to(atom, child)
        {
            set.push(step, matches(child), below);
        }
    }
    set.finish();
    set
}

/// `None` if nothing remains.
fn remaining(
    out: &mut Doc,
    node: Node<'_>,
    unwanted: &Set,
    place: Place<'_>,
    emptied: Emptied<'_>,
) -> Option<Id> {
    let atom = place.atom(Some(node));
    let result = match (atom, node.kind()) {
        // A path into an atomic value removes all of it.
        (Atom::Leaf, Kind::List | Kind::Object) => return None,
        (Atom::Leaf, _) => return Some(out.graft(node)),
        (Atom::List(_), _) => out.make(New::List),
        _ => out.make(New::Object),
    };
    let is_list = matches!(atom, Atom::List(_));
    for child in node.children() {
        let kept = match step_to(atom, child) {
            Some(step) if unwanted.has_step(&step) => continue,
            Some(step) if let Some(below) = unwanted.below(&step) => {
                let place = place_of(atom, child);
                match remaining(out, child, below, place, emptied.below(&step)) {
                    Some(kept) => kept,
                    None if is_list => continue,
                    None => out.make(emptied.value(&step, child.kind(), place)),
                }
            }
            _ => out.graft(child),
        };
        if is_list {
            out.push_id(result, kept);
        } else {
            out.cells[kept.index()].key = out.add_text(child.key());
            out.link_last(result, kept);
        }
    }
    (!out.node(result).is_empty()).then_some(result)
}

fn place_of<'s>(parent: Atom<'s>, child: Node<'_>) -> Place<'s> {
    match parent {
        Atom::List(list) => list.place(),
        _ => parent.child(child.key()).unwrap_or(Place::Untyped),
    }
}

/// `None` for a list item without an identity.
fn step_to(parent: Atom<'_>, child: Node<'_>) -> Option<Step> {
    match parent {
        Atom::List(list) => list.element(child).ok(),
        _ => Some(Step::Field(child.key().to_string().into())),
    }
}
