//! The NetworkPolicy stream of a node, and the cluster's mode.
//!
//! A node's own request skips authorizers and flow control: its pods wait for the stream, and one of them may be the
//! webhook that those wait for. Agents take 403 and 404 for kube-apiserver, so neither is ever the response.

use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_access::audit::event::Event;
use apiserver_access::authentication::expiry;
use apiserver_access::authorization::{Attributes, Decision};
use apiserver_protocol::body::Body;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::{Peer, Query};
use apiserver_protocol::respond::{self, Reply, text_reply};
use apiserver_protocol::user::{ANONYMOUS, User};
use futures::StreamExt;
use network_policy::{MODE_PATH, PATH, QUIET_PARAMETER};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::tunnel::certified_user;
use crate::instance::Api;

const POLICIES: (&str, &str) = ("networking.k8s.io", "networkpolicies");
/// After this long, the node had better try another server.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Tokens and permissions are checked only once, so their streams last about as long as a watch.
const UNCERTIFIED_LIFETIME: Duration = Duration::from_mins(30);

pub(crate) fn serves(path: &str) -> bool {
    matches!(path, PATH | MODE_PATH)
}

/// Responds to a request for a path that this module [`serves`].
pub(crate) async fn answer(
    api: &Arc<Api>,
    peer: &Peer,
    request: &Attributes<'_>,
    query: &Query,
    audit: Option<&mut Event>,
    deadline: Instant,
) -> Outcome<Reply> {
    let (user, node) = (request.user, query.text("node"));
    if user.name == ANONYMOUS {
        return Err(Status::unauthorized().into());
    }
    if request.verb != "get" {
        return Err(Status::method_not_allowed().into());
    }
    // Authorizers read the cache too.
    if api.storage.cache.applied() == 0 {
        return Ok(unavailable());
    }
    if request.path == MODE_PATH {
        return mode(api, user, deadline).await;
    }
    if node.is_empty() {
        return Err(Status::bad_request(format!("{PATH} requires the parameter node")).into());
    }
    let decision = authorize_stream(api, user, node).await;
    if let Some(event) = audit {
        event.decided(&decision);
    }
    Ok(match is_allowed(&decision)? {
        true => stream(api, peer, user, node, query.flag(QUIET_PARAMETER)).await,
        false => text_reply(
            401,
            format!("{PATH} requires the credentials of node {node:?}\n"),
        ),
    })
}

fn unavailable() -> Reply {
    text_reply(503, "this server is not in sync with the store\n")
}

async fn authorize_stream(api: &Api, user: &User, node: &str) -> Decision {
    if user.node_name() == Some(node) {
        return Decision::Allow("a node may read its own NetworkPolicy stream".into());
    }
    match authorize_list(api, user, ("", "pods")).await {
        Decision::Allow(_) => authorize_list(api, user, POLICIES).await,
        other => other,
    }
}

/// An authorizer's failure is not a denial.
fn is_allowed(decision: &Decision) -> Outcome<bool> {
    match decision {
        Decision::Failed(cause) => Err(Status::internal(cause).into()),
        _ => Ok(matches!(decision, Decision::Allow(_))),
    }
}

async fn stream(api: &Arc<Api>, peer: &Peer, user: &User, node: &str, is_quiet: bool) -> Reply {
    let scope = api.storage.quorum.scope();
    if scope.is_cancelled() {
        return unavailable();
    }
    let is_own = user.node_name() == Some(node);
    let opening = api.policy_feed.open(
        node,
        is_own,
        is_quiet,
        &api.storage.cache,
        Instant::now() + OPEN_TIMEOUT,
    );
    let Some(Some(pieces)) = scope.run_until_cancelled(opening).await else {
        return unavailable();
    };
    let is_certified =
        certified_user(api, peer).is_some_and(|certified| certified.name == user.name);
    let lifetime = api.seams.rng.jitter(UNCERTIFIED_LIFETIME);
    let (api, chain) = (api.clone(), peer.certificates.clone());
    let end = async move {
        let trust = api.authenticator.client_ca();
        tokio::select! {
            () = scope.cancelled() => {}
            _ = expiry::until_invalid(trust, &chain, &*api.seams.clock), if is_certified => {}
            () = sleep(lifetime), if !(is_certified && is_own) => {}
        }
    };
    respond::raw(
        200,
        "application/x-ndjson",
        Body::pieces(pieces.take_until(end).map(Ok)),
    )
}

/// The mode, and for those who may list policies the ones that isolate their namespace instead.
async fn mode(api: &Api, user: &User, deadline: Instant) -> Outcome<Reply> {
    let unusable = match is_allowed(&authorize_list(api, user, POLICIES).await)? {
        true => api.policy_feed.unusable(deadline).await,
        false => Some(Vec::new()),
    };
    let Some(unusable) = unusable else {
        return Ok(unavailable());
    };
    let errors: Vec<_> = unusable
        .iter()
        .map(|policy| json!({"namespace": policy.namespace, "name": policy.name, "error": policy.error}))
        .collect();
    let body = json!({"mode": api.policy_feed.mode, "errors": errors});
    Ok(respond::raw(200, "application/json", body.to_string()))
}

async fn authorize_list(api: &Api, user: &User, (group, resource): (&str, &str)) -> Decision {
    let wanted = Attributes {
        version: "v1",
        ..Attributes::resource(user, "list", group, resource)
    };
    api.authorizer.authorize(&wanted).await
}
