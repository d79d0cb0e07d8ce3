//! The path of a request: authenticate, authorize, dispatch.

use std::sync::Arc;

use http::{Method, Request, StatusCode};
use hyper::body::Incoming;

use super::connection::Peer;
use super::response::{HttpError, JSON, PROMETHEUS, Response, Result, TEXT, full, json};
use super::route::{Query, Route};
use super::{Server, configz, container_logs, metrics, node_logs, pods, relay, streams};

pub(super) async fn handle(
    server: &Arc<Server>,
    peer: &Peer,
    request: Request<Incoming>,
) -> Response {
    let is_head = request.method() == Method::HEAD;
    let response = try_handle(server, peer, request).await;
    let response = response.unwrap_or_else(HttpError::into_response);
    match is_head {
        // Over HTTP/2 hyper would send the body, which is a protocol error.
        true => response.map(|_| full(TEXT, "").into_body()),
        false => response,
    }
}

async fn try_handle(
    server: &Arc<Server>,
    peer: &Peer,
    request: Request<Incoming>,
) -> Result<Response> {
    let route = Route::parse(request.uri().path());
    let (auth, certificate) = (&server.auth, peer.certificate.as_ref());
    let user = auth.authenticate(certificate, request.headers()).await?;
    auth.authorize(&user, &route).await?;
    if !peer.slot.admit() {
        let status = StatusCode::TOO_MANY_REQUESTS;
        return Err(HttpError::new(status, "too many connections"));
    }
    if route != Route::Unknown && !route.allows(request.method()) {
        let status = StatusCode::METHOD_NOT_ALLOWED;
        return Err(HttpError::new(status, "405: Method Not Allowed"));
    }

    dispatch(server, peer, route, request).await
}

async fn dispatch(
    server: &Arc<Server>,
    peer: &Peer,
    route: Route,
    request: Request<Incoming>,
) -> Result<Response> {
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let pages = &server.pages;
    match route {
        Route::Healthz => {
            server.health_checks.record("ping", "healthz", true);
            super::healthz::check(&server.ctx).map_err(HttpError::internal)?;
            Ok(full(TEXT, "ok"))
        }
        Route::Pods => pods::list(server),
        Route::RunningPods => pods::list_running(server).await,
        Route::Configz => json(&configz::render(&server.ctx.config)),
        Route::NetworkPolicy => {
            let report = pages.network_policy().await.map_err(HttpError::internal)?;
            json(&report.ok_or_else(HttpError::no_such_page)?)
        }
        Route::Summary => {
            let summary = pages.summary(query.flag("only_cpu_and_memory")).await;
            Ok(full(JSON, summary))
        }
        Route::Metrics => Ok(full(PROMETHEUS, metrics::render(server).await)),
        Route::ResourceMetrics => Ok(full(PROMETHEUS, pages.resource_metrics().await)),
        Route::CadvisorMetrics => Ok(full(PROMETHEUS, pages.cadvisor_metrics().await)),
        Route::ProbeMetrics => Ok(full(PROMETHEUS, pages.probe_metrics())),
        Route::SliMetrics => Ok(full(PROMETHEUS, server.health_checks.render())),
        Route::NodeLogs(path) => node_logs::get(&server.ctx, path, request.uri()).await,
        Route::ContainerLogs(target) => {
            container_logs::get(server, &target, &query, request.headers()).await
        }
        Route::Stream(kind, target) => {
            let permit = server.stream_limits.acquire(&target, request.headers())?;
            let url = streams::prepare(server, kind, &target, &query, request.headers()).await?;
            let streams = server.stream_limits.spdy_streams(&target);
            let slot = peer.slot.clone();
            relay::connect(&server.ctx, &url, request, slot, permit, streams).await
        }
        Route::Unknown => Err(HttpError::no_such_page()),
    }
}
