//! API servers over HTTPS: one transport over all masters.
//!
//! Requests go to one server until it fails, then to the next. A server that answers no ping is dead:
//! with the default [`Timings`] it is left within two seconds; one that answers pings alone, within three.
//! A request that certainly was not processed is sent elsewhere, and so is one that only reads; others fail,
//! since nobody knows whether they were done. Watches break off and are taken up elsewhere by their
//! informers, where they were: a server that is cut off from the others ends them. Whoever loses its
//! connection goes to the next server, so that clients spread over all of them again.
//!
//! - [`config`]: where servers are and what to show them, also from kubeconfigs
//! - `exec`, `proxy`: the credential plugin and the proxy of a kubeconfig
//! - `failover`: one request at one server after the other
//! - [`link`]: connections to one server
//! - [`masters`]: which servers there are, for those who run for long
//! - `nearest`: those who run for long prefer near servers, and return to theirs after a failure
//! - [`service_account`]: requests in the names of service accounts
//! - [`shown`]: certificates as servers show them
//! - `slack`: extends these timings for the nodes of a large cluster; `polls`: skips their needless polls
//! - `upgrade`: requests that switch protocols

use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use api::url::Url;
use futures::future::BoxFuture;
use http::uri::Authority;
use http::{Request, Response};
use kube::client::Body;
use seams::{Seams, Tasks, lock};
use tokio::sync::watch;
use tokio::time::Instant;
use tower::{BoxError, Service};

use crate::transport::{Access, Identity, transport};

pub mod config;
mod exec;
mod failover;
pub mod link;
pub mod masters;
mod nearest;
mod polls;
mod proxy;
pub mod service_account;
pub mod shown;
mod slack;
mod upgrade;

pub use config::{Config, ConfigError, Source};
use config::{Credentials, TlsParts};
use exec::Plugin;
use link::{Link, Streamed};
use nearest::Ranking;
use proxy::Proxy;
use service_account::{AsServiceAccount, Tokens};
pub use slack::Slack;

/// How soon a dead server is noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// Between pings of a connection on which nothing comes.
    pub ping_interval: Duration,
    /// For the answer to a ping.
    pub ping_timeout: Duration,
    /// For a new connection, handshakes included; more after failures.
    pub connect: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            ping_interval: Duration::from_millis(750),
            ping_timeout: Duration::from_millis(1000),
            connect: Duration::from_millis(1500),
        }
    }
}

/// A transport over several servers. Clones share their connections.
#[derive(Clone)]
pub struct Remote {
    inner: Arc<Inner>,
}

struct Inner {
    ring: Mutex<Ring>,
    ranking: Ranking,
    credentials: Credentials,
    plugin: Option<Plugin>,
    proxy: Option<Proxy>,
    tls: Arc<TlsParts>,
    timings: Timings,
    slack: Slack,
    seams: Seams,
    tasks: Tasks,
}

/// All servers, never none.
#[derive(Default)]
struct Ring {
    servers: Vec<Arc<Link>>,
    /// The server that requests go to.
    current: usize,
}

impl Ring {
    /// Sends requests to another server. Connections that ended while it was not in use are no reason to leave it again.
    fn move_to(&mut self, index: usize) {
        self.current = index % self.servers.len();
        self.servers[self.current].drop_closed_connections();
    }
}

impl Remote {
    /// A transport that shows what the configuration says, until the tasks end.
    ///
    /// # Errors
    ///
    /// If the configuration makes no sense, or files that it names cannot be read.
    pub fn new(config: &Config, seams: &Seams, tasks: &Tasks) -> Result<Self, ConfigError> {
        Self::ranked(config, Ranking::new(&*seams.rng), seams, tasks)
    }

    fn ranked(
        config: &Config,
        ranking: Ranking,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<Self, ConfigError> {
        let tls = TlsParts::new(config, seams);
        // What is wrong with certificates is told now, not at the first request.
        tls.connector()?;
        let remote = Self {
            inner: Arc::new(Inner {
                ring: Mutex::default(),
                ranking,
                credentials: Credentials::new(config, seams)?,
                plugin: Plugin::of(config, seams)?,
                proxy: config.proxy_url.as_deref().map(Proxy::parse).transpose()?,
                tls: Arc::new(tls),
                timings: config.timings,
                slack: config.slack.clone(),
                seams: seams.clone(),
                tasks: tasks.clone(),
            }),
        };
        remote.turn_to(&config.servers)?;
        Ok(remote)
    }

    /// Lets requests go to these servers from now on. Connections to those that stay are kept, and what is
    /// under way elsewhere goes on.
    fn turn_to(&self, servers: &[String]) -> Result<(), ConfigError> {
        let inner = &*self.inner;
        let authorities: Result<Vec<Authority>, _> =
            servers.iter().map(|server| authority(server)).collect();
        let mut authorities = authorities?;
        if authorities.is_empty() {
            return Err(ConfigError::new("no API server is configured"));
        }
        let mut ring = inner.ring();
        let before = std::mem::take(&mut ring.servers);
        let current = before.get(ring.current).map(|link| link.authority());
        // Clients spread over all servers, and so do those of a server that fails.
        authorities.sort_by_key(|server| inner.ranking.of(server));
        let kept = authorities.iter().position(|one| Some(one) == current);
        let link = |authority: Authority| {
            let known = before.iter().find(|link| *link.authority() == authority);
            known
                .cloned()
                .unwrap_or_else(|| Arc::new(inner.link(authority)))
        };
        ring.servers = authorities.into_iter().map(link).collect();
        match kept {
            Some(index) => ring.current = index,
            None => ring.move_to(0),
        }
        Ok(())
    }

    /// Access for a component whose credentials the configuration has; its service accounts act by tokens
    /// that it asks for.
    ///
    /// # Errors
    ///
    /// As [`Self::new`].
    pub fn access(
        agent: &str,
        config: &Config,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<Access, ConfigError> {
        let own = Self::new(config, seams, tasks)?;
        let nobody = Self::new(&config.without_credentials(), seams, tasks)?;
        Ok(Self::access_by(agent, own, nobody))
    }

    /// The same for a component that runs for long: it goes on with masters that come later, and leaves those
    /// that are gone for good; it prefers near ones. The receiver is told of all masters whenever they change.
    ///
    /// # Errors
    ///
    /// As [`Self::new`].
    pub fn lasting_access(
        agent: &str,
        config: &Config,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<(Access, watch::Receiver<Vec<String>>), ConfigError> {
        let own = Self::new(config, seams, tasks)?;
        let nobody = Self::ranked(
            &config.without_credentials(),
            own.inner.ranking,
            seams,
            tasks,
        )?;
        let access = Self::access_by(agent, own.clone(), nobody.clone());
        let client = access.client(&Identity::Component, None);
        let known = config.servers.clone();
        nearest::follow([own.clone(), nobody.clone()], tasks);
        let masters = masters::follow(
            vec![own, nobody],
            client,
            known,
            config.discovers_eagerly,
            seams,
            tasks,
        );
        Ok((access, masters))
    }

    /// The current [`Slack`] of its configuration.
    pub fn slack(&self) -> Duration {
        self.inner.slack.get()
    }

    /// Sets the [`Slack`] until a server next names one.
    pub fn assume_slack(&self, slack: Duration) {
        self.inner.slack.set(slack);
    }

    /// Names the node in deferrable handshakes, so that a busy server admits it first if it has a pending pod. Only
    /// the first call counts.
    pub fn set_node_name(&self, node: &str) {
        self.inner.slack.0.node.get_or_init(|| node.into());
    }

    /// The server that responded last, as `https://HOST:PORT`, if it announced that one tunnel is enough.
    pub fn home(&self) -> watch::Receiver<Option<String>> {
        self.inner.slack.0.home.subscribe()
    }

    /// Waits until the next poll of an object in [`api::slack::POLLED`]: one `interval`, or several while the servers
    /// report no change. `polled` is the start of the last poll, if that succeeded.
    pub async fn wait_to_poll(&self, polled: Option<Instant>, interval: Duration) {
        self.inner.slack.0.polls.wait(polled, interval).await;
    }

    /// Makes this transport discover the masters that come and go, until its tasks end.
    pub fn follow_masters(&self, known: Vec<String>) {
        let client = kube::Client::new(transport(self.clone()), "default");
        let Inner { seams, tasks, .. } = &*self.inner;
        masters::follow(vec![self.clone()], client, known, false, seams, tasks);
    }

    /// Sends a request to the current server exactly once, without failover or retry.
    ///
    /// # Errors
    ///
    /// If there is no response. The error says whether the server may have processed the request.
    pub async fn send_once(
        &self,
        request: Request<Body>,
    ) -> Result<Response<Streamed>, link::Failure> {
        failover::send_once(&self.inner, request).await
    }

    /// Sends a GET to the server `https://HOST:PORT` only, on a new connection that ends with the response. The
    /// caller sets the deadline.
    ///
    /// # Errors
    ///
    /// If there is no response.
    pub async fn get_at(&self, server: &str, path: &str) -> Result<Response<Streamed>, BoxError> {
        let link = self.inner.link(authority(server)?);
        let mut request = Request::get(format!("https://{}{path}", link.authority()))
            .version(http::Version::HTTP_2)
            .body(Body::empty())?;
        self.inner.authenticate(request.headers_mut()).await?;
        let response = link.place().await?.send(request).await;
        response.map_err(|(link::Failure::Unsent(error, _) | link::Failure::Unknown(error))| error)
    }

    fn access_by(agent: &str, own: Self, nobody: Self) -> Access {
        let component = {
            let own = own.clone();
            Access::new(agent, move |_| transport(own.clone()))
        };
        let tokens = Tokens::new(component.client(&Identity::Component, None));
        Access::new(agent, move |identity| match identity {
            Identity::Component => transport(own.clone()),
            Identity::ServiceAccount { namespace, name } => {
                let token = tokens.of(namespace, name);
                transport(AsServiceAccount::new(transport(nobody.clone()), token))
            }
        })
    }
}

impl Inner {
    fn ring(&self) -> MutexGuard<'_, Ring> {
        lock(&self.ring)
    }

    /// Adds the credentials that travel in headers.
    async fn authenticate(&self, headers: &mut http::HeaderMap) -> Result<(), BoxError> {
        self.credentials.add_to(headers);
        if let Some(plugin) = &self.plugin {
            plugin.credential().await?.apply(headers, &self.tls)?;
        }
        Ok(())
    }

    fn link(&self, authority: Authority) -> Link {
        let (tls, seams, tasks) = (&self.tls, &self.seams, &self.tasks);
        Link::new(
            authority,
            self.proxy.clone(),
            tls,
            self.timings,
            self.slack.clone(),
            seams,
            tasks,
        )
    }

    /// The server that requests go to, and how many there are.
    fn server(&self) -> (Arc<Link>, usize) {
        let mut ring = self.ring();
        let current = ring.current;
        if ring.servers[current].has_ended() {
            ring.move_to(current + 1);
        }
        (ring.servers[ring.current].clone(), ring.servers.len())
    }

    /// Lets requests go to the next server, unless somebody already did.
    fn leave(&self, server: &Arc<Link>) {
        let mut ring = self.ring();
        let current = ring.current;
        if Arc::ptr_eq(&ring.servers[current], server) {
            ring.move_to(current + 1);
        }
    }
}

impl Service<Request<Body>> for Remote {
    type Response = Response<Streamed>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move { failover::send(&this.inner, request).await })
    }
}

fn authority(server: &str) -> Result<Authority, ConfigError> {
    let wrong = || ConfigError::new(format!("{server:?} is not https://HOST:PORT"));
    let url = Url::parse(server).map_err(|_| wrong())?;
    if url.scheme != "https" || !matches!(&*url.path, "" | "/") {
        return Err(wrong());
    }
    url.host.parse().map_err(|_| wrong())
}

#[cfg(test)]
mod tests;
