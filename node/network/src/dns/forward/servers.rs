//! Failover between name servers.
//!
//! A server is down once a later one has responded before it. A name that no server responds to
//! therefore counts against none. Servers that are down are asked last, until a health check passes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hickory_proto::op::Message;
use hickory_proto::rr::{Name, RecordType};
use seams::Rng;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::exchange::{ClientOptions, exchange, is_conclusive};
use crate::dns::cache::Question;

/// Below the 5 s after which stub resolvers give up.
const DEADLINE: Duration = Duration::from_secs(4);
/// A server that is silent for this long is joined by the next.
const STAGGER: Duration = Duration::from_millis(500);
/// The pause between health checks of a server that is down.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Servers {
    rng: Arc<dyn Rng>,
    down: watch::Sender<BTreeSet<SocketAddr>>,
}

impl Servers {
    pub(super) fn new(rng: Arc<dyn Rng>) -> Self {
        let down = watch::Sender::new(BTreeSet::new());
        Self { rng, down }
    }

    /// The first conclusive response, or else the last one.
    pub(super) async fn ask(
        &self,
        mut servers: Vec<SocketAddr>,
        question: &Question,
        client: ClientOptions,
    ) -> Option<Message> {
        servers.sort_by_cached_key(|server| self.is_down(*server));
        let deadline = Instant::now() + DEADLINE;
        let mut unasked = servers.into_iter();
        let (mut pending, mut silent) = (FuturesUnordered::new(), Vec::new());
        let mut last: Option<Message> = None;
        loop {
            if let Some(server) = unasked.next() {
                let response = exchange(server, self.id(), question, client);
                pending.push(async move { (server, response.await) });
                silent.push(server);
            }
            let only_down_remain = last.is_some() && silent.iter().all(|it| self.is_down(*it));
            let finished = tokio::select! {
                biased;
                finished = pending.next() => finished,
                () = sleep(STAGGER), if unasked.len() > 0 => continue,
                () = sleep(STAGGER), if unasked.len() == 0 && only_down_remain => None,
                () = sleep_until(deadline) => None,
            };
            match finished {
                None => return last,
                Some((server, Ok(response))) => {
                    self.mark_up(server);
                    if is_conclusive(&response) {
                        let earlier = silent.into_iter().take_while(|it| *it != server);
                        earlier.for_each(|it| self.mark_down(it));
                        return Some(response);
                    }
                    silent.retain(|it| *it != server);
                    last = Some(response);
                }
                Some((server, Err(error))) => {
                    tracing::debug!(%server, %error, "a forwarded DNS query failed");
                }
            }
        }
    }

    /// Asks the servers that are down for the root's NS records, until dropped. Any response passes.
    pub(super) async fn check(&self) {
        let question = &Question {
            name: Name::root(),
            kind: RecordType::NS,
            dnssec_ok: false,
            checking_disabled: false,
        };
        let mut down = self.down.subscribe();
        while down.wait_for(|down| !down.is_empty()).await.is_ok() {
            sleep(CHECK_INTERVAL).await;
            let servers = down.borrow().clone();
            let checks = servers.into_iter().map(|server| async move {
                let response = exchange(server, self.id(), question, ClientOptions::default());
                if let Ok(Ok(_)) = timeout(STAGGER, response).await {
                    self.mark_up(server);
                }
            });
            join_all(checks).await;
        }
    }

    /// Forgets which servers are down.
    pub(super) fn reset(&self) {
        self.down.send_replace(BTreeSet::new());
    }

    pub(super) fn is_down(&self, server: SocketAddr) -> bool {
        self.down.borrow().contains(&server)
    }

    fn mark_down(&self, server: SocketAddr) {
        if self.down.send_if_modified(|down| down.insert(server)) {
            tracing::info!(%server, "a name server is slow or down; preferring the others");
        }
    }

    fn mark_up(&self, server: SocketAddr) {
        if self.down.send_if_modified(|down| down.remove(&server)) {
            tracing::info!(%server, "a name server responds again");
        }
    }

    fn id(&self) -> u16 {
        self.rng.next_u64() as u16
    }
}
