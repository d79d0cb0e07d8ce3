//! Lists.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::doc::{Children, Node};
use api::structural::{ListType, Schema};

use super::{Key, Value, equal};
use crate::error::Result;
use crate::meter::Meter;

/// A list of a document, or one that an expression built.
#[derive(Clone)]
pub struct List<'a>(Source<'a>);

#[derive(Clone)]
enum Source<'a> {
    /// With the schema of the list itself.
    Document(Node<'a>, Option<&'a Schema>),
    Built(Arc<Built<'a>>),
}

#[derive(Clone)]
struct Built<'a> {
    items: Vec<Value<'a>>,
    topology: Topology<'a>,
    depth: usize,
}

/// The identity of a list's items, which decides the meaning of `==` and `+`.
#[derive(Clone, Copy)]
pub(crate) enum Topology<'a> {
    Ordered,
    Set,
    /// The names of the key fields.
    Keyed(&'a [Box<str>]),
}

impl<'a> Topology<'a> {
    /// The identity of an item of an unordered list; none if it is not made of scalars.
    pub(super) fn identity(
        self,
        item: &Value<'a>,
        meter: &mut Meter,
    ) -> Result<Option<Vec<Key<'a>>>> {
        let mut parts = Vec::new();
        match (self, item) {
            (Self::Keyed(names), Value::Map(map)) => {
                for name in names {
                    parts.push(map.field(name, meter)?.unwrap_or(Value::Null));
                }
            }
            _ => parts.push(item.clone()),
        }
        meter.scan(256 + parts.iter().map(Value::byte_len).sum::<usize>())?;
        Ok(parts.iter().map(Key::of).collect())
    }
}

fn item<'a>(node: Node<'a>, list: Option<&'a Schema>) -> Value<'a> {
    match list.and_then(|list| list.items.as_deref()) {
        Some(schema) => Value::typed(node, schema, false),
        None => Value::of(node),
    }
}

impl<'a> List<'a> {
    pub(super) fn of_document(node: Node<'a>, schema: Option<&'a Schema>) -> Self {
        Self(Source::Document(node, schema))
    }

    pub(crate) fn build(items: Vec<Value<'a>>) -> Result<Value<'a>> {
        Self::with_topology(items, Topology::Ordered)
    }

    fn with_topology(items: Vec<Value<'a>>, topology: Topology<'a>) -> Result<Value<'a>> {
        let depth =
            (items.iter()).try_fold(1, |depth, item| item.nested_depth().map(|d| d.max(depth)))?;
        let built = Built {
            items,
            topology,
            depth,
        };
        Ok(Value::List(Self(Source::Built(Arc::new(built)))))
    }

    /// Builds a list of any number of items within the meter's limits.
    pub(crate) fn collect(
        items: impl Iterator<Item = Value<'a>>,
        meter: &mut Meter,
    ) -> Result<Value<'a>> {
        Self::build(gather(items, meter)?)
    }

    pub(super) fn depth(&self) -> usize {
        match &self.0 {
            Source::Document(..) => 0,
            Source::Built(built) => built.depth,
        }
    }

    pub(super) fn is_typed(&self) -> bool {
        matches!(self.0, Source::Document(_, Some(_)))
    }

    pub(crate) fn topology(&self) -> Topology<'a> {
        match self.0 {
            Source::Document(_, None) => Topology::Ordered,
            Source::Document(_, Some(schema)) => match &schema.list_type {
                ListType::Atomic => Topology::Ordered,
                ListType::Set => Topology::Set,
                ListType::Map(keys) => Topology::Keyed(keys),
            },
            Source::Built(ref built) => built.topology,
        }
    }

    pub(crate) fn len(&self, meter: &mut Meter) -> usize {
        match &self.0 {
            Source::Document(node, _) => meter
                .index(*node)
                .map_or_else(|| node.len(), |all| all.len()),
            Source::Built(built) => built.items.len(),
        }
    }

    pub(crate) fn get(&self, at: usize, meter: &mut Meter) -> Option<Value<'a>> {
        match &self.0 {
            Source::Document(node, schema) => {
                let child = match meter.index(*node) {
                    Some(index) => node.doc().node(*index.get(at)?),
                    None => node.item(at)?,
                };
                Some(item(child, *schema))
            }
            Source::Built(built) => built.items.get(at).cloned(),
        }
    }

    pub(crate) fn iter(&self) -> Items<'a> {
        Items(match &self.0 {
            Source::Document(node, schema) => Cursor::Document(node.children(), *schema),
            Source::Built(built) => Cursor::Built(built.clone(), 0),
        })
    }

    pub(crate) fn to_vec(&self, meter: &mut Meter) -> Result<Vec<Value<'a>>> {
        gather(self.iter(), meter)
    }

    pub(crate) fn contains(&self, wanted: &Value<'a>, meter: &mut Meter) -> Result<bool> {
        for item in self.iter() {
            if equal(&item, wanted, meter)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Concatenation; for a set the union, and for a map list the merge in which `other` wins.
    pub(crate) fn add(&self, other: &Self, meter: &mut Meter) -> Result<Value<'a>> {
        let topology = self.topology();
        if let Topology::Ordered = topology {
            return Self::collect(self.iter().chain(other.iter()), meter);
        }
        let (mut items, mut places) = (Vec::new(), BTreeMap::new());
        for item in self.iter().chain(other.iter()) {
            meter.allocate_values(4)?;
            let place = match topology.identity(&item, meter)? {
                Some(identity) => *places.entry(identity).or_insert(items.len()),
                None => items.len(),
            };
            match items.get_mut(place) {
                Some(earlier) => *earlier = item,
                None => items.push(item),
            }
        }
        Self::with_topology(items, topology)
    }
}

fn gather<'a>(items: impl Iterator<Item = Value<'a>>, meter: &mut Meter) -> Result<Vec<Value<'a>>> {
    let mut all = Vec::new();
    for item in items {
        meter.allocate_values(1)?;
        meter.allocate(item.owned_len())?;
        all.push(item.valid()?);
    }
    Ok(all)
}

/// The items of a list.
pub(crate) struct Items<'a>(Cursor<'a>);

enum Cursor<'a> {
    Document(Children<'a>, Option<&'a Schema>),
    Built(Arc<Built<'a>>, usize),
}

impl<'a> Iterator for Items<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Value<'a>> {
        match &mut self.0 {
            Cursor::Document(children, schema) => Some(item(children.next()?, *schema)),
            Cursor::Built(built, next) => {
                *next += 1;
                built.items.get(*next - 1).cloned()
            }
        }
    }
}
