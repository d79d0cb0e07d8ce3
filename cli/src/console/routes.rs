//! The console's routes, behind its guard.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use client::discovery::Wanted;
use diagnosis::explain::timeline::Timeline;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, SET_COOKIE, UPGRADE,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, StatusCode, Uri};
use local::control;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::guard::Grant;
use super::proxy::{self, Failure};
use super::watches::{self, Watch};
use super::{Shared, socket, terminal, yaml};

type App = State<Arc<Shared>>;

/// The prefix of the Kubernetes API.
const API: &str = "/k8s";
/// For the list of processes. The supervisor does not answer while it stops one.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(2);
const REJECTION: &str = "Open the link that `trireme console` printed.";

pub(super) fn router(shared: Arc<Shared>) -> Router {
    let api = Router::new()
        .route("/k8s/{*path}", any(kubernetes))
        .route("/console/watch", get(watch))
        .route("/console/stream", get(stream))
        .route("/console/info", get(info))
        .route("/console/status", get(status))
        .route("/console/dev", post(dev))
        .route("/console/explain", get(explain))
        .route("/console/rollout", get(rollout))
        .route("/console/yaml/{conversion}", post(convert))
        .route("/console/{*other}", any(StatusCode::NOT_FOUND))
        .route_layer(middleware::from_fn(require_token));
    api.fallback(get(file))
        .layer(middleware::from_fn_with_state(shared.clone(), admit))
        .with_state(shared)
}

/// Passes the request's grant on to the routes, and adds the security headers that a response lacks.
async fn admit(State(shared): App, mut request: Request, next: Next) -> Response {
    let grant = shared.secrets.grant(request.uri(), request.headers());
    request.extensions_mut().insert(grant);
    let mut response = next.run(request).await;
    let defaults = [
        (CONTENT_SECURITY_POLICY, "default-src 'none'"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ];
    for (name, value) in defaults {
        let value = HeaderValue::from_static(value);
        response.headers_mut().entry(name).or_insert(value);
    }
    response
}

async fn require_token(request: Request, next: Next) -> Result<Response, Failure> {
    match request.extensions().get() {
        Some(Grant::Everything) => Ok(next.run(request).await),
        _ => Err(Failure {
            code: StatusCode::FORBIDDEN,
            reason: "ConsoleToken",
            message: REJECTION.into(),
        }),
    }
}

async fn file(State(shared): App, request: Request) -> Result<Response, Failure> {
    let file = || shared.assets.get(request.uri().path());
    Ok(match request.extensions().get() {
        Some(Grant::Link) => ([(SET_COOKIE, shared.secrets.set_cookie())], file()?).into_response(),
        Some(Grant::Files | Grant::Everything) => file()?,
        Some(Grant::Nothing) | None => (StatusCode::FORBIDDEN, REJECTION).into_response(),
    })
}

async fn kubernetes(State(shared): App, uri: Uri, request: Request) -> Result<Response, Failure> {
    let path = uri.path_and_query().map_or("", |path| path.as_str());
    let uri = proxy::target(path.strip_prefix(API).unwrap_or_default())?;
    match request.headers().contains_key(UPGRADE) {
        true => terminal::tunnel(&shared, uri, request).await,
        false => proxy::forward(&shared.client, uri, request).await,
    }
}

#[derive(Deserialize)]
struct WatchQuery {
    /// A JSON list of [`Watch`].
    watches: String,
}

async fn watch(State(shared): App, Query(query): Query<WatchQuery>, request: Request) -> Response {
    let response = serde_json::from_str::<Vec<Watch>>(&query.watches)
        .map_err(Failure::bad_request)
        .and_then(|all| watches::respond(&shared.client, all));
    let response = std::future::ready(response.into_response());
    socket::accept(&shared.tasks, request, Box::pin(response))
}

#[derive(Deserialize)]
struct StreamQuery {
    path: String,
}

/// A long GET of the Kubernetes API, such as a log.
async fn stream(
    State(shared): App,
    Query(query): Query<StreamQuery>,
    request: Request,
) -> Result<Response, Failure> {
    let uri = proxy::target(&query.path)?;
    let client = shared.client.clone();
    let response = async move {
        let forwarded = proxy::forward(&client, uri, Request::new(Body::empty()));
        forwarded.await.into_response()
    };
    Ok(socket::accept(&shared.tasks, request, Box::pin(response)))
}

async fn convert(
    State(shared): App,
    Path(conversion): Path<yaml::Conversion>,
    body: Body,
) -> Result<Json<Value>, Failure> {
    let text = to_bytes(body, proxy::BODY_MAX).await.map_err(|error| {
        let limit = proxy::BODY_MAX >> 20;
        Failure::bad_request(format!(
            "cannot read the text (at most {limit} MiB): {error}"
        ))
    })?;
    let converted = shared.tasks.blocking(move || conversion.apply(&text)).await;
    converted.map(Json).map_err(Failure::bad_request)
}

async fn info(State(shared): App) -> Json<Value> {
    Json(json!({
        "version": crate::embedded::version(),
        "server": shared.cluster.server(),
        "namespace": shared.cluster.namespace,
        "dev": shared.local.dev().is_some(),
    }))
}

async fn status(State(shared): App) -> Json<Value> {
    let processes = async {
        let asked = control::processes(shared.local.dev()?);
        timeout(SUPERVISOR_TIMEOUT, asked).await.ok()?.ok()
    };
    let (mut report, processes) = tokio::join!(shared.monitor.report(), processes);
    report["processes"] = json!(processes.unwrap_or_default());
    Json(report)
}

#[derive(Deserialize)]
#[serde(tag = "action", content = "name", rename_all = "kebab-case")]
enum DevAction {
    Start(String),
    Kill(String),
    Partition(String),
    Heal(String),
}

async fn dev(State(shared): App, Json(action): Json<DevAction>) -> Result<Json<Value>, Failure> {
    let dir = shared.local.dev();
    let dir = dir.ok_or_else(|| Failure::bad_request("this is not a cluster of `trireme dev`"))?;
    let request = match action {
        DevAction::Start(name) => control::Request::Start(vec![name]),
        DevAction::Kill(name) => control::Request::Kill(vec![name]),
        DevAction::Partition(name) => control::Request::Partition(vec![name]),
        DevAction::Heal(name) => control::Request::Heal(vec![name]),
    };
    let lines = control::ask(dir, &request).await;
    Ok(Json(json!({"lines": lines.map_err(Failure::bad_request)?})))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Subject {
    api_version: String,
    kind: String,
    namespace: Option<String>,
    name: String,
}

async fn rollout(State(shared): App, Query(of): Query<Subject>) -> Result<Json<Timeline>, Failure> {
    let wanted = Wanted::Kind {
        api_version: &of.api_version,
        kind: &of.kind,
    };
    let namespace = of.namespace.as_deref();
    let timeline = crate::commands::explain::rollout(&shared.cluster, wanted, namespace, &of.name);
    Ok(Json(timeline.await?))
}

async fn explain(State(shared): App, Query(of): Query<Subject>) -> Result<Json<Value>, Failure> {
    let namespace = of.namespace.as_deref().filter(|name| !name.is_empty());
    let text = crate::commands::explain::text(
        &shared.cluster,
        &of.api_version,
        &of.kind,
        namespace,
        &of.name,
    );
    Ok(Json(json!({"text": text.await?})))
}
