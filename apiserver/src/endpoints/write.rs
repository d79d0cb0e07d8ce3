//! The verbs that write, between the request's bytes and the registry.

use api::codec::Encoding;
use api::doc::Doc;
use api::resources::group_version;
use api::schema::{self, Type};
use api::status::Status;
use apiserver_protocol::catalog::returns_deleted;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::negotiate::body_encoding;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_storage::Object;
use apiserver_storage::object;
use futures::FutureExt;
use futures::stream::{self, StreamExt, TryStreamExt};
use http::StatusCode;
use http::header::CONTENT_TYPE;

use super::shape::{self, Shape};
use super::table;
use super::{get, list};
use crate::registry::Call;
use crate::registry::change::{Apply, PATCH_TYPES, Patch, PatchKind, Replace, patch_kind};
use crate::registry::delete::DeleteOptions;
use crate::registry::object::Expected;
use crate::registry::write::{Change, Written};

/// Deletions of a collection that are under way at once.
const DELETIONS: usize = 16;
/// The body of a deletion that says nothing.
const NO_OPTIONS: &[&[u8]] = &[b"", b"null"];

/// A body of a kind that is not the resource's own, such as a Binding, with its type.
///
/// # Errors
///
/// In upstream's words if it is something else.
pub fn read_as(
    call: &Call<'_>,
    body: Vec<u8>,
    (group, version, kind): (&str, &str, &str),
) -> Outcome<(Doc, &'static Type)> {
    let schema = schema::kind(group, version, kind);
    let schema = schema.ok_or_else(|| Status::internal(format!("{kind} has no schema")))?;
    let expected = Expected {
        api_version: &group_version(group, version),
        kind,
        schema,
    };
    let encoding = body_encoding(call.headers)?;
    let mut doc = call.decode(body, encoding, &expected)?;
    call.check_namespace(&mut doc)?;
    Ok((doc, schema))
}

/// POST of an object.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn create(call: &Call<'_>, body: Vec<u8>, shape: Shape, form: Form) -> Outcome<Reply> {
    let encoding = body_encoding(call.headers)?;
    let doc = call.decode(body, encoding, &call.expected())?;
    let object = call.create(doc, false).await?;
    Ok(written(call, 201, &object, shape, form))
}

/// PUT of an object.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn update(call: &Call<'_>, body: Vec<u8>, shape: Shape, form: Form) -> Outcome<Reply> {
    let encoding = body_encoding(call.headers)?;
    let doc = call.decode(body, encoding, &call.expected())?;
    change(call, &Replace(doc), shape, form).await
}

/// PATCH of an object.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn patch(call: &Call<'_>, body: Vec<u8>, shape: Shape, form: Form) -> Outcome<Reply> {
    match read_patch_kind(call)? {
        PatchKind::Apply => change(call, &Apply::read(call, &body)?, shape, form).await,
        kind => change(call, &Patch::read(kind, body)?, shape, form).await,
    }
}

/// The kind of a patch, by its content type.
///
/// # Errors
///
/// If it is none that is understood.
pub fn read_patch_kind(call: &Call<'_>) -> Outcome<PatchKind> {
    let value = call.headers.get(CONTENT_TYPE);
    let text = value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    // Custom resources have no patch strategies.
    let is_served = |kind: &PatchKind| *kind != PatchKind::Strategic || call.row.custom().is_none();
    patch_kind(text).filter(is_served).ok_or_else(|| {
        let served = PATCH_TYPES.iter().filter(|known| is_served(&known.1));
        let known: Vec<&str> = served.map(|known| known.0).collect();
        Status::unsupported_media_type(&known).into()
    })
}

async fn change(call: &Call<'_>, change: &dyn Change, shape: Shape, form: Form) -> Outcome<Reply> {
    let Written { object, is_new } = call.update(change).await?;
    let code = if is_new { 201 } else { 200 };
    Ok(written(call, code, &object, shape, form))
}

fn written(call: &Call<'_>, code: u16, object: &Object, shape: Shape, form: Form) -> Reply {
    let mut reply = get::answer(call, object, shape, form);
    *reply.status_mut() = StatusCode::from_u16(code).unwrap_or_default();
    reply
}

/// Answers with a document of the request's version.
///
/// # Errors
///
/// If it has no stored version, of which Tables are made.
pub fn send(
    call: &Call<'_>,
    code: u16,
    doc: &Doc,
    schema: &Type,
    shape: Shape,
    form: Form,
) -> Outcome<Reply> {
    match shape {
        Shape::Whole => Ok(respond::object(code, doc, schema, form)),
        Shape::Metadata(version) => {
            let schema = shape::metadata_schema().unwrap_or(schema);
            Ok(respond::object(
                code,
                &shape::partial(doc, version),
                schema,
                form,
            ))
        }
        Shape::Table(options) => {
            let stored = call.to_stored(doc.clone())?;
            let object = Object::new(0, object::write(&stored));
            let mut reply = table::one(call, &object, options, form);
            *reply.status_mut() = StatusCode::from_u16(code).unwrap_or_default();
            Ok(reply)
        }
    }
}

/// DELETE of one object.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn delete(call: &Call<'_>, body: Vec<u8>, shape: Shape, form: Form) -> Outcome<Reply> {
    let options = delete_options(call, body)?;
    if options.ignores_read_error {
        Box::pin(call.delete_unreadable(options.dry_run)).await?;
        let mut doc = respond::deleted("", call.row.resource().kind, &call.info.name, "");
        doc.set(doc.top(), "code", 200_i64);
        return Ok(respond::status_doc(200, &doc, form));
    }
    let deleted = call.delete(&options).await?;
    let is_pending = !deleted.is_gone && options.orphan_dependents == Some(false);
    let code = if is_pending { 202 } else { 200 };
    let resource = call.row.resource();
    if !deleted.is_gone || returns_deleted(resource.group, resource.name) {
        return send(call, code, &deleted.doc, &call.row.schema, shape, form);
    }
    let metadata = |key| deleted.doc.root().text(&["metadata", key]);
    let doc = respond::deleted(
        resource.group,
        resource.name,
        metadata("name"),
        metadata("uid"),
    );
    Ok(respond::status_doc(code, &doc, form))
}

fn delete_options(call: &Call<'_>, body: Vec<u8>) -> Outcome<DeleteOptions> {
    let trimmed = body.trim_ascii();
    let body = if NO_OPTIONS.contains(&trimmed) {
        Vec::new()
    } else {
        body
    };
    let encoding = match body.is_empty() {
        true => Encoding::Json,
        false => body_encoding(call.headers)?,
    };
    DeleteOptions::read(call, body, encoding)
}

/// DELETE of all objects that are selected. Those that somebody else deletes meanwhile count as
/// deleted.
///
/// # Errors
///
/// The first that is no [`Status::not_found`].
pub async fn delete_collection(
    call: &Call<'_>,
    body: Vec<u8>,
    shape: Shape,
    form: Form,
) -> Outcome<Reply> {
    let options = &delete_options(call, body)?;
    let page = list::page(call, shape).await?;
    // A deletion's future takes tens of KiB, so each is created only when its turn comes.
    stream::iter(0..page.objects.len())
        .map(Ok)
        .try_for_each_concurrent(DELETIONS, |at| {
            delete_one(call, &page.objects[at], options).boxed()
        })
        .await?;
    list::answer(call, page, shape, form).await
}

async fn delete_one(call: &Call<'_>, object: &Object, options: &DeleteOptions) -> Outcome<()> {
    let doc = object.doc();
    let metadata = |key| doc.root().text(&["metadata", key]);
    let namespace = match call.row.resource().namespaced {
        true => metadata("namespace"),
        false => "",
    };
    let deleted = call.delete_named(namespace, metadata("name"), options);
    match deleted.await {
        Err(status) if status.reason != "NotFound" => Err(status),
        _ => Ok(()),
    }
}
