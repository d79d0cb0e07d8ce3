//! Normalisation of a custom resource: canonical order and numbers, pruning of unknown fields and
//! of nulls, and `metadata` as ObjectMeta, also in embedded resources.

use std::collections::HashSet;
use std::fmt;

use super::{Additional, FieldPath, Schema, is_resource_field, shown};
use crate::bounded::Bounded;
use crate::conform::{MOST, Strict, Unknown, conform_part, set_float};
use crate::doc::{Doc, Id, Kind, New, Node};
use crate::field::{FieldError, FieldErrorKind};
use crate::schema::object_meta;

/// The origin of a document, which decides what normalisation removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A client: unknown fields are pruned and reported, malformed metadata is an error.
    Client,
    /// A mutating webhook or policy: as a client, but nothing is reported.
    Admission,
    /// The store: unknown fields and malformed metadata are dropped.
    Store,
    /// The store, for a reader: also a null that admission left in a required field is dropped.
    Read,
    /// The server's own edit: nothing is pruned.
    Edit,
}

impl Source {
    fn is_stored(self) -> bool {
        matches!(self, Self::Store | Self::Read)
    }
}

/// The findings of strict decoding.
#[derive(Debug, Default)]
pub struct Findings {
    duplicates: Bounded<String>,
    metadata: Vec<Strict>,
    pruned: Bounded<String>,
    embedded: Bounded<String>,
}

impl Findings {
    /// Whether a field outside metadata was unknown.
    pub fn has_pruned(&self) -> bool {
        !self.pruned.is_empty()
    }

    /// All of them in upstream's order.
    pub fn into_strict(mut self) -> Vec<Strict> {
        self.pruned.sort();
        self.embedded.sort();
        let duplicates = self.duplicates.into_vec().into_iter();
        let unknown = [self.pruned, self.embedded].into_iter();
        let unknown = unknown.flat_map(Bounded::into_vec);
        let is_duplicate = |one: &Strict| matches!(one, Strict::DuplicateField(_));
        let (first, metadata): (Vec<_>, Vec<_>) = self.metadata.into_iter().partition(is_duplicate);
        first
            .into_iter()
            .chain(duplicates.map(Strict::DuplicateField))
            .chain(metadata)
            .chain(unknown.map(Strict::UnknownField))
            .collect()
    }
}

/// The reason why a document cannot be normalised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MalformedMetadata {
    /// The resource itself cannot be decoded.
    Root(String),
    /// `kind`, `apiVersion` or `metadata` of an embedded resource is malformed.
    Embedded(FieldError),
}

impl std::error::Error for MalformedMetadata {}

impl fmt::Display for MalformedMetadata {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root(text) => out.write_str(text),
            Self::Embedded(error) => error.fmt(out),
        }
    }
}

impl Schema {
    /// Normalises a resource. Its keys become `kind`, `apiVersion`, `metadata`, then the others
    /// sorted.
    ///
    /// # Errors
    ///
    /// If it is no object, or has malformed metadata or a number out of range.
    pub fn normalize(&self, doc: &mut Doc, source: Source) -> Result<Findings, MalformedMetadata> {
        let top = doc.top();
        let mut pass = Pass::new(doc, source, "");
        pass.root(top).map_err(MalformedMetadata::Root)?;
        let pruned = pass.object(top, Some(self), self.preserve_unknown, true);
        pruned.map_err(MalformedMetadata::Embedded)?;
        Ok(pass.found)
    }

    /// Normalises a client's value for this schema, which is a part of a resource at `path`.
    ///
    /// # Errors
    ///
    /// If an embedded resource has malformed metadata.
    pub fn normalize_part(&self, doc: &mut Doc, path: &str) -> Result<Findings, FieldError> {
        canonicalize(doc);
        let top = doc.top();
        let mut pass = Pass::new(doc, Source::Client, path);
        pass.prune(top, Some(self), false)?;
        Ok(pass.found)
    }
}

/// Sorts all keys and writes all numbers as Go does.
pub(super) fn canonicalize(doc: &mut Doc) {
    let top = doc.top();
    Pass::new(doc, Source::Store, "").canonicalize(top);
}

struct Pass<'d> {
    doc: &'d mut Doc,
    source: Source,
    start: &'d str,
    /// The values from the root to the current one, with their index in lists.
    trail: Vec<(Id, Option<usize>)>,
    found: Findings,
    /// A number that no float can hold.
    overflow: Option<Id>,
}

impl<'d> Pass<'d> {
    fn new(doc: &'d mut Doc, source: Source, start: &'d str) -> Self {
        Self {
            doc,
            source,
            start,
            trail: Vec::new(),
            found: Findings::default(),
            overflow: None,
        }
    }

    fn root(&mut self, top: Id) -> Result<(), String> {
        let kind = self.doc.cell(top).kind;
        if kind != Kind::Object {
            return Err(format!(
                "json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
                kind.go_name()
            ));
        }
        self.report_duplicates(top);
        let metadata = self.doc.find(top, "metadata");
        let metadata = metadata.unwrap_or_else(|| self.doc.set(top, "metadata", New::Object));
        self.order_root(top);
        let mut next = self.doc.cell(top).first();
        while let Some(child) = next.some() {
            next = self.doc.cell(child).next;
            if child != metadata {
                self.trail.push((child, None));
                self.canonicalize(child);
                self.trail.pop();
            }
        }
        if let Some(number) = self.overflow.filter(|_| !self.source.is_stored()) {
            let number = self.doc.node(number);
            return Err(format!(
                "json: cannot unmarshal number {number} into Go value of type float64"
            ));
        }
        // A newer release may have stored fields that this one does not know.
        let unknown = match self.source {
            Source::Client | Source::Admission => Unknown::Drop,
            Source::Store | Source::Read | Source::Edit => Unknown::Keep,
        };
        let found = self.metadata(metadata, unknown)?;
        let prefixed = found.into_iter().map(|one| match one {
            Strict::UnknownField(path) => Strict::UnknownField(format!("metadata.{path}")),
            Strict::DuplicateField(path) => Strict::DuplicateField(format!("metadata.{path}")),
            other @ Strict::Other(_) => other,
        });
        self.found.metadata = prefixed.collect();
        Ok(())
    }

    fn order_root(&mut self, top: Id) {
        let rank = |node: Node<'_>| match node.key() {
            "kind" => 0,
            "apiVersion" => 1,
            "metadata" => 2,
            _ => 3,
        };
        let children = self.doc.node(top).children();
        let places = children.map(|child| (rank(child), child.key()));
        if places.is_sorted_by(|a, b| a < b) {
            return;
        }
        self.doc.sort_keys(top);
        let mut children: Vec<Id> = self.doc.node(top).children().map(Node::id).collect();
        children.sort_by_key(|child| rank(self.doc.node(*child)));
        self.doc.relink(top, &children);
    }

    fn canonicalize(&mut self, id: Id) {
        let kind = self.doc.cell(id).kind;
        match kind {
            Kind::Number => self.canonicalize_number(id),
            Kind::Object => self.sort(id),
            _ => {}
        }
        let (mut next, mut index) = (self.doc.cell(id).first(), 0);
        while let Some(child) = next.some() {
            self.trail
                .push((child, (kind == Kind::List).then_some(index)));
            self.canonicalize(child);
            self.trail.pop();
            (next, index) = (self.doc.cell(child).next, index + 1);
        }
    }

    fn canonicalize_number(&mut self, id: Id) {
        match self.doc.node(id).as_f64().filter(|value| value.is_finite()) {
            // Adding zero turns -0, which would be read back as 0, into 0.
            Some(value) => set_float(self.doc, id, value + 0.0),
            None => self.overflow = Some(id),
        }
    }

    fn sort(&mut self, object: Id) {
        let keys = self.doc.node(object).children().map(Node::key);
        if !keys.is_sorted_by(|a, b| a < b) {
            self.report_duplicates(object);
            self.doc.sort_keys(object);
        }
        self.doc.cells[object.index()].keys.mark_distinct();
    }

    fn report_duplicates(&mut self, object: Id) {
        if self.source != Source::Client {
            return;
        }
        let (mut seen, mut reported) = (HashSet::new(), HashSet::new());
        for key in self.doc.node(object).children().map(Node::key) {
            if !seen.insert(key) && reported.insert(key) && has_room(&self.found.duplicates) {
                let path = self.path().field(key);
                self.found.duplicates.add(|| path);
            }
        }
    }

    /// `keeps`: the value is an item of a list that preserves unknown fields.
    fn prune(&mut self, id: Id, schema: Option<&Schema>, keeps: bool) -> Result<(), FieldError> {
        let keeps = keeps || schema.is_some_and(|schema| schema.preserve_unknown);
        match self.doc.cell(id).kind {
            _ if keeps && schema.is_none() => Ok(()),
            Kind::Object => self.object(id, schema, keeps, false),
            Kind::List => {
                let items = schema.and_then(|schema| schema.items.as_deref());
                let (mut next, mut index) = (self.doc.cell(id).first(), 0);
                while let Some(child) = next.some() {
                    self.trail.push((child, Some(index)));
                    self.prune(child, items, keeps)?;
                    self.trail.pop();
                    (next, index) = (self.doc.cell(child).next, index + 1);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn object(
        &mut self,
        id: Id,
        schema: Option<&Schema>,
        keeps: bool,
        is_root: bool,
    ) -> Result<(), FieldError> {
        let mut dropped = Vec::new();
        let mut next = self.doc.cell(id).first();
        while let Some(child) = next.some() {
            next = self.doc.cell(child).next;
            self.trail.push((child, None));
            let is_kept = match is_root && is_resource_field(self.doc.node(child).key()) {
                true => self.doc.cell(child).kind != Kind::Null,
                false => self.field(child, schema, keeps)?,
            };
            self.trail.pop();
            if !is_kept {
                dropped.push(child);
            }
        }
        self.drop_children(id, &dropped);
        Ok(())
    }

    /// Prunes within a field of an object, and returns whether the field is kept.
    fn field(&mut self, id: Id, owner: Option<&Schema>, keeps: bool) -> Result<bool, FieldError> {
        let node = self.doc.node(id);
        let schema = owner.and_then(|owner| owner.field(node.key()));
        let prunes = self.source != Source::Edit;
        let drops_null = |schema: &Schema| !schema.nullable && schema.default.is_none();
        if prunes && node.is_null() && schema.is_some_and(|schema| drops_null(schema)) {
            // Upstream validates the output of admission before it prunes it, so a null from there satisfies `required`.
            let is_needed = owner.is_some_and(|owner| owner.requires_untyped(node.key()));
            return Ok(is_needed && matches!(self.source, Source::Admission | Source::Store));
        }
        if owner.is_some_and(|owner| owner.embedded) && is_resource_field(node.key()) {
            return self.embedded_field(id);
        }
        if owner.is_some_and(|owner| matches!(owner.additional, Additional::Bool(_)))
            || schema.is_some()
        {
            self.prune(id, schema.map(|schema| &**schema), false)?;
            return Ok(true);
        }
        if keeps || !prunes {
            return Ok(true);
        }
        if self.source == Source::Client && has_room(&self.found.pruned) {
            let path = self.path().to_string();
            self.found.pruned.add(|| path);
        }
        Ok(false)
    }

    /// Normalises `kind`, `apiVersion` or `metadata` of an embedded resource, and returns whether it
    /// is kept.
    fn embedded_field(&mut self, id: Id) -> Result<bool, FieldError> {
        let node = self.doc.node(id);
        let outcome = match (node.key(), node.kind()) {
            (_, Kind::Null) if self.source == Source::Edit => return Ok(true),
            ("metadata", _) => self.embedded_metadata(id),
            (_, Kind::String) => Ok(()),
            _ => Err("must be a string".to_string()),
        };
        match outcome {
            Err(detail) if !self.source.is_stored() => Err(FieldError {
                kind: FieldErrorKind::Invalid,
                field: self.path().to_string(),
                value: Some(shown(self.doc.node(id))),
                detail,
            }),
            outcome => Ok(outcome.is_ok()),
        }
    }

    fn embedded_metadata(&mut self, id: Id) -> Result<(), String> {
        for found in self.metadata(id, Unknown::Drop)? {
            if let Strict::UnknownField(field) = found
                && has_room(&self.found.embedded)
            {
                let path = self.path().field(&field);
                self.found.embedded.add(|| path);
            }
        }
        self.canonicalize(id);
        Ok(())
    }

    /// Conforms a value to ObjectMeta. From the store, malformed fields are dropped.
    fn metadata(&mut self, id: Id, unknown: Unknown) -> Result<Vec<Strict>, String> {
        if self.doc.cell(id).kind == Kind::Null {
            self.doc.clear(id, Kind::Object);
        }
        let outcome = conform_part(self.doc, id, object_meta(), unknown);
        if outcome.is_ok() || !self.source.is_stored() {
            return outcome.map_err(|error| error.to_string());
        }
        let is_malformed = |field: &Node<'_>| {
            let mut alone = Doc::new();
            let (top, copy) = (alone.top(), alone.graft(*field));
            alone.put(top, field.key(), copy);
            conform_part(&mut alone, top, object_meta(), unknown).is_err()
        };
        let malformed = self.doc.node(id).children().filter(is_malformed);
        let malformed: Vec<Id> = malformed.map(Node::id).collect();
        self.drop_children(id, &malformed);
        conform_part(self.doc, id, object_meta(), unknown).map_err(|error| error.to_string())
    }

    /// `dropped` is in the order of the children.
    fn drop_children(&mut self, parent: Id, dropped: &[Id]) {
        if dropped.is_empty() {
            return;
        }
        let mut dropped = dropped.iter().peekable();
        let children = self.doc.node(parent).children().map(Node::id);
        let kept = children.filter(|child| dropped.next_if_eq(&child).is_none());
        let kept: Vec<Id> = kept.collect();
        self.doc.relink(parent, &kept);
    }

    fn path(&self) -> FieldPath {
        let mut path = FieldPath::new(self.start);
        for (id, index) in &self.trail {
            match index {
                Some(index) => path.push_index(*index),
                None => path.push_field(self.doc.node(*id).key()),
            }
        }
        path
    }
}

fn has_room(found: &Bounded<String>) -> bool {
    found.len() < MOST && !found.is_full()
}
