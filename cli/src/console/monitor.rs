//! Samples the control plane while a page is interested, so that any number of pages cost the cluster the same.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use client::clock;
use client::remote::masters;
use futures::future::join_all;
use http::Request;
use seams::lock;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::Shared;
use super::elections::Elections;
use super::traffic::{Counters, Traffic};
use crate::base::output::chain;
use crate::commands::status;

const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const SCRAPE_INTERVAL: Duration = Duration::from_secs(2);
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);
/// Sampling goes on for this long after the last request.
const LINGER: Duration = Duration::from_secs(300);
/// For the first sample after a pause.
const FIRST_SAMPLE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Monitor {
    last_request: Mutex<Option<Instant>>,
    requested: Notify,
    /// None during a pause.
    sample: watch::Sender<Option<Sample>>,
    elections: Mutex<Elections>,
    traffic: Mutex<Traffic>,
}

struct Sample {
    time: i64,
    status: Result<Value, String>,
}

impl Monitor {
    /// The latest sample and the history.
    pub(super) async fn report(&self) -> Value {
        *lock(&self.last_request) = Some(Instant::now());
        self.requested.notify_waiters();
        let mut samples = self.sample.subscribe();
        drop(timeout(FIRST_SAMPLE_TIMEOUT, samples.wait_for(Option::is_some)).await);
        let sample = samples.borrow();
        let status = sample.as_ref().map(|sample| sample.status.as_ref());
        json!({
            "time": sample.as_ref().map(|sample| sample.time),
            "status": status.and_then(Result::ok),
            "error": status.map_or(Some("the cluster has not answered yet"), |status| {
                status.err().map(String::as_str)
            }),
            "elections": lock(&self.elections).history(),
            "traffic": lock(&self.traffic).points(),
        })
    }

    fn is_wanted(&self) -> bool {
        lock(&self.last_request).is_some_and(|last| last.elapsed() < LINGER)
    }
}

/// Samples until the future is dropped.
pub(super) async fn run(shared: &Shared) -> Infallible {
    let monitor = &shared.monitor;
    loop {
        let requested = monitor.requested.notified();
        if !monitor.is_wanted() {
            monitor.sample.send_replace(None);
            requested.await;
        }
        tokio::join!(sample_status(shared), sample_traffic(shared));
    }
}

async fn sample_status(shared: &Shared) {
    let monitor = &shared.monitor;
    while monitor.is_wanted() {
        let next = Instant::now() + STATUS_INTERVAL;
        let local = &shared.local;
        let status = status::document(local.store(), &shared.cluster, local.dev()).await;
        let (time, status) = (now(shared), status.map_err(|error| chain(&error)));
        if let Ok(status) = &status {
            lock(&monitor.elections).observe(time, status);
        }
        monitor.sample.send_replace(Some(Sample { time, status }));
        sleep_until(next).await;
    }
}

async fn sample_traffic(shared: &Shared) {
    while shared.monitor.is_wanted() {
        let next = Instant::now() + SCRAPE_INTERVAL;
        let servers = api_servers(shared).await;
        let time = now(shared);
        let scrapes = join_all(servers.into_iter().map(|url| scrape(shared, url))).await;
        let scrapes: HashMap<_, _> = scrapes.into_iter().flatten().collect();
        lock(&shared.monitor.traffic).observe(time, scrapes);
        sleep_until(next).await;
    }
}

/// Each API server once: a load balancer would count one of them twice.
async fn api_servers(shared: &Shared) -> Vec<String> {
    let named = shared.cluster.servers().iter();
    let named: Vec<String> = named.map(|server| server.url.clone()).collect();
    if shared.local.dev().is_some() && named.len() > 1 {
        return named[1..].to_vec();
    }
    let listed = async {
        let request = Request::get(masters::ENDPOINTS).body(Vec::new()).ok()?;
        let endpoints = timeout(SCRAPE_TIMEOUT, shared.client.request(request)).await;
        Some(masters::urls(&endpoints.ok()?.ok()?))
    };
    let listed = listed.await.filter(|urls| !urls.is_empty());
    listed.unwrap_or(named)
}

/// None if the server is down, or the user may not read its metrics.
async fn scrape(shared: &Shared, url: String) -> Option<(String, Counters)> {
    let client = shared.cluster.of_one(&url, SCRAPE_TIMEOUT).ok()?;
    let request = Request::get("/metrics").body(Vec::new()).ok()?;
    let page = timeout(SCRAPE_TIMEOUT, client.request_text(request)).await;
    Some((url, Counters::parse(&page.ok()?.ok()?)))
}

fn now(shared: &Shared) -> i64 {
    clock::now(&*shared.cluster.seams.clock).as_millisecond()
}
