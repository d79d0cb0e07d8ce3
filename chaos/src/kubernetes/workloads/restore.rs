//! K3: clients keep writing and watching while the cluster is restored from a backup.

use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use futures::future::{join_all, join3, try_join_all};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::config_maps::{Selector, churn, list};
use super::informer::Informer;
use crate::kubernetes::checkers;
use crate::kubernetes::resource::{self, CONFIG_MAPS, Resource};
use crate::kubernetes::servers::BACKOFF;
use crate::kubernetes::workload::{Checker, Context, RETRY_TIMEOUT, Workload};

pub(in crate::kubernetes) const NAME: &str = "restore";
/// The `f` of the notes that hold a [`StaleWatch`].
pub(in crate::kubernetes) const STALE_WATCH: &str = "stale-watch";
const KEYS: usize = 10;
const WRITERS: usize = 2;
const INFORMERS: usize = 3;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const WATCH_SECONDS: u64 = 3;

/// A watch on a restored cluster from a revision of the old one.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::kubernetes) struct StaleWatch {
    pub(in crate::kubernetes) server: usize,
    pub(in crate::kubernetes) from: i64,
    /// Whether it was answered with 410, and not with events or silence.
    pub(in crate::kubernetes) is_expired: bool,
}

#[derive(Default)]
pub(super) struct Restore {
    informers: Mutex<Vec<Informer>>,
    /// The latest revision seen, with its epoch.
    latest: Mutex<Option<(usize, i64)>>,
}

#[async_trait]
impl Workload for Restore {
    fn name(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "K3: a restored cluster reuses no revision, and its clients relist; needs a restore or a recovery"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CONFIG_MAPS]
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![checkers::restore::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        let revision = resource::revision(&context.ensure(list(context, NAME)).await?);
        *self.latest.lock().await = revision.map(|revision| (context.servers.epoch(), revision));
        Ok(())
    }

    async fn run(&self, context: &Context) {
        let dice = |client: usize| context.dice(client as u64);
        let mut informers = self.informers.lock().await;
        informers.extend(
            (0..INFORMERS)
                .map(|informer| Informer::new(NAME, Selector::All, dice(WRITERS + informer))),
        );
        let writers = (0..WRITERS).map(|writer| churn(context, NAME, KEYS, dice(writer), WRITERS));
        let sampler = async {
            while context.sleep(SAMPLE_INTERVAL).await {
                self.sample(context).await;
            }
        };
        join3(
            join_all(writers),
            join_all(informers.iter_mut().map(|informer| informer.run(context))),
            sampler,
        )
        .await;
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        self.sample(context).await;
        let mut informers = self.informers.lock().await;
        try_join_all(
            informers
                .iter_mut()
                .map(|informer| informer.converge(context)),
        )
        .await?;
        Ok(())
    }
}

impl Restore {
    /// Reads the current revision. After a restore, first watches from the previous one on every server.
    async fn sample(&self, context: &Context) {
        let mut latest = self.latest.lock().await;
        let epoch = context.servers.epoch();
        if let Some((_, from)) = latest.take_if(|(seen_in, _)| *seen_in != epoch) {
            join_all((0..context.servers.count()).map(|server| watch_stale(context, server, from)))
                .await;
        }
        let reply = context
            .servers
            .retry(&list(context, NAME), SAMPLE_INTERVAL)
            .await;
        if let Some(revision) = reply
            .revision()
            .filter(|_| context.servers.epoch() == epoch)
        {
            *latest = Some((epoch, revision));
        }
    }
}

/// Retries until the server answers a watch, and records the answer.
async fn watch_stale(context: &Context, server: usize, from: i64) {
    let request = list(context, NAME)
        .query("resourceVersion", from)
        .query("timeoutSeconds", WATCH_SECONDS);
    let request = request.timeout(Duration::from_secs(WATCH_SECONDS * 3));
    let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, BACKOFF);
    while Instant::now() < deadline {
        let is_expired = match context.servers.watch(server, &request).await {
            Err(reply) => reply.is(410).then_some(true),
            Ok(mut watch) => {
                let opened = Instant::now();
                match watch.next().await {
                    Ok(Some(event)) if event["type"] == "ERROR" => {
                        (event["object"]["code"] == 410).then_some(true)
                    }
                    Ok(Some(_)) => Some(false),
                    // A server that shuts down ends its watches early.
                    Ok(None) => (opened.elapsed().as_secs() + 1 >= WATCH_SECONDS).then_some(false),
                    Err(_) => None,
                }
            }
        };
        if let Some(is_expired) = is_expired {
            return context.note(
                STALE_WATCH,
                json!(StaleWatch {
                    server,
                    from,
                    is_expired
                }),
            );
        }
        sleep(backoff.next_exact()).await;
    }
}
