//! A node polls the masters for its orders, so it needs no inbound connection.

use std::time::Duration;

use anyhow::Result;
use client::remote::Remote;
use seams::{Backoff, Duty, Evidence, Seams, Tasks};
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
    // Other API servers reject the path, and the heartbeat logs an outage.
    let duty = Duty::new("upgrade", "poll for an upgrade").optional();
    tasks.keep(duty, move |_, evidence| {
        let (api, remote) = (api.clone(), remote.clone());
        run(api, remote, masters.clone(), seams.clone(), evidence)
    });
}

async fn run(
    api: kube::Client,
    remote: Remote,
    masters: watch::Receiver<Vec<String>>,
    seams: Seams,
    evidence: Evidence,
) {
    let (mut agent, mut report) = (Agent::new(Role::Node), None);
    let mut backoff = Backoff::new(BUSY_INTERVAL, IDLE_INTERVAL);
    loop {
        let Ok(reply) = evidence.attempt(poll(&api, report.as_ref())).await else {
            sleep(backoff.next(&*seams.rng)).await;
            continue;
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
