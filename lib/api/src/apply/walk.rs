//! Walks over documents along their schema: which fields there are, what differs, what a merge
//! gives.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::iter;

use super::atom::{Atom, Items, Place};
use super::custom::Expected;
use super::set::{Set, Step};
use crate::bounded::Bounded;
use crate::doc::{Doc, Id, Kind, New, Node};
use crate::schema::{Shape, Type};
use crate::values::go;

/// Objects whose keys are in different orders are compared key by key, beyond this many pairs by hash.
const PAIRS_MAX: usize = 1024;

/// What changed between two documents.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) removed: Set,
    pub(super) modified: Set,
    pub(super) added: Set,
}

/// Complaints about a document, each with its path, in upstream's words.
pub(super) fn validate(node: Node<'_>, schema: &Type) -> Result<(), String> {
    let mut errors = Bounded::default();
    check(node, Place::root(schema), &mut Vec::new(), &mut errors);
    match &errors[..] {
        [] => Ok(()),
        [one] => Err(one.clone()),
        _ => Err(format!("errors:\n  {}", errors.join("\n  "))),
    }
}

/// Judges a value and all that is in it, also where it is owned as a whole.
fn check(node: Node<'_>, place: Place<'_>, path: &mut Vec<Step>, errors: &mut Bounded<String>) {
    if node.is_null() {
        return;
    }
    let atom = match place {
        Place::Untyped => return,
        Place::Struct(schema) => Atom::Struct(schema),
        Place::Custom(custom) => match custom.expected(node) {
            Expected::Object => Atom::Custom(custom),
            Expected::List => return check_items(node, Items::Custom(custom), path, errors),
            Expected::Scalar(shape) => {
                let wrong = unlike(node, &shape).into_iter();
                return errors.extend(wrong.map(|text| complaint(path, &text)));
            }
        },
        Place::Shaped(Shape::Struct(schema), _) => Atom::Struct(schema),
        Place::Shaped(Shape::Map(map), _) => Atom::Map(map),
        Place::Shaped(Shape::List(list), _) => {
            return check_items(node, Items::Shaped(list), path, errors);
        }
        Place::Shaped(shape, _) => {
            let wrong = unlike(node, shape).into_iter();
            return errors.extend(wrong.map(|text| complaint(path, &text)));
        }
    };
    if node.kind() != Kind::Object {
        let text = format!("expected map, got &{{{}}}", go::plain(node));
        return errors.add(|| complaint(path, &text));
    }
    for child in node.children() {
        path.push(Step::Field(child.key().to_string().into()));
        match atom.child(child.key()) {
            Some(place) => check(child, place, path, errors),
            None => errors.add(|| complaint(path, "field not declared in schema")),
        }
        path.pop();
    }
}

fn check_items(
    node: Node<'_>,
    list: Items<'_>,
    path: &mut Vec<Step>,
    errors: &mut Bounded<String>,
) {
    if node.kind() != Kind::List {
        let text = format!("expected list, got &{{{}}}", go::plain(node));
        return errors.add(|| complaint(path, &text));
    }
    let is_atomic = list.is_atomic();
    let mut seen = HashSet::new();
    for (at, item) in (0..).zip(node.children()) {
        let step = match is_atomic {
            true => Ok(Step::Index(at)),
            false => list.element(item),
        };
        let step = match step {
            Ok(step) => step,
            Err(error) => {
                errors.add(|| complaint(path, &format!("element {at}: {error}")));
                continue;
            }
        };
        if !is_atomic && !seen.insert(step.to_string()) {
            let text = format!("duplicate entries for key {step}");
            errors.add(|| complaint(path, &text));
        }
        path.push(step);
        let place = list.place();
        check(item, place, path, errors);
        path.pop();
    }
}

fn complaint(path: &[Step], text: &str) -> String {
    format!("{}: {text}", super::set::path_text(path))
}

/// What is wrong with a scalar, of which only the kind is judged here.
fn unlike(node: Node<'_>, shape: &Shape) -> Option<String> {
    let kind = node.kind();
    let fits = match shape {
        Shape::Bool => matches!(kind, Kind::False | Kind::True),
        Shape::Int32 | Shape::Int64 | Shape::Float => matches!(kind, Kind::Int | Kind::Number),
        Shape::String | Shape::Bytes | Shape::Duration => kind == Kind::String,
        Shape::Time | Shape::MicroTime | Shape::Quantity => {
            !matches!(kind, Kind::List | Kind::Object)
        }
        _ => true,
    };
    if fits {
        return None;
    }
    Some(match shape {
        Shape::Bool => format!("expected boolean, got &{{{}}}", go::plain(node)),
        Shape::String | Shape::Bytes | Shape::Duration => format!(
            "expected string, got &value.valueUnstructured{{Value:{}}}",
            go::source(node)
        ),
        Shape::Time | Shape::MicroTime | Shape::Quantity => {
            format!("expected any scalar, got &{{{}}}", go::plain(node))
        }
        _ => format!(
            "expected numeric (int or float), got {}",
            go::type_name(node)
        ),
    })
}

/// Every field that is set.
pub(super) fn field_set(node: Node<'_>, schema: &Type) -> Set {
    fields(node, Place::root(schema)).1
}

/// Whether a value is owned itself, and what in it is.
fn fields(node: Node<'_>, place: Place<'_>) -> (bool, Set) {
    let mut set = Set::default();
    match place.atom(Some(node)) {
        Atom::Leaf => return (true, set),
        Atom::List(list) => set = elements(node, list, |item, place| fields(item, place).1),
        atom => {
            let mut hint = 0;
            for child in node.children() {
                let (name, place) = atom.enter(child.key(), &mut hint);
                let (is_owned, below) = fields(child, place.unwrap_or(Place::Untyped));
                let is_bare = child.is_null() || child.kind() == Kind::Object && child.is_empty();
                let is_member = is_owned || is_bare || !atom.names(child.key());
                if is_member || !below.is_empty() {
                    set.push(Step::Field(name()), is_member, below);
                }
            }
        }
    }
    set.finish();
    (false, set)
}

/// Every element of a list as a member, with what `below` finds in it.
fn elements(node: Node<'_>, list: Items<'_>, below: impl Fn(Node<'_>, Place<'_>) -> Set) -> Set {
    let items = by_step(Some(node), list);
    let mut set = Set::with_capacity(items.len());
    let mut items = items.into_iter().peekable();
    while let Some((step, item)) = items.next() {
        // A duplicate has no one value.
        let below = match iter::from_fn(|| items.next_if(|next| next.0 == step)).count() {
            0 => below(item, list.place()),
            _ => Set::default(),
        };
        set.push(step, true, below);
    }
    set
}

/// The elements of a list by what tells them apart, in that order; those that nothing tells apart are
/// left out.
fn by_step<'d>(node: Option<Node<'d>>, list: Items<'_>) -> Vec<(Step, Node<'d>)> {
    let items = node.into_iter().flat_map(Node::children);
    let mut items: Vec<_> = items
        .filter_map(|item| Some((list.element(item).ok()?, item)))
        .collect();
    items.sort_by(|one, other| one.0.cmp(&other.0));
    items
}

/// What differs.
pub(super) fn compare(old: Node<'_>, new: Node<'_>, schema: &Type) -> Comparison {
    let mut comparison = Comparison::default();
    differ(Some(old), Some(new), Place::root(schema), &mut comparison);
    comparison
}

/// What became of a value as a whole.
#[derive(Clone, Copy, Default)]
struct Marks {
    removed: bool,
    modified: bool,
    added: bool,
}

impl Comparison {
    /// Takes in what became of the value behind a step.
    fn push(&mut self, marks: Marks, below: Self, step: impl Fn() -> Step) {
        let sets = [
            (&mut self.removed, marks.removed, below.removed),
            (&mut self.modified, marks.modified, below.modified),
            (&mut self.added, marks.added, below.added),
        ];
        for (set, is_member, below) in sets {
            if is_member || !below.is_empty() {
                set.push(step(), is_member, below);
            }
        }
    }

    fn finish(&mut self) {
        self.removed.finish();
        self.modified.finish();
        self.added.finish();
    }
}

fn is_void(node: Option<Node<'_>>) -> bool {
    node.is_none_or(|node| {
        node.is_null() || node.is_empty() && matches!(node.kind(), Kind::List | Kind::Object)
    })
}

/// The atom for two values; of different kinds they are leaves.
fn common<'s>(old: Option<Node<'_>>, new: Option<Node<'_>>, place: Place<'s>) -> Atom<'s> {
    if is_void(old) && is_void(new) {
        return Atom::Leaf;
    }
    let fits = |atom: &Atom<'_>, node: Option<Node<'_>>| {
        node.is_none_or(|node| match atom {
            Atom::Leaf => true,
            Atom::List(list) => {
                matches!(node.kind(), Kind::List | Kind::Null) && list.identifies_all(node)
            }
            _ => matches!(node.kind(), Kind::Object | Kind::Null),
        })
    };
    let atom = place.atom(new.filter(|new| !new.is_null()).or(old));
    if fits(&atom, old) && fits(&atom, new) {
        atom
    } else {
        Atom::Leaf
    }
}

/// What differs within two values goes into `found`; what became of them as a whole is returned.
fn differ(
    old: Option<Node<'_>>,
    new: Option<Node<'_>>,
    place: Place<'_>,
    found: &mut Comparison,
) -> Marks {
    match (old, new) {
        (None, Some(new)) => {
            found.added = additions(new, place);
            return Marks {
                added: true,
                ..Marks::default()
            };
        }
        // Most of an object is as it was, which is found out faster without the schema.
        (Some(old), Some(new)) if old == new => return Marks::default(),
        _ => {}
    }
    match common(old, new, place) {
        Atom::Leaf if new.is_some() => {
            // A value without a declared type may change from or to an object, whose fields have owners.
            let fields = |node: Option<Node<'_>>| {
                let object = node.filter(|node| node.kind() == Kind::Object);
                object
                    .map(|node| additions(node, place))
                    .unwrap_or_default()
            };
            (found.removed, found.added) = (fields(old), fields(new));
            return Marks {
                modified: true,
                ..Marks::default()
            };
        }
        Atom::Leaf => {}
        _ if let Some(new) = new.filter(|_| is_void(old)) => found.added = additions(new, place),
        Atom::List(list) => differ_lists(old, new, list, found),
        atom => {
            let mut hint = 0;
            each_pair(old, new, |key, old, new| {
                let (name, place) = atom.enter(key, &mut hint);
                let mut below = Comparison::default();
                let place = place.unwrap_or(Place::Untyped);
                let marks = differ(old, new, place, &mut below);
                found.push(marks, below, || Step::Field(name()));
            });
            found.finish();
        }
    }
    Marks {
        removed: new.is_none(),
        ..Marks::default()
    }
}

/// What is in a value that was not there before.
fn additions(new: Node<'_>, place: Place<'_>) -> Set {
    if new.is_empty() {
        return Set::default();
    }
    match common(None, Some(new), place) {
        Atom::Leaf => Set::default(),
        Atom::List(list) => elements(new, list, additions),
        atom => {
            let mut set = Set::with_capacity(new.len());
            let mut hint = 0;
            for child in new.children() {
                let (name, place) = atom.enter(child.key(), &mut hint);
                let below = additions(child, place.unwrap_or(Place::Untyped));
                set.push(Step::Field(name()), true, below);
            }
            set.finish();
            set
        }
    }
}

fn differ_lists(
    old: Option<Node<'_>>,
    new: Option<Node<'_>>,
    list: Items<'_>,
    found: &mut Comparison,
) {
    let (before, after) = (by_step(old, list), by_step(new, list));
    let (mut before, mut after) = (&before[..], &after[..]);
    loop {
        let step = match (before.first(), after.first()) {
            (Some((mine, _)), Some((its, _))) => mine.min(its),
            (Some((step, _)), None) | (None, Some((step, _))) => step,
            (None, None) => return,
        };
        let ours = take_same(&mut before, step);
        let theirs = take_same(&mut after, step);
        let mut below = Comparison::default();
        let marks = differ_elements(ours, theirs, list, &mut below);
        found.push(marks, below, || step.clone());
    }
}

/// The elements in front that are told apart by a step.
fn take_same<'i, 'd>(items: &mut &'i [(Step, Node<'d>)], step: &Step) -> &'i [(Step, Node<'d>)] {
    let count = items.iter().take_while(|item| item.0 == *step).count();
    let (same, rest) = items.split_at(count);
    *items = rest;
    same
}

/// What differs between elements that one step leads to. Duplicates are compared as a whole.
fn differ_elements(
    ours: &[(Step, Node<'_>)],
    theirs: &[(Step, Node<'_>)],
    list: Items<'_>,
    found: &mut Comparison,
) -> Marks {
    let place = list.place();
    match (ours, theirs) {
        ([] | [_], [] | [_]) => {
            let old = ours.first().map(|item| item.1);
            let new = theirs.first().map(|item| item.1);
            differ(old, new, place, found)
        }
        ([_, _, ..], [_, _, ..]) => Marks {
            modified: ours.iter().map(|i| i.1).ne(theirs.iter().map(|i| i.1)),
            ..Marks::default()
        },
        ([_, _, ..], _) => {
            let new = theirs.first().map(|item| item.1);
            let marks = new.map(|new| differ(None, Some(new), place, found));
            Marks {
                removed: true,
                ..marks.unwrap_or_default()
            }
        }
        (_, _) => {
            let old = ours.first().map(|item| item.1);
            let marks = old.map(|old| differ(Some(old), None, place, found));
            Marks {
                added: true,
                ..marks.unwrap_or_default()
            }
        }
    }
}

/// Goes over the keys of two objects with their values: mostly both have the same ones in the same
/// order.
fn each_pair<'d>(
    old: Option<Node<'d>>,
    new: Option<Node<'d>>,
    mut visit: impl FnMut(&'d str, Option<Node<'d>>, Option<Node<'d>>),
) {
    let mut ours = old.into_iter().flat_map(Node::children);
    let mut theirs = new.into_iter().flat_map(Node::children);
    let (mut mine, mut its) = (ours.next(), theirs.next());
    while mine.map(Node::key) == its.map(Node::key) || mine.is_none() || its.is_none() {
        let Some(either) = mine.or(its) else { return };
        visit(either.key(), mine, its);
        (mine, its) = (ours.next(), theirs.next());
    }
    let ours: Vec<Node<'d>> = mine.into_iter().chain(ours).collect();
    let mut theirs: Vec<Option<Node<'d>>> = its.into_iter().chain(theirs).map(Some).collect();
    let places: HashMap<&str, usize> = match ours.len() * theirs.len() > PAIRS_MAX {
        true => (theirs.iter().enumerate())
            .filter_map(|(at, node)| Some((node.as_ref()?.key(), at)))
            .collect(),
        false => HashMap::new(),
    };
    for mine in ours {
        let key = mine.key();
        let place = match places.is_empty() {
            true => theirs
                .iter()
                .position(|node| node.is_some_and(|node| node.key() == key)),
            false => places.get(key).copied(),
        };
        visit(key, Some(mine), place.and_then(|at| theirs[at].take()));
    }
    for its in theirs.into_iter().flatten() {
        visit(its.key(), None, Some(its));
    }
}

/// A live object with a configuration merged into it.
pub(super) fn merge(live: Node<'_>, config: Node<'_>, schema: &Type) -> Doc {
    let mut out = Doc::new();
    if let Some(top) = merged(&mut out, Some(live), Some(config), Place::root(schema)) {
        out.set_root(top);
    }
    out
}

fn merged(
    out: &mut Doc,
    live: Option<Node<'_>>,
    config: Option<Node<'_>>,
    place: Place<'_>,
) -> Option<Id> {
    match common(live, config, place) {
        Atom::Leaf => config.or(live).map(|node| out.graft(node)),
        Atom::List(list) => Some(merged_list(out, live, config, list)),
        atom => {
            let object = out.make(New::Object);
            each_pair(live, config, |key, live, config| {
                let place = atom.child(key).unwrap_or(Place::Untyped);
                if let Some(value) = merged(out, live, config, place) {
                    out.cells[value.index()].key = out.add_text(key);
                    out.link_last(object, value);
                }
            });
            Some(object)
        }
    }
}

/// Elements of both lists: the configuration's in its order, the live ones where they stood.
fn merged_list(
    out: &mut Doc,
    live: Option<Node<'_>>,
    config: Option<Node<'_>>,
    list: Items<'_>,
) -> Id {
    let steps = |node: Option<Node<'_>>| -> Vec<(Step, Id)> {
        let items = node.into_iter().flat_map(Node::children);
        items
            .filter_map(|item| Some((list.element(item).ok()?, item.id())))
            .collect()
    };
    let (left, right) = (steps(live), steps(config));
    let mut observed_left: BTreeMap<&Step, Option<Id>> = BTreeMap::new();
    for (step, id) in &left {
        // A duplicate has no one value to merge with.
        observed_left
            .entry(step)
            .and_modify(|known| *known = None)
            .or_insert(Some(*id));
    }
    let observed_right: BTreeMap<&Step, Id> = right.iter().map(|(step, id)| (step, *id)).collect();
    let mut shared = right
        .iter()
        .map(|(step, _)| step)
        .filter(|step| observed_left.contains_key(step));
    let mut next_shared = shared.next();
    let result = out.make(New::List);
    let place = list.place();
    let live_at = |id: Option<Id>| live.zip(id).map(|(node, id)| node.doc().node(id));
    let config_at = |id: Id| config.map(|node| node.doc().node(id));
    let mut done: BTreeSet<&Step> = BTreeSet::new();
    let (mut l, mut r) = (0, 0);
    while l < left.len() || r < right.len() {
        if l < left.len() && r < right.len() {
            let step = &left[l].0;
            if *step == right[r].0 {
                done.insert(step);
                let old = live_at(observed_left.get(step).copied().flatten());
                push_merged(out, result, old, config_at(right[r].1), place);
                (l, r) = (l + 1, r + 1);
                next_shared = shared.next();
                continue;
            }
            let is_early =
                observed_right.contains_key(step) && next_shared.is_some_and(|next| next != step);
            if is_early {
                l += 1;
                continue;
            }
        }
        if l < left.len() {
            let (step, id) = &left[l];
            if !observed_right.contains_key(step) {
                push_merged(out, result, live_at(Some(*id)), None, place);
                l += 1;
                continue;
            } else if done.contains(step) {
                l += 1;
            }
        }
        if r < right.len() {
            let (step, id) = &right[r];
            done.insert(step);
            let old = live_at(observed_left.get(step).copied().flatten());
            push_merged(out, result, old, config_at(*id), place);
            r += 1;
            if next_shared == Some(step) {
                next_shared = shared.next();
            }
        }
    }
    result
}

fn push_merged(
    out: &mut Doc,
    list: Id,
    live: Option<Node<'_>>,
    config: Option<Node<'_>>,
    place: Place<'_>,
) {
    if let Some(value) = merged(out, live, config, place) {
        out.push_id(list, value);
    }
}

/// A set in which the fields that the schema names and that have members below are members too.
pub(super) fn with_named(set: &Set, schema: &Type) -> Set {
    named(set, Some(Place::root(schema)))
}

fn named(set: &Set, place: Option<Place<'_>>) -> Set {
    let atom = place.map(|place| place.atom(None));
    set.mapped(|step, child| {
        let (is_named, below) = match (step, atom) {
            (Step::Field(name), Some(atom)) => (atom.names(name), atom.child(name)),
            (Step::Key(_), Some(Atom::List(list))) => {
                let place = list.place();
                (false, Some(place))
            }
            _ => (false, None),
        };
        (is_named, named(child, below))
    })
}
