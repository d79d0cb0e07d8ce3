//! Upstream's SLOs as clients see them, and the scheduling rate.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context, Result};
use client::View;
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Run;
use crate::scale::api::{Api, POLL, REQUEST_TIMEOUT, paced, until};
use crate::scale::cluster::MASTERS;
use crate::scale::nodes::Command;
use crate::scale::objects::{self, TIMED_PODS};
use crate::scale::stats::Latencies;

const IN_FLIGHT: usize = 64;
/// Beyond this many pods, churn falls behind its schedule, and the delay counts as latency.
const CHURNING_MAX: usize = 10_000;
/// How long a pod stays Ready, so that it reaches its EndpointSlice.
const POD_LIFE: Duration = Duration::from_secs(2);
const LIST_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Default)]
struct Samples {
    writes: RefCell<Latencies>,
    gets: RefCell<Latencies>,
    lists: RefCell<Latencies>,
    starts: RefCell<Latencies>,
}

/// Returns whether the request succeeded.
async fn timed(
    samples: &RefCell<Latencies>,
    since: Instant,
    request: impl Future<Output = Result<usize>>,
) -> bool {
    let is_ok = request.await.is_ok();
    samples.borrow_mut().record(is_ok.then(|| since.elapsed()));
    is_ok
}

impl Run<'_> {
    pub(super) async fn churn(&self) -> Result<()> {
        let Self { options, .. } = self;
        let (clients, samples) = (self.clients()?, Samples::default());
        let end = Instant::now() + options.window();
        let pods = paced(options.churn, options.churn.saturating_mul(options.seconds));
        let pods = pods.for_each_concurrent(CHURNING_MAX, |(at, due)| {
            self.pod_life(&clients[at as usize % clients.len()], due, &samples)
        });
        // On their own connections, so that they do not hold up the other responses.
        let listers = self.clients()?;
        let lists = async {
            for api in listers.iter().cycle().take_while(|_| Instant::now() < end) {
                let start = Instant::now();
                timed(&samples.lists, start, api.size("/api/v1/pods")).await;
                sleep_until(end.min(start + LIST_INTERVAL)).await;
            }
        };
        tokio::join!(pods, lists);
        let of_nodes = self.generator.send(Command::Read).await?.counters.writes;
        self.add_slo("writes by a user", &samples.writes.take(), 1.0);
        self.add_slo("writes by nodes", &of_nodes, 1.0);
        self.add_slo("gets", &samples.gets.take(), 1.0);
        self.add_slo("lists of all pods", &samples.lists.take(), 30.0);
        self.add_slo("pod starts", &samples.starts.take(), 5.0);
        self.delete_timed_pods().await
    }

    async fn pod_life(&self, api: &Api, due: Instant, samples: &Samples) {
        let name = self.unique_name();
        let (collection, pod) = objects::pod(&name, "churn");
        if !timed(
            &samples.writes,
            due,
            api.call(Method::POST, &collection, &pod),
        )
        .await
        {
            samples.starts.borrow_mut().record(None);
            return;
        }
        let path = format!("{collection}/{name}");
        timed(&samples.gets, Instant::now(), api.size(&path)).await;
        let ready = || self.observer.seen().ready.get(&name).copied();
        let _ = timeout(REQUEST_TIMEOUT, until(async || ready().is_some())).await;
        samples
            .starts
            .borrow_mut()
            .record(ready().map(|at| at - due));
        sleep(POD_LIFE).await;
        timed(
            &samples.writes,
            Instant::now(),
            api.call(Method::DELETE, &path, &Value::Null),
        )
        .await;
    }

    pub(super) async fn reconnect(&self) -> Result<()> {
        let start = Instant::now();
        self.generator.send(Command::Disconnect).await?;
        let resumed = async {
            loop {
                sleep(POLL).await;
                let stats = self.generator.send(Command::Read).await?;
                // At first, no watch may have noticed the disconnection yet.
                if stats.interrupted == 0 && stats.counters.watch_starts >= stats.synced {
                    self.add_time("all watches resumed", start);
                    return anyhow::Ok(());
                }
            }
        };
        tokio::try_join!(resumed, self.churn()).map(drop)
    }

    pub(super) async fn schedule(&self) -> Result<()> {
        self.delete_timed_pods().await?;
        let (clients, count, start) = (self.clients()?, self.options.burst(), Instant::now());
        let rate = |end: Instant| f64::from(count) / (end - start).as_secs_f64();
        let turns = stream::iter(clients.iter().cycle().take(count as usize)).map(Ok);
        turns
            .try_for_each_concurrent(IN_FLIGHT, |api| {
                api.create(objects::pod(&self.unique_name(), "burst"))
            })
            .await?;
        self.report.add("created", rate(Instant::now()), "pods/s");
        until(async || self.observer.seen().bound.len() >= count as usize).await;
        let last = self.observer.seen().bound.values().copied().max();
        self.report.add(
            "created to bound",
            rate(last.context("no pod was bound")?),
            "pods/s",
        );
        self.settle_all().await?;
        self.delete_timed_pods().await
    }

    async fn delete_timed_pods(&self) -> Result<()> {
        let api = &self.client(&MASTERS)?;
        while !self.observer.pods.is_empty() {
            let pods = self.observer.pods.list().into_iter();
            let left =
                stream::iter(pods.filter(|pod| pod.metadata.deletion_timestamp.is_none())).map(Ok);
            left.try_for_each_concurrent(IN_FLIGHT, |pod| async move {
                api.insist(
                    Method::DELETE,
                    &format!("{TIMED_PODS}/{}", pod.name()),
                    &Value::Null,
                )
                .await
            })
            .await?;
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }
}
