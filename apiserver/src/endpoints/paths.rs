//! Paths that are no resource: health, version, metrics, keys of tokens, discovery.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::minor::Minor;
use api::status::Status;
use apiserver_access::service_account_tokens::{
    JWKS_PATH, MAX_AGE_SECONDS, OPENID_CONFIGURATION_PATH,
};
use apiserver_protocol::body::Body;
use apiserver_protocol::catalog::Catalog;
use apiserver_protocol::discovery;
use apiserver_protocol::document::{Ask, Document};
use apiserver_protocol::request::Peer;
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::respond::{self, Reply, text_reply};
use http::request::Parts;
use http::{HeaderValue, Method, Response};
use seams::metrics::CONTENT_TYPE as PROMETHEUS;
use tokio::time::Instant;

use super::resource::{accept_of, is_pretty, refusal};
use super::{findings, webhook_problems, zpages};
use crate::health;
use crate::instance::Api;
use crate::registry::may_grow;
use crate::resource_metrics;

/// Answers a request to a path.
pub async fn answer(
    api: &Arc<Api>,
    peer: &Peer,
    parts: &Parts,
    query: &Query,
    info: &RequestInfo,
    deadline: Instant,
) -> Reply {
    let reply = find(api, peer, parts, query, info, deadline).await;
    match reply.status().is_success() && parts.method != Method::GET && is_for_get(&info.path) {
        true => refusal(&Status::method_not_allowed(), &parts.headers, query),
        false => reply,
    }
}

/// Whether a path takes GET alone. The others upstream answers whatever the method is.
fn is_for_get(path: &str) -> bool {
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    matches!(
        parts[..],
        ["version"] | ["api"] | ["api", _] | ["apis", _, _] | ["openid" | ".well-known", ..]
    )
}

async fn find(
    api: &Arc<Api>,
    peer: &Peer,
    parts: &Parts,
    query: &Query,
    info: &RequestInfo,
    deadline: Instant,
) -> Reply {
    let path = &*info.path;
    if let Some(reply) = health::answer(api, path, query).await {
        return reply;
    }
    match path {
        "/metrics" => return respond::raw(200, PROMETHEUS, super::metrics::page(api).await),
        "/metrics/slis" => return respond::raw(200, PROMETHEUS, super::metrics::indicators(api)),
        findings::PATH => return findings::answer(api, query).await,
        findings::DUTIES_PATH => return findings::answer_duties(api),
        "/version" | "/version/" => return send(api, api.build.document(api.minor())),
        OPENID_CONFIGURATION_PATH | JWKS_PATH => {
            if let Some(reply) = keys(api, path) {
                return reply;
            }
        }
        _ => {}
    }
    // As for lists, this accepts the cache's state, and so needs no quorum.
    let is_cached = query.text("resourceVersion") == "0" && api.storage.cache.applied() > 0;
    if may_change(path, api.minor())
        && !is_cached
        && let Err(status) = api.catch_up_with_definitions(deadline).await
    {
        return refusal(&status, &parts.headers, query);
    }
    let ask = Ask {
        path,
        query: parts.uri.query().unwrap_or_default(),
        accept: accept_of(&parts.headers),
        if_none_match: text(parts, http::header::IF_NONE_MATCH),
        pretty: is_pretty(&parts.headers, query),
        client: Some(peer.address.ip()),
    };
    if let Some(document) = discovery::respond(&catalog(api, path), &api.addresses, &ask) {
        return send(api, document);
    }
    if path.starts_with("/openapi/")
        && let Some(reply) = openapi(api, parts, &ask).await
    {
        return reply;
    }
    let table = path.strip_prefix("/debug/api_priority_and_fairness/");
    if let Some(table) = table.and_then(|name| api.flow.dump(name, &api.metrics)) {
        return text_reply(200, table);
    }
    if path == webhook_problems::PATH {
        return webhook_problems::answer(api).await;
    }
    if let Some(reply) = zpages::answer(api, parts, query, path) {
        return reply;
    }
    if path == "/" {
        return send(api, index(api));
    }
    match is_of_api(api, path) {
        true => refusal(&Status::no_such_resource(), &parts.headers, query),
        false => not_found(),
    }
}

/// Whether a CRD or a newer minor can add resources to the document at a path.
fn may_change(path: &str, minor: Minor) -> bool {
    let path = path.strip_prefix("/openapi/v3").unwrap_or(path);
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    match parts[..] {
        ["" | "apis"] | ["openapi", "v2"] => true,
        ["apis", group] => group.contains('.'),
        ["apis", group, version] => may_grow(group, version, minor),
        _ => false,
    }
}

/// The catalog that discovery at `path` needs. Only the root and the groups that they add to get the Metrics API and
/// the aggregated APIs, since adding them copies the catalog.
fn catalog(api: &Api, path: &str) -> Arc<Catalog> {
    let local = api.registry.catalog();
    let mut parts = path.trim_matches('/').split('/');
    if parts.next() != Some("apis") {
        return local;
    }
    let mut external = api.aggregator.discovery();
    let metrics = super::resource_metrics::versions(api).iter().copied();
    external.extend(metrics.map(resource_metrics::discovery));
    if let Some(group) = parts.next() {
        external.retain(|one| one.group == group);
    }
    match external.is_empty() {
        true => local,
        false => Arc::new(local.with(external)),
    }
}

/// Whether a path would be a part of the API, for which upstream has a Status where there is none.
fn is_of_api(api: &Api, path: &str) -> bool {
    let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    match parts[..] {
        ["api" | "version", ..] => true,
        ["apis", group, ..] => !group.is_empty() && catalog(api, path).group(group).is_some(),
        _ => false,
    }
}

/// The answer where nothing is.
pub fn not_found() -> Reply {
    text_reply(404, "404 page not found\n")
}

/// A document of OpenAPI: built by whoever asks first, which takes a while.
async fn openapi(api: &Arc<Api>, parts: &Parts, ask: &Ask<'_>) -> Option<Reply> {
    let (openapi, aggregated) = (api.registry.openapi(), api.aggregator.openapi());
    let (uri, headers) = (parts.uri.clone(), parts.headers.clone());
    let (pretty, client) = (ask.pretty, ask.client);
    let built = api.tasks.blocking(move || {
        let if_none_match = headers.get(http::header::IF_NONE_MATCH);
        let if_none_match = if_none_match.and_then(|value| value.to_str().ok());
        let ask = Ask {
            path: uri.path(),
            query: uri.query().unwrap_or_default(),
            accept: accept_of(&headers),
            if_none_match: if_none_match.unwrap_or_default(),
            pretty,
            client,
        };
        openapi.respond_with(&ask, &aggregated)
    });
    let document = built.await?;
    let is_gzip = respond::takes_gzip(&parts.headers);
    Some(respond::compressed(send(api, document), is_gzip))
}

/// The paths that there are.
fn index(api: &Api) -> Document {
    let paths = all(api);
    let quoted: Vec<String> = paths.iter().map(|path| format!("    {path:?}")).collect();
    let body = format!("{{\n  \"paths\": [\n{}\n  ]\n}}", quoted.join(",\n"));
    Document::ok("application/json", body)
}

/// The paths that there are, in order.
pub(super) fn all(api: &Api) -> BTreeSet<String> {
    const FIXED: [&str; 13] = [
        "/.well-known/openid-configuration",
        "/api",
        "/api/v1",
        "/apis",
        "/apis/",
        "/flagz",
        "/metrics",
        "/metrics/slis",
        "/openapi/v2",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/statusz",
        "/version",
    ];
    let mut paths = BTreeSet::from(FIXED.map(str::to_string));
    for group in catalog(api, "/apis").groups() {
        let versions = group.versions.iter().filter(|_| !group.name.is_empty());
        for version in versions {
            paths.insert(format!("/apis/{}", group.name));
            paths.insert(format!("/apis/{}/{}", group.name, version.name));
        }
    }
    paths.extend(health::paths(api));
    paths
}

fn text(parts: &Parts, name: http::HeaderName) -> &str {
    let value = parts.headers.get(name);
    value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

fn send(api: &Api, document: Document) -> Reply {
    let response: Response<bytes::Bytes> = document.into_response(api.seams.clock.wall());
    response.map(Body::from)
}

/// The documents by which others verify tokens.
fn keys(api: &Api, path: &str) -> Option<Reply> {
    let issuer = api.issuer.as_ref()?;
    let (content_type, body) = match path {
        JWKS_PATH => ("application/jwk-set+json", issuer.jwks()),
        _ => ("application/json", issuer.openid_configuration().ok()?),
    };
    let mut reply = respond::raw(200, content_type, body);
    if let Ok(age) =
        HeaderValue::from_bytes(format!("public, max-age={MAX_AGE_SECONDS}").as_bytes())
    {
        reply.headers_mut().insert(http::header::CACHE_CONTROL, age);
    }
    Some(reply)
}
