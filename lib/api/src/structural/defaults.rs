//! Defaulting of a custom resource.

use super::{Schema, Source};
use crate::doc::{Doc, Id, Kind, Node};

/// Defaults add at most about this many bytes to one object. Defaults within the items of a
/// default multiply, so a small schema could fill the memory. An object that reaches the limit is
/// too large to be stored.
const MAX_ADDED_BYTES: usize = 8 << 20;

impl Schema {
    /// Sets the defaults in a normalised resource, which stays normalised.
    pub fn apply_defaults(&self, doc: &mut Doc) {
        let top = doc.top();
        let mut pass = Pass { doc, added: 0 };
        pass.value(top, self);
        if pass.added > 0 {
            // Only a root that is no object fails, and nothing is added to one.
            let _ = self.normalize(doc, Source::Store);
        }
    }
}

struct Pass<'d> {
    doc: &'d mut Doc,
    added: usize,
}

impl Pass<'_> {
    fn value(&mut self, id: Id, schema: &Schema) {
        if schema.default_bytes == 0 || self.added > MAX_ADDED_BYTES {
            return;
        }
        if let Some(default) = &schema.default
            && self.doc.cell(id).kind == Kind::Null
            && !schema.nullable
        {
            let copy = self.copy(default);
            let (copy, cell) = (*self.doc.cell(copy), &mut self.doc.cells[id.index()]);
            (cell.kind, cell.keys, cell.a, cell.b) = (copy.kind, copy.keys, copy.a, copy.b);
        }
        let kind = self.doc.cell(id).kind;
        if kind == Kind::Object && !schema.defaulted.is_empty() {
            self.add_missing(id, schema);
        }
        let mut next = self.doc.cell(id).first();
        while let Some(child) = next.some() {
            let below = match kind {
                Kind::List => schema.items.as_ref(),
                _ => schema.field(self.doc.node(child).key()),
            };
            if let Some(below) = below {
                self.value(child, below);
            }
            next = self.doc.cell(child).next;
        }
    }

    fn add_missing(&mut self, object: Id, schema: &Schema) {
        let mut present: Vec<&str> = self.doc.node(object).children().map(Node::key).collect();
        present.sort_unstable();
        let defaulted = schema.defaulted.iter().map(|at| &schema.properties[*at]);
        let missing: Vec<_> = defaulted
            .filter(|(name, _)| present.binary_search(&&**name).is_err())
            .filter_map(|(name, property)| Some((name, property.default.as_ref()?)))
            .collect();
        for (name, default) in missing {
            let copy = self.copy(default);
            self.added += name.len();
            self.doc.cells[copy.index()].key = self.doc.add_text(name);
            self.doc.link_last(object, copy);
        }
    }

    fn copy(&mut self, default: &Doc) -> Id {
        self.added += default.size_hint();
        self.doc.graft(default.root())
    }
}
