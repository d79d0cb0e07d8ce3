//! The types of the checker.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::declared::Declared;
use crate::escape::is_reserved;

/// The static type of an expression. `Display` writes it as cel-go's `Type.String` does.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// Known only at run time.
    Dyn,
    /// Like `Dyn`, under the name `google.protobuf.Any`: a device's attribute.
    Any,
    /// `null_type`
    Null,
    /// `bool`
    Bool,
    /// `int`
    Int,
    /// `uint`
    Uint,
    /// `double`
    Double,
    /// `string`
    String,
    /// `bytes`
    Bytes,
    /// `google.protobuf.Duration`
    Duration,
    /// `google.protobuf.Timestamp`
    Timestamp,
    /// A type with parameters.
    Generic(Constructor, Arc<[Type]>),
    /// A type with named fields.
    Object(Arc<ObjectType>),
    /// A type of a library, such as `net.IP`.
    Opaque(&'static str),
    /// A variable of type inference.
    Variable(usize),
    /// The type of an expression whose error has been reported.
    Error,
}

/// The head of a type with parameters.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Constructor {
    /// `list(T)`
    List,
    /// `map(K, V)`
    Map,
    /// `optional_type(T)`
    Optional,
    /// `type(T)`, or `type` alone.
    Type,
}

/// A struct type. Two are equal if their names are.
#[derive(Debug, Clone)]
pub struct ObjectType {
    pub(crate) name: Arc<TypeName>,
    /// None if every field exists and is `dyn`.
    pub(crate) fields: Option<BTreeMap<Box<str>, Declared>>,
}

/// A dotted name. It is linked, because a schema has as many names as objects.
#[derive(Debug)]
pub(crate) struct TypeName {
    parent: Option<Arc<TypeName>>,
    last: Box<str>,
}

impl TypeName {
    pub(crate) fn new(parent: Option<&Arc<Self>>, last: &str) -> Arc<Self> {
        let (parent, last) = (parent.cloned(), last.into());
        Arc::new(Self { parent, last })
    }
}

impl fmt::Display for TypeName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = &self.parent {
            write!(out, "{parent}.")?;
        }
        out.write_str(&self.last)
    }
}

impl PartialEq for ObjectType {
    fn eq(&self, other: &Self) -> bool {
        let (left, right) = (&self.name, &other.name);
        let are_roots = left.parent.is_none() && right.parent.is_none();
        Arc::ptr_eq(left, right) || (are_roots && left.last == right.last)
    }
}

impl ObjectType {
    /// A reserved word names its field also without escaping.
    pub(crate) fn field(&self, name: &str) -> Option<Type> {
        let Some(fields) = &self.fields else {
            return Some(Type::Dyn);
        };
        let escaped = || is_reserved(name).then(|| fields.get(format!("__{name}__").as_str()))?;
        let field = fields.get(name).or_else(escaped)?;
        Some(field.of.clone())
    }
}

impl Type {
    /// `list(item)`
    pub fn list(item: Self) -> Self {
        Self::Generic(Constructor::List, Arc::new([item]))
    }

    /// `map(key, value)`
    pub fn map(key: Self, value: Self) -> Self {
        Self::Generic(Constructor::Map, Arc::new([key, value]))
    }

    /// A struct type with the given fields.
    pub fn object<'n>(name: &str, fields: impl IntoIterator<Item = (&'n str, Self)>) -> Self {
        let fields = fields.into_iter();
        Declared::object(name, fields.map(|(name, of)| (name, Declared::new(of, 0)))).of
    }

    /// `Object`, the result of a policy's apply configuration.
    pub fn apply_configuration() -> Self {
        Self::open_object("Object")
    }

    /// `list(JSONPatch)`, the result of a policy's JSON patch.
    pub fn json_patch() -> Self {
        Self::list(Self::patch_operation())
    }

    pub(crate) fn patch_operation() -> Self {
        let texts = ["op", "path", "from"].map(|name| (name, Self::String));
        Self::object("JSONPatch", texts.into_iter().chain([("value", Self::Dyn)]))
    }

    pub(crate) fn open_object(name: &str) -> Self {
        let name = TypeName::new(None, name);
        Self::Object(Arc::new(ObjectType { name, fields: None }))
    }

    pub(crate) fn optional(inner: Self) -> Self {
        Self::Generic(Constructor::Optional, Arc::new([inner]))
    }

    pub(crate) fn type_of(inner: Self) -> Self {
        Self::Generic(Constructor::Type, Arc::new([inner]))
    }

    pub(crate) fn is_dyn(&self) -> bool {
        matches!(self, Self::Dyn | Self::Any)
    }

    pub(crate) fn constructor(&self) -> Option<Constructor> {
        match self {
            Self::Generic(constructor, _) => Some(*constructor),
            _ => None,
        }
    }

    pub(crate) fn parameters(&self) -> &[Self] {
        match self {
            Self::Generic(_, parameters) => parameters,
            _ => &[],
        }
    }

    /// The `T` of `optional_type(T)`.
    pub(crate) fn optional_inner(&self) -> Option<&Self> {
        let is_optional = self.constructor() == Some(Constructor::Optional);
        self.parameters().first().filter(|_| is_optional)
    }

    /// A copy with other parameters.
    pub(crate) fn map_parameters(&self, change: impl FnMut(&Self) -> Self) -> Self {
        match self {
            Self::Generic(head, all) => Self::Generic(*head, all.iter().map(change).collect()),
            other => other.clone(),
        }
    }

    /// The name without parameters, as values have it at run time.
    pub(crate) fn head(&self) -> &'static str {
        match self {
            Self::Dyn => "dyn",
            Self::Any => "google.protobuf.Any",
            Self::Null => "null_type",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Duration => "google.protobuf.Duration",
            Self::Timestamp => "google.protobuf.Timestamp",
            Self::Generic(Constructor::List, _) => "list",
            Self::Generic(Constructor::Map, _) => "map",
            Self::Generic(Constructor::Optional, _) => "optional_type",
            Self::Generic(Constructor::Type, _) => "type",
            Self::Opaque(name) => name,
            Self::Object(_) => "object",
            Self::Variable(_) => "_var",
            Self::Error => "!error!",
        }
    }
}

/// The alternate form has the short names of the checker's messages.
impl fmt::Display for Type {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any if out.alternate() => out.write_str("any"),
            Self::Null if out.alternate() => out.write_str("null"),
            Self::Duration if out.alternate() => out.write_str("duration"),
            Self::Timestamp if out.alternate() => out.write_str("timestamp"),
            Self::Object(object) => object.name.fmt(out),
            Self::Variable(number) => write!(out, "_var{number}"),
            Self::Generic(_, parameters) if !parameters.is_empty() => {
                out.write_str(self.head())?;
                for (index, parameter) in parameters.iter().enumerate() {
                    out.write_str(if index == 0 { "(" } else { ", " })?;
                    parameter.fmt(out)?;
                }
                out.write_str(")")
            }
            _ => out.write_str(self.head()),
        }
    }
}
