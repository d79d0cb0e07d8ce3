//! The agent's own health, which does not depend on the API or the container runtime.

use http::StatusCode;
use node_base::context::Context;
use node_network::network::health_server::{self, text};

pub(super) fn check(ctx: &Context) -> Result<(), &'static str> {
    match ctx.sync_loop.is_stalled() {
        true => Err("[-]syncloop failed: sync Loop took longer than expected"),
        false => Ok(()),
    }
}

/// Serves it without authentication, for node-problem-detector and repair scripts.
pub(crate) fn start(ctx: &Context) {
    let own = ctx.clone();
    let respond = move |path: &str| match (path, check(&own)) {
        ("/healthz" | "/healthz/syncloop", Ok(())) | ("/healthz/ping", _) => {
            text(StatusCode::OK, "ok")
        }
        ("/healthz" | "/healthz/syncloop", Err(cause)) => {
            text(StatusCode::INTERNAL_SERVER_ERROR, cause)
        }
        _ => text(StatusCode::NOT_FOUND, "not found"),
    };
    if ctx.config.healthz.port() != 0 {
        health_server::start(ctx, ctx.config.healthz, respond);
    }
}
