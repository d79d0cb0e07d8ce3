//! The network between regions: latency for each pair of hosts, jitter, loss, and traffic counters.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chaos::dice::Dice;
use seams::sim::SimNet;
use seams::{BoxedStream, Listener, Net, lock};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep};
use turmoil::Sim;

use crate::cluster::{host_name, host_of};

/// The round trip within a region, in milliseconds: the simulation delivers a packet a tick later at the earliest.
const LOCAL_MS: u64 = 2;
/// Linux retransmits a segment after a round trip and at least this long.
const RETRANSMISSION_MS: u64 = 200;

/// Round trips between regions, which are numbered from 0.
#[derive(Debug, Clone)]
pub struct Wan {
    /// For each region, the milliseconds to those before it.
    round_trips: Vec<Vec<u64>>,
    is_lossy: bool,
}

impl Wan {
    /// Three regions, with the milliseconds of a–b, a–c and b–c.
    pub fn new([ab, ac, bc]: [u64; 3]) -> Wan {
        Wan {
            round_trips: vec![vec![], vec![ab], vec![ac, bc]],
            is_lossy: false,
        }
    }

    pub fn uniform(round_trip: Duration) -> Wan {
        Wan::new([round_trip.as_millis() as u64; 3])
    }

    fn of(profile: seams::Wan) -> Wan {
        Wan::new(profile.round_trips_millis().map(u64::from))
    }

    pub fn metro() -> Wan {
        Wan::of(seams::Wan::Metro)
    }

    pub fn continent() -> Wan {
        Wan::of(seams::Wan::Continent)
    }

    pub fn world() -> Wan {
        Wan::of(seams::Wan::World)
    }

    /// The three profiles, without and with jitter and loss.
    pub fn profiles() -> [(&'static str, Wan); 6] {
        [
            ("metro", Wan::metro()),
            ("continent", Wan::continent()),
            ("world", Wan::world()),
            ("lossy metro", Wan::metro().lossy()),
            ("lossy continent", Wan::continent().lossy()),
            ("lossy world", Wan::world().lossy()),
        ]
    }

    /// Adds up to 10 % of jitter and 1 % of loss between regions. The simulated TCP does not retransmit, so a lost
    /// segment is one that arrives a retransmission timeout late, and holds up those behind it.
    pub fn lossy(mut self) -> Wan {
        self.is_lossy = true;
        self
    }

    /// Adds a region, with the milliseconds to the others.
    pub fn with_region(mut self, round_trips: &[u64]) -> Wan {
        assert_eq!(round_trips.len(), self.round_trips.len());
        self.round_trips.push(round_trips.to_vec());
        self
    }

    /// Between two regions, as simulated: each direction takes whole milliseconds, rounded up.
    pub fn round_trip(&self, a: usize, b: usize) -> Duration {
        let planned = self.round_trips[a.max(b)].get(a.min(b));
        Duration::from_millis(planned.map_or(LOCAL_MS, |ms| ms.next_multiple_of(2)))
    }

    pub fn longest(&self) -> Duration {
        let regions = 0..self.round_trips.len();
        let pairs = regions.flat_map(|a| (0..=a).map(move |b| self.round_trip(a, b)));
        pairs.max().unwrap_or_default()
    }
}

/// The label of a region: `a`, `b`, and so on.
pub fn region_name(region: usize) -> String {
    char::from(b'a' + region as u8).to_string()
}

/// Applies a [`Wan`] to the links between the members' hosts.
pub struct Shaper {
    /// The links that lose packets, with their one-way latency in milliseconds.
    lossy: Vec<(IpAddr, IpAddr, u64)>,
    dice: Dice,
}

impl Shaper {
    /// `regions` has the region of each host.
    pub fn new(sim: &Sim<'_>, wan: &Wan, regions: &[usize], seed: u64) -> Shaper {
        let mut lossy = Vec::new();
        for (a, b) in (0..regions.len()).flat_map(|a| (0..a).map(move |b| (a, b))) {
            let one_way = wan.round_trip(regions[a], regions[b]) / 2;
            let (from, to) = (sim.lookup(host_name(a)), sim.lookup(host_name(b)));
            sim.set_link_latency(from, to, one_way);
            if wan.is_lossy && regions[a] != regions[b] {
                lossy.push((from, to, one_way.as_millis() as u64));
            }
        }
        let dice = Dice::new(seed).fork(0x3A4);
        Shaper { lossy, dice }
    }

    /// Draws the latency of the packets of the next step.
    pub fn step(&mut self, sim: &Sim<'_>) {
        for (from, to, one_way) in &self.lossy {
            let mut latency = one_way + self.dice.below(one_way.div_ceil(10) as usize + 1) as u64;
            if self.dice.chance(1) {
                latency += one_way * 2 + RETRANSMISSION_MS;
            }
            sim.set_link_latency(*from, *to, Duration::from_millis(latency));
        }
    }
}

/// Bytes and connections between hosts, by sender and receiver.
#[derive(Debug, Clone, Default)]
pub struct Traffic(BTreeMap<(usize, usize), Counts>);

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    bytes: u64,
    dials: u64,
}

impl Traffic {
    fn counts(&self, from: usize, to: usize) -> Counts {
        self.0.get(&(from, to)).copied().unwrap_or_default()
    }

    /// The payload of TCP from one host to another, whichever of them dialed.
    pub fn bytes(&self, from: usize, to: usize) -> u64 {
        self.counts(from, to).bytes
    }

    /// The connections that one host opened to another.
    pub fn dials(&self, from: usize, to: usize) -> u64 {
        self.counts(from, to).dials
    }

    /// The traffic since an earlier snapshot.
    pub fn since(&self, earlier: &Traffic) -> Traffic {
        let mut later = self.clone();
        for ((from, to), counts) in &mut later.0 {
            counts.bytes -= earlier.bytes(*from, *to);
            counts.dials -= earlier.dials(*from, *to);
        }
        later
    }
}

/// One host's network. It counts the traffic of the connections that it opens, and adds the round trip of a TLS
/// handshake, which the simulation has not.
pub struct MeteredNet {
    pub at: usize,
    pub traffic: Arc<Mutex<Traffic>>,
}

#[tonic::async_trait]
impl Net for MeteredNet {
    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        let begun = Instant::now();
        let stream = SimNet.connect(address).await?;
        // The simulated TCP connects in half a round trip: add the other half, and a whole one for TLS.
        sleep(begun.elapsed() * 3).await;
        let ends = (self.at, host_of(address));
        lock(&self.traffic).0.entry(ends).or_default().dials += 1;
        let traffic = self.traffic.clone();
        Ok(Box::new(Metered {
            stream,
            ends,
            traffic,
        }))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        SimNet.resolve(host).await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        SimNet.listen(address).await
    }
}

struct Metered {
    stream: BoxedStream,
    /// The host that dialed, and its peer.
    ends: (usize, usize),
    traffic: Arc<Mutex<Traffic>>,
}

impl Metered {
    fn count(&self, ends: (usize, usize), bytes: usize) {
        lock(&self.traffic).0.entry(ends).or_default().bytes += bytes as u64;
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.count((self.ends.1, self.ends.0), buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.count(self.ends, written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
