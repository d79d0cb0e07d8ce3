//! The CEL types of structural schemas and of built-in kinds, with the sizes that cost estimates use.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use api::minor::Minor;
use api::schema::{self, Shape};
use api::structural::{Schema, ValueType};

use crate::escape::escape;
use crate::types::{ObjectType, Type, TypeName};

/// The size of a request, which bounds everything that a schema leaves unbounded.
const MAX_REQUEST: u64 = 3 << 20;

/// A type with the bounds of its values.
#[derive(Debug, Clone)]
pub(crate) struct Declared {
    pub(crate) of: Type,
    /// The most characters, items or entries; 0 for everything else.
    pub(crate) max_size: u64,
    /// The fewest bytes that a value takes in JSON.
    min_bytes: u64,
    pub(crate) key: Option<Arc<Declared>>,
    pub(crate) item: Option<Arc<Declared>>,
}

/// Whether a resource's schema gets `apiVersion`, `kind` and `metadata` with `name` and
/// `generateName` in place of its own. It does unless it declares them all.
pub(crate) fn has_implicit_metadata(schema: &Schema) -> bool {
    let has_texts = |schema: &Schema, names: [&str; 2]| {
        let mut types = names.iter().map(|name| schema.property(name)?.value_type);
        types.all(|of| of == Some(ValueType::String))
    };
    let metadata = schema.property("metadata");
    !(has_texts(schema, ["apiVersion", "kind"])
        && metadata.is_some_and(|metadata| has_texts(metadata, ["name", "generateName"])))
}

fn bound(declared: Option<i64>) -> Option<u64> {
    declared.map(|value| u64::try_from(value).unwrap_or(0))
}

impl Declared {
    pub(crate) fn new(of: Type, max_size: u64) -> Self {
        Self::leaf(of, max_size, 2)
    }

    fn leaf(of: Type, max_size: u64, min_bytes: u64) -> Self {
        Self {
            of,
            max_size,
            min_bytes,
            key: None,
            item: None,
        }
    }

    fn list(item: Self, max_size: u64) -> Self {
        let mut list = Self::new(Type::list(item.of.clone()), max_size);
        list.item = Some(Arc::new(item));
        list
    }

    /// A map with string keys of a maximum length.
    pub(crate) fn map(key_size: u64, item: Self, max_size: u64) -> Self {
        let mut map = Self::new(Type::map(Type::String, item.of.clone()), max_size);
        map.key = Some(Arc::new(Self::new(Type::String, key_size)));
        map.item = Some(Arc::new(item));
        map
    }

    pub(crate) fn object<'n>(
        name: &str,
        fields: impl IntoIterator<Item = (&'n str, Self)>,
    ) -> Self {
        let fields = fields.into_iter().map(|(name, of)| (name.into(), of));
        Self::with_fields(TypeName::new(None, name), fields.collect())
    }

    fn with_fields(name: Arc<TypeName>, fields: BTreeMap<Box<str>, Self>) -> Self {
        let fields = Some(fields);
        Self::new(Type::Object(Arc::new(ObjectType { name, fields })), 0)
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        match &self.of {
            Type::Object(object) => object.fields.as_ref()?.get(name),
            _ => None,
        }
    }

    /// The number of such values that fit into a request.
    pub(crate) fn max_cardinality(&self) -> u64 {
        MAX_REQUEST / (self.min_bytes + 1)
    }

    /// None if expressions cannot see values of the schema.
    pub(crate) fn of_schema(
        schema: &Schema,
        is_resource: bool,
        name: Arc<TypeName>,
        minor: Minor,
    ) -> Option<Self> {
        let limits = schema.constraints();
        let nested = |schema: &Schema, last| {
            Self::of_schema(
                schema,
                schema.embedded,
                TypeName::new(Some(&name), last),
                minor,
            )
        };
        if schema.int_or_string {
            let max_size = bound(limits.max_length).map(|max| max.saturating_mul(4));
            return Some(Self::leaf(
                Type::Dyn,
                max_size.unwrap_or(MAX_REQUEST - 2),
                1,
            ));
        }
        Some(match (schema.value_type?, schema.additional.schema()) {
            (ValueType::Boolean, _) => Self::leaf(Type::Bool, 0, 4),
            (ValueType::Integer, _) => Self::leaf(Type::Int, 0, 1),
            (ValueType::Number, _) => Self::leaf(Type::Double, 0, 1),
            (ValueType::String, _) => Self::of_string(schema),
            (ValueType::Array, _) => {
                let item = nested(schema.items.as_ref()?, "@idx")?;
                let fitting = (MAX_REQUEST - 2) / (item.min_bytes + 1);
                Self::list(item, bound(limits.max_items).unwrap_or(fitting))
            }
            (ValueType::Object, Some(values)) => {
                let item = nested(values, "@elem")?;
                let fitting = (MAX_REQUEST - 2) / (item.min_bytes + 6);
                Self::map(0, item, bound(limits.max_properties).unwrap_or(fitting))
            }
            (ValueType::Object, None) => Self::of_properties(schema, is_resource, name, minor),
        })
    }

    fn of_string(schema: &Schema) -> Self {
        let limits = schema.constraints();
        let max_length = bound(limits.max_length);
        match &*schema.format {
            "byte" => Self::new(Type::Bytes, max_length.unwrap_or(MAX_REQUEST - 2)),
            "duration" => Self::leaf(Type::Duration, 32, 3),
            "date" => Self::leaf(Type::Timestamp, 12, 12),
            "date-time" => Self::leaf(Type::Timestamp, 32, 21),
            _ => {
                let allowed = limits
                    .enumeration
                    .iter()
                    .flat_map(|list| list.root().children());
                let longest = allowed.map(|value| value.as_str().map_or(0, str::len) as u64);
                // A character takes up to four bytes.
                let max_size = max_length
                    .map(|max| max.saturating_mul(4))
                    .or(longest.max());
                Self::new(Type::String, max_size.unwrap_or(MAX_REQUEST - 2))
            }
        }
    }

    fn of_properties(
        schema: &Schema,
        is_resource: bool,
        name: Arc<TypeName>,
        minor: Minor,
    ) -> Self {
        let required: HashSet<&str> = schema.constraints().required.iter().map(|n| &**n).collect();
        let (mut fields, mut min_bytes) = (BTreeMap::new(), 2);
        let mut add = |key: &str, field: Self, has_default: bool| {
            if required.contains(key) && !has_default {
                min_bytes += key.len() as u64 + field.min_bytes + 4;
            }
            if let Some(key) = escape(key) {
                fields.insert(key.into(), field);
            }
        };
        let is_implicit = is_resource && has_implicit_metadata(schema);
        for (key, property) in &schema.properties {
            if is_implicit && matches!(&**key, "apiVersion" | "kind" | "metadata") {
                continue;
            }
            let name = TypeName::new(Some(&name), &escape(key).unwrap_or_default());
            if let Some(field) = Self::of_schema(property, property.embedded, name, minor) {
                add(key, field, property.default.is_some());
            }
        }
        if is_implicit {
            let text = || Self::new(Type::String, MAX_REQUEST - 2);
            let names = [("name", 253), ("generateName", 252)].map(|(key, limit)| {
                if minor < Minor::V1_37 {
                    return (key.into(), text());
                }
                let own = schema.property("metadata").and_then(|at| at.property(key));
                let own = own.and_then(|at| bound(at.constraints().max_length));
                let max_length = own.unwrap_or(limit).min(limit);
                (key.into(), Self::new(Type::String, 4 * max_length))
            });
            let metadata = Self::with_fields(TypeName::new(Some(&name), "metadata"), names.into());
            add("apiVersion", text(), false);
            add("kind", text(), false);
            add("metadata", metadata, false);
        }
        Self {
            min_bytes,
            ..Self::with_fields(name, fields)
        }
    }

    /// The type of a built-in struct as its OpenAPI schema gives it, without sizes. `above` has the
    /// enclosing structs: one that contains itself has no fields the second time.
    pub(crate) fn of_struct(
        of: &schema::Type,
        name: Arc<TypeName>,
        above: &mut Vec<*const schema::Type>,
    ) -> Self {
        let mut fields = BTreeMap::new();
        if !above.contains(&std::ptr::from_ref(of)) {
            above.push(of);
            if of.has_type_meta() {
                fields.extend(
                    ["apiVersion", "kind"].map(|key| (key.into(), Self::new(Type::String, 0))),
                );
            }
            for field in of.fields.iter() {
                let Some(key) = escape(&field.name) else {
                    continue;
                };
                let declared =
                    Self::of_shape(&field.shape, TypeName::new(Some(&name), &key), above);
                fields.extend(declared.map(|declared| (key.into(), declared)));
            }
            above.pop();
        }
        Self::with_fields(name, fields)
    }

    fn of_shape(
        shape: &Shape,
        name: Arc<TypeName>,
        above: &mut Vec<*const schema::Type>,
    ) -> Option<Self> {
        let mut nested =
            |shape, last| Self::of_shape(shape, TypeName::new(Some(&name), last), above);
        let of = match shape {
            Shape::Bool => Type::Bool,
            Shape::Int32 | Shape::Int64 => Type::Int,
            Shape::Float => Type::Double,
            Shape::String | Shape::Duration => Type::String,
            Shape::Bytes => Type::Bytes,
            Shape::Time | Shape::MicroTime => Type::Timestamp,
            Shape::IntOrString => Type::Dyn,
            // These have no single type in OpenAPI.
            Shape::Quantity | Shape::Any | Shape::Json | Shape::SchemaOr(..) => return None,
            Shape::Raw | Shape::FieldsV1 => return Some(Self::with_fields(name, BTreeMap::new())),
            Shape::List(list) => return Some(Self::list(nested(&list.item, "@idx")?, 0)),
            Shape::Map(map) => return Some(Self::map(0, nested(&map.item, "@elem")?, 0)),
            Shape::Struct(of) => return Some(Self::of_struct(of, name, above)),
        };
        Some(Self::new(of, 0))
    }
}
