//! Writes a Table row by row, for built-in and custom kinds alike.

use api::doc::{Doc, Node};
use api::minor::Minor;
use api::values::time::Moment;

use super::view::{self, View};
use super::{Columns, Include, Kind, ListMeta, Table, completed, storage};
use super::{write_head, write_included, write_row};

/// Where the columns come from.
pub enum Layout {
    /// A built-in kind, whose objects are given in their storage version.
    BuiltIn(Table),
    /// A version of a custom kind, whose objects are given in that version.
    Custom(Columns),
}

/// Prints the objects of one response.
pub struct RowWriter {
    layout: Layout,
    /// The version of `meta.k8s.io` that was requested.
    meta_version: &'static str,
    now: Moment,
    /// Of several default StorageClasses, only the one that takes effect is marked.
    default_class: Option<String>,
}

impl RowWriter {
    /// A writer that gives ages as of `now`.
    pub fn new(layout: Layout, meta_version: &'static str, now: Moment) -> Self {
        Self {
            layout,
            meta_version,
            now,
            default_class: None,
        }
    }

    /// Prepares for a list of a kind whose rows depend on each other. Other kinds are not read.
    pub fn arrange<T>(&mut self, objects: &mut [T], read: impl Fn(&T) -> Doc) {
        let Layout::BuiltIn(table) = self.layout else {
            return;
        };
        if table.kind == Kind::FlowSchemas {
            objects.sort_by_cached_key(|object| {
                let doc = read(object);
                let precedence = view::int(doc.root(), "spec.matchingPrecedence");
                let name = view::text(doc.root(), "metadata.name");
                (precedence, name.to_string())
            });
        }
        if table.name == "StorageClass" && table.minor >= Minor::V1_37 {
            let classes = Vec::from_iter(objects.iter().map(read));
            let views = classes.iter().map(|class| View {
                object: class.root(),
                now: self.now,
            });
            self.default_class = storage::effective_default(views).map(String::from);
        }
    }

    /// The JSON before and after the rows, which commas separate. Only the first event of a watch has the columns.
    pub fn frame(
        &self,
        meta: &ListMeta<'_>,
        with_columns: bool,
        has_rows: bool,
    ) -> (Vec<u8>, &'static [u8]) {
        let headings = with_columns.then(|| match &self.layout {
            Layout::BuiltIn(table) => table.headings(),
            Layout::Custom(columns) => columns.headings(),
        });
        let mut before = Vec::new();
        write_head(meta, self.meta_version, headings, &mut before);
        // Upstream appends these rows to a nil slice.
        if !has_rows && matches!(self.layout, Layout::BuiltIn(table) if table.kind == Kind::Plain) {
            return (before, b"null}");
        }
        before.push(b'[');
        (before, b"]}")
    }

    /// Appends an object's row.
    pub fn write_row(&self, object: Node<'_>, include: Include<'_>, out: &mut Vec<u8>) {
        let mut cells = match &self.layout {
            Layout::BuiltIn(table) => table.cells(object, self.now),
            Layout::Custom(columns) => columns.cells(object, self.now),
        };
        if let Some(default) = &self.default_class
            && let name = view::text(object, "metadata.name")
            && name != default
        {
            cells[0] = name.into();
        }
        let phase = match self.layout {
            Layout::BuiltIn(table) if table.kind == Kind::Pods => object.text(&["status", "phase"]),
            _ => "",
        };
        write_row(&cells, completed(phase), out, |out| {
            write_included(object, include, self.meta_version, out);
        });
    }

    /// The Table of a single object.
    pub fn one(
        &self,
        meta: &ListMeta<'_>,
        with_columns: bool,
        object: Node<'_>,
        include: Include<'_>,
    ) -> Vec<u8> {
        let (mut out, after) = self.frame(meta, with_columns, true);
        self.write_row(object, include, &mut out);
        out.extend_from_slice(after);
        out
    }
}
