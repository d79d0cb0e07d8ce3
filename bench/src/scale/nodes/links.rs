//! The connections that only Trireme's nodes have: idle tunnels and the NetworkPolicy stream.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use client::Remote;
use http::Method;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use network_policy::{HEARTBEAT, QUIET_HEARTBEAT, QUIET_PARAMETER};
use seams::{Backoff, BoxedStream, RealRng, Rng};
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tunnel::{Class, DialError, Handler, Slack, upgrade};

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

/// `open` counts the node's tunnels.
pub(super) async fn keep_tunnel(
    remote: Remote,
    server: String,
    node: String,
    open: watch::Sender<usize>,
    is_only: bool,
) {
    let path = format!("{}?{}", upgrade::NODE_PATH, upgrade::query(&node));
    let slack = || Slack {
        announced: remote.slack(),
        has_one_address: is_only,
        has_other_tunnels: *open.borrow() > 1,
        has_backends: false,
    };
    let pause = |failures| {
        let isolated = async { drop(open.subscribe().wait_for(|open| *open == 0).await) };
        tunnel::wait_to_redial(failures, slack().for_redial(), isolated, &RealRng)
    };
    repeat(
        || serve_tunnel(&remote, &server, &path, &open, &slack),
        pause,
    )
    .await;
}

/// Failures show only in the gauges. `pause` gets the number of consecutive ones.
async fn repeat<A: Future, P: Future>(attempt: impl Fn() -> A, pause: impl Fn(u32) -> P) {
    let mut failures = 0;
    loop {
        let start = Instant::now();
        attempt().await;
        failures = if start.elapsed() >= HEALTHY {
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
    while timeout(HEARTBEAT * 3 + QUIET_HEARTBEAT, body.frame())
        .await?
        .transpose()?
        .is_some()
    {}
    Ok(())
}

async fn serve_tunnel(
    remote: &Remote,
    server: &str,
    path: &str,
    open: &watch::Sender<usize>,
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
    open.send_modify(|open| *open += 1);
    let served = tunnel::serve(connection, &handler).await;
    open.send_modify(|open| *open -= 1);
    Ok(served?)
}

/// Connects to nothing.
struct Idle<'a> {
    slack: &'a (dyn Fn() -> Slack + Sync),
    replaced: Notify,
}

impl Handler for Idle<'_> {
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
