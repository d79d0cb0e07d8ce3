//! Where a field stands, and what its zero value is: looked up only when there is an error to tell.

use std::collections::HashMap;

use api::at::shown;
use api::doc::{Doc, Id, Kind, Node};
use api::resources::split_group_version;
use api::schema::{self, Field, Link, Presence, Shape, Type};

use super::{At, internal};

/// The places of a document's values: for each what it is part of, and its index there.
pub(super) struct Places {
    /// Told apart by where it is in memory, which holds as long as validation does.
    document: *const Doc,
    parents: HashMap<Id, (Id, usize)>,
    schema: Option<Link<Type>>,
}

impl Places {
    pub(super) fn of(doc: &Doc, schema: Option<Link<Type>>) -> Self {
        let mut parents = HashMap::new();
        let mut todo = vec![doc.root()];
        while let Some(node) = todo.pop() {
            if !matches!(node.kind(), Kind::List | Kind::Object) {
                continue;
            }
            for (index, child) in node.children().enumerate() {
                parents.insert(child.id(), (node.id(), index));
                todo.push(child);
            }
        }
        Self {
            document: doc,
            parents,
            schema: schema.or_else(|| type_of(doc).map(Link::Static)),
        }
    }

    pub(super) fn knows(&self, doc: &Doc) -> bool {
        std::ptr::eq(self.document, doc)
    }

    /// Such as `spec.containers[0].name`.
    pub(super) fn path(&self, at: At<'_>) -> String {
        self.walk(at).path
    }

    /// A field's value, or its zero value.
    pub(super) fn shown(&self, at: At<'_>) -> String {
        self.walk(at).shown(at.node())
    }

    fn walk(&self, at: At<'_>) -> Walk<'_> {
        let (nearest, missing) = at.nearest();
        let doc = nearest.doc();
        let mut walk = Walk {
            path: String::new(),
            structure: self.schema.as_deref(),
            shape: None,
            presence: None,
        };
        let mut chain = vec![nearest.id()];
        while let Some((parent, _)) = chain.last().and_then(|id| self.parents.get(id)) {
            chain.push(*parent);
        }
        for pair in chain.windows(2).rev() {
            let index = self.parents.get(&pair[0]).map_or(0, |(_, index)| *index);
            walk.step(doc.node(pair[1]).kind(), index, doc.node(pair[0]).key());
        }
        for name in missing {
            walk.step(Kind::Object, 0, name);
        }
        walk
    }
}

fn type_of(doc: &Doc) -> Option<&'static Type> {
    let root = doc.root();
    let api_version = root.text(&["apiVersion"]);
    let (group, version) = split_group_version(api_version);
    let known = schema::kind(group, version, root.text(&["kind"]));
    // Custom kinds have the metadata of all others.
    known.or_else(|| schema::kind("meta.k8s.io", "v1", "PartialObjectMetadata"))
}

/// The way down from the root, along the type.
struct Walk<'t> {
    path: String,
    /// The struct that the last step led into.
    structure: Option<&'t Type>,
    /// Else the list, map or scalar.
    shape: Option<&'t Shape>,
    presence: Option<Presence>,
}

impl<'t> Walk<'t> {
    fn step(&mut self, parent: Kind, index: usize, key: &str) {
        let (structure, shape) = (self.structure.take(), self.shape.take());
        self.presence = None;
        if parent == Kind::List {
            self.path.push_str(&format!("[{index}]"));
            if let Some(Shape::List(list)) = shape {
                self.enter(&list.item);
            }
            return;
        }
        if let Some(Shape::Map(map)) = shape {
            self.path.push_str(&format!("[{key}]"));
            self.enter(&map.item);
            return;
        }
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(key);
        if let Some(field) = structure.and_then(|schema| schema.field(key)) {
            self.field(field);
        }
    }

    fn field(&mut self, field: &'t Field) {
        self.presence = Some(field.presence);
        self.enter(&field.shape);
    }

    fn enter(&mut self, shape: &'t Shape) {
        match shape {
            Shape::Struct(schema) => self.structure = Some(schema),
            // Steps into a list there, which is forbidden, are lost in the path.
            Shape::SchemaOr(_, schema) => self.structure = Some(schema),
            shape => self.shape = Some(shape),
        }
    }

    fn shown(&self, node: Option<Node<'_>>) -> String {
        match (node, self.structure, self.shape) {
            (None, ..) if self.presence.is_some_and(internal::is_pointer) => "null".to_string(),
            (_, Some(of), _) => internal::structure(of, node),
            (None, None, shape) => internal::zero(shape.unwrap_or(&Shape::String)),
            (Some(node), None, Some(shape)) if node.kind() != Kind::String => {
                internal::value(shape, node)
            }
            (Some(node), None, _) => shown(node),
        }
    }
}
