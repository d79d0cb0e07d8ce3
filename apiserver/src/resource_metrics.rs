//! The data of the Metrics API: CPU and memory usage, from the nodes' `/stats/summary`.
//!
//! A node is scraped when a request needs it, and the result is cached, so a cluster that nobody asks about
//! costs nothing. `endpoints::resource_metrics` serves the API.
//!
//! - `summary`: reads a node's summary

mod summary;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apiserver_protocol::catalog::{External, Priority, Served};
use seams::lock;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

pub(crate) use summary::{NodeUsage, Usage};

pub(crate) const GROUP: &str = "metrics.k8s.io";

/// How long a scrape, or its failure, is reused: metrics-server's usual resolution.
const MAX_AGE: Duration = Duration::from_secs(15);
/// An older scrape is dropped rather than used as the start of a CPU rate.
const BASELINE_MAX_AGE: Duration = Duration::from_secs(90);
/// Scrapes that run at once from each queue, over all requests.
const SCRAPES_MAX: usize = 64;

/// The last scrape of a node; it holds no usage if it failed.
type Scrape = Option<(Instant, Option<Arc<NodeUsage>>)>;

/// The recent scrapes of nodes.
pub(crate) struct UsageCache {
    /// By the node's UID. The inner lock makes concurrent requests share one scrape.
    nodes: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Scrape>>>>,
    scrapes: Semaphore,
    /// For attempts through the shared relays, which a silent peer may hold up.
    relayed_scrapes: Semaphore,
    /// For nodes whose tunnel must be found first, which may take the whole timeout.
    unrouted_scrapes: Semaphore,
}

impl Default for UsageCache {
    fn default() -> Self {
        Self {
            nodes: Mutex::default(),
            scrapes: Semaphore::new(SCRAPES_MAX),
            relayed_scrapes: Semaphore::new(SCRAPES_MAX),
            unrouted_scrapes: Semaphore::new(SCRAPES_MAX),
        }
    }
}

impl UsageCache {
    /// The usage of a node and its pods. `scrape` fetches the summary, and is awaited only if needed.
    /// When `unrouted` completes, a waiting scrape tries `relayed`. If that does not reach the node, it moves to the
    /// queue of nodes without a route.
    pub(crate) async fn get(
        &self,
        node_uid: &str,
        unrouted: impl Future<Output = ()>,
        relayed: impl Future<Output = Option<Result<api::doc::Doc, String>>>,
        scrape: impl Future<Output = Option<api::doc::Doc>>,
        deadline: Instant,
    ) -> Option<Arc<NodeUsage>> {
        let slot = lock(&self.nodes)
            .entry(node_uid.to_string())
            .or_default()
            .clone();
        let refreshed = async {
            let mut last = slot.lock().await;
            let baseline = match &*last {
                Some((at, usage)) if at.elapsed() < MAX_AGE => return usage.clone(),
                Some((at, usage)) if at.elapsed() < BASELINE_MAX_AGE => usage.clone(),
                _ => None,
            };
            let permit = tokio::select! {
                biased;
                () = unrouted => None,
                permit = self.scrapes.acquire() => permit.ok(),
            };
            let summary = match permit {
                Some(_permit) => scrape.await,
                None => match queued(&self.relayed_scrapes, relayed).await {
                    None => queued(&self.unrouted_scrapes, scrape).await,
                    Some(summary) => summary.ok(),
                },
            };
            let usage =
                summary.map(|summary| Arc::new(NodeUsage::read(&summary, baseline.as_deref())));
            *last = Some((Instant::now(), usage.clone()));
            usage
        };
        timeout_at(deadline, refreshed).await.ok()?
    }

    /// Drops the scrapes that are too old to be of use.
    pub(crate) fn expire(&self) {
        lock(&self.nodes).retain(|_, slot| {
            let is_recent = |scrape: &Scrape| {
                scrape
                    .as_ref()
                    .is_some_and(|(at, _)| at.elapsed() < BASELINE_MAX_AGE)
            };
            Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|scrape| is_recent(&scrape))
        });
    }
}

async fn queued<T>(queue: &Semaphore, scrape: impl Future<Output = Option<T>>) -> Option<T> {
    let _permit = queue.acquire().await.ok()?;
    scrape.await
}

/// The API's entry in discovery, with the priority that metrics-server registers.
pub(crate) fn discovery(version: &'static str) -> External {
    let resource = |name: &'static str, kind: &'static str, namespaced| Served {
        name: name.into(),
        kind: kind.into(),
        list_kind: format!("{kind}List").into(),
        namespaced,
        verbs: vec!["get".into(), "list".into()],
        ..Served::default()
    };
    External {
        group: GROUP.into(),
        version: version.into(),
        priority: Priority {
            group: 100,
            version: 100,
        },
        is_stale: false,
        resources: vec![
            resource("nodes", "NodeMetrics", false),
            resource("pods", "PodMetrics", true),
        ],
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use api::doc::Doc;
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_node_that_no_shared_relay_reaches_is_scraped_again() {
        let deadline = Instant::now() + MAX_AGE;
        for (relayed, expected) in [(None, true), (Some(Err("timed out".to_string())), false)] {
            let cache = UsageCache::default();
            let scrape = ready(Some(Doc::new()));
            let usage = cache.get("far", ready(()), ready(relayed), scrape, deadline);
            assert_eq!(usage.await.is_some(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_relays_do_not_starve_nodes_with_a_tunnel() {
        let cache = UsageCache::default();
        let deadline = Instant::now() + Duration::from_secs(15);
        let uids = Vec::from_iter((0..SCRAPES_MAX).map(|uid| uid.to_string()));
        let hanging = uids
            .iter()
            .map(|uid| cache.get(uid, ready(()), pending(), pending(), deadline + MAX_AGE));
        let near = async {
            sleep(Duration::from_secs(1)).await;
            cache
                .get(
                    "near",
                    pending(),
                    ready(None),
                    ready(Some(Doc::new())),
                    deadline,
                )
                .await
        };
        assert!(tokio::join!(join_all(hanging), near).1.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_without_a_route_do_not_starve_the_others() {
        // A relay to a silent master is lost only once its ping is late.
        for lost_after in [0, 2].map(Duration::from_secs) {
            let cache = UsageCache::default();
            let deadline = Instant::now() + Duration::from_secs(15);
            let uids = Vec::from_iter((0..10 * SCRAPES_MAX).map(|uid| uid.to_string()));
            let lost = uids.iter().map(|uid| {
                let timed_out = async {
                    sleep(Duration::from_secs(5)).await;
                    None
                };
                cache.get(uid, sleep(lost_after), ready(None), timed_out, deadline)
            });
            let healthy = async {
                sleep(Duration::from_secs(1)).await;
                let summary = ready(Some(Doc::new()));
                cache
                    .get("near", pending(), ready(None), summary, deadline)
                    .await?;
                let relayed = ready(Some(Ok(Doc::new())));
                cache
                    .get("far", ready(()), relayed, ready(None), deadline)
                    .await
            };
            let (_, usage) = tokio::join!(join_all(lost), healthy);
            assert!(usage.is_some(), "{lost_after:?}");
        }
    }
}
