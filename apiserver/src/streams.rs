//! Requests that are handed on to nodes, pods and services: logs, exec, attach, port-forward, proxies.
//!
//! - [`options`]: what their parameters say; [`node`]: where the kubelet of a node is
//! - [`log`]: output of containers; [`mod@watch`]: watches over a WebSocket, with [`messages`] as logs
//! - [`remote`]: exec, attach and port-forward, passed on or translated
//! - [`proxy`]: the HTTP of nodes, pods and services, with [`target`], which finds them, and [`html`]
//! - `aggregated`: requests to aggregated API servers; `reserved`: connections within a user's share
//! - [`upgrade`]: connections that become something else; [`pipe`]: bytes in both directions
//! - [`websocket`] and [`spdy`]: what connections become, with [`outbox`], where frames wait;
//!   [`translate`] and [`tunnel`]: the one for clients, the other for kubelets
//! - `spdy_exec`: exec and attach for clients with SPDY; `outcome`: the status that ends a command
//!
//! Nothing is read whole: bodies stream, and whoever reads slowly slows the sender down. A stream that is cut never
//! ends as a complete one does.

pub(crate) mod aggregated;
pub mod html;
pub mod log;
pub mod messages;
pub mod node;
pub mod options;
pub mod outbox;
mod outcome;
pub mod pipe;
pub mod proxy;
pub mod remote;
mod reserved;
pub mod spdy;
mod spdy_exec;
pub mod target;
#[cfg(test)]
mod tests;
pub mod translate;
pub mod tunnel;
pub mod upgrade;
pub mod watch;
pub mod websocket;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::doc::Doc;
use api::status::Status;
use apiserver_access::admission::Operation;
use apiserver_access::authentication::impersonation;
use apiserver_protocol::body::{RequestBody, StreamError};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::respond::Reply;
use apiserver_protocol::user::User;
use apiserver_storage::failure;
use http::request::Parts;
use http::{HeaderMap, Method};
use hyper::upgrade::OnUpgrade;
use seams::lock;
use tokio::time::{Instant, sleep};

use crate::instance::Api;
use crate::registry::Call;
pub use reserved::Reserved;

/// How long an upgraded connection may take to report the server's shutdown to its client.
const SHUTDOWN_NOTICE: Duration = Duration::from_millis(500);

/// A request as it came, with what can become of its connection.
pub struct Inbound<'a> {
    /// Method, path and query.
    pub parts: &'a Parts,
    /// Its headers without credentials.
    pub headers: HeaderMap,
    /// Its body, not read yet.
    pub body: RequestBody,
    /// The connection, once it is upgraded.
    pub upgrade: OnUpgrade,
    /// Who sent it.
    pub peer: SocketAddr,
    /// See [`Retirements`].
    pub retirements: &'a Retirements,
}

/// The retirements of keys since before a request was authenticated. A later subscription would miss one that
/// happens while its session is set up.
pub type Retirements = tokio::sync::watch::Receiver<()>;

/// A request on its way in, before anybody looked at it.
pub struct Arrival<'a> {
    /// Its head.
    pub parts: &'a Parts,
    /// Its body, not read yet.
    pub body: RequestBody,
    /// The connection, once it is upgraded.
    pub upgrade: OnUpgrade,
    /// Who sent it.
    pub peer: SocketAddr,
    /// See [`Retirements`].
    pub retirements: &'a Retirements,
}

/// Answers a request that is handed on.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn answer(
    api: &Arc<Api>,
    arrival: Arrival<'_>,
    query: &Query,
    info: &RequestInfo,
    user: &User,
    deadline: Instant,
    notes: &mut Notes,
) -> Outcome<Reply> {
    let row = api.registry.route(info)?;
    let known = row.subresource(&info.subresource);
    let known = known.ok_or_else(Status::no_such_resource)?;
    let Arrival {
        parts,
        body,
        upgrade,
        peer,
        retirements,
    } = arrival;
    let is_proxied = info.subresource == "proxy" && parts.method == Method::OPTIONS;
    if !is_proxied && !known.verbs.contains(&&*info.verb) {
        let of = row.qualified();
        return Err(Status::method_not_supported(of, &info.verb).into());
    }
    let call = Call::new(api, &row, info, query, &parts.headers, user, deadline)?;
    let inbound = Inbound {
        parts,
        headers: passed_on(api, &parts.headers)?,
        body,
        upgrade,
        peer,
        retirements,
    };
    let answered = match &*info.subresource {
        "log" => log::answer(api, &call, inbound).await,
        "proxy" => proxy::answer(api, &call, inbound).await,
        _ => remote::answer(api, &call, inbound).await,
    };
    notes.warnings = std::mem::take(&mut *lock(&call.warnings));
    notes.annotations = std::mem::take(&mut *lock(&call.annotations));
    answered
}

/// The warnings and audit annotations that admission added, whether or not it allowed the request.
#[derive(Default)]
pub struct Notes {
    /// For the response.
    pub warnings: Vec<String>,
    /// For the audit event.
    pub annotations: Vec<(String, String)>,
}

/// The headers without what says who asks.
fn passed_on(api: &Api, headers: &HeaderMap) -> Outcome<HeaderMap> {
    let mut headers = headers.clone();
    api.authenticator.clear(&mut headers);
    impersonation::wanted(&mut headers)?;
    Ok(headers)
}

/// Lets admission complete and judge the options of a connection.
async fn admit(call: &Call<'_>, options: &mut Doc) -> Outcome<()> {
    if call.query.all("dryRun").any(|value| !value.is_empty()) {
        return Err(Status::bad_request("dryRun is not supported").into());
    }
    call.admit_action(Operation::Connect, options).await
}

/// Whoever connects must be allowed to create, whatever the method: WebSockets begin with a GET.
async fn require_create(call: &Call<'_>) -> Outcome<()> {
    let info = call.info;
    if info.verb == "create" {
        return Ok(());
    }
    let decision = call.context.authorizer.authorize(&call.as_create()).await;
    match decision.is_allowed() {
        true => Ok(()),
        false => Err(Status::forbidden(call.of(), &info.name, decision.reason()).into()),
    }
}

/// An object that a request depends on, not older than the request.
async fn object(call: &Call<'_>, resource: &str, namespace: &str, name: &str) -> Outcome<Doc> {
    let cache = &call.context.storage.cache;
    let caught_up = cache.catch_up(call.deadline).await;
    caught_up.map_err(|error| failure::of_read(&error))?;
    let found = call
        .context
        .objects()
        .try_get("", resource, namespace, name)?;
    let of = api::status::Qualified {
        group: "",
        name: resource,
    };
    let found = found.ok_or_else(|| Status::not_found(of, name))?;
    Ok(found.doc())
}

/// Runs an upgraded connection, until shortly after its [`cutoff`].
fn spawn(
    api: &Api,
    retirements: &Retirements,
    name: &'static str,
    session: impl Future<Output = ()> + Send + 'static,
) {
    let stopping = cutoff(api, retirements);
    let overdue = async move {
        stopping.await;
        sleep(SHUTDOWN_NOTICE).await;
    };
    api.tasks.spawn(name, async move {
        tokio::select! {
            () = session => {}
            () = overdue => {}
        }
    });
}

/// Waits for the server's shutdown or a retirement of keys, and returns the error for the streams that it cuts.
fn cutoff(
    api: &Api,
    retirements: &Retirements,
) -> impl Future<Output = StreamError> + Send + use<> {
    let stopping = api.tasks.token().cancelled_owned();
    let mut retirements = retirements.clone();
    async move {
        StreamError::other(tokio::select! {
            () = stopping => "the API server is shutting down",
            Ok(()) = retirements.changed() => "the cluster has retired keys: connect again",
        })
    }
}

/// An error that upstream has no reason for.
fn unknown(message: impl Into<String>) -> Box<Status> {
    Box::new(Status {
        code: 500,
        message: message.into(),
        ..Status::default()
    })
}
