//! The route to a node or one of its pods: the node's tunnel, a relay through another API server, or a direct
//! connection. Tunnels are found by node name, because nodes behind NAT may share addresses.
//!
//! `table` holds the open tunnels, `search` finds relays, and `shared` has those of scrapes. `endpoints::tunnel` accepts all.

mod search;
mod shared;
mod table;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apiserver_protocol::metrics::Metrics;
use async_trait::async_trait;
use futures::future::{Either, select};
use http::uri::Authority;
use seams::{BoxedStream, Rng, Seams, Tasks};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tunnel::{Class, DialError, Tunnel};

pub use table::Kind;
use table::Table;

/// How long a dial waits for a node that is reconnecting, if no direct connection works.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The lead of the likelier route before the other one is tried too, as in Happy Eyeballs.
const HEAD_START: Duration = Duration::from_millis(250);
/// A waiting dial checks this often whether a tunnel has recovered. A new tunnel wakes it at once.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An address on a node: the node's own, or a pod's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OnNode {
    /// The node's name.
    pub node: String,
    /// The address of the node or of one of its pods.
    pub ip: IpAddr,
}

impl OnNode {
    /// `None` without a node name or an IP address.
    pub fn new(node: &str, ip: &str) -> Option<Self> {
        let ip = ip.parse().ok().filter(|_| !node.is_empty())?;
        Some(Self {
            node: node.into(),
            ip,
        })
    }
}

/// What routing needs of the cluster.
#[async_trait]
pub trait Directory: Send + Sync + 'static {
    /// Whether the node is known to open tunnels.
    fn expects_tunnel(&self, node: &str) -> bool;

    /// The addresses of the other API servers.
    fn peers(&self) -> Vec<Authority>;

    /// Opens a relay; `None` if the peer has no tunnel of the node. The caller sets the deadline.
    async fn open_relay(&self, peer: &Authority, node: &str) -> io::Result<Option<BoxedStream>>;
}

/// An open connection.
pub(crate) struct Dialed {
    pub(crate) stream: BoxedStream,
    /// `None` for a direct connection.
    pub(crate) tunnel: Option<Tunnel>,
}

impl Dialed {
    fn direct(stream: BoxedStream) -> Self {
        Self {
            stream,
            tunnel: None,
        }
    }
}

/// The tunnels and relays of one API server.
pub struct Tunnels {
    /// The open tunnels, by node.
    pub table: Table,
    /// By the peer's address.
    shared_relays: Table,
    /// Looks up the nodes that open tunnels, and the other API servers.
    pub directory: Box<dyn Directory>,
    /// When each running search began, by node.
    searches: Mutex<BTreeMap<String, Instant>>,
    metrics: Arc<Metrics>,
    rng: Arc<dyn Rng>,
    tasks: Tasks,
}

impl Tunnels {
    /// `tasks` should outlive the requests, which may call webhooks while they drain.
    pub fn new(
        directory: impl Directory,
        metrics: &Arc<Metrics>,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            table: Table::new(metrics.clone()),
            shared_relays: Table::new(metrics.clone()),
            directory: Box::new(directory),
            searches: Mutex::default(),
            metrics: metrics.clone(),
            rng: seams.rng.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Runs the task of a tunnel, which is dropped at shutdown. A panic ends only that tunnel.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.tasks.token().run_until_cancelled_owned(Box::pin(task));
        self.tasks.spawn("tunnel", task);
    }

    /// Whether a dial to the node would have to wait for its tunnel. If so, a search for a relay starts.
    pub(crate) fn is_missing(self: &Arc<Self>, node: &str) -> bool {
        let is_missing = self.table.best(node).is_none() && self.directory.expects_tunnel(node);
        if is_missing {
            self.search(node);
        }
        is_missing
    }

    /// Completes once a dial to the node would have to wait for its tunnel. A long wait pings the open one.
    pub async fn until_missing(&self, node: &str) {
        while let Some((_, tunnel)) = self.table.best(node) {
            tunnel.stalled().await;
        }
        if !self.directory.expects_tunnel(node) {
            std::future::pending::<()>().await;
        }
    }

    /// Connects to a port of `target`. `direct` is polled only if no tunnel serves. The caller sets the deadline.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        target: Option<(&OnNode, u16)>,
        class: Class,
        direct: impl Future<Output = io::Result<BoxedStream>>,
    ) -> io::Result<Dialed> {
        let Some((OnNode { node, ip }, port)) = target else {
            return direct.await.map(Dialed::direct);
        };
        let target = SocketAddr::new(*ip, port);
        let direct = pin!(async { self.count("direct", direct.await).map(Dialed::direct) });
        let has_tunnel = self.table.best(node).is_some();
        match self.dial(node, target, class).await {
            Err(DialError::Lost) => {}
            dialed => return or_direct(dialed, direct).await,
        }
        let tunneled = self.dial_when_open(node, target, class);
        if has_tunnel || self.directory.expects_tunnel(node) {
            let searching_since = self.search(node);
            let direct = pin!(async {
                if let Some(since) = searching_since {
                    sleep_until(since + HEAD_START).await;
                }
                direct.await
            });
            return match select(pin!(tunneled), direct).await {
                // The direct route has had as long. A firewall that drops its packets must not hide the cause.
                Either::Left((lost @ Err(DialError::Lost), _)) => {
                    let timed_out = io::Error::new(io::ErrorKind::TimedOut, "i/o timeout");
                    or_direct(lost, std::future::ready(Err(timed_out))).await
                }
                Either::Left((dialed, direct)) => or_direct(dialed, direct).await,
                Either::Right((Ok(dialed), _)) => Ok(dialed),
                Either::Right((failed, tunneled)) => {
                    or_direct(tunneled.await, std::future::ready(failed)).await
                }
            };
        }
        if class != Class::Webhook {
            return direct.await;
        }
        // This webhook may be what keeps the node from announcing its tunnel.
        let tunneled = async {
            sleep(HEAD_START).await;
            tunneled.await
        };
        tokio::select! {
            biased;
            dialed = direct => dialed.inspect_err(|_| _ = self.search(node)),
            Ok(dialed) = tunneled => Ok(dialed),
        }
    }

    /// Dials through the best open tunnel or relay.
    async fn dial(
        &self,
        node: &str,
        target: SocketAddr,
        class: Class,
    ) -> Result<Dialed, DialError> {
        let (kind, tunnel) = self.table.best(node).ok_or(DialError::Lost)?;
        let stream = self.count(kind.route(), tunnel.dial(target, class).await)?;
        Ok(Dialed {
            stream,
            tunnel: Some(tunnel),
        })
    }

    /// Waits for a tunnel or relay, and dials through it.
    async fn dial_when_open(
        self: &Arc<Self>,
        node: &str,
        target: SocketAddr,
        class: Class,
    ) -> Result<Dialed, DialError> {
        let deadline = Instant::now() + RECONNECT_TIMEOUT;
        loop {
            let added = self.table.added();
            match self.dial(node, target, class).await {
                Err(DialError::Lost)
                    if Instant::now() < deadline || self.table.may_recover(node) => {}
                dialed => return dialed,
            }
            self.search(node);
            _ = timeout(POLL_INTERVAL, added).await;
        }
    }

    fn count<T, E>(&self, route: &str, result: Result<T, E>) -> Result<T, E> {
        let label = if result.is_ok() { "success" } else { "error" };
        self.metrics.tunnel_dials.of(&[route, label]).inc();
        result
    }
}

/// Falls back to a direct connection, unless the node itself has tried the target.
async fn or_direct(
    tunneled: Result<Dialed, DialError>,
    direct: impl Future<Output = io::Result<Dialed>>,
) -> io::Result<Dialed> {
    match tunneled {
        Ok(dialed) => Ok(dialed),
        Err(error @ DialError::Connect(_)) => Err(io::Error::other(error)),
        Err(reason) => {
            let explain =
                |error: io::Error| io::Error::new(error.kind(), format!("{error}; {reason}"));
            direct.await.map_err(explain)
        }
    }
}
