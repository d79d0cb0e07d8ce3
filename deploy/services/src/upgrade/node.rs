//! A node polls the masters for its orders, so it needs no inbound connection.

use std::time::Duration;

use anyhow::Result;
use client::remote::Remote;
use seams::{Backoff, Seams, Tasks};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use upgrader::{Agent, Report, Role};

use super::download::Download;
use super::protocol::{BUSY_INTERVAL, IDLE_INTERVAL, POLL, Reply};

const POLL_TIMEOUT: Duration = Duration::from_secs(15);

/// Lets a node take part in upgrades until the tasks end. `api` and `remote` have its own credentials.
pub fn follow_as_node(
    api: kube::Client,
    remote: Remote,
    masters: watch::Receiver<Vec<String>>,
    seams: Seams,
    tasks: &Tasks,
) {
    tasks.supervise("upgrade", move |tasks| {
        let running = run(api.clone(), remote.clone(), masters.clone(), seams.clone());
        tasks.token().run_until_cancelled_owned(Box::pin(running))
    });
}

async fn run(
    api: kube::Client,
    remote: Remote,
    masters: watch::Receiver<Vec<String>>,
    seams: Seams,
) {
    let (mut agent, mut report) = (Agent::new(Role::Node), None);
    let mut backoff = Backoff::new(BUSY_INTERVAL, IDLE_INTERVAL);
    loop {
        let reply = match poll(&api, report.as_ref()).await {
            Ok(reply) => reply,
            Err(error) => {
                // Other API servers reject the path, and the heartbeat logs an outage.
                tracing::debug!(%error, "cannot poll for an upgrade");
                sleep(backoff.next(&*seams.rng)).await;
                continue;
            }
        };
        backoff.reset();
        let sent = report.take();
        if let Some(order) = &reply.order {
            let (remote, mut servers) = (remote.clone(), masters.borrow().clone());
            servers.sort_by_cached_key(|_| seams.rng.next_u64());
            report = agent.follow(order, &mut Download { remote, servers }).await;
        }
        let wait = Duration::from_millis(if report == sent { reply.wait_millis } else { 0 });
        sleep(seams.rng.jitter(wait.clamp(BUSY_INTERVAL, IDLE_INTERVAL))).await;
    }
}

async fn poll(api: &kube::Client, report: Option<&Report>) -> Result<Reply> {
    let request = http::Request::post(POLL).body(serde_json::to_vec(&report)?)?;
    Ok(timeout(POLL_TIMEOUT, api.request::<Reply>(request)).await??)
}
