//! Values as documents: the results of mutating policies.

use std::sync::Arc;

use api::doc::{Doc, Id, New};
use api::values::base64;

use super::{Map, Value};

/// The size of the largest document, a little above that of a request.
const MAX_BYTES: usize = 8 << 20;

const MAX_DEPTH: usize = 200;

type Exported<T> = Result<T, String>;

/// A document that is being built.
struct Export {
    doc: Doc,
    /// The type name that an `Object` must have at this place; empty where any will do.
    expected: String,
    depth: usize,
    /// The keys so far, some of which are not yet in the document.
    key_bytes: usize,
}

impl Value<'_> {
    /// The value as JSON has it.
    ///
    /// # Errors
    ///
    /// If it has no such form, or is too large or too deep.
    pub fn to_doc(&self) -> Exported<Doc> {
        Export::root(|export| export.value(self))
    }

    /// The document of an `Object{}`.
    ///
    /// # Errors
    ///
    /// As [`Self::to_doc`], and if a nested object's type is not named after its field.
    pub fn to_apply_configuration(&self) -> Exported<Doc> {
        if !matches!(self, Self::Struct(_)) {
            let found = self.head();
            return Err(format!(
                "unsupported return type from ApplyConfiguration expression: {found}"
            ));
        }
        Export::root(|export| export.checked(self))
    }

    /// The JSON patch of a list of `JSONPatch{}`.
    ///
    /// # Errors
    ///
    /// As [`Self::to_apply_configuration`].
    pub fn to_json_patch(&self) -> Exported<Doc> {
        const MISMATCH: &str = "type mismatch: JSONPatchType.expression should evaluate to array";
        let operations = self.items().ok_or(MISMATCH)?;
        Export::root(|export| {
            let list = export.doc.make(New::List);
            for operation in operations {
                let id = match &operation {
                    Self::Struct(parts) if &*parts.0 == "JSONPatch" => {
                        export.operation(&parts.1)?
                    }
                    _ => return Err(format!("{MISMATCH} of JSONPatch")),
                };
                export.doc.push_id(list, id);
            }
            Ok(list)
        })
    }
}

impl Export {
    fn root(build: impl FnOnce(&mut Self) -> Exported<Id>) -> Exported<Doc> {
        let mut export = Self {
            doc: Doc::new(),
            expected: String::new(),
            depth: 0,
            key_bytes: 0,
        };
        let root = build(&mut export)?;
        export.doc.set_root(root);
        Ok(export.doc)
    }

    fn operation(&mut self, fields: &Map<'_>) -> Exported<Id> {
        let operation = self.doc.make(New::Object);
        self.doc.set(operation, "op", "");
        self.doc.set(operation, "path", "");
        for (name, value) in fields.iter() {
            let name = name.as_str().unwrap_or_default();
            if name != "from" || value.as_str() != Some("") {
                let id = self.checked(&value)?;
                self.doc.put(operation, name, id);
            }
        }
        Ok(operation)
    }

    /// Exports a value; if it is an `Object`, the names of nested ones must continue its name.
    fn checked(&mut self, value: &Value<'_>) -> Exported<Id> {
        self.expected = match value {
            Value::Struct(parts) => parts.0.to_string(),
            _ => String::new(),
        };
        self.value(value)
    }

    fn value(&mut self, value: &Value<'_>) -> Exported<Id> {
        if self.depth == MAX_DEPTH
            || self.doc.size_hint() + self.key_bytes + value.byte_len() > MAX_BYTES
        {
            return Err("the result is too large or nested too deeply".to_string());
        }
        self.depth += 1;
        let id = match value {
            Value::List(list) => {
                let id = self.doc.make(New::List);
                for item in list.iter() {
                    let item = self.value(&item)?;
                    self.doc.push_id(id, item);
                }
                id
            }
            Value::Map(map) => self.members(map, false)?,
            Value::Struct(parts) => self.structure(parts)?,
            Value::Optional(Some(inner)) => self.value(inner)?,
            scalar => self.scalar(scalar)?,
        };
        self.depth -= 1;
        Ok(id)
    }

    fn structure(&mut self, parts: &(Arc<str>, Map<'_>)) -> Exported<Id> {
        let ((name, fields), expected) = (parts, &self.expected);
        if !expected.is_empty() && **name != **expected {
            return Err(format!(
                "type mismatch: unexpected type name {name:?}, expected {expected:?}, which \
                 matches field name path from root Object type"
            ));
        }
        self.members(fields, !expected.is_empty())
    }

    fn members(&mut self, map: &Map<'_>, extends_name: bool) -> Exported<Id> {
        let mut members = Vec::new();
        for (key, value) in map.iter() {
            let Some(key) = key.as_str() else {
                return Err(format!(
                    "map key {key} is of type {}, not string",
                    key.head()
                ));
            };
            let outer = self.expected.len();
            if extends_name {
                self.expected.extend([".", key]);
            }
            members.push((key.to_string(), self.value(&value)?));
            self.expected.truncate(outer);
            self.key_bytes += key.len();
        }
        let id = self.doc.make(New::Object);
        self.doc.put_all(id, &members);
        Ok(id)
    }

    fn scalar(&mut self, value: &Value<'_>) -> Exported<Id> {
        let mut text = String::new();
        let new = match value {
            Value::Null => New::Null,
            Value::Bool(value) => New::Bool(*value),
            Value::Int(value) => New::Int(*value),
            Value::Uint(value) if *value <= i64::MAX as u64 => New::Int(*value as i64),
            Value::Double(value) if value.fract() == 0.0 && value.abs() < 1e18 => {
                New::Int(*value as i64)
            }
            Value::Uint(_) | Value::Double(f64::MIN..=f64::MAX) => {
                text = value.to_string();
                New::Number(&text)
            }
            Value::String(text) => New::Str(text),
            Value::Bytes(bytes) => {
                base64::encode(bytes, &mut text);
                New::Str(&text)
            }
            Value::Duration(_) | Value::Timestamp(_) => {
                text = value.to_string();
                New::Str(&text)
            }
            _ => {
                return Err(format!(
                    "a value of type {} cannot be converted to JSON",
                    value.head()
                ));
            }
        };
        Ok(self.doc.make(new))
    }
}
