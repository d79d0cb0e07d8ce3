//! Proxies requests to aggregated API servers, after authorization and before the body is read.

use std::io::ErrorKind;
use std::sync::Arc;

use api::status::Status;
use apiserver_access::outbound::backend::{Exchange, pieces};
use apiserver_protocol::body::{Body, StreamError};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::{RequestInfo, is_long_running};
use apiserver_protocol::respond::{Reply, text_reply};
use apiserver_protocol::user::User;
use apiserver_storage::failure;
use futures::{FutureExt, StreamExt};
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, LOCATION, UPGRADE};
use http::{HeaderValue, Request, Response};
use seams::Permit;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::proxy::remove_hop_by_hop;
use super::{Arrival, Retirements, cutoff, passed_on, upgrade};
use crate::aggregation::{Backend, is_built_in, set_user_headers};
use crate::instance::Api;
use crate::reservations::{Key, Lasting};

/// The group and version of `/apis/GROUP/VERSION/…` or of its OpenAPI document.
fn group_version(path: &str) -> Option<(&str, &str)> {
    let path = path.strip_prefix("/openapi/v3").unwrap_or(path);
    let mut parts = path.strip_prefix("/apis/")?.split('/');
    Some((parts.next()?, parts.next()?))
}

/// The backend that serves a request; none if this server does.
///
/// # Errors
///
/// If that cannot be known. A 404 instead would make the garbage collector delete dependents.
pub(crate) async fn route(
    api: &Api,
    info: &RequestInfo,
    deadline: Instant,
) -> Outcome<Option<Arc<Backend>>> {
    let Some((group, version)) = group_version(&info.path) else {
        return Ok(None);
    };
    if is_built_in(group, version) {
        return Ok(None);
    }
    let backend = api.aggregator.backend(group, version)?;
    if backend.is_some() || api.registry.get(group, version, &info.resource).is_some() {
        return Ok(backend);
    }
    // Another server may have acknowledged the APIService a moment ago.
    let caught_up = Box::pin(api.storage.cache.catch_up(deadline)).await;
    caught_up.map_err(|error| failure::of_read(&error))?;
    api.aggregator.backend(group, version)
}

/// Sends a request to a backend in the name of `user`, and streams the response.
///
/// # Errors
///
/// If the user has too many watches or sessions, or the backend cannot be reached, redirects, or does not respond in time.
pub(crate) async fn answer(
    api: &Arc<Api>,
    backend: &Backend,
    arrival: Arrival<'_>,
    info: &RequestInfo,
    user: &User,
    deadline: Instant,
) -> Outcome<Reply> {
    if !backend.observed().is_available {
        return Ok(text_reply(503, "service unavailable\n"));
    }
    let mut headers = passed_on(api, &arrival.parts.headers)?;
    let is_upgrade = upgrade::is_requested(&headers);
    let lasting = match is_upgrade {
        true => Some(Lasting::Session),
        false => is_long_running(info).then_some(Lasting::Watch),
    };
    let reserve = |kind| {
        api.reservations
            .acquire_aggregated(user, backend.name(), kind)
    };
    let permit = lasting.map(reserve).transpose().map_err(Status::from)?;
    let protocols = Vec::from_iter(headers.get_all(UPGRADE).iter().cloned());
    // Before ours are added: `Connection` may name any header for removal.
    remove_hop_by_hop(&mut headers);
    if is_upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.extend(protocols.into_iter().map(|value| (UPGRADE, value)));
    }
    headers.remove(HOST);
    spans::inject(&mut headers);
    // hyper derives it from the body. Users share connections, so a wrong one would reach into another's request.
    headers.remove(CONTENT_LENGTH);
    upgrade::forwarded_for(&mut headers, arrival.peer);
    set_user_headers(&mut headers, user).map_err(Status::internal)?;
    let mut request = Request::new(go_http::body(arrival.body));
    *request.method_mut() = arrival.parts.method.clone();
    *request.headers_mut() = headers;
    // The path as it was authorized, not as the client escaped it.
    let location = backend.location(&info.path, arrival.parts.uri.query().unwrap_or_default());
    let exchange = async {
        location
            .apply(&mut request)
            .map_err(|error| error.to_string())?;
        let transport = backend.transport(&api.aggregator)?;
        let sent = Box::pin(transport.send(request)).await;
        sent.map_err(|error| error.to_string())
    };
    let exchange = timeout_at(deadline, exchange).await;
    let exchange = exchange.map_err(|_| failure::of_deadline())?;
    let exchange = exchange
        .map_err(|error| Status::unavailable(format!("error trying to reach service: {error}")))?;
    if is_upgrade {
        return upgrade::splice(api, arrival.retirements, arrival.upgrade, exchange, permit);
    }
    let response = &exchange.response;
    if response.status().is_redirection() && response.headers().contains_key(LOCATION) {
        let message = "the backend attempted to redirect this request, which is not permitted";
        return Ok(text_reply(502, message));
    }
    Ok(relay(
        api,
        arrival.retirements,
        exchange,
        info,
        deadline,
        permit,
    ))
}

/// The backend's response. It is aborted at the deadline, or at shutdown if it is long-running.
fn relay(
    api: &Api,
    retirements: &Retirements,
    exchange: Exchange,
    info: &RequestInfo,
    deadline: Instant,
    permit: Option<Permit<Key>>,
) -> Reply {
    let (mut head, body) = exchange.response.into_parts();
    remove_hop_by_hop(&mut head.headers);
    let body = pieces(body, exchange.driver).inspect(move |_| {
        let _held = &permit;
    });
    let body = if info.verb == "watch" {
        // A watch may end at any time, and its client resumes it. After an error it would list again.
        Body::pieces(body.take_until(cutoff(api, retirements)))
    } else if is_long_running(info) {
        Body::abortable(body, cutoff(api, retirements))
    } else {
        let expired = sleep_until(deadline).map(|()| StreamError::from(ErrorKind::TimedOut));
        Body::abortable(body, expired)
    };
    let mut reply = Response::new(body);
    *reply.status_mut() = head.status;
    *reply.headers_mut() = head.headers;
    reply
}
