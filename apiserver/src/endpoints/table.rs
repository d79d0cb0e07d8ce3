//! Answers as Tables: what `kubectl get` prints.

use std::sync::Arc;

use api::codec::Encoding;
use api::doc::Doc;
use api::minor::Minor;
use api::values::time::Moment;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::list::Frame;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_protocol::table::{self, Layout, ListMeta, RowWriter, Table};
use apiserver_storage::Object;
use bytes::Bytes;

use super::list::Page;
use super::shape::{self, Include, Shape, TableOptions};
use crate::registry::{Call, Row};

/// One object as a Table.
pub fn one(call: &Call<'_>, object: &Object, options: TableOptions, form: Form) -> Reply {
    let mut out = write(call.row, call.minor, object, options, true, call.moment);
    respond::finish_json(&mut out, form.is_pretty);
    respond::bytes(200, out, form)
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
    let include = included(options.include, whole.as_bytes());
    let layout = Layout::BuiltIn(Table::of(group, version, kind));
    let writer = RowWriter::new(layout, options.version.name(), now);
    let mut out = writer.one(&meta, true, doc.root(), include);
    respond::finish_json(&mut out, form.is_pretty);
    respond::bytes(200, out, form)
}

/// A page of a list as a Table.
///
/// # Errors
///
/// As [`respond::list::reply`].
pub fn many(call: &Call<'_>, mut page: Page, options: TableOptions, form: Form) -> Outcome<Reply> {
    let meta = ListMeta {
        resource_version: &resource_version(page.revision),
        continue_token: &page.token,
        remaining: page.remaining,
    };
    let mut writer = writer(call.row, call.minor, options, call.moment);
    writer.arrange(&mut page.objects, |object| object.doc());
    let (before, after) = writer.frame(&meta, true, !page.objects.is_empty());
    let row = call.row.clone();
    let write_row = move |object: Arc<Object>, out: &mut Vec<u8>| {
        let whole = whole(&row, &object, options);
        writer.write_row(object.doc().root(), included(options.include, &whole), out);
        Ok(())
    };
    let frame = Frame::json(before, after);
    respond::list::reply(frame, page.objects.into_iter(), write_row, form)
}

/// One object as a Table, without a line's end.
pub fn write(
    row: &Row,
    minor: Minor,
    object: &Object,
    options: TableOptions,
    with_columns: bool,
    now: Moment,
) -> Vec<u8> {
    let meta = ListMeta {
        resource_version: &resource_version(object.revision),
        ..ListMeta::default()
    };
    let whole = whole(row, object, options);
    let include = included(options.include, &whole);
    writer(row, minor, options, now).one(&meta, with_columns, object.doc().root(), include)
}

fn writer(row: &Row, minor: Minor, options: TableOptions, now: Moment) -> RowWriter {
    let of = row.resource();
    let layout = match row.custom() {
        Some(custom) => Layout::Custom(custom.columns().clone()),
        None => Layout::BuiltIn(Table::of(of.group, of.version, of.kind).at(minor)),
    };
    RowWriter::new(layout, options.version.name(), now)
}

/// Empty for what is not stored.
fn resource_version(revision: u64) -> String {
    match revision {
        0 => String::new(),
        revision => revision.to_string(),
    }
}

/// The object as JSON, if its row includes it.
fn whole(row: &Row, object: &Object, options: TableOptions) -> Bytes {
    match options.include {
        Include::Object => shape::one(row, object, Shape::Whole, Encoding::Json),
        _ => Bytes::new(),
    }
}

fn included(include: Include, whole: &[u8]) -> table::Include<'_> {
    match include {
        Include::Nothing => table::Include::None,
        Include::Metadata => table::Include::Metadata,
        Include::Object => table::Include::Object(whole),
    }
}
