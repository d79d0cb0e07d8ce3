//! A list, map or string of an object, and how it grows. No IO.

use std::net::Ipv4Addr;

use serde_json::{Map, Value};

/// A place in an object that can grow.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    /// The position of the object in its scene.
    pub(crate) example: usize,
    /// Such as `Deployment/x.spec.selector.matchLabels`.
    pub(crate) name: String,
    /// A JSON pointer.
    pub(crate) pointer: String,
    /// A field that the example lacks and the site is in: its JSON pointer, and its value in another example.
    pub(crate) borrowed: Option<(String, Value)>,
    pub(crate) growth: Growth,
}

/// The content that is added to a site. The original content stays last, so that a search for it passes all the rest.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Growth {
    /// Copies of the first element, which differ at these JSON pointers.
    List(Vec<String>),
    /// Copies of the first entry, whose keys begin with this.
    Map(String),
    /// The text before, the part that is repeated with a number for each `#`, and the text after.
    Text([String; 3]),
}

impl Site {
    /// The ways to grow, of which validation may accept only some. Those with distinct elements come first.
    pub(crate) fn alternatives(&self) -> Vec<Self> {
        let mut growths = vec![self.growth.clone()];
        match &self.growth {
            Growth::List(leaves) => {
                let without = |leaf| leaves.iter().filter(|it| *it != leaf).cloned().collect();
                growths.extend(leaves.iter().map(without).map(Growth::List));
                growths.extend(leaves.iter().map(|leaf| Growth::List(vec![leaf.clone()])));
                // Copies that are all alike test the least.
                growths.retain(|growth| *growth != Growth::List(Vec::new()));
                growths.push(Growth::List(Vec::new()));
            }
            // The names of resources need a domain.
            Growth::Map(_) => growths.push(Growth::Map("a.io/r".into())),
            Growth::Text(_) => {}
        }
        let with = |growth| Self {
            growth,
            ..self.clone()
        };
        growths.into_iter().map(with).collect()
    }

    /// Adds `count` elements, entries or repetitions.
    pub(crate) fn grow(&self, object: &mut Value, count: usize) {
        if let Some((pointer, value)) = &self.borrowed {
            *entry(object, pointer) = expand(value);
        }
        match (&self.growth, entry(object, &self.pointer)) {
            (Growth::List(leaves), Value::Array(items)) => {
                let copies = (1..=count).map(|number| numbered_copy(&items[0], leaves, number));
                let copies: Vec<_> = copies.collect();
                items.splice(0..0, copies);
            }
            (Growth::Map(prefix), Value::Object(entries)) => {
                let first = entries.values().next().cloned().unwrap_or_default();
                let copies = (1..=count).map(|number| (numbered(prefix, number), first.clone()));
                entries.extend(copies);
            }
            (Growth::Text([before, part, after]), value) if !part.contains('#') => {
                *value = format!("{before}{}{after}", part.repeat(count)).into();
            }
            (Growth::Text([before, part, after]), value) => {
                let parts = (1..=count).map(|number| part.replace('#', &numbered("", number)));
                *value = format!("{before}{}{after}", parts.collect::<String>()).into();
            }
            _ => {}
        }
    }

    /// Whether one is inside the other, so that they cannot grow independently.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let (ours, theirs) = (format!("{}/", self.pointer), format!("{}/", other.pointer));
        self.example == other.example && (ours.starts_with(&theirs) || theirs.starts_with(&ours))
    }
}

/// The value at a JSON pointer, created if it is missing.
pub(crate) fn entry<'v>(object: &'v mut Value, pointer: &str) -> &'v mut Value {
    let steps = pointer.split('/').skip(1);
    steps.fold(object, |value, step| match step.parse::<usize>() {
        Ok(index) if value.is_array() => &mut value[index],
        _ => &mut value[step.replace("~1", "/").replace("~0", "~")],
    })
}

/// The children of a list or an object, each with its step in a JSON pointer.
pub(crate) fn children(value: &Value) -> Vec<(String, &Value)> {
    let items = value.as_array().into_iter().flatten().enumerate();
    let items = items.map(|(index, item)| (index.to_string(), item));
    let entries = value.as_object().into_iter().flatten();
    let entries = entries.map(|(key, item)| (key.replace('~', "~0").replace('/', "~1"), item));
    items.chain(entries).collect()
}

/// An example's value with no repetition of its marked parts.
pub(crate) fn expand(value: &Value) -> Value {
    match value {
        Value::String(text) => unmarked(text).into(),
        Value::Array(items) => items.iter().map(expand).collect(),
        Value::Object(entries) => {
            let entries = entries
                .iter()
                .map(|(key, item)| (key.clone(), expand(item)));
            entries.collect::<Map<_, _>>().into()
        }
        other => other.clone(),
    }
}

/// A growth for each part of a text that is between `<<` and `>>`.
pub(crate) fn marked_parts(text: &str) -> Vec<Growth> {
    let part = |(start, _)| {
        let (part, after) = text[start + 2..].split_once(">>")?;
        let parts = [unmarked(&text[..start]), part.into(), unmarked(after)];
        Some(Growth::Text(parts))
    };
    text.match_indices("<<").filter_map(part).collect()
}

fn unmarked(text: &str) -> String {
    let pieces = text.split("<<");
    pieces.flat_map(|piece| piece.rsplit(">>").next()).collect()
}

/// The width is fixed, so that ten times the count is ten times the bytes.
fn numbered(prefix: &str, number: usize) -> String {
    format!("{prefix}{number:06}")
}

fn numbered_copy(item: &Value, leaves: &[String], number: usize) -> Value {
    let mut copy = item.clone();
    for leaf in leaves {
        let leaf = entry(&mut copy, leaf);
        *leaf = match &*leaf {
            Value::String(text) => numbered_text(text, number).into(),
            other => (other.as_i64().unwrap_or_default() + number as i64).into(),
        };
    }
    copy
}

/// An IP address or a CIDR stays one.
fn numbered_text(text: &str, number: usize) -> String {
    let (address, mask) = match text.split_once('/') {
        Some((address, _)) => (address, "/32"),
        None => (text, ""),
    };
    match address.parse::<Ipv4Addr>() {
        Ok(address) => {
            let next = Ipv4Addr::from_bits(address.to_bits().wrapping_add(number as u32));
            format!("{next}{mask}")
        }
        Err(_) => numbered(text, number),
    }
}
