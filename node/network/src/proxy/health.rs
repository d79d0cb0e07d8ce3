//! The HTTP checks that load balancers and tools expect of kube-proxy: `/healthz` and `/livez` on
//! port 10256, `/proxyMode` on loopback port 10249, and the Services' health check node ports.

use std::collections::HashMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Informer, Key};
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};
use jiff::Timestamp;
use node_base::context::Context;
use seams::{Evidence, lock};
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::node_ports;
use crate::network::health_server::{self, serve_where, text};
use crate::network::views::NodeView;

const HEALTH_PORT: u16 = 10256;
const STATUS_PORT: u16 = 10249;

/// The proxy is unhealthy once its updates have failed for this long.
const FAILURE_TOLERANCE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Status {
    last_success: Option<Timestamp>,
    failing_since: Option<Instant>,
}

impl Status {
    fn is_healthy(&self) -> bool {
        (self.failing_since).is_none_or(|since| since.elapsed() < FAILURE_TOLERANCE)
    }
}

/// The listener of a health check node port; it closes when this is dropped.
struct ServiceCheck {
    port: u16,
    local_endpoints: Arc<AtomicUsize>,
    _listener: DropGuard,
}

pub(super) struct Health {
    ctx: Context,
    status: Arc<Mutex<Status>>,
    services: HashMap<Key, ServiceCheck>,
}

impl Health {
    pub(super) fn start(ctx: &Context, nodes: Informer<NodeView>) -> Self {
        let status = Arc::<Mutex<Status>>::default();
        let (shared, context) = (status.clone(), ctx.clone());
        let health = move |path: &str| {
            let status = lock(&shared);
            let mut is_ok = status.is_healthy();
            let mut body = json!({
                "lastUpdated": status.last_success.unwrap_or_default().to_string(),
                "currentTime": context.now().to_string(),
                "healthy": is_ok,
            });
            match path {
                "/livez" => {}
                "/healthz" => {
                    let node = nodes.get("", &context.config.name);
                    let is_eligible = !node.is_some_and(|node| node.is_leaving);
                    body["nodeEligible"] = is_eligible.into();
                    is_ok &= is_eligible;
                }
                _ => return text(StatusCode::NOT_FOUND, "not found"),
            }
            verdict(is_ok, &body)
        };
        health_server::start(ctx, any(HEALTH_PORT), health);
        let mode = |path: &str| match path {
            "/proxyMode" => text(StatusCode::OK, "nftables"),
            "/healthz" => text(StatusCode::OK, "ok"),
            _ => text(StatusCode::NOT_FOUND, "not found"),
        };
        let loopback = (Ipv4Addr::LOCALHOST, STATUS_PORT).into();
        health_server::start(ctx, loopback, mode);
        Self {
            ctx: ctx.clone(),
            status,
            services: HashMap::new(),
        }
    }

    pub(super) fn record_sync(&self, has_succeeded: bool) {
        let mut status = lock(&self.status);
        if has_succeeded {
            status.last_success = Some(self.ctx.now());
            status.failing_since = None;
        } else {
            status.failing_since.get_or_insert_with(Instant::now);
        }
    }

    /// Sets a Service's health check node port and its number of ready local endpoints.
    pub(super) fn set_service(&mut self, key: &Key, check: Option<(u16, usize)>) {
        let known = self.services.remove(key);
        let Some((port, count)) = check else { return };
        let known = known.filter(|known| known.port == port);
        let check = known.unwrap_or_else(|| self.listen(key.clone(), port, count));
        check.local_endpoints.store(count, Ordering::Relaxed);
        self.services.insert(key.clone(), check);
    }

    fn listen(&self, key: Key, port: u16, count: usize) -> ServiceCheck {
        let local_endpoints = Arc::new(AtomicUsize::new(count));
        let (count, status) = (local_endpoints.clone(), self.status.clone());
        let respond = move |_: &str| {
            let (count, is_healthy) = (count.load(Ordering::Relaxed), lock(&status).is_healthy());
            let body = json!({
                "service": { "namespace": &*key.namespace, "name": &*key.name },
                "localEndpoints": count,
                "serviceProxyHealthy": is_healthy,
            });
            let mut response = verdict(count > 0 && is_healthy, &body);
            (response.headers_mut()).insert("x-load-balancing-endpoint-weight", count.into());
            response
        };
        let stop = self.ctx.tasks.token().child_token();
        let ctx = self.ctx.clone();
        let is_served =
            move |ip| node_ports::is_served(&ctx.config.node_port_addresses, ip, &ctx.node_ips());
        // One Service's port is no duty of the node.
        let evidence = Evidence::detached(health_server::DUTY.of(any(port)));
        let serving = serve_where(self.ctx.clone(), any(port), is_served, respond, evidence);
        let serving = stop.clone().run_until_cancelled_owned(serving);
        self.ctx.tasks.spawn("health check node port", serving);
        ServiceCheck {
            port,
            local_endpoints,
            _listener: stop.drop_guard(),
        }
    }
}

fn verdict(is_ok: bool, body: &Value) -> Response<String> {
    let status = match is_ok {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut response = text(status, &body.to_string());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// A port on all addresses of both families.
fn any(port: u16) -> SocketAddr {
    (Ipv6Addr::UNSPECIFIED, port).into()
}
