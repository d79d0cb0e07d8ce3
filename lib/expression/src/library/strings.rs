//! Functions of strings. Positions count code points.

use super::Catalog;
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{List, Value};

pub(super) fn declare(c: &mut Catalog) {
    let test = "string, string -> bool";
    c.shared("contains", true, test, Cost::Contains, |a, m| {
        m.spend(a[0].byte_len() / 8)?;
        Ok(a[0].text()?.contains(a[1].text()?).into())
    });
    c.shared("startsWith", true, test, Cost::Affix, |a, _| {
        Ok(a[0].text()?.starts_with(a[1].text()?).into())
    });
    c.shared("endsWith", true, test, Cost::Affix, |a, _| {
        Ok(a[0].text()?.ends_with(a[1].text()?).into())
    });
    c.member("charAt", "string, int -> string", Cost::One, |a, m| {
        m.spend(a[0].byte_len() / 8)?;
        let rest = &a[0].text()?[offset(a[0].text()?, a[1].int()?)?..];
        Ok(rest.chars().take(1).collect::<String>().into())
    });
    for last in ["", ", int"] {
        c.member(
            "indexOf",
            &format!("string, string{last} -> int"),
            Cost::Traverse,
            |a, _| index_of(a, false),
        );
        c.member(
            "lastIndexOf",
            &format!("string, string{last} -> int"),
            Cost::Traverse,
            |a, _| index_of(a, true),
        );
        c.member(
            "replace",
            &format!("string, string, string{last} -> string"),
            Cost::Replace,
            replace,
        );
        c.member(
            "split",
            &format!("string, string{last} -> list(string)"),
            Cost::Split,
            split,
        );
        c.member(
            "substring",
            &format!("string, int{last} -> string"),
            Cost::Transform,
            substring,
        );
    }
    let change = "string -> string";
    c.member("lowerAscii", change, Cost::Transform, |a, _| {
        Ok(a[0].text()?.to_ascii_lowercase().into())
    });
    c.member("upperAscii", change, Cost::Transform, |a, _| {
        Ok(a[0].text()?.to_ascii_uppercase().into())
    });
    c.member("trim", change, Cost::Transform, |a, _| {
        Ok(a[0].text()?.trim().to_string().into())
    });
    c.member("join", "list(string) -> string", Cost::Join, join);
    c.member("join", "list(string), string -> string", Cost::Join, join);
}

pub(super) fn declare_json_patch(c: &mut Catalog) {
    c.global(
        "jsonpatch.escapeKey",
        "string -> string",
        Cost::Transform,
        |a, _| Ok(a[0].text()?.replace('~', "~0").replace('/', "~1").into()),
    );
}

fn out_of_range(position: i64) -> Error {
    Error::Failed(format!("index out of range: {position}"))
}

/// The byte offset of a position, which may be the end.
fn offset(text: &str, position: i64) -> Result<usize> {
    let mut offsets = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    let found = usize::try_from(position)
        .ok()
        .and_then(|position| offsets.nth(position));
    found.ok_or_else(|| out_of_range(position))
}

/// An optional count; a negative one means all.
pub(super) fn limit(count: Option<&Value<'_>>) -> Result<usize> {
    let count = count.map_or(Ok(-1), Value::int)?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

fn index_of<'a>(args: &[Value<'a>], backwards: bool) -> Result<Value<'a>> {
    let (text, part) = (args[0].text()?, args[1].text()?);
    let from = match args.get(2).map(Value::int).transpose()? {
        Some(position) if part.is_empty() => return Ok(position.into()),
        Some(position) if position < 0 => return Err(out_of_range(position)),
        Some(position) => match offset(text, position) {
            Ok(from) if from < text.len() => from,
            _ => return Ok(Value::Int(-1)),
        },
        None if backwards => text.len(),
        None => 0,
    };
    let found = match backwards {
        true => text[..text.floor_char_boundary(from + part.len())].rfind(part),
        false => text[from..].find(part).map(|at| from + at),
    };
    Ok(found.map_or(Value::Int(-1), |at| text[..at].chars().count().into()))
}

fn replace<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let (text, old, new) = (args[0].text()?, args[1].text()?, args[2].text()?);
    let count = text.matches(old).take(limit(args.get(3))?).count();
    meter.allocate(count.saturating_mul(new.len()))?;
    Ok(text.replacen(old, new, count).into())
}

fn split<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let (mut text, separator, most) = (args[0].text()?, args[1].text()?, limit(args.get(2))?);
    let owned = |part: &str| Value::from(part.to_string());
    if !separator.is_empty() {
        return List::collect(text.splitn(most, separator).map(owned), meter);
    }
    // One part for each character, and the rest in the last.
    let parts = (1..=most).map_while(|number| {
        let first = text.chars().next()?.len_utf8();
        let part;
        (part, text) = text.split_at(if number == most { text.len() } else { first });
        Some(owned(part))
    });
    List::collect(parts, meter)
}

fn substring<'a>(args: &[Value<'a>], _: &mut Meter) -> Result<Value<'a>> {
    let (text, start) = (args[0].text()?, args[1].int()?);
    let part = match args.get(2).map(Value::int).transpose()? {
        Some(end) if start > end => {
            return Err(Error::Failed(format!(
                "invalid substring range. start: {start}, end: {end}"
            )));
        }
        Some(end) => &text[offset(text, start)?..offset(text, end)?],
        None => &text[offset(text, start)?..],
    };
    Ok(part.to_string().into())
}

fn join<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let separator = args.get(1).map_or(Ok(""), Value::text)?;
    let mut joined = String::new();
    for (at, item) in args[0].list()?.iter().enumerate() {
        let invalid = || Error::Failed(format!("join: invalid input: {item}"));
        let text = item.as_str().ok_or_else(invalid)?;
        meter.allocate(separator.len() + text.len())?;
        joined.extend([if at == 0 { "" } else { separator }, text]);
    }
    Ok(joined.into())
}
