//! Answers as Tables: what `kubectl get` prints.

use api::doc::Doc;
use api::minor::Minor;
use api::values::time::Moment;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_protocol::table::{self, ListMeta, Table};
use apiserver_storage::Object;

use super::list::Page;
use super::shape::{self, Include, Shape, TableOptions};
use crate::registry::{Call, Row};

/// One object as a Table.
pub fn one(call: &Call<'_>, object: &Object, options: TableOptions, form: Form) -> Reply {
    let page = Page {
        objects: vec![std::sync::Arc::new(Object::new(
            object.revision,
            object.json(),
        ))],
        revision: object.revision,
        token: String::new(),
        remaining: None,
    };
    many(call, &page, options, form)
}

/// An object that is made for the answer as a Table; `of` is its group, version and kind.
pub fn made(
    doc: &Doc,
    (group, version, kind): (&str, &str, &str),
    options: TableOptions,
    form: Form,
    now: Moment,
) -> Reply {
    let meta = ListMeta {
        resource_version: doc.root().text(&["metadata", "resourceVersion"]),
        ..ListMeta::default()
    };
    let whole = doc.to_string();
    let row = (doc.root(), included(options.include, whole.as_bytes()));
    let table = Table::of(group, version, kind);
    let mut out = table.write(
        &meta,
        options.version.name(),
        true,
        std::iter::once(row),
        now,
    );
    respond::finish_json(&mut out, form.is_pretty);
    respond::bytes(200, out, form)
}

fn included(include: Include, whole: &[u8]) -> table::Include<'_> {
    match include {
        Include::Nothing => table::Include::None,
        Include::Metadata => table::Include::Metadata,
        Include::Object => table::Include::Object(whole),
    }
}

/// A page of a list as a Table.
pub fn many(call: &Call<'_>, page: &Page, options: TableOptions, form: Form) -> Reply {
    let revision = match page.revision {
        0 => String::new(),
        revision => revision.to_string(),
    };
    let meta = ListMeta {
        resource_version: &revision,
        continue_token: &page.token,
        remaining: page.remaining,
    };
    let mut out = write(
        call.row,
        call.minor,
        &meta,
        &page.objects,
        options,
        true,
        call.moment,
    );
    respond::finish_json(&mut out, form.is_pretty);
    respond::bytes(200, out, form)
}

/// Objects as a Table, without a line's end.
pub fn write(
    row: &Row,
    minor: Minor,
    meta: &ListMeta<'_>,
    objects: &[std::sync::Arc<Object>],
    options: TableOptions,
    with_columns: bool,
    now: Moment,
) -> Vec<u8> {
    let whole = |object: &Object| match options.include {
        Include::Object => {
            let encoding = api::codec::Encoding::Json;
            shape::one(row, object, Shape::Whole, encoding)
        }
        _ => bytes::Bytes::new(),
    };
    let docs: Vec<(Doc, bytes::Bytes)> = objects
        .iter()
        .map(|object| (object.doc(), whole(object)))
        .collect();
    let rows = docs
        .iter()
        .map(|(doc, whole)| (doc.root(), included(options.include, whole)));
    if let Some(custom) = row.custom() {
        return custom
            .columns()
            .write(meta, options.version.name(), with_columns, rows, now);
    }
    let resource = row.resource();
    let table = Table::of(resource.group, resource.version, resource.kind).at(minor);
    table.write(meta, options.version.name(), with_columns, rows, now)
}
