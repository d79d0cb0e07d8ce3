//! Equality. It does not recurse, because documents are deeper than a stack allows.

use std::collections::BTreeMap;

use super::list::Topology;
use super::map::Pairs;
use super::{List, Value};
use crate::error::{Error, Result};
use crate::meter::Meter;

enum Verdict<'a> {
    Decided(bool),
    /// Equal if all these pairs are.
    If(Pairs<'a>),
}

/// Whether two values are equal; those of different types are not, except for numbers.
pub(crate) fn equal<'a>(left: &Value<'a>, right: &Value<'a>, meter: &mut Meter) -> Result<bool> {
    let mut open = match shallow(left, right, meter)? {
        Verdict::Decided(verdict) => return Ok(verdict),
        Verdict::If(pairs) => vec![pairs],
    };
    while let Some(pairs) = open.last_mut() {
        let Some((left, right)) = pairs.next() else {
            open.pop();
            continue;
        };
        match shallow(&left, &right, meter)? {
            Verdict::Decided(true) => {}
            Verdict::Decided(false) => return Ok(false),
            Verdict::If(pairs) => open.push(pairs),
        }
    }
    Ok(true)
}

impl Value<'_> {
    /// Whether `self == other` is an error. Kubernetes' own values reject other types.
    pub(crate) fn rejects(&self, other: &Self) -> bool {
        let is_strict = match self {
            Self::List(list) => list.is_typed(),
            Self::Map(map) => map.is_typed(),
            other => matches!(other, Self::Opaque(_)),
        };
        is_strict && !other.is_null() && self.head() != other.head()
    }
}

fn shallow<'a>(left: &Value<'a>, right: &Value<'a>, meter: &mut Meter) -> Result<Verdict<'a>> {
    meter.scan(left.byte_len().min(right.byte_len()) + left.owned_len() + right.owned_len())?;
    let pair = |left, right| -> Option<Pairs<'a>> { Some(Box::new([(left, right)].into_iter())) };
    let decided = |verdict| Ok(Verdict::Decided(verdict));
    let pairs = match (left, right) {
        (Value::Invalid(message), _) | (_, Value::Invalid(message)) => {
            return Err(Error::new(message));
        }
        (Value::String(left), Value::String(right)) | (Value::Type(left), Value::Type(right)) => {
            return decided(left == right);
        }
        (Value::Null, Value::Null) | (Value::Optional(None), Value::Optional(None)) => {
            return decided(true);
        }
        (Value::Opaque(left), Value::Opaque(right)) => return decided(left == right),
        (Value::Unknown(node), other) | (other, Value::Unknown(node)) => {
            pair(Value::of(*node), other.clone())
        }
        (Value::Optional(Some(left)), Value::Optional(Some(right))) => {
            pair(Value::clone(left), Value::clone(right))
        }
        (Value::List(left), Value::List(right)) => items(left, right, meter)?,
        (Value::Map(left), Value::Map(right)) => left.zip(right, meter)?,
        (Value::Struct(left), Value::Struct(right)) if left.0 == right.0 => {
            left.1.zip(&right.1, meter)?
        }
        _ => return decided(left.compare(right).is_ok_and(|order| order.is_eq())),
    };
    Ok(pairs.map_or(Verdict::Decided(false), Verdict::If))
}

/// The items of both lists, paired as the left one's topology says.
fn items<'a>(left: &List<'a>, right: &List<'a>, meter: &mut Meter) -> Result<Option<Pairs<'a>>> {
    if left.len(meter) != right.len(meter) {
        return Ok(None);
    }
    let in_order =
        || -> Result<Option<Pairs<'a>>> { Ok(Some(Box::new(left.iter().zip(right.iter())))) };
    let topology = left.topology();
    if let Topology::Ordered = topology {
        return in_order();
    }
    let mut by_identity = BTreeMap::new();
    for item in left.iter() {
        let Some(identity) = topology.identity(&item, meter)? else {
            return in_order();
        };
        by_identity.insert(identity, item);
    }
    let mut pairs = Vec::new();
    for item in right.iter() {
        let identity = topology.identity(&item, meter)?;
        let Some(counterpart) = identity.and_then(|identity| by_identity.get(&identity)) else {
            return Ok(None);
        };
        pairs.push((counterpart.clone(), item));
    }
    Ok(Some(Box::new(pairs.into_iter())))
}
