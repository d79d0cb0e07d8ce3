//! The network of a process in a local cluster: the real one, with the supervisor's partitions and delays.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use hosts::Host;
use seams::{BoxedStream, Listener, Net, RealNet, Seams, Tasks, lock};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{TcpListener, TcpSocket, UnixStream};
use tokio::time::{sleep, timeout};

use super::gate::{Gate, Gated};
use super::{Routes, VARIABLE, packet_delay, stream_delay};

/// The first routes are sent before the process starts.
const FIRST_ROUTES_TIMEOUT: Duration = Duration::from_secs(10);
const BACKLOG: u32 = 1024;

/// The supervisor sends routes only when they change, so a process that executes itself passes them on.
static LATEST_ROUTES: Mutex<Option<String>> = Mutex::new(None);

type Supervisor = Lines<BufReader<UnixStream>>;

/// The real world; in a process of a local cluster, with that cluster's network. Call it once per process.
///
/// # Errors
/// If the supervisor's routes cannot be read.
pub async fn seams() -> io::Result<Seams> {
    let mut seams = Seams::real();
    if let Ok(inherited) = std::env::var(VARIABLE) {
        let socket = io::stdin().as_fd().try_clone_to_owned()?;
        let socket = std::os::unix::net::UnixStream::from(socket);
        socket.set_nonblocking(true)?;
        let endpoint =
            Endpoint::start(UnixStream::from_std(socket)?, inherited, seams.tasks()).await?;
        seams.net = Arc::new(endpoint);
    }
    Ok(seams)
}

/// The environment variable that keeps this process in its local cluster across an `exec`.
pub fn restart_variable() -> Option<(&'static str, String)> {
    Some((VARIABLE, lock(&LATEST_ROUTES).clone()?))
}

fn adopt(line: String) -> serde_json::Result<Routes> {
    let routes = serde_json::from_str(&line)?;
    *lock(&LATEST_ROUTES) = Some(line);
    Ok(routes)
}

struct Endpoint {
    /// The gate and the round-trip time in milliseconds, by address.
    routes: BTreeMap<String, (Arc<Gate>, u16)>,
    namespace: Option<Host>,
    tasks: Tasks,
}

impl Endpoint {
    async fn start(socket: UnixStream, inherited: String, tasks: Tasks) -> io::Result<Self> {
        let mut supervisor = BufReader::new(socket).lines();
        let first = match adopt(inherited) {
            Ok(routes) => routes,
            Err(_) => {
                let line = timeout(FIRST_ROUTES_TIMEOUT, supervisor.next_line()).await??;
                adopt(line.unwrap_or_default())?
            }
        };
        let namespace = first.namespace.as_deref().map(Host::open_network);
        let (mut routes, mut gates) = (BTreeMap::new(), BTreeMap::new());
        for (address, route) in first.to {
            let gate = Arc::new(Gate::default());
            gate.set_closed(route.is_cut);
            gates.insert(address.clone(), gate.clone());
            routes.insert(address, (gate, route.round_trip_millis));
        }
        let endpoint = Self {
            routes,
            namespace: namespace.transpose()?,
            tasks: tasks.clone(),
        };
        let updates = tasks
            .token()
            .run_until_cancelled_owned(follow(supervisor, gates));
        tasks.spawn("local routes", updates);
        Ok(endpoint)
    }

    async fn dial(&self, address: &str, round_trip_millis: u16) -> io::Result<BoxedStream> {
        if round_trip_millis == 0 {
            return RealNet.connect(address).await;
        }
        let Some(namespace) = &self.namespace else {
            let round_trip = Duration::from_millis(round_trip_millis.into());
            // TCP's handshake.
            sleep(round_trip).await;
            let stream = RealNet.connect(address).await?;
            return Ok(stream_delay::delay(stream, round_trip, &self.tasks));
        };
        let mut far: SocketAddr = address.parse().map_err(io::Error::other)?;
        far.set_ip(packet_delay::address(round_trip_millis).into());
        let stream = namespace.within(TcpSocket::new_v4)?.connect(far).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

/// Applies and confirms routes until the supervisor is gone. It reports those that are not confirmed.
async fn follow(mut supervisor: Supervisor, gates: BTreeMap<String, Arc<Gate>>) -> io::Result<()> {
    while let Some(line) = supervisor.next_line().await? {
        let Ok(routes) = adopt(line) else {
            continue;
        };
        for (address, gate) in &gates {
            gate.set_closed(routes.to.get(address).is_some_and(|route| route.is_cut));
        }
        let confirmation = format!("{}\n", routes.version);
        let socket = supervisor.get_mut();
        socket.write_all(confirmation.as_bytes()).await?;
    }
    Ok(())
}

#[async_trait]
impl Net for Endpoint {
    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        let Some((gate, round_trip_millis)) = self.routes.get(address) else {
            return RealNet.connect(address).await;
        };
        gate.clone().opened().await;
        let stream = self.dial(address, *round_trip_millis).await?;
        Ok(Box::new(Gated::new(stream, gate.clone())))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        RealNet.resolve(host).await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let near = RealNet.listen(address).await?;
        let Some(namespace) = &self.namespace else {
            return Ok(near);
        };
        let socket = namespace.within(TcpSocket::new_v4)?;
        socket.set_reuseaddr(true)?;
        socket.bind((packet_delay::LOCAL, near.local_addr()?.port()).into())?;
        let far = socket.listen(BACKLOG)?;
        Ok(Box::new(Listeners { near, far }))
    }
}

/// Accepts on loopback and in the namespace that delays packets.
struct Listeners {
    near: Box<dyn Listener>,
    far: TcpListener,
}

#[async_trait]
impl Listener for Listeners {
    async fn accept(&mut self) -> io::Result<(BoxedStream, SocketAddr)> {
        let (stream, peer) = tokio::select! {
            accepted = self.near.accept() => return accepted,
            accepted = self.far.accept() => accepted?,
        };
        stream.set_nodelay(true)?;
        // The peer's address in the namespace only encodes the delay.
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, peer.port()));
        let stream: BoxedStream = Box::new(stream);
        Ok((stream, peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.near.local_addr()
    }

    fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.near.socket()
    }
}
