//! GET of one object.

use std::sync::Arc;

use api::codec::Encoding;
use api::page;
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_storage::failure;
use apiserver_storage::{Object, keys};

use super::shape::{self, Shape};
use super::table;
use super::views::Reader;
use crate::registry::Call;

/// Answers with one object.
///
/// # Errors
///
/// If there is none, or it cannot be read as fresh as is asked.
pub async fn get(call: &Call<'_>, shape: Shape, form: Form) -> Outcome<Reply> {
    let object = Reader::of(call, shape).object(find(call).await?).await?;
    Ok(answer(call, &object, shape, form))
}

/// One object as a response.
pub fn answer(call: &Call<'_>, object: &Object, shape: Shape, form: Form) -> Reply {
    if let Shape::Table(options) = shape {
        return table::one(call, object, options, form);
    }
    let bytes = shape::one(call.row, object, shape, form.encoding);
    if form.encoding != Encoding::Json {
        return respond::bytes(200, bytes, form);
    }
    let mut json = Vec::with_capacity(bytes.len() + 1);
    json.extend_from_slice(&bytes);
    respond::finish_json(&mut json, form.is_pretty);
    respond::bytes(200, json, form)
}

/// The object that a request names, as fresh as it asks.
///
/// # Errors
///
/// If there is none, or it cannot be read as fresh as is asked.
pub async fn find(call: &Call<'_>) -> Outcome<Arc<Object>> {
    let collection = &call.stored()?.collection;
    let cache = &call.context.storage.cache;
    let is_bounded = super::staleness::enforce(call).await?;
    match call.query.text("resourceVersion") {
        "" if is_bounded => {}
        "" => {
            let caught_up = cache.catch_up(call.deadline).await;
            caught_up.map_err(|error| failure::of_read(&error))?;
        }
        "0" => super::list::wait_filled(call).await?,
        version => {
            let wanted = page::resource_version(version)
                .map_err(|error| Status::bad_request(error.to_string()))?;
            super::list::wait_for(call, wanted).await?;
        }
    }
    let local = keys::local(call.namespace(), &call.info.name);
    let found = collection.try_get(&local)?;
    found.ok_or_else(|| Status::not_found(call.of(), &call.info.name).into())
}
