//! Optional values.

use super::Catalog;
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{List, Value};

pub(super) fn declare(c: &mut Catalog) {
    c.global("optional.none", "-> optional(A)", Cost::One, |_, _| {
        Ok(Value::Optional(None))
    });
    c.global("optional.of", "A -> optional(A)", Cost::One, |a, _| {
        wrap(Some(a[0].clone()))
    });
    c.global(
        "optional.ofNonZeroValue",
        "A -> optional(A)",
        Cost::One,
        |a, meter| wrap((!is_zero(&a[0], meter)).then(|| a[0].clone())),
    );
    c.member("value", "optional(A) -> A", Cost::One, |a, _| {
        content(&a[0])?.ok_or_else(|| Error::new("optional.none() dereference"))
    });
    c.member("hasValue", "optional(A) -> bool", Cost::One, |a, _| {
        Ok(content(&a[0])?.is_some().into())
    });
    c.built_in("or", true, "optional(A), optional(A) -> optional(A)");
    c.built_in("orValue", true, "optional(A), A -> A");
    let of_list = "optional(list(A)), int -> optional(A)";
    let of_map = "optional(map(A, B)), A -> optional(B)";
    let plain = ["list(A), int -> optional(A)", "map(A, B), A -> optional(B)"];
    c.built_in(
        "_[?_]",
        false,
        &[plain[0], of_list, plain[1], of_map].join(";"),
    );
    c.built_in("_[_]", false, &[of_list, of_map].join(";"));
    c.member("first", "list(A) -> optional(A)", Cost::One, |a, _| {
        wrap(a[0].list()?.iter().next())
    });
    c.member("last", "list(A) -> optional(A)", Cost::One, |a, meter| {
        let list = a[0].list()?;
        wrap(
            list.len(meter)
                .checked_sub(1)
                .and_then(|at| list.get(at, meter)),
        )
    });
    c.global(
        "optional.unwrap",
        "list(optional(A)) -> list(A)",
        Cost::One,
        unwrap_all,
    );
    c.member(
        "unwrapOpt",
        "list(optional(A)) -> list(A)",
        Cost::One,
        unwrap_all,
    );
}

fn wrap(value: Option<Value<'_>>) -> Result<Value<'_>> {
    let value = value.map(Value::valid).transpose()?;
    value.as_ref().map(Value::nested_depth).transpose()?;
    Ok(Value::optional(value))
}

fn content<'a>(optional: &Value<'a>) -> Result<Option<Value<'a>>> {
    match optional {
        Value::Optional(inner) => Ok(inner.as_deref().cloned()),
        other => Err(Error::Failed(format!("value {other} is not optional"))),
    }
}

fn is_zero(value: &Value<'_>, meter: &mut Meter) -> bool {
    match value {
        Value::Null | Value::Bool(false) | Value::Int(0) | Value::Uint(0) | Value::Duration(0) => {
            true
        }
        Value::Double(value) => *value == 0.0,
        Value::Timestamp(time) => {
            time.nanos == i128::from(api::values::time::UNSET.seconds) * 1_000_000_000
        }
        Value::Struct(parts) => parts.1.len(meter) == 0,
        _ => value.size(meter) == Some(0),
    }
}

fn unwrap_all<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let mut present = Vec::new();
    for item in args[0].list()?.to_vec(meter)? {
        present.extend(content(&item)?);
    }
    List::build(present)
}
