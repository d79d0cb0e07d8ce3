//! One address for the APIs of all masters: a TCP balancer that passes over masters that do not serve.
//!
//! Each master is asked for its health all the time. One that is not ready gets new connections last; one
//! that does not answer at all, which is how a process that is stopped or a hung one looks, loses those
//! that it has: their clients come back, to another.

use std::time::Duration;

use deploy::config::values::Url;
use hosts::Balancer;
use seams::Tasks;
use tokio::time::{sleep, timeout};

use super::health::Probe;

/// Between two questions to a master, and how long an answer may take: each is a handshake, and a busy
/// machine is no reason to lose connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Balances between the APIs at some URLs and asks for their health, until the tasks end.
pub(super) fn start(urls: Vec<Url>, probe: &Probe, tasks: &Tasks) -> Balancer {
    let balancer = Balancer::new(urls.iter().map(Url::authority));
    for (at, url) in urls.into_iter().enumerate() {
        let checks = check(balancer.clone(), at, url, probe.clone());
        let checks = tasks.token().run_until_cancelled_owned(checks);
        tasks.spawn("balancer-check", checks);
    }
    balancer
}

async fn check(balancer: Balancer, at: usize, url: Url, probe: Probe) {
    loop {
        let answer = timeout(CHECK_TIMEOUT, probe.check_api(&url)).await;
        balancer.set_ready(at, matches!(answer, Ok(Ok(()))));
        // Readiness waits for the store, so a slow disk delays it on a master that is alive.
        if answer.is_err() && timeout(CHECK_TIMEOUT, probe.ping(&url)).await.is_err() {
            balancer.disconnect(at);
        }
        sleep(CHECK_INTERVAL).await;
    }
}
