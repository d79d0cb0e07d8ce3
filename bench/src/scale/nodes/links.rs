//! The connections that only Trireme's nodes have: idle tunnels and the NetworkPolicy stream.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use client::Remote;
use futures::future::join_all;
use http::Method;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use network_policy::{HEARTBEAT, QUIET_HEARTBEAT, QUIET_PARAMETER};
use seams::{Backoff, BoxedStream, RealRng, Rng};
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tunnel::{Class, DialError, Handler, Links, Slack, upgrade};

use super::Counted;
use super::watch::HEALTHY;
use crate::scale::api::{Api, REQUEST_TIMEOUT, success};

/// The agent's.
const POLICY_RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

pub(super) async fn policy_stream(api: Api, node: String) {
    let path = format!(
        "{}?node={node}&{QUIET_PARAMETER}=true",
        network_policy::PATH
    );
    let pause = |failures| sleep(RealRng.jitter(POLICY_RETRY.nth(failures)));
    repeat(|| read_policies(&api, &path), pause).await;
}

pub(super) async fn keep_tunnels(api: Api, remote: Remote, servers: Vec<String>, node: String) {
    // An agent has had responses, with their hints, by the time that it opens tunnels.
    _ = Box::pin(client::remote::masters::look(&api.0, &servers)).await;
    let path = format!("{}?{}", upgrade::NODE_PATH, upgrade::query(&node));
    let links = Links::new(remote.home(), watch::channel(false).1);
    let slack = || links.slack(remote.slack(), servers.len());
    let each = servers
        .iter()
        .map(|server| keep_tunnel(&remote, server, &path, &links, &slack));
    join_all(each).await;
}

async fn keep_tunnel(
    remote: &Remote,
    server: &str,
    path: &str,
    links: &Links,
    slack: &(dyn Fn() -> Slack + Sync),
) {
    // Boxed, since most addresses have no tunnel.
    let attempt = || Box::pin(serve_tunnel(remote, server, path, links, slack));
    let pause = |failures| links.wait_to_redial(server, failures, slack().for_redial(), &RealRng);
    loop {
        links
            .wait_to_dial(server, || slack().for_redial(), &RealRng)
            .await;
        tokio::select! {
            () = repeat(attempt, pause) => {}
            () = links.superseded(server) => {}
        }
    }
}

/// An attempt fails only if its stream does not open. That shows only in the gauges. `pause` gets the number of
/// consecutive failures.
async fn repeat<A: Future<Output = Result<()>>, P: Future>(
    attempt: impl Fn() -> A,
    pause: impl Fn(u32) -> P,
) {
    let mut failures = 0;
    loop {
        let start = Instant::now();
        let has_opened = attempt().await.is_ok();
        failures = if has_opened && start.elapsed() >= HEALTHY {
            0
        } else {
            failures + 1
        };
        pause(failures).await;
    }
}

async fn read_policies(api: &Api, path: &str) -> Result<()> {
    let mut body = success(api.send(Method::GET, path, &Value::Null).await?).await?;
    let _counted = Counted::new(|stats| &mut stats.policy_streams);
    while let Ok(Some(Ok(_))) = timeout(HEARTBEAT * 3 + QUIET_HEARTBEAT, body.frame()).await {}
    Ok(())
}

async fn serve_tunnel(
    remote: &Remote,
    server: &str,
    path: &str,
    links: &Links,
    slack: &(dyn Fn() -> Slack + Sync),
) -> Result<()> {
    let opening = Box::pin(remote.upgrade_at(
        server,
        path.parse()?,
        upgrade::headers(),
        slack().is_deferrable(),
    ));
    let response = timeout(REQUEST_TIMEOUT, opening)
        .await?
        .map_err(|error| anyhow!(error))?;
    let connection: BoxedStream = Box::new(TokioIo::new(hyper::upgrade::on(response).await?));
    let _counted = Counted::new(|stats| &mut stats.tunnels);
    let handler = Idle {
        slack,
        replaced: Notify::new(),
    };
    let _open = links.opened(server);
    _ = tunnel::serve(connection, &handler).await;
    Ok(())
}

/// Connects to nothing.
struct Idle<'a> {
    slack: &'a (dyn Fn() -> Slack + Sync),
    replaced: Notify,
}

impl Handler for Idle<'_> {
    fn ping_interval(&self) -> Duration {
        (self.slack)().ping_interval()
    }

    fn slack(&self) -> Duration {
        (self.slack)().for_pings()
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
