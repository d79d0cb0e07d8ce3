//! Operators, and `size`.

use std::cmp::Ordering;

use super::{Catalog, Run};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{Value, equal};

pub(super) fn declare(c: &mut Catalog) {
    c.built_in("_?_:_", false, "bool, A, A -> A");
    c.built_in("_[_]", false, "list(A), int -> A; map(A, B), A -> B");
    c.shared("!_", false, "bool -> bool", Cost::One, |a, _| {
        a[0].as_bool()
            .map(|value| Value::Bool(!value))
            .ok_or_else(Error::no_overload)
    });
    c.shared(
        "-_",
        false,
        "double -> double; int -> int",
        Cost::One,
        negate,
    );
    c.shared(
        "_==_",
        false,
        "A, A -> bool",
        Cost::Equals,
        |a, meter| match a[0].rejects(&a[1]) {
            true => Err(Error::no_overload()),
            false => equal(&a[0], &a[1], meter).map(Value::Bool),
        },
    );
    c.shared("_!=_", false, "A, A -> bool", Cost::Compare, |a, meter| {
        equal(&a[0], &a[1], meter).map(|same| Value::Bool(!same))
    });
    declare_arithmetic(c);
    declare_order(c, "_<_", |a, _| order("_<_", a, Ordering::is_lt));
    declare_order(c, "_<=_", |a, _| order("_<=_", a, Ordering::is_le));
    declare_order(c, "_>_", |a, _| order("_>_", a, Ordering::is_gt));
    declare_order(c, "_>=_", |a, _| order("_>=_", a, Ordering::is_ge));
    c.shared("@in", false, "A, list(A) -> bool", Cost::InList, contains);
    c.shared("@in", false, "A, map(A, B) -> bool", Cost::One, contains);
    for member in [false, true] {
        let signatures = "bytes -> int; list(A) -> int; map(A, B) -> int; string -> int";
        c.shared("size", member, signatures, Cost::One, |a, meter| {
            a[0].size(meter)
                .map(Value::from)
                .ok_or_else(|| unsupported("size", false))
        });
    }
}

fn declare_arithmetic(c: &mut Catalog) {
    c.shared("_+_", false, "bytes, bytes -> bytes", Cost::AddText, add);
    let sums = "double, double -> double; duration, duration -> duration; \
                duration, timestamp -> timestamp; timestamp, duration -> timestamp; int, int -> int";
    c.shared("_+_", false, sums, Cost::One, add);
    c.shared(
        "_+_",
        false,
        "list(A), list(A) -> list(A)",
        Cost::AddList,
        add,
    );
    c.shared("_+_", false, "string, string -> string", Cost::AddText, add);
    c.shared("_+_", false, "uint, uint -> uint", Cost::One, add);
    let differences = "double, double -> double; duration, duration -> duration; int, int -> int; \
                       timestamp, duration -> timestamp; timestamp, timestamp -> duration; \
                       uint, uint -> uint";
    c.shared("_-_", false, differences, Cost::One, subtract);
    let integers = "int, int -> int; uint, uint -> uint";
    let numbers = format!("double, double -> double; {integers}");
    c.shared("_*_", false, &numbers, Cost::One, |a, _| {
        arithmetic("_*_", a, i128::checked_mul, |l, r| l * r)
    });
    c.shared("_/_", false, &numbers, Cost::One, |a, _| match a {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
            Err(Error::new("division by zero"))
        }
        _ => arithmetic("_/_", a, i128::checked_div, |l, r| l / r),
    });
    c.shared("_%_", false, integers, Cost::One, |a, _| match a {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
            Err(Error::new("modulus by zero"))
        }
        [Value::Int(i64::MIN), Value::Int(-1)] => Err(overflow()),
        [Value::Double(_), _] => Err(unsupported("_%_", false)),
        _ => arithmetic("_%_", a, i128::checked_rem, |l, r| l % r),
    });
}

fn declare_order(c: &mut Catalog, name: &'static str, run: Run) {
    let mut add =
        |left, right, cost| c.shared(name, false, &format!("{left}, {right} -> bool"), cost, run);
    add("bool", "bool", Cost::One);
    for (left, others) in [
        ("int", ["double", "uint"]),
        ("uint", ["double", "int"]),
        ("double", ["int", "uint"]),
    ] {
        for right in [left, others[0], others[1]] {
            add(left, right, Cost::One);
        }
    }
    add("string", "string", Cost::Compare);
    add("bytes", "bytes", Cost::Compare);
    add("timestamp", "timestamp", Cost::One);
    add("duration", "duration", Cost::One);
}

/// cel-go names the operator only if the first operand's type never has it.
fn unsupported(name: &str, is_known_to_left: bool) -> Error {
    match is_known_to_left {
        true => Error::no_overload(),
        false => Error::Failed(format!("no such overload: {name}")),
    }
}

pub(super) fn overflow() -> Error {
    Error::new("integer overflow")
}

pub(super) fn unsigned_overflow() -> Error {
    Error::new("unsigned integer overflow")
}

fn signed(value: Option<i128>) -> Result<i64> {
    value
        .and_then(|value| value.try_into().ok())
        .ok_or_else(overflow)
}

fn arithmetic<'a>(
    name: &str,
    args: &[Value<'a>],
    integer: fn(i128, i128) -> Option<i128>,
    double: fn(f64, f64) -> f64,
) -> Result<Value<'a>> {
    match *args {
        [Value::Int(l), Value::Int(r)] => signed(integer(l.into(), r.into())).map(Value::Int),
        [Value::Uint(l), Value::Uint(r)] => integer(l.into(), r.into())
            .and_then(|value| value.try_into().ok())
            .map(Value::Uint)
            .ok_or_else(unsigned_overflow),
        [Value::Double(l), Value::Double(r)] => Ok(Value::Double(double(l, r))),
        _ => Err(unsupported(
            name,
            matches!(args[0], Value::Int(_) | Value::Uint(_) | Value::Double(_)),
        )),
    }
}

pub(super) fn add<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    match args {
        [Value::String(l), Value::String(r)] => Ok([&**l, &**r].concat().into()),
        [Value::Bytes(l), Value::Bytes(r)] => Ok(Value::Bytes([&**l, &**r].concat().into())),
        [Value::List(l), Value::List(r)] => l.add(r, meter),
        [Value::Duration(l), Value::Duration(r)] => {
            l.checked_add(*r).map(Value::Duration).ok_or_else(overflow)
        }
        [Value::Timestamp(time), Value::Duration(by)]
        | [Value::Duration(by), Value::Timestamp(time)] => time.shifted((*by).into()),
        [
            Value::String(_)
            | Value::Bytes(_)
            | Value::List(_)
            | Value::Duration(_)
            | Value::Timestamp(_),
            _,
        ] => Err(Error::no_overload()),
        _ => arithmetic("_+_", args, i128::checked_add, |l, r| l + r),
    }
}

fn subtract<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    match args {
        [Value::Duration(l), Value::Duration(r)] => {
            l.checked_sub(*r).map(Value::Duration).ok_or_else(overflow)
        }
        [Value::Timestamp(time), Value::Duration(by)] => time.shifted(-i128::from(*by)),
        [Value::Timestamp(l), Value::Timestamp(r)] => {
            signed(Some(l.nanos - r.nanos)).map(Value::Duration)
        }
        [Value::Duration(_) | Value::Timestamp(_), _] => Err(Error::no_overload()),
        _ => arithmetic("_-_", args, i128::checked_sub, |l, r| l - r),
    }
}

fn negate<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    match args[0] {
        Value::Int(value) => value.checked_neg().map(Value::Int).ok_or_else(overflow),
        Value::Double(value) => Ok(Value::Double(-value)),
        Value::Duration(value) => value
            .checked_neg()
            .map(Value::Duration)
            .ok_or_else(overflow),
        _ => Err(unsupported("-_", args[0].as_bool().is_some())),
    }
}

fn order<'a>(name: &str, args: &[Value<'a>], holds: fn(Ordering) -> bool) -> Result<Value<'a>> {
    if !args[0].is_ordered() {
        return Err(unsupported(name, false));
    }
    Ok(holds(args[0].compare(&args[1])?).into())
}

fn contains<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    match &args[1] {
        Value::List(list) => list.contains(&args[0], meter).map(Value::Bool),
        Value::Map(map) => map.contains(&args[0], meter).map(Value::Bool),
        _ => Err(Error::no_overload()),
    }
}
