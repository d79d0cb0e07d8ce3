//! The connections that only Trireme's nodes have: idle tunnels and the NetworkPolicy stream.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use client::Remote;
use http::Method;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use seams::{Backoff, BoxedStream, RealRng};
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tunnel::{Class, DialError, Handler, upgrade};

use super::Counted;
use super::watch::HEALTHY;
use crate::api::{Api, REQUEST_TIMEOUT, success};

/// Both are the agent's.
const POLICY_RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
const TUNNEL_RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(20));

pub(super) async fn policy_stream(api: Api, node: String) {
    let path = format!("{}?node={node}", network_policy::PATH);
    repeat(POLICY_RETRY, || read_policies(&api, &path)).await;
}

pub(super) async fn keep_tunnel(remote: Remote, server: String, node: String) {
    let path = format!("{}?{}", upgrade::NODE_PATH, upgrade::query(&node));
    repeat(TUNNEL_RETRY, || serve_tunnel(&remote, &server, &path)).await;
}

/// Failures show only in the gauges.
async fn repeat<F: Future<Output = Result<()>>>(mut backoff: Backoff, attempt: impl Fn() -> F) {
    loop {
        let start = Instant::now();
        let _ = attempt().await;
        if start.elapsed() >= HEALTHY {
            backoff.reset();
        }
        sleep(backoff.next(&RealRng)).await;
    }
}

async fn read_policies(api: &Api, path: &str) -> Result<()> {
    let mut body = success(api.send(Method::GET, path, &Value::Null).await?).await?;
    let _counted = Counted::new(|stats| &mut stats.policy_streams);
    while timeout(REQUEST_TIMEOUT, body.frame())
        .await?
        .transpose()?
        .is_some()
    {}
    Ok(())
}

async fn serve_tunnel(remote: &Remote, server: &str, path: &str) -> Result<()> {
    let opening = Box::pin(remote.upgrade_at(server, path.parse()?, upgrade::headers()));
    let response = timeout(REQUEST_TIMEOUT, opening)
        .await?
        .map_err(|error| anyhow!(error))?;
    let connection: BoxedStream = Box::new(TokioIo::new(hyper::upgrade::on(response).await?));
    let _counted = Counted::new(|stats| &mut stats.tunnels);
    Ok(tunnel::serve(
        connection,
        &Idle {
            remote,
            replaced: Notify::new(),
        },
    )
    .await?)
}

/// Connects to nothing.
struct Idle<'a> {
    remote: &'a Remote,
    replaced: Notify,
}

impl Handler for Idle<'_> {
    fn slack(&self) -> Duration {
        self.remote.slack()
    }

    async fn connect(&self, _: SocketAddr, _: Class) -> Result<BoxedStream, DialError> {
        Err(DialError::Forbidden)
    }

    async fn draining(&self) {
        self.replaced.notified().await;
    }

    fn replace(&self) {
        self.replaced.notify_one();
    }
}
