//! The cost of calls: the classes of cel-go and Kubernetes, each with its count and its estimate.
//!
//! The factors are floating-point numbers upstream, and results must be equal, so they are here too.

use crate::error::Result;
use crate::estimate::{Operand, Size};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::Value;

/// The cost that one expression may incur.
pub const CALL_LIMIT: u64 = 1_000_000;

/// The cost of all rules of an object, or all expressions of a policy's binding.
pub const OBJECT_BUDGET: u64 = 10_000_000;

/// The cost of all match conditions of a policy or webhook.
pub const MATCH_BUDGET: u64 = 2_500_000;

pub(crate) const NEW_LIST: u64 = 10;
pub(crate) const NEW_MAP: u64 = 30;
pub(crate) const NEW_STRUCT: u64 = 40;

const AUTHORIZATION: u64 = 350_000;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Cost {
    One,
    // cel-go prices these by overload: a call that may mean several overloads costs 1.
    Compare,
    AddText,
    AddList,
    InList,
    Contains,
    Affix,
    Matches,
    ToBytes,
    ToText,
    Quote,
    Format,
    /// The number of passes over all pairs.
    Sets(u64),
    Slice,
    Range,
    Reverse,
    Flatten,
    Distinct,
    /// Whether the keys are strings or bytes.
    Sort(bool),
    // Kubernetes prices these by function.
    Equals,
    Traverse,
    /// As `Traverse`, but a target of any type is estimated as a list.
    Includes,
    /// One pass over a string that gives one of at most its size.
    Transform,
    /// The number of passes over a string.
    Parse(u64),
    Replace,
    Split,
    Join,
    Find,
    Validate,
    /// Whether the operand is a block, and whether it is parsed from a string.
    Network(bool, bool),
    Selector,
    Authorize,
}

/// The cast saturates.
fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

fn scan(size: u64) -> u64 {
    scaled(size, 0.1)
}

fn search(text: u64, pattern: u64) -> u64 {
    scan(text.saturating_add(1)).saturating_mul(scaled(pattern, 0.25))
}

fn new_list(work: u64) -> u64 {
    work.saturating_add(NEW_LIST + 1)
}

fn pair_factor(is_text: bool) -> f64 {
    if is_text { 2.0 + 0.1 } else { 2.0 }
}

fn selector(length: u64) -> u64 {
    let requirements = scaled(scaled(length, 0.5), (NEW_LIST + NEW_STRUCT) as f64);
    requirements.saturating_add(NEW_LIST + scan(length))
}

fn network(is_block: bool, prefix_bytes: u64, parsed: u64) -> u64 {
    let masking = if is_block { scan(prefix_bytes) + 1 } else { 0 };
    scan(2 * prefix_bytes) + masking + scan(parsed)
}

fn size(value: &Value<'_>, meter: &mut Meter) -> u64 {
    match value {
        Value::Optional(Some(inner)) => size(inner, meter),
        Value::Opaque(opaque) => opaque.size(),
        _ => value.size(meter).unwrap_or(1) as u64,
    }
}

/// A visit of every scalar.
fn traversal(value: &Value<'_>, meter: &mut Meter) -> Result<u64> {
    let mut open: Vec<Box<dyn Iterator<Item = Value<'_>>>> =
        vec![Box::new([value.clone()].into_iter())];
    let mut cost = 0;
    while let Some(values) = open.last_mut() {
        meter.spend(1)?;
        match values.next() {
            None => drop(open.pop()),
            Some(Value::List(list)) => open.push(Box::new(list.iter())),
            Some(Value::Map(map)) => open.push(Box::new(map.iter().flat_map(<[_; 2]>::from))),
            Some(text @ (Value::String(_) | Value::Bytes(_))) => {
                cost += (text.byte_len() as f64 * 0.1) as u64;
            }
            Some(_) => cost += 1,
        }
    }
    Ok(cost)
}

impl Cost {
    /// The class of a call whose overload is chosen at run time.
    pub(crate) fn when_ambiguous(self) -> Self {
        match self {
            Self::Network(is_block, _) => Self::Network(is_block, false),
            Self::Traverse | Self::Parse(_) | Self::Authorize => self,
            _ => Self::One,
        }
    }

    /// The cost of a call that has happened. A failed argument or result is passed as `null`.
    pub(crate) fn counted(
        self,
        args: &[Value<'_>],
        result: &Value<'_>,
        meter: &mut Meter,
    ) -> Result<u64> {
        let mut of = |at: usize| args.get(at).map_or(0, |arg| size(arg, meter));
        Ok(match self {
            Self::One | Self::AddList => 1,
            Self::Equals if args[0].opaque().is_some() => 1,
            Self::Equals | Self::Compare => scan(of(0).min(of(1))),
            Self::AddText => scan(of(0) + of(1)),
            Self::InList => of(1),
            Self::Contains => scan(of(0)) * scan(of(1)),
            Self::Affix
            | Self::ToBytes
            | Self::ToText
            | Self::Quote
            | Self::Format
            | Self::Transform => scan(of(0)),
            Self::Matches | Self::Find => search(of(0), of(1)),
            Self::Sets(passes) => 1 + of(0) * of(1) * passes,
            Self::Slice | Self::Range | Self::Reverse => new_list(size(result, meter)),
            Self::Flatten => {
                let depth = args.get(1).map_or(1, |depth| depth.int().unwrap_or(1));
                new_list((of(0) as f64 * depth as f64) as u64)
            }
            Self::Distinct | Self::Sort(_) => {
                let count = of(args.len() - 1);
                let first = args[args.len() - 1]
                    .items()
                    .and_then(|mut items| items.next());
                let is_text = matches!(first, Some(Value::String(_) | Value::Bytes(_)));
                new_list(((count * count) as f64 * pair_factor(is_text)) as u64)
            }
            Self::Traverse | Self::Includes => traversal(&args[0], meter)?,
            Self::Parse(passes) => scan(of(0) * passes),
            Self::Replace | Self::Split => scan(2 * of(0)),
            Self::Join => scan(2 * size(result, meter)),
            Self::Validate => args[0]
                .opaque()
                .map_or(1, |format| search(of(1), format.pattern_size())),
            Self::Network(is_block, parses) => {
                network(is_block, of(0), if parses { of(1) } else { 0 })
            }
            Self::Selector => selector(of(1)),
            Self::Authorize => AUTHORIZATION,
        })
    }

    /// The highest cost of a call, and the size of its result if the class knows it.
    pub(crate) fn estimated(self, args: &[Operand<'_>]) -> (u64, Option<Size>) {
        let of = |at: usize| args.get(at).map_or(Size::exactly(0), Operand::size);
        let (first, second) = (of(0), of(1));
        let literal = |at: usize| args.get(at).and_then(|arg| arg.literal);
        let count =
            |at, otherwise| literal(at).map_or(otherwise, |n| u64::try_from(n).unwrap_or(0));
        let list = |size: Size, factor| (new_list(scaled(size.max, factor)), Some(size));
        let cost = match self {
            Self::One => 1,
            Self::Equals | Self::Compare => match (args[0].of, self) {
                (Type::Opaque(name), Self::Equals) if args[0].of == args[1].of => match *name {
                    "kubernetes.NamedFormat" => scan(64),
                    "kubernetes.URL" => scan(args[1].known_size.map_or(1, |size| size.max)),
                    _ => 1,
                },
                _ => scan(first.max.min(second.max)),
            },
            Self::AddText => return (scan(first.plus(second).max), Some(first.plus(second))),
            Self::AddList => return (1, Some(first.plus(second))),
            Self::InList => scaled(second.max, 1.0),
            Self::Contains => scan(first.max).saturating_mul(scan(second.max)),
            Self::Affix => scan(second.max),
            Self::Matches => search(first.max, second.max),
            Self::Find => return (search(first.max, second.max), Some(Size::up_to(first.max))),
            // These sizes wrap upstream.
            Self::ToBytes => {
                return (
                    scan(first.max),
                    Some(first.with_max(first.max.wrapping_mul(4))),
                );
            }
            Self::ToText => return (scan(first.max), Some(Size::new(first.min / 4, first.max))),
            Self::Quote => {
                let max = first.max.wrapping_mul(2).wrapping_add(2);
                return (
                    scan(first.max),
                    Some(Size::new(first.min.wrapping_add(2), max)),
                );
            }
            Self::Format => scan(first.max),
            Self::Sets(passes) => scaled(first.times(second).max, passes as f64).saturating_add(1),
            Self::Slice => {
                return list(
                    Size::exactly(count(2, first.max).wrapping_sub(count(1, 0))),
                    1.0,
                );
            }
            Self::Range => return list(Size::exactly(count(0, u64::MAX)), 1.0),
            Self::Reverse => return list(first, 1.0),
            Self::Flatten if args.len() == 1 => return list(first, 1.0),
            Self::Flatten => return list(first, count(1, u64::MAX) as f64),
            Self::Distinct => return list(first.times(first), 2.0),
            Self::Sort(is_text) => {
                let keys = of(args.len() - 1);
                return list(keys.times(keys), pair_factor(is_text));
            }
            Self::Traverse | Self::Includes => match args[0].of.parameters().first() {
                Some(Type::String | Type::Bytes) => {
                    first.max.saturating_mul(1 + scan(args[0].item_size().max))
                }
                None if matches!(self, Self::Traverse) => scan(first.max),
                _ => first.max,
            },
            Self::Transform => return (scan(first.max), Some(first)),
            Self::Parse(passes) => scaled(first.max, passes as f64 * 0.1),
            Self::Replace => return (scaled(first.max, 0.2), Some(replaced(first, second, of(2)))),
            Self::Split => {
                let most = literal(2).map_or(first.max, i64::cast_unsigned);
                return (scaled(first.max, 0.2), Some(Size::up_to(most)));
            }
            Self::Join => {
                let gaps = Size::new(first.min.saturating_sub(1), first.max.saturating_sub(1));
                let joined = match args[0].of.parameters() {
                    [] => second.times(gaps),
                    _ => first.times(args[0].item_size()).plus(second.times(gaps)),
                };
                return (scan(joined.max), Some(joined));
            }
            Self::Validate => scaled(scan(second.max), 128.0 * 0.25),
            Self::Network(is_block, parses) => {
                network(is_block, 16, if parses { second.max } else { 0 })
            }
            Self::Selector => selector(second.max),
            Self::Authorize => AUTHORIZATION,
        };
        (cost, None)
    }
}

/// The size of a text after replacements.
fn replaced(text: Size, old: Size, new: Size) -> Size {
    let bound = |text: u64, old: u64, new: u64, is_kept: bool| match old {
        0 => text
            .saturating_add(1)
            .saturating_mul(new)
            .saturating_add(text),
        _ if is_kept => text,
        _ => ((text as f64 / old as f64).ceil() as u64).saturating_mul(new),
    };
    Size::new(
        bound(text.min, old.max, new.min, old.max <= new.min),
        bound(text.max, old.min, new.max, new.max <= old.min),
    )
}
