//! A page of objects, or of their metadata, as the list of its kind.

use std::pin::pin;
use std::sync::Arc;

use api::codec::Encoding;
use api::codec::protobuf::{self, Envelope};
use api::doc::Doc;
use api::schema::{self, Link, Type};
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::list::{self, Frame, PIECE};
use apiserver_protocol::respond::{Form, Reply};
use apiserver_storage::{Object, failure};
use tokio::time::Instant;

use super::Page;
use crate::endpoints::shape::{self, Shape};
use crate::registry::{Call, Row};

pub(super) async fn reply(call: &Call<'_>, page: Page, shape: Shape, form: Form) -> Outcome<Reply> {
    let row = call.row.clone();
    let (api_version, schema) = match shape {
        Shape::Metadata(version) => {
            let schema = schema::kind("meta.k8s.io", version.name(), "PartialObjectMetadataList");
            (version.api_version(), schema.map(Link::Static))
        }
        _ => (&*row.api_version, row.list.clone()),
    };
    let schema: Link<Type> = schema.ok_or_else(|| Status::internal("the list has no schema"))?;
    // Upstream's unstructured lists always have `continue`, and their items keep their type.
    let is_unstructured = shape == Shape::Whole && row.custom().is_some();
    let mut head = Doc::of_kind(api_version, &schema.name);
    set_metadata(&mut head, &page);
    if is_unstructured {
        head.set_path(&["metadata", "continue"], &page.token);
    }

    if form.encoding == Encoding::Protobuf {
        let lengths = message_lengths(call, &page.objects, shape).await?;
        let frame = Frame::protobuf(&head, &schema, &lengths);
        let write = move |object: Arc<Object>, out: &mut Vec<u8>| {
            let enveloped = shape::one(&row, &object, shape, Encoding::Protobuf);
            protobuf::list_item(&schema, message(&enveloped)?, out);
            Ok(())
        };
        return list::reply(frame, page.objects.into_iter(), write, form);
    }
    head.list(head.top(), "items");
    let frame = Frame::text(&head, "items", form.encoding)?;
    let write = move |object: Arc<Object>, out: &mut Vec<u8>| {
        let json = shape::one(&row, &object, shape, Encoding::Json);
        if shape == Shape::Whole && !is_unstructured {
            out.push(b'{');
            out.extend_from_slice(apiserver_storage::object::without_type(&json));
        } else {
            out.extend_from_slice(&json);
        }
        Ok(())
    };
    list::reply(frame, page.objects.into_iter(), write, form)
}

fn set_metadata(head: &mut Doc, page: &Page) {
    let metadata = head.object(head.top(), "metadata");
    if page.revision > 0 {
        head.set(metadata, "resourceVersion", &page.revision.to_string());
    }
    if !page.token.is_empty() {
        head.set(metadata, "continue", &page.token);
    }
    if let Some(remaining) = page.remaining {
        head.set(metadata, "remainingItemCount", remaining);
    }
}

/// A protobuf list starts with its length, so its items are measured in a pass of their own.
async fn message_lengths(
    call: &Call<'_>,
    objects: &[Arc<Object>],
    shape: Shape,
) -> Outcome<Vec<usize>> {
    let measure = pin!(async {
        let mut lengths = Vec::with_capacity(objects.len());
        for object in objects {
            if Instant::now() >= call.deadline {
                return Err(failure::of_deadline());
            }
            lengths.push(message_length(call.row, object, shape)?);
        }
        Ok(lengths)
    });
    let bytes: usize = objects.iter().map(|object| object.json_len()).sum();
    call.context.tasks.computing(bytes > PIECE, measure).await
}

fn message_length(row: &Row, object: &Object, shape: Shape) -> Outcome<usize> {
    if shape == Shape::Whole && row.is_stored_version() {
        return Ok(object.message_len(&row.schema));
    }
    Ok(message(&shape::one(row, object, shape, Encoding::Protobuf))?.len())
}

fn message(enveloped: &[u8]) -> Outcome<&[u8]> {
    Ok(Envelope::open(enveloped).map_err(Status::internal)?.raw)
}
