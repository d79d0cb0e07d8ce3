//! Maps, and the objects of documents.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::doc::Node;

use super::document::Layout;
use super::{Key, Value};
use crate::error::{Error, Result};
use crate::escape::{escape, unescape};
use crate::meter::Meter;

/// An object of a document, or a map that an expression built.
#[derive(Clone)]
pub struct Map<'a>(Source<'a>);

#[derive(Clone)]
enum Source<'a> {
    Document(Node<'a>, Layout<'a>),
    Built(Arc<Entries<'a>>),
}

/// The entries of a map in the order of their insertion.
#[derive(Clone, Default)]
pub(crate) struct Entries<'a> {
    entries: Vec<(Value<'a>, Value<'a>)>,
    /// Keys that are no scalars are not found again.
    places: BTreeMap<Key<'a>, usize>,
    depth: usize,
    /// The value of all other keys.
    pub(crate) fallback: Option<Value<'a>>,
    /// Lookups also take escaped names.
    pub(super) unescapes: bool,
}

pub(super) type Pairs<'a> = Box<dyn Iterator<Item = (Value<'a>, Value<'a>)> + 'a>;

impl<'a> Entries<'a> {
    /// Sets a key, and tells whether it is new.
    pub(crate) fn insert(
        &mut self,
        key: Value<'a>,
        value: Value<'a>,
        meter: &mut Meter,
    ) -> Result<bool> {
        meter.allocate_values(4)?;
        meter.scan(key.byte_len())?;
        self.depth = self
            .depth
            .max(key.nested_depth()?)
            .max(value.nested_depth()?);
        Ok(self.set(key, value))
    }

    /// Like [`Self::insert`], for data of known size and depth.
    pub(crate) fn set(&mut self, key: Value<'a>, value: Value<'a>) -> bool {
        let end = self.entries.len();
        let place = Key::of(&key).map_or(end, |key| *self.places.entry(key).or_insert(end));
        match self.entries.get_mut(place) {
            Some(entry) => entry.1 = value,
            None => self.entries.push((key, value)),
        }
        place == end
    }

    pub(crate) fn into_map(self) -> Map<'a> {
        Map(Source::Built(Arc::new(self)))
    }
}

impl<'a> From<Entries<'a>> for Value<'a> {
    fn from(entries: Entries<'a>) -> Self {
        Self::Map(entries.into_map())
    }
}

fn child<'a>(node: Node<'a>, name: &str, meter: &mut Meter) -> Option<Node<'a>> {
    let Some(index) = meter.index(node) else {
        return node.get(name);
    };
    let after = index.partition_point(|id| node.doc().node(*id).key() <= name);
    let last = node.doc().node(index[after.checked_sub(1)?]);
    (last.key() == name).then_some(last)
}

/// The value of a member for lookups and iteration.
fn visible<'a>(node: Node<'a>, layout: Layout<'a>) -> Option<Value<'a>> {
    layout
        .member(node)
        .filter(|_| !(node.is_null() && layout.has_properties()))
}

impl<'a> Map<'a> {
    pub(super) fn of_document(node: Node<'a>, layout: Layout<'a>) -> Self {
        Self(Source::Document(node, layout))
    }

    pub(super) fn depth(&self) -> usize {
        match &self.0 {
            Source::Document(..) => 0,
            Source::Built(built) => built.depth,
        }
    }

    pub(super) fn is_typed(&self) -> bool {
        matches!(self.0, Source::Document(_, layout) if !matches!(layout, Layout::Schemaless))
    }

    pub(crate) fn len(&self, meter: &mut Meter) -> usize {
        match &self.0 {
            Source::Document(node, _) => meter
                .index(*node)
                .map_or_else(|| node.len(), |all| all.len()),
            Source::Built(built) => built.entries.len(),
        }
    }

    pub(crate) fn get(&self, key: &Value<'a>, meter: &mut Meter) -> Result<Option<Value<'a>>> {
        meter.scan(key.byte_len())?;
        match (&self.0, key.as_str()) {
            (Source::Built(built), name) => {
                let plain = name.filter(|_| built.unescapes).and_then(unescape);
                let plain = plain.map(|name| Value::from(name.into_owned()));
                let key = Key::of(plain.as_ref().unwrap_or(key));
                let place = key.and_then(|key| built.places.get(&key).copied());
                let value = place.map(|place| &built.entries[place].1);
                Ok(value.or(built.fallback.as_ref()).cloned())
            }
            (Source::Document(_, layout), Some(key)) if layout.has_properties() => {
                unescape(key).map_or(Ok(None), |name| self.field(&name, meter))
            }
            (_, Some(key)) => self.field(key, meter),
            (_, None) if self.is_typed() => Err(Error::no_overload()),
            (_, None) => Ok(None),
        }
    }

    /// Whether it has a key; a fallback does not count.
    pub(crate) fn contains(&self, key: &Value<'a>, meter: &mut Meter) -> Result<bool> {
        match &self.0 {
            Source::Built(built) => {
                Ok(Key::of(key).is_some_and(|key| built.places.contains_key(&key)))
            }
            Source::Document(..) => self.get(key, meter).map(|value| value.is_some()),
        }
    }

    /// The value of a name that is not escaped.
    pub(super) fn field(&self, name: &str, meter: &mut Meter) -> Result<Option<Value<'a>>> {
        let Source::Document(node, layout) = self.0 else {
            return self.get(&name.to_string().into(), meter);
        };
        let value = child(node, name, meter).and_then(|child| visible(child, layout));
        value.map(Value::valid).transpose()
    }

    pub(crate) fn iter(&self) -> Pairs<'a> {
        match self.0.clone() {
            Source::Built(built) => {
                Box::new((0..built.entries.len()).map(move |at| built.entries[at].clone()))
            }
            Source::Document(node, layout) => Box::new(node.children().filter_map(move |child| {
                let escaped = layout.has_properties().then(|| escape(child.key()));
                let key = match escaped.flatten() {
                    Some(Cow::Owned(escaped)) => escaped.into(),
                    _ => child.key().into(),
                };
                Some((key, visible(child, layout)?))
            })),
        }
    }

    /// The values of both maps, paired by key; none if the keys differ. Between documents, members
    /// without a schema count too.
    pub(super) fn zip(&self, other: &Self, meter: &mut Meter) -> Result<Option<Pairs<'a>>> {
        let count = self.len(meter);
        if count != other.len(meter) {
            return Ok(None);
        }
        meter.spend(count)?;
        let mut pairs = Vec::new();
        if let (Source::Document(left, ours), Source::Document(right, theirs)) = (&self.0, &other.0)
        {
            let value =
                |node: Node<'a>, layout| visible(node, layout).unwrap_or_else(|| Value::of(node));
            for member in left.children() {
                meter.scan(member.key().len())?;
                let Some(counterpart) = child(*right, member.key(), meter) else {
                    return Ok(None);
                };
                pairs.push((value(member, *ours), value(counterpart, *theirs)));
            }
        } else {
            for (key, value) in self.iter() {
                let Some(counterpart) = other.get(&key, meter)? else {
                    return Ok(None);
                };
                pairs.push((value, counterpart));
            }
        }
        Ok(Some(Box::new(pairs.into_iter())))
    }
}
