//! How a value is owned: field by field, element by element, or as a whole.

use std::borrow::Cow;

use super::custom::Custom;
use super::set::{Scalar, Step};
use crate::doc::{Doc, Kind, Node};
use crate::schema::{Field, List, ListTopology, Map, Shape, Topology, Type};

/// What the schema says about a place in a document.
#[derive(Clone, Copy)]
pub(super) enum Place<'s> {
    /// A field or element of a known shape.
    Shaped(&'s Shape, Topology),
    /// An object of a built-in type.
    Struct(&'s Type),
    /// A value of a custom resource.
    Custom(Custom<'s>),
    /// JSON without a schema, owned field by field.
    Untyped,
}

/// How the value at a place is owned.
#[derive(Clone, Copy)]
pub(super) enum Atom<'s> {
    /// As a whole.
    Leaf,
    /// Field by field.
    Struct(&'s Type),
    /// Key by key.
    Map(&'s Map),
    /// Key by key, without a schema.
    Object,
    /// Field by field, or key by key, in a custom resource.
    Custom(Custom<'s>),
    /// Element by element.
    List(Items<'s>),
}

/// The schema of a list.
#[derive(Clone, Copy)]
pub(super) enum Items<'s> {
    Shaped(&'s List),
    Custom(Custom<'s>),
}

impl<'s> Items<'s> {
    /// The place of every element.
    pub(super) fn place(self) -> Place<'s> {
        match self {
            Self::Shaped(list) => Place::Shaped(&list.item, Topology::Natural),
            Self::Custom(list) => list.item(),
        }
    }

    pub(super) fn is_atomic(self) -> bool {
        match self {
            Self::Shaped(list) => list.topology == ListTopology::Atomic,
            Self::Custom(list) => list.is_atomic_list(),
        }
    }

    /// The identity of an element.
    pub(super) fn element(self, item: Node<'_>) -> Result<Step, String> {
        match self {
            Self::Shaped(list) => match &list.topology {
                ListTopology::Map(keys) => {
                    let keys = keys.iter().map(|key| Cow::Borrowed(*key));
                    by_keys(keys, item, |key| default(list, key))
                }
                _ => by_value(item),
            },
            Self::Custom(list) => list.element(item),
        }
    }

    /// Whether every element of a list has an identity. In a custom resource that was stored under
    /// another schema some may have none; merging by element would lose them.
    pub(super) fn identifies_all(self, list: Node<'_>) -> bool {
        match self {
            Self::Shaped(_) => true,
            Self::Custom(_) => list.children().all(|item| self.element(item).is_ok()),
        }
    }
}

impl<'s> Place<'s> {
    pub(super) fn of(field: &'s Field) -> Self {
        Self::Shaped(&field.shape, field.topology)
    }

    /// The root of an object of a type.
    pub(super) fn root(schema: &'s Type) -> Self {
        match &schema.structural {
            Some(structural) => Self::Custom(Custom::root(structural)),
            None => Self::Struct(schema),
        }
    }

    /// The atom of what stands here; without a value, of what could.
    pub(super) fn atom(self, node: Option<Node<'_>>) -> Atom<'s> {
        let is_object = node.is_some_and(|node| node.kind() == Kind::Object);
        let (shape, topology) = match self {
            Self::Struct(schema) => return Atom::Struct(schema),
            Self::Custom(custom) => return custom.atom(node),
            Self::Untyped if is_object => return Atom::Object,
            Self::Untyped => return Atom::Leaf,
            Self::Shaped(shape, topology) => (shape, topology),
        };
        match (shape, topology) {
            (_, Topology::Atomic) => Atom::Leaf,
            (Shape::Struct(schema), Topology::Natural) if schema.atomic => Atom::Leaf,
            (Shape::Struct(schema), _) => Atom::Struct(schema),
            (Shape::Map(map), _) => Atom::Map(map),
            (Shape::List(list), _) if list.topology != ListTopology::Atomic => {
                Atom::List(Items::Shaped(list))
            }
            (Shape::Json | Shape::Any | Shape::SchemaOr(..), _) if is_object => Atom::Object,
            _ => Atom::Leaf,
        }
    }
}

impl<'s> Atom<'s> {
    /// The place of a key, none if the schema has no such field.
    pub(super) fn child(self, key: &str) -> Option<Place<'s>> {
        match self {
            Self::Struct(schema) => schema.field(key).map(Place::of),
            Self::Map(map) => Some(Place::Shaped(&map.item, Topology::Natural)),
            Self::Object => Some(Place::Untyped),
            Self::Custom(custom) => custom.child(key),
            Self::Leaf | Self::List(_) => None,
        }
    }

    /// The name and place of a key; `hint` is where the schema probably has it, as in
    /// [`Type::position`]. The name of a field is the schema's own.
    pub(super) fn enter<'k>(
        self,
        key: &'k str,
        hint: &mut usize,
    ) -> (
        impl Fn() -> Cow<'static, str> + use<'s, 'k>,
        Option<Place<'s>>,
    ) {
        let field = match self {
            Self::Struct(schema) => schema.position(key, *hint).map(|at| {
                *hint = at + 1;
                &schema.fields[at]
            }),
            _ => None,
        };
        let place = match field {
            Some(field) => Some(Place::of(field)),
            None => self.child(key),
        };
        let name = move || match field {
            Some(field) => field.name.clone(),
            None => Cow::Owned(key.to_string()),
        };
        (name, place)
    }

    /// Whether the schema names the key: such fields are owned only if something in them is.
    pub(super) fn names(self, key: &str) -> bool {
        match self {
            Self::Struct(schema) => schema.field(key).is_some(),
            Self::Custom(custom) => custom.declares(key),
            _ => false,
        }
    }
}

/// The identity of an element of a set.
pub(super) fn by_value(item: Node<'_>) -> Result<Step, String> {
    match item.kind() {
        Kind::Object => {
            Err("associative list without keys has an element that's a map type".into())
        }
        Kind::List => Err("not supported: associative list with lists as elements".into()),
        Kind::Null => {
            Err("associative list without keys has an element that's an explicit null".into())
        }
        _ => Ok(Step::Value(Scalar::of(item).unwrap_or(Scalar::Null))),
    }
}

/// The identity of an element of a list with keys.
pub(super) fn by_keys(
    keys: impl Iterator<Item = Cow<'static, str>> + Clone,
    item: Node<'_>,
    default: impl Fn(&str) -> Option<Scalar>,
) -> Result<Step, String> {
    match item.kind() {
        Kind::Object => {}
        Kind::Null => return Err("associative list with keys may not have a null element".into()),
        _ => return Err("associative list with keys may not have non-map elements".into()),
    }
    let mut found = Vec::new();
    for key in keys.clone() {
        let value = item.get(&key).and_then(Scalar::of);
        let value = value.or_else(|| default(&key));
        found.extend(value.map(|value| (key, value)));
    }
    if found.is_empty() {
        let keys: Vec<String> = keys.map(|key| format!("{key:?}")).collect();
        return Err(format!(
            "associative list with keys has an element that omits all key fields [{}] (and doesn't \
             have default values for any key fields)",
            keys.join(" "),
        ));
    }
    found.sort();
    Ok(Step::Key(found))
}

/// A key's default: ports without a protocol are TCP, containers without a name have an empty one.
fn default(list: &List, key: &str) -> Option<Scalar> {
    let Shape::Struct(schema) = &list.item else {
        return None;
    };
    let field = schema.field(key)?;
    let json = match (field.facts.default, &field.shape) {
        (Some(json), _) => json,
        _ if !field.facts.zero_default => return None,
        (None, Shape::String) => "\"\"",
        (None, Shape::Bool) => "false",
        (None, _) => "0",
    };
    Scalar::of(Doc::literal(json).root())
}
