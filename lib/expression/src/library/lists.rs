//! Functions of lists: those of Kubernetes, and cel-go's extensions for sets and lists.

use std::cmp::Ordering;

use super::{Catalog, Run, operators};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{List, Value, equal};

const ORDERED: [&str; 8] = [
    "int",
    "uint",
    "double",
    "bool",
    "duration",
    "timestamp",
    "string",
    "bytes",
];

pub(super) fn declare_kubernetes(c: &mut Catalog) {
    for item in ORDERED {
        c.member(
            "isSorted",
            &format!("list({item}) -> bool"),
            Cost::Traverse,
            is_sorted,
        );
        let signature = format!("list({item}) -> {item}");
        c.member("min", &signature, Cost::Traverse, |a, m| {
            extreme(a, m, "min", Ordering::Greater)
        });
        c.member("max", &signature, Cost::Traverse, |a, m| {
            extreme(a, m, "max", Ordering::Less)
        });
    }
    let sums: [(_, Run); 4] = [
        ("int", |a, m| sum(a, m, Value::Int(0))),
        ("uint", |a, m| sum(a, m, Value::Uint(0))),
        ("double", |a, m| sum(a, m, Value::Double(0.0))),
        ("duration", |a, m| sum(a, m, Value::Duration(0))),
    ];
    for (item, run) in sums {
        c.member(
            "sum",
            &format!("list({item}) -> {item}"),
            Cost::Traverse,
            run,
        );
    }
    c.member("indexOf", "list(A), A -> int", Cost::Traverse, |a, m| {
        index_of(a, m, false)
    });
    c.member(
        "lastIndexOf",
        "list(A), A -> int",
        Cost::Traverse,
        |a, m| index_of(a, m, true),
    );
}

pub(super) fn declare_includes(c: &mut Catalog) {
    c.member("includes", "dyn, dyn -> bool", Cost::Includes, |a, m| {
        Ok(match &a[0] {
            Value::List(_) => (index_of(a, m, false)?.int()? >= 0).into(),
            single => equal(single, &a[1], m)?.into(),
        })
    });
}

pub(super) fn declare_sets(c: &mut Catalog) {
    let test = "list(A), list(A) -> bool";
    c.global("sets.contains", test, Cost::Sets(1), |a, m| {
        Ok((!has_item(&a[1], false, &a[0], m)?).into())
    });
    c.global("sets.intersects", test, Cost::Sets(1), |a, m| {
        Ok(has_item(&a[0], true, &a[1], m)?.into())
    });
    c.global("sets.equivalent", test, Cost::Sets(2), |a, m| {
        let differ = has_item(&a[1], false, &a[0], m)? || has_item(&a[0], false, &a[1], m)?;
        Ok((!differ).into())
    });
}

pub(super) fn declare_extensions(c: &mut Catalog) {
    c.member("slice", "list(A), int, int -> list(A)", Cost::Slice, slice);
    c.shared(
        "flatten",
        true,
        "list(list(A)) -> list(A); list(dyn), int -> list(dyn)",
        Cost::Flatten,
        flatten,
    );
    for key in ORDERED {
        let cost = Cost::Sort(matches!(key, "string" | "bytes"));
        c.shared(
            "sort",
            true,
            &format!("list({key}) -> list({key})"),
            cost,
            sort,
        );
        c.shared(
            "@sortByAssociatedKeys",
            true,
            &format!("list(A), list({key}) -> list(A)"),
            cost,
            sort,
        );
    }
    c.global(
        "lists.range",
        "int -> list(int)",
        Cost::Range,
        |a, meter| List::collect((0..a[0].int()?).map(Value::Int), meter),
    );
    c.member(
        "reverse",
        "list(A) -> list(A)",
        Cost::Reverse,
        |a, meter| List::build(a[0].list()?.to_vec(meter)?.into_iter().rev().collect()),
    );
    c.member("distinct", "list(A) -> list(A)", Cost::Distinct, distinct);
}

fn ordered<'a>(item: Value<'a>, meter: &mut Meter) -> Result<Value<'a>> {
    meter.scan(item.byte_len())?;
    let item = item.valid()?;
    item.is_ordered()
        .then_some(item)
        .ok_or_else(Error::no_overload)
}

fn is_sorted<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let mut previous: Option<Value<'a>> = None;
    for item in args[0].list()?.iter() {
        let item = ordered(item, meter)?;
        if previous.is_some_and(|previous| previous.compare(&item) == Ok(Ordering::Greater)) {
            return Ok(false.into());
        }
        previous = Some(item);
    }
    Ok(true.into())
}

fn extreme<'a>(
    args: &[Value<'a>],
    meter: &mut Meter,
    name: &str,
    worse: Ordering,
) -> Result<Value<'a>> {
    let mut best: Option<Value<'a>> = None;
    for item in args[0].list()?.iter() {
        let item = ordered(item, meter)?;
        if best
            .as_ref()
            .is_none_or(|best| best.compare(&item) == Ok(worse))
        {
            best = Some(item);
        }
    }
    best.ok_or_else(|| Error::Failed(format!("{name} called on empty list")))
}

fn sum<'a>(args: &[Value<'a>], meter: &mut Meter, zero: Value<'a>) -> Result<Value<'a>> {
    let mut items = args[0].list()?.iter();
    items.try_fold(zero, |sum, item| {
        operators::add(&[sum, item.valid()?], meter)
    })
}

fn index_of<'a>(args: &[Value<'a>], meter: &mut Meter, wants_last: bool) -> Result<Value<'a>> {
    let mut found = Value::Int(-1);
    for (at, item) in args[0].list()?.iter().enumerate() {
        if equal(&item, &args[1], meter)? {
            found = at.into();
            if !wants_last {
                break;
            }
        }
    }
    Ok(found)
}

/// Whether a list has an item that is, or is not, in another.
fn has_item<'a>(
    list: &Value<'a>,
    is_inside: bool,
    other: &Value<'a>,
    meter: &mut Meter,
) -> Result<bool> {
    for item in list.list()?.iter() {
        meter.scan(item.owned_len())?;
        if other.list()?.contains(&item, meter)? == is_inside {
            return Ok(true);
        }
    }
    Ok(false)
}

fn slice<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let (list, start, end) = (args[0].list()?, args[1].int()?, args[2].int()?);
    let length = list.len(meter);
    let problem = match (usize::try_from(start), usize::try_from(end)) {
        (Ok(from), Ok(to)) if from > to => {
            "start index must be less than or equal to end index".to_string()
        }
        (Ok(_), Ok(to)) if to > length => format!("list is length {length}"),
        (Ok(from), Ok(to)) => {
            let mut items = Vec::new();
            for at in from..to {
                items.extend(list.get(at, meter));
                meter.allocate(64 + items.last().map_or(0, Value::owned_len))?;
            }
            return List::build(items);
        }
        _ => "negative indexes not supported".to_string(),
    };
    Err(Error::Failed(format!(
        "cannot slice({start}, {end}), {problem}"
    )))
}

fn flatten<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let levels = usize::try_from(args.get(1).map_or(Ok(1), Value::int)?);
    let levels = levels.map_err(|_| Error::new("level must be non-negative"))?;
    let (mut open, mut flat) = (vec![args[0].list()?.iter()], Vec::new());
    while let Some(items) = open.last_mut() {
        match items.next() {
            None => drop(open.pop()),
            Some(Value::List(list)) if open.len() <= levels => {
                meter.spend(1)?;
                open.push(list.iter());
            }
            Some(item) => {
                meter.allocate(64 + item.owned_len())?;
                flat.push(item);
            }
        }
    }
    List::build(flat)
}

/// Sorts the first argument by the last.
fn sort<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let items = args[0].list()?.to_vec(meter)?;
    let keys = args[args.len() - 1].list()?.to_vec(meter)?;
    if keys.first().is_some_and(|first| !first.is_ordered()) {
        return Err(Error::new("list elements must be comparable"));
    }
    if keys.iter().any(|key| key.head() != keys[0].head()) {
        return Err(Error::new("list elements must have the same type"));
    }
    let pass: usize = keys.iter().map(|key| 32 + key.byte_len()).sum();
    meter.scan(pass.saturating_mul(keys.len().max(1).ilog2() as usize))?;
    let mut pairs: Vec<_> = keys.into_iter().zip(items).collect();
    pairs.sort_by(|left, right| match (&left.0, &right.0) {
        (Value::Double(left), Value::Double(right)) => left.total_cmp(right),
        (left, right) => left.compare(right).unwrap_or(Ordering::Equal),
    });
    List::build(pairs.into_iter().map(|pair| pair.1).collect())
}

fn distinct<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let mut unique = Vec::new();
    'items: for item in args[0].list()?.to_vec(meter)? {
        for earlier in &unique {
            if equal(&item, earlier, meter)? {
                continue 'items;
            }
        }
        unique.push(item);
    }
    List::build(unique)
}
