//! Type-checks stored JSON in one pass, without building a document.
//!
//! It accepts a subset of what [`json::parse`] and [`super::conform`] accept: compact JSON of a built-in type, with
//! known fields in the type's order, sorted maps and no floats. Everything else, and every error text, is left to them.

use crate::codec::json::{self, plain_run};
use crate::doc::Doc;
use crate::schema::{Field, Presence, Shape, Type};
use crate::values::time::{self, Precision};
use crate::values::{Quantity, base64, duration};

/// Bounds the recursion. Only the schemas of CRDs are nested more deeply.
const DEPTH_MAX: usize = 64;
/// Enough for most pods.
const MEMBERS: usize = 40;
const EXCERPT_BYTES: usize = 512;

/// The fields of an object's top-level structs, such as `metadata` and `spec`, as unparsed JSON.
pub struct Outline<'a>(Vec<Member<'a>>);

struct Member<'a> {
    parent: &'a str,
    name: &'a str,
    json: &'a str,
}

impl<'a> Outline<'a> {
    /// `Some` proves that the value parses and conforms without an error. `None` proves nothing.
    pub fn scan(value: &'a [u8], schema: &Type) -> Option<Self> {
        if schema.structural.is_some() {
            return None;
        }
        let mut scanner = Scanner {
            text: str::from_utf8(value).ok()?,
            at: 0,
            depth: 0,
            parent: "",
            members: Vec::with_capacity(MEMBERS),
        };
        scanner.structure(schema)?;
        (scanner.at == value.len()).then_some(Self(scanner.members))
    }

    /// The JSON of the field `parent.name`.
    pub fn get(&self, parent: &str, name: &str) -> Option<&'a str> {
        let mut members = self.0.iter();
        let found = members.find(|member| member.name == name && member.parent == parent);
        found.map(|member| member.json)
    }

    /// A document with only the fields that `keeps(parent, name)` selects.
    ///
    /// # Errors
    ///
    /// Only if it is too large for a document.
    pub fn excerpt(&self, keeps: impl Fn(&str, &str) -> bool) -> Result<Doc, json::SyntaxError> {
        let mut text = String::with_capacity(EXCERPT_BYTES);
        let mut open = None;
        for member in self.0.iter().filter(|one| keeps(one.parent, one.name)) {
            match open.replace(member.parent) {
                Some(parent) if parent == member.parent => text.push(','),
                Some(_) => text.extend(["},\"", member.parent, "\":{"]),
                None => text.extend(["{\"", member.parent, "\":{"]),
            }
            text.extend(["\"", member.name, "\":", member.json]);
        }
        text.push_str(if open.is_some() { "}}" } else { "{}" });
        json::parse(text.into_bytes())
    }
}

/// Each method consumes what it is named after, or returns `None`.
struct Scanner<'a> {
    text: &'a str,
    at: usize,
    /// The number of open lists and objects.
    depth: usize,
    /// The current top-level field.
    parent: &'a str,
    members: Vec<Member<'a>>,
}

impl<'a> Scanner<'a> {
    fn structure(&mut self, schema: &Type) -> Option<()> {
        let mut next = 0;
        self.sequence(b"{}", |this| {
            let name = this.key()?;
            // Ascending positions also rule out duplicates.
            let position = schema.position(name, next).filter(|at| *at >= next)?;
            next = position + 1;
            if this.depth == 1 {
                this.parent = name;
            }
            let start = this.at;
            this.field(&schema.fields[position])?;
            if this.depth == 2 {
                let parent = this.parent;
                let json = this.text.get(start..this.at)?;
                this.members.push(Member { parent, name, json });
            }
            Some(())
        })
    }

    fn field(&mut self, field: &Field) -> Option<()> {
        match (&field.shape, self.peek()?) {
            (Shape::String, b'"') => self.string(),
            (_, b'n') if is_nullable(field) => self.word(b"null"),
            (shape, _) => self.value(shape),
        }
    }

    fn value(&mut self, shape: &Shape) -> Option<()> {
        let is_valid = match shape {
            Shape::Struct(schema) => return self.structure(schema),
            Shape::List(list) => return self.sequence(b"[]", |this| this.value(&list.item)),
            Shape::Map(map) => return self.map(&map.item),
            Shape::Any | Shape::Raw | Shape::Json | Shape::FieldsV1 => return self.untyped(),
            Shape::String => return self.string(),
            Shape::IntOrString if self.peek()? == b'"' => return self.string(),
            Shape::Bool => return self.word(b"true").or_else(|| self.word(b"false")),
            Shape::Int32 | Shape::IntOrString => i32::try_from(self.integer()?).is_ok(),
            Shape::Int64 => self.integer().is_some(),
            Shape::Bytes => base64::decode(self.plain_string()?).is_ok(),
            Shape::Time => time::parse(self.plain_string()?, Precision::Seconds).is_ok(),
            Shape::MicroTime => time::parse(self.plain_string()?, Precision::Micros).is_ok(),
            Shape::Duration => duration::parse(self.plain_string()?).is_ok(),
            Shape::Quantity => Quantity::parse(self.plain_string()?).is_ok(),
            Shape::Float | Shape::SchemaOr(..) => false,
        };
        is_valid.then_some(())
    }

    fn map(&mut self, item: &Shape) -> Option<()> {
        let mut previous = None;
        self.sequence(b"{}", |this| {
            let key = this.key()?;
            if previous.replace(key) >= Some(key) {
                return None;
            }
            this.value(item)
        })
    }

    fn untyped(&mut self) -> Option<()> {
        match self.peek()? {
            b'{' => self.sequence(b"{}", |this| {
                this.string()?;
                this.word(b":")?;
                this.word(b"{}").or_else(|| this.untyped())
            }),
            b'[' => self.sequence(b"[]", Self::untyped),
            b'"' => self.string(),
            b't' => self.word(b"true"),
            b'f' => self.word(b"false"),
            b'n' => self.word(b"null"),
            _ => self.integer().map(drop),
        }
    }

    /// Comma-separated items between two brackets.
    fn sequence(
        &mut self,
        &[open, close]: &[u8; 2],
        mut item: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.word(&[open]).filter(|()| self.depth < DEPTH_MAX)?;
        self.depth += 1;
        let mut has_more = self.peek()? != close;
        while has_more {
            item(self)?;
            has_more = self.word(b",").is_some();
        }
        self.depth -= 1;
        self.word(&[close])
    }

    fn key(&mut self) -> Option<&'a str> {
        let key = self.plain_string()?;
        self.word(b":").map(|()| key)
    }

    /// A string without escapes.
    #[inline]
    fn plain_string(&mut self) -> Option<&'a str> {
        self.word(b"\"")?;
        let start = self.at;
        self.at += plain_run(self.rest());
        self.word(b"\"")?;
        self.text.get(start..self.at - 1)
    }

    #[inline]
    fn string(&mut self) -> Option<()> {
        self.word(b"\"")?;
        loop {
            self.at += plain_run(self.rest());
            self.at += match self.rest() {
                [b'\\', b'u', hex @ ..] if hex.get(..4)?.iter().all(u8::is_ascii_hexdigit) => 6,
                [b'\\', escape, ..] if is_short_escape(*escape) => 2,
                _ => return self.word(b"\""),
            };
        }
    }

    /// A fraction or an exponent is left over, and fails the enclosing sequence.
    fn integer(&mut self) -> Option<i64> {
        if self.word(b"0").is_some() {
            return Some(0);
        }
        let start = self.at;
        self.at += usize::from(self.peek()? == b'-');
        self.peek().filter(|first| *first != b'0')?;
        let digits = self.rest().iter().take_while(|byte| byte.is_ascii_digit());
        self.at += digits.count();
        self.text.get(start..self.at)?.parse().ok()
    }

    #[inline]
    fn word<const N: usize>(&mut self, word: &[u8; N]) -> Option<()> {
        (self.rest().first_chunk() == Some(word)).then(|| self.at += N)
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }
}

fn is_short_escape(byte: u8) -> bool {
    matches!(byte, b'"' | b'\\' | b'b' | b'f' | b'n' | b'r' | b't')
}

/// Whether Go may write the field as `null`.
fn is_nullable(field: &Field) -> bool {
    field.presence == Presence::PointerNull
        || matches!(
            field.shape,
            Shape::List(_) | Shape::Map(_) | Shape::Bytes | Shape::Time | Shape::MicroTime
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(fields: &str) -> bool {
        let pod = crate::schema::kind("", "v1", "Pod").unwrap();
        Outline::scan(format!("{{{fields}}}").as_bytes(), pod).is_some()
    }

    #[test]
    fn invalid_and_ambiguous_values_are_left_to_the_parser() {
        for (field, good, bad) in [
            (
                "priority",
                "-2147483648",
                "2147483648 01 -01 - 1.5 1e3 +1 1, 1}",
            ),
            (
                "nodeName",
                r#""é\n\u003c""#,
                r#""\x" "\u12g4" "\u1" "\" 1 "a","nodeName":"b""#,
            ),
            (
                "overhead",
                r#"{"a":"1","b":"1Gi"}"#,
                r#"{"a":"1x"} {"a":"1","a":"2"} {"a":"1"]"#,
            ),
        ] {
            let accepts = |value| accepts(&format!(r#""spec":{{"{field}":{value}}}"#));
            assert!(accepts(good), "{good}");
            assert_eq!(bad.split(' ').find(|value| accepts(value)), None);
        }
    }

    #[test]
    fn depth_is_bounded() {
        for (depth, is_accepted) in [(10, true), (100_000, false)] {
            let nested = "[".repeat(depth) + &"]".repeat(depth);
            let fields = format!(r#""metadata":{{"managedFields":[{{"fieldsV1":{nested}}}]}}"#);
            assert_eq!(accepts(&fields), is_accepted);
        }
    }
}
