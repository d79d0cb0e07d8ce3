//! Forwards questions to the servers of a stub domain, or else to the upstream servers.

mod exchange;
mod in_flight;
mod servers;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Name;
use node_base::context::Context;
use node_base::resolv_conf::{self, Client};
use rustix::process::{Resource, getrlimit};
use seams::{Rng, lock};
use tokio::time::Instant;

pub(super) use self::exchange::ClientOptions;
use self::in_flight::InFlight;
use self::servers::Servers;
use super::PORT;
use super::cache::{Cache, Question};
use super::message::Answer;
use super::settings::{MAX_SERVERS, Routes};

/// As `max_concurrent` in kubeadm's configuration of CoreDNS.
const MAX_IN_FLIGHT: usize = 1000;

pub(super) struct Forwarder {
    state: Mutex<State>,
    servers: Arc<Servers>,
    in_flight: InFlight<(Question, Vec<SocketAddr>)>,
}

struct State {
    routes: Routes,
    /// The servers of `resolv.conf`.
    node_servers: Vec<SocketAddr>,
    /// The addresses of this server, which would form a loop.
    own: Vec<SocketAddr>,
    /// Replaced when the servers change, so that late responses of the old ones are discarded too.
    cache: Arc<Mutex<Cache>>,
}

/// The number of queries that may wait for other servers. Each needs a socket per server, and one
/// for its client over TCP.
pub(super) fn max_in_flight() -> usize {
    let files = getrlimit(Resource::Nofile).current;
    let files = files.and_then(|files| usize::try_from(files).ok());
    (files.unwrap_or(usize::MAX) / (MAX_SERVERS + 1)).min(MAX_IN_FLIGHT)
}

impl Forwarder {
    pub(super) fn new(routes: Routes, rng: Arc<dyn Rng>, max_in_flight: usize) -> Self {
        Self {
            state: Mutex::new(State {
                routes,
                node_servers: Vec::new(),
                own: Vec::new(),
                cache: Arc::new(Mutex::new(Cache::new())),
            }),
            servers: Arc::new(Servers::new(rng)),
            in_flight: InFlight::new(max_in_flight),
        }
    }

    /// Also clears the cache.
    pub(super) fn set_routes(&self, routes: Routes) {
        let mut state = lock(&self.state);
        state.routes = routes;
        self.reset(&mut state);
    }

    /// Reads `resolv.conf`. After a failure the servers stay. The `own` addresses are never asked.
    pub(super) async fn reload(&self, ctx: &Context, own: &[IpAddr]) -> io::Result<()> {
        lock(&self.state).own = own.iter().map(|it| SocketAddr::new(*it, PORT)).collect();
        let path = ctx.config.resolv_conf.clone();
        let servers = ctx
            .tasks
            .blocking(move || resolv_conf::servers(&path, Client::ClusterDns))
            .await?;
        let mut state = lock(&self.state);
        if state.node_servers != servers {
            state.node_servers = servers;
            self.reset(&mut state);
        }
        Ok(())
    }

    fn reset(&self, state: &mut State) {
        state.cache = Arc::new(Mutex::new(Cache::new()));
        self.servers.reset();
    }

    /// Runs the health checks of unresponsive servers until dropped.
    pub(super) async fn check_servers(&self) {
        self.servers.check().await;
    }

    pub(super) async fn resolve(&self, question: Question, client: ClientOptions) -> Answer {
        let ((domain, addresses), cache) = {
            let state = lock(&self.state);
            if let Some(answer) = lock(&state.cache).get(&question, Instant::now()) {
                return answer;
            }
            (state.route(&question.name), state.cache.clone())
        };
        let (key, servers) = ((question.clone(), addresses.clone()), self.servers.clone());
        let lookup = Box::pin(async move {
            let response = servers.ask(addresses, &question, client).await?;
            lock(&cache).put(question, &response, Instant::now());
            Some(Answer::from(response))
        });
        let answer = self
            .in_flight
            .run((client.address, domain), key, lookup)
            .await;
        answer.unwrap_or_else(|| Answer::empty(ResponseCode::ServFail))
    }
}

impl State {
    /// The domain that a query counts against, and the servers to ask.
    fn route(&self, name: &Name) -> (Name, Vec<SocketAddr>) {
        let stubs = self.routes.stub_domains.iter();
        let stubs = stubs.filter(|(domain, _)| domain.zone_of(name));
        let (domain, servers) = match stubs.max_by_key(|(domain, _)| domain.num_labels()) {
            Some((domain, servers)) => (domain.clone(), servers),
            None if self.routes.upstreams.is_empty() => (name.trim_to(2), &self.node_servers),
            None => (name.trim_to(2), &self.routes.upstreams),
        };
        let servers = servers.iter().filter(|server| !self.own.contains(server));
        (domain, servers.copied().take(MAX_SERVERS).collect())
    }
}

#[cfg(test)]
mod tests;
