//! Types that are made at run time. They have no protobuf.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use super::builtin::{TYPE_API_VERSION, TYPE_KIND};
use super::slots::{FREE, slots};
use super::{
    Field, Link, List, ListTopology, NO_FACTS, Presence, Role, Shape, Topology, Type, type_named,
};
use crate::structural::Schema;

impl Field {
    /// A field that is written when it is there.
    pub fn new(name: &str, shape: Shape) -> Self {
        Self {
            name: name.to_string().into(),
            shape,
            presence: Presence::Pointer,
            tag: 0,
            hops: [0; 2],
            topology: Topology::Natural,
            facts: Link::Static(&NO_FACTS),
        }
    }
}

impl Type {
    /// A custom kind.
    pub fn custom(kind: &str, schema: Arc<Schema>) -> Self {
        Self {
            structural: Some(schema),
            ..Self::with_fields(kind, Role::Object, head(object_meta()))
        }
    }

    /// A custom kind with any fields, for reading objects without their definition.
    pub fn schemaless(kind: &str) -> Self {
        Self::custom(kind, Schema::any_object())
    }

    /// A type of fields with different names; objects and lists get `kind`, `apiVersion` and `metadata`
    /// before them. None if that makes 255 or more.
    pub fn new(name: &str, role: Role, own: impl IntoIterator<Item = Field>) -> Option<Self> {
        let mut fields = match role {
            Role::Struct => Vec::new(),
            Role::Object => head(object_meta()),
            Role::List => head(type_named("meta/v1.ListMeta")?),
        };
        fields.extend(own);
        (fields.len() < usize::from(FREE)).then(|| Self::with_fields(name, role, fields))
    }

    fn with_fields(name: &str, role: Role, fields: Vec<Field>) -> Self {
        let names: Vec<&str> = fields.iter().map(|field| &*field.name).collect();
        let always = (0..FREE).zip(&fields).filter_map(|(at, field)| {
            matches!(field.presence, Presence::Always | Presence::PointerNull).then_some(at)
        });
        Self {
            name: name.to_string().into(),
            package: "",
            openapi: "",
            proto: "",
            role,
            atomic: false,
            unions: &[],
            slots: slots(&names).into(),
            always: always.collect(),
            by_tag: Cow::Borrowed(&[]),
            fields: fields.into(),
            conditional: &[],
            rules: &[],
            structural: None,
        }
    }

    /// The type of lists of a kind.
    pub fn list(name: &str, of: Link<Self>) -> Option<Self> {
        let items = Link::Shared(Arc::new(List {
            item: Shape::Struct(of),
            topology: ListTopology::Atomic,
            wrapped: false,
        }));
        Self::new(name, Role::List, [Field::new("items", Shape::List(items))])
    }

    /// Whether it can be sent as protobuf.
    pub fn has_protobuf(&self) -> bool {
        !self.proto.is_empty()
    }
}

/// The type of `metadata`.
pub fn object_meta() -> &'static Type {
    static TYPE: LazyLock<&Type> = LazyLock::new(|| {
        type_named("meta/v1.ObjectMeta").expect("the schema table has ObjectMeta")
    });
    *TYPE
}

/// What every kind begins with.
fn head(metadata: &'static Type) -> Vec<Field> {
    let shape = Shape::Struct(Link::Static(metadata));
    let metadata = Field {
        presence: Presence::Always,
        ..Field::new("metadata", shape)
    };
    vec![TYPE_KIND, TYPE_API_VERSION, metadata]
}
