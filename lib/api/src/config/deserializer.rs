//! A serde deserializer over a document that tracks field paths and collects unknown fields. Type errors never
//! quote the value, which may be a secret.

use std::cell::RefCell;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, SeqAccess, Unexpected,
    Visitor,
};

use super::ConfigError;
use crate::doc::{Children, Kind, Node};

impl Error for ConfigError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(message)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn serde::de::Expected) -> Self {
        let found = match found {
            Unexpected::Bool(_) => "a boolean",
            Unexpected::Signed(_) | Unexpected::Unsigned(_) | Unexpected::Float(_) => "a number",
            Unexpected::Str(_) => "a string",
            Unexpected::Seq => "a list",
            Unexpected::Map => "an object",
            _ => "null",
        };
        Self::new(format!("expected {expected}, found {found}"))
    }
}

/// A value and its path.
pub(super) struct Value<'a> {
    node: Node<'a>,
    path: String,
    unknown: &'a RefCell<Vec<String>>,
}

impl<'a> Value<'a> {
    pub(super) fn root(node: Node<'a>, unknown: &'a RefCell<Vec<String>>) -> Self {
        let path = String::new();
        Self {
            node,
            path,
            unknown,
        }
    }

    fn entries(self, fields: Option<&'static [&'static str]>) -> Entries<'a> {
        Entries {
            children: self.node.children(),
            parent: self,
            fields,
            index: 0,
            value: None,
        }
    }

    /// Checks that the value is of a kind, or null.
    fn expect(&self, kind: Kind, name: &str) -> Result<(), ConfigError> {
        let found = match self.node.kind() {
            found if found == kind || found == Kind::Null => return Ok(()),
            Kind::String => Unexpected::Str(""),
            Kind::List => Unexpected::Seq,
            Kind::Object => Unexpected::Map,
            Kind::True | Kind::False => Unexpected::Bool(true),
            _ => Unexpected::Signed(0),
        };
        Err(ConfigError::invalid_type(found, &name))
    }

    fn deserialize<'de, T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, ConfigError> {
        let path = self.path.clone();
        seed.deserialize(self).map_err(|mut error| {
            error.field.get_or_insert(path);
            error
        })
    }
}

impl<'de> Deserializer<'de> for Value<'_> {
    type Error = ConfigError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigError> {
        let node = self.node;
        match node.kind() {
            Kind::Null => visitor.visit_unit(),
            Kind::True | Kind::False => visitor.visit_bool(node.kind() == Kind::True),
            Kind::String => visitor.visit_str(node.as_str().unwrap_or_default()),
            Kind::List => visitor.visit_seq(self.entries(None)),
            Kind::Object => visitor.visit_map(self.entries(None)),
            _ => match (node.as_i64(), node.as_number().map(str::parse)) {
                (Some(signed), _) => visitor.visit_i64(signed),
                (_, Some(Ok(unsigned))) => visitor.visit_u64(unsigned),
                _ => visitor.visit_f64(node.as_f64().unwrap_or(f64::NAN)),
            },
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigError> {
        match self.node.is_null() {
            true => visitor.visit_none(),
            false => visitor.visit_some(self),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigError> {
        self.expect(Kind::String, "a string")?;
        visitor.visit_str(self.node.as_str().unwrap_or_default())
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigError> {
        self.expect(Kind::List, "a list")?;
        visitor.visit_seq(self.entries(None))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigError> {
        self.expect(Kind::Object, "an object")?;
        visitor.visit_map(self.entries(None))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ConfigError> {
        self.expect(Kind::Object, "an object")?;
        visitor.visit_map(self.entries(Some(fields)))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ConfigError> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct tuple tuple_struct
        enum identifier ignored_any
    }
}

/// The items of a list or the entries of an object.
struct Entries<'a> {
    parent: Value<'a>,
    children: Children<'a>,
    /// The fields of the struct that is being decoded, if it is one.
    fields: Option<&'static [&'static str]>,
    index: usize,
    /// The value of the key that was returned last.
    value: Option<Value<'a>>,
}

impl<'de> SeqAccess<'de> for Entries<'_> {
    type Error = ConfigError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, ConfigError> {
        let Some(node) = self.children.next() else {
            return Ok(None);
        };
        let path = format!("{}[{}]", self.parent.path, self.index);
        self.index += 1;
        let unknown = self.parent.unknown;
        Value {
            node,
            path,
            unknown,
        }
        .deserialize(seed)
        .map(Some)
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = ConfigError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, ConfigError> {
        let unknown = self.parent.unknown;
        for node in &mut self.children {
            let key = node.key();
            let path = match &*self.parent.path {
                "" => key.to_string(),
                parent => format!("{parent}.{key}"),
            };
            match self.fields.map(|fields| fields.contains(&key)) {
                Some(false) if path == "apiVersion" || path == "kind" => {}
                Some(false) => unknown.borrow_mut().push(path),
                Some(true) if node.is_null() => {}
                _ => {
                    self.value = Some(Value {
                        node,
                        path,
                        unknown,
                    });
                    return seed.deserialize(key.into_deserializer()).map(Some);
                }
            }
        }
        Ok(None)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<T::Value, ConfigError> {
        let value = self.value.take();
        value
            .ok_or_else(|| ConfigError::new("a value has no key"))?
            .deserialize(seed)
    }
}
