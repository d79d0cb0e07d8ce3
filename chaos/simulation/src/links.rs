//! Partial faults of the link from one host to another: a low rate, a wrong MTU, a closed port.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::{BoxedStream, Listener, Net, lock};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::time::sleep;

use crate::cluster::host_of;

/// The number of the Kubernetes nodes among the hosts.
pub const NODES: usize = usize::MAX;
const SOCKET_BUFFER: usize = 256 << 10;
/// What one connection puts into a link's queue at a time.
const BURST: usize = 4 << 10;
const MTU: usize = 1400;
const RETRANSMISSION: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    /// All connections share so many kbit/s.
    Rate(u64),
    /// Any packet blocks its connection.
    DropsAll,
    /// A full-size packet blocks its connection.
    DropsLarge,
    /// Connections that the sender dials fail. Those that it accepts work.
    Rejects,
    /// As `Rejects`, but open connections stay.
    RejectsNew,
}

/// The sending and the receiving host.
type Direction = (usize, usize);

#[derive(Clone, Default)]
pub struct Links {
    /// The fault of each link, and the simulated time until which its queue is busy.
    faults: Arc<Mutex<BTreeMap<Direction, (LinkFault, Duration)>>>,
    /// The hosts that are on, but have no process. Their kernels refuse connections.
    exited: Arc<Mutex<BTreeSet<usize>>>,
}

impl Links {
    pub fn set_exited(&self, host: usize, has_exited: bool) {
        match has_exited {
            true => lock(&self.exited).insert(host),
            false => lock(&self.exited).remove(&host),
        };
    }

    fn refuses(&self, link @ (from, to): Direction) -> bool {
        let is_cut =
            self.has(link, LinkFault::DropsAll) || self.has((to, from), LinkFault::DropsAll);
        self.has(link, LinkFault::Rejects)
            || self.has(link, LinkFault::RejectsNew)
            || !is_cut && lock(&self.exited).contains(&to)
    }

    pub fn set(&self, from: usize, to: usize, fault: LinkFault) {
        lock(&self.faults).insert((from, to), (fault, Duration::ZERO));
    }

    pub fn repair(&self) {
        lock(&self.faults).clear();
    }

    fn has(&self, link: Direction, fault: LinkFault) -> bool {
        lock(&self.faults)
            .get(&link)
            .is_some_and(|(set, _)| *set == fault)
    }

    /// Queues bytes on a slow link, and returns the time until they have passed.
    fn enqueue(&self, link: Direction, bytes: usize) -> Option<Duration> {
        let mut links = lock(&self.faults);
        let (LinkFault::Rate(kbits), busy_until) = links.get_mut(&link)? else {
            return None;
        };
        let now = turmoil::sim_elapsed()?;
        *busy_until = now.max(*busy_until) + Duration::from_micros(bytes as u64 * 8000 / *kbits);
        Some(*busy_until - now)
    }

    /// Carries one direction of a connection that was `dialed` until it ends.
    async fn relay(
        &self,
        dialed: Direction,
        link: Direction,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut buffer = vec![0; BURST];
        loop {
            let bytes = from.read(&mut buffer).await?;
            if bytes == 0 || self.has(dialed, LinkFault::Rejects) {
                return Ok(());
            }
            while self.has(link, LinkFault::DropsAll)
                || bytes > MTU && self.has(link, LinkFault::DropsLarge)
            {
                sleep(RETRANSMISSION).await;
            }
            if let Some(delay) = self.enqueue(link, bytes) {
                sleep(delay).await;
            }
            to.write_all(&buffer[..bytes]).await?;
        }
    }
}

/// One host's network, with the faults of both directions on the connections that it dials.
pub struct FaultyNet {
    pub at: usize,
    pub links: Links,
    pub inner: Arc<dyn Net>,
}

#[tonic::async_trait]
impl Net for FaultyNet {
    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        let (links, out) = (self.links.clone(), (self.at, host_of(address)));
        if links.refuses(out) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (from_peer, to_peer) = split(self.inner.connect(address).await?);
        let (socket, relayed) = duplex(SOCKET_BUFFER);
        let (from_host, to_host) = split(relayed);
        // It ends with the connection or the host.
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = links.relay(out, out, from_host, to_peer) => {}
                _ = links.relay(out, (out.1, out.0), from_peer, to_host) => {}
            }
        });
        Ok(Box::new(socket))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        self.inner.resolve(host).await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.inner.listen(address).await
    }
}
