//! A request to a resource: finds the row, settles the encoding, and hands on to the verb.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::codec::Encoding;
use api::minor::Minor;
use api::status::Status;
use api::values::time::Moment;
use apiserver_access::admission::Memo;
use apiserver_access::audit::event::Annotations;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::negotiate::{self, MEDIA_TYPE_NAMES, TEXT_TYPE_NAMES, Target};
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::respond::{self, Form, Reply, takes_gzip};
use apiserver_protocol::user::User;
use apiserver_storage::failure;
use http::HeaderMap;
use http::header::ACCEPT;
use seams::lock;
use tokio::time::Instant;

use super::shape::{Include, MetaVersion, Shape, TableOptions};
use super::{deprecated, get, list, options, paths, resource_metrics, subresource, watch, write};
use crate::instance::Api;
use crate::registry::long::{is_long_read, is_long_with_defaults};
use crate::registry::{Call, Row, is_restart};

/// How long a rejection waits to learn whether the cluster has switched to a newer minor.
const MINOR_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// A request, taken apart.
pub struct Incoming<'a> {
    /// What it asks for.
    pub info: &'a RequestInfo,
    /// With which parameters.
    pub query: &'a Query,
    /// Its headers.
    pub headers: &'a HeaderMap,
    /// Who asks.
    pub user: &'a User,
    /// Its body.
    pub body: Vec<u8>,
    /// When it must be over.
    pub deadline: Instant,
}

/// Answers a request to a resource; errors are answers too.
pub async fn answer(api: &Arc<Api>, incoming: Incoming<'_>) -> Reply {
    let (headers, query) = (incoming.headers, incoming.query);
    let answered = match resource_metrics::serves(api, incoming.info) {
        true => Box::pin(resource_metrics::answer(api, &incoming)).await,
        false => try_answer(api, incoming).await,
    };
    answered.unwrap_or_else(|status| refusal(&status, headers, query))
}

/// An error as a response, which goes out whatever the client accepts.
pub fn refusal(status: &Status, headers: &HeaderMap, query: &Query) -> Reply {
    let accepted = negotiate::negotiate(accept_of(headers), |target| target.is_none());
    let form = Form {
        encoding: accepted.map_or(Encoding::Json, |accepted| accepted.encoding),
        is_pretty: is_pretty(headers, query),
        is_gzip: false,
    };
    respond::status(status, form)
}

/// The Accept header.
pub fn accept_of(headers: &HeaderMap) -> &str {
    let value = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

/// Whether JSON is indented: for people, who use curl, wget or a browser.
pub fn is_pretty(headers: &HeaderMap, query: &Query) -> bool {
    if let Some(pretty) = query.maybe_flag("pretty") {
        return pretty;
    }
    let agent = headers.get(http::header::USER_AGENT);
    let agent = agent
        .and_then(|agent| agent.to_str().ok())
        .unwrap_or_default();
    ["curl", "Wget", "Mozilla/5.0"]
        .iter()
        .any(|person| agent.starts_with(person))
}

async fn try_answer(api: &Arc<Api>, mut incoming: Incoming<'_>) -> Outcome<Reply> {
    let Incoming {
        info,
        query,
        headers,
        user,
        deadline,
        ..
    } = incoming;
    let mut earlier: Option<(Arc<Memo>, Moment, String)> = None;
    loop {
        let row = match api.route(info, deadline).await {
            Ok(row) => row,
            // Clients make their own error out of the answer to a group that nobody has heard of.
            Err(status)
                if status.code == 404 && api.registry.catalog().group(&info.group).is_none() =>
            {
                return Ok(paths::not_found());
            }
            Err(status) => return Err(status),
        };
        let row = match &*info.verb {
            "create" | "update" | "patch" if row.custom().is_some() => {
                Box::pin(api.compiled(row)).await?
            }
            _ => row,
        };
        let mut call = Call::new(api, &row, info, query, headers, user, deadline)?;
        if let Some(earlier) = earlier.take() {
            (call.memo, call.moment, call.now) = earlier;
        }
        options::check(&call)?;
        if let Some(warning) = deprecated::warning(&row) {
            call.warn(warning);
        }
        let body = match may_restart(&call) {
            true => incoming.body.clone(),
            false => std::mem::take(&mut incoming.body),
        };
        let is_long = is_long_with_defaults(body.len(), &row.schema) || is_long_read(&call);
        let done = {
            let done = pin!(dispatch(api, &row, &call, body));
            api.tasks.computing(is_long, done).await
        };
        if !must_restart(&call, done.as_ref().err().map(Box::as_ref)).await? {
            return Ok(reply(&call, done));
        }
        if Instant::now() >= deadline {
            return Err(failure::of_deadline());
        }
        earlier = Some((call.memo, call.moment, call.now));
    }
}

fn may_restart(call: &Call<'_>) -> bool {
    call.row.custom().is_some() || call.minor < Minor::NEWEST
}

/// Whether a request was handled under a CRD or a minor that has changed. It has then written nothing, or only what may
/// be repeated.
async fn must_restart(call: &Call<'_>, error: Option<&Status>) -> Outcome<bool> {
    if !may_restart(call) {
        return Ok(false);
    }
    match error {
        Some(status) if is_restart(status) => return Ok(true),
        // Such rejections may come before the request has compared or waited for anything.
        Some(status) if matches!(status.code, 400 | 422) => {
            let catch_up = |deadline| Box::pin(call.context.storage.cache.catch_up(deadline));
            if call.row.custom().is_some() {
                let caught_up = catch_up(call.deadline).await;
                caught_up.map_err(|error| failure::of_read(&error))?;
            } else {
                // Without a quorum, the rejection stands.
                let _ = catch_up(call.deadline.min(Instant::now() + MINOR_CHECK_TIMEOUT)).await;
            }
        }
        _ if matches!(&*call.info.verb, "get" | "list" | "watch") => {}
        _ => return Ok(false),
    }
    let definitions = call.context.registry.definitions();
    let custom = call.row.custom();
    Ok(call.minor != call.context.minor()
        || custom.is_some_and(|custom| definitions.is_outdated(&custom.definition)))
}

/// The response, with the call's warnings and audit annotations.
fn reply(call: &Call<'_>, done: Outcome<Reply>) -> Reply {
    let warnings = std::mem::take(&mut *lock(&call.warnings));
    let mut reply = done.unwrap_or_else(|status| refusal(&status, call.headers, call.query));
    respond::warn(&mut reply, &warnings);
    let annotations = std::mem::take(&mut *lock(&call.annotations));
    if !annotations.is_empty() {
        reply.extensions_mut().insert(Annotations(annotations));
    }
    reply
}

/// All but a get goes on in a box: each request would else carry, and copy, the room that the largest needs.
async fn dispatch(
    api: &Arc<Api>,
    row: &Arc<Row>,
    call: &Call<'_>,
    body: Vec<u8>,
) -> Outcome<Reply> {
    let info = call.info;
    if !info.subresource.is_empty() {
        return Box::pin(subresource::answer(api, call, body)).await;
    }
    let verb = &*info.verb;
    if !row.resource().verbs.contains(&verb) {
        return Err(Status::method_not_supported(call.of(), verb).into());
    }
    // Reviews have one form.
    let has_shapes = row.stored.is_some() || verb != "create";
    let (shape, form) = settle(call, has_shapes)?;
    if row.stored.is_none() {
        return Box::pin(super::virtual_kinds::answer(api, call, body, shape, form)).await;
    }
    match verb {
        "get" => get::get(call, shape, form).await,
        "list" => Box::pin(list::list(call, shape, form)).await,
        "watch" => Box::pin(watch::watch(api, row, call, shape, form)).await,
        "create" => Box::pin(write::create(call, body, shape, form)).await,
        "update" => Box::pin(write::update(call, body, shape, form)).await,
        "patch" => Box::pin(write::patch(call, body, shape, form)).await,
        "delete" => Box::pin(write::delete(call, body, shape, form)).await,
        "deletecollection" => Box::pin(write::delete_collection(call, body, shape, form)).await,
        other => Err(Status::method_not_supported(call.of(), other).into()),
    }
}

/// The shape and form of the answer that the client accepts.
///
/// # Errors
///
/// If there is none.
pub fn settle(call: &Call<'_>, has_shapes: bool) -> Outcome<(Shape, Form)> {
    let accept = accept_of(call.headers);
    let is_watch = call.info.verb == "watch";
    let has_protobuf = call.row.schema.has_protobuf() || call.info.subresource == "scale";
    let allows = |target: Option<Target<'_>>, encoding| match target {
        None => has_protobuf || encoding != Encoding::Protobuf,
        Some(target) if target.kind == "Table" && encoding == Encoding::Protobuf => false,
        Some(target) => has_shapes && is_known(target),
    };
    // YAML has no stream.
    let accepted = negotiate::negotiate_encoded(accept, allows)
        .filter(|accepted| !is_watch || accepted.encoding != Encoding::Yaml);
    let accepted = accepted.ok_or_else(|| match has_protobuf {
        _ if is_watch && negotiate::negotiate_encoded(accept, allows).is_some() => {
            Status::not_acceptable(&[
                "application/json;stream=watch",
                "application/vnd.kubernetes.protobuf;stream=watch",
            ])
        }
        true => Status::not_acceptable(&MEDIA_TYPE_NAMES),
        false => Status::not_acceptable(&TEXT_TYPE_NAMES),
    })?;
    check_count(call, accepted.target)?;
    let version = match accepted.target {
        Some(target) if target.version == "v1beta1" => MetaVersion::V1Beta1,
        _ => MetaVersion::V1,
    };
    let shape = match accepted.target {
        None => Shape::Whole,
        Some(target) if target.kind == "Table" => Shape::Table(TableOptions {
            version,
            include: include(call)?,
        }),
        Some(_) => Shape::Metadata(version),
    };
    let form = Form {
        encoding: accepted.encoding,
        is_pretty: !is_watch && (accepted.pretty || is_pretty(call.headers, call.query)),
        is_gzip: !is_watch && takes_gzip(call.headers),
    };
    Ok((shape, form))
}

fn is_known(target: Target<'_>) -> bool {
    let kinds = [
        "Table",
        "PartialObjectMetadata",
        "PartialObjectMetadataList",
    ];
    target.group == "meta.k8s.io"
        && matches!(target.version, "v1" | "v1beta1")
        && kinds.contains(&target.kind)
}

/// Metadata is asked for in one form for an object, in another for a list.
fn check_count(call: &Call<'_>, target: Option<Target<'_>>) -> Outcome<()> {
    let is_list = call.info.verb == "list";
    let kind = call.row.resource().kind;
    let message = match target.map_or("", |target| target.kind) {
        "PartialObjectMetadata" if is_list => format!(
            "you requested PartialObjectMetadata, but the requested object is a list ({kind}List)"
        ),
        "PartialObjectMetadataList" if !is_list && call.info.verb != "watch" => format!(
            "you requested PartialObjectMetadataList, but the requested object is not a list ({kind})"
        ),
        _ => return Ok(()),
    };
    Err(Box::new(Status {
        code: 406,
        reason: "NotAcceptable",
        message,
        ..Status::default()
    }))
}

fn include(call: &Call<'_>) -> Outcome<Include> {
    Ok(match call.query.text("includeObject") {
        "" | "Metadata" => Include::Metadata,
        "None" => Include::Nothing,
        "Object" => Include::Object,
        other => {
            let message = format!(
                "Unable to convert to Table as requested: includeObject: Invalid value: {other:?}: must be \
                 'Metadata', 'Object', 'None', or empty"
            );
            return Err(Status::bad_request(message).into());
        }
    })
}
