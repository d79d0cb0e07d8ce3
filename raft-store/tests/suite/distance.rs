//! Elections and failover between distant members, with the binary's default timings. Simulated: times are exact.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raft_store::consensus::raft::Timings;
use raft_store::consensus::runtime::seed_thread;
use raft_store::engine::MemoryEngine;
use raft_store::member::Member;
use raft_store::member::config::{Config, Start};
use seams::sim::{SimDisk, SimNet};
use seams::{BoxedStream, Listener, Net, Seams};
use tokio::time::sleep;
use turmoil::Sim;

use crate::support::{get, put};

const ELECTION_TIMEOUT: Duration = Duration::from_millis(450);
/// Enough entries for a search by bisection to take several steps.
const ENTRIES: usize = 6000;

/// The simulation has no TLS, so dialing waits for the round trip of its handshake.
#[derive(Debug)]
struct Handshakes(Duration);

#[async_trait::async_trait]
impl Net for Handshakes {
    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        let stream = SimNet.connect(address).await?;
        sleep(self.0).await;
        Ok(stream)
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        SimNet.resolve(host).await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        SimNet.listen(address).await
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Fill,
    Write,
    Read,
}

/// State shared by the test and one host.
#[derive(Default)]
struct Host {
    member: RefCell<Option<Member>>,
    /// Cleared when it has succeeded.
    order: Cell<Option<Order>>,
}

async fn live(at: usize, seed: u64, round_trip: Duration, host: Rc<Host>) -> turmoil::Result {
    let url = |at: usize| format!("http://m{at}:2380");
    let start = Start::New {
        members: (0..3).map(|at| (format!("m{at}"), vec![url(at)])).collect(),
        token: seed.to_string(),
    };
    let mut config = Config::new(format!("m{at}"), "/data", start);
    config.listen_peer = vec!["0.0.0.0:2380".to_owned()];
    config.advertise_peer = vec![url(at)];
    config.timings = Timings {
        heartbeat: ELECTION_TIMEOUT / 3,
        election_min: ELECTION_TIMEOUT * 3 / 4,
        election_max: ELECTION_TIMEOUT,
        ..Timings::default()
    };
    let seed = seed * 3 + at as u64;
    let disk = Arc::new(SimDisk::new(seed));
    disk.set_sync_latency_ms(1..5);
    let seams = Seams {
        disk: disk.clone(),
        net: Arc::new(Handshakes(round_trip)),
        ..Seams::simulated(seed)
    };
    config.engine = Some(Arc::new(move |dir: &Path| {
        Ok(Arc::new(MemoryEngine::open(disk.clone(), dir)?))
    }));
    let member = Member::start(config, seams).await?;
    member.wait_recovered().await;
    host.member.replace(Some(member.clone()));
    loop {
        let is_done = match host.order.get() {
            Some(Order::Fill) => {
                let puts = join_all((0..ENTRIES).map(|_| put(&member, "k", "v"))).await;
                puts.iter().all(Result::is_ok)
            }
            Some(Order::Write) => put(&member, "k", "v").await.is_ok(),
            Some(Order::Read) => get(&member, "k").await.is_ok(),
            None => false,
        };
        if is_done {
            host.order.set(None);
        }
        sleep(Duration::from_millis(5)).await;
    }
}

struct World {
    sim: Sim<'static>,
    hosts: [Rc<Host>; 3],
}

impl World {
    /// A cluster that serves.
    fn new(seed: u64, round_trip: Duration) -> World {
        seed_thread(seed);
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(600))
            .min_message_latency(round_trip / 2)
            .max_message_latency(round_trip / 2)
            .tcp_capacity(1 << 16)
            .build();
        let hosts = <[Rc<Host>; 3]>::default();
        for (at, host) in hosts.iter().cloned().enumerate() {
            sim.host(format!("m{at}"), move || {
                live(at, seed, round_trip, host.clone())
            });
        }
        let mut world = World { sim, hosts };
        world.until("the cluster to form", |host| host.member.borrow().is_some());
        world
    }

    /// Runs until all hosts are in a state; returns how long that took.
    fn until(&mut self, what: &str, is_reached: impl Fn(&Host) -> bool) -> Duration {
        let begun = self.sim.elapsed();
        while !self.hosts.iter().all(|host| is_reached(host)) {
            let waited = self.sim.elapsed() - begun;
            assert!(waited < Duration::from_secs(30), "waited for {what}");
            self.sim.step().expect("the members run");
        }
        self.sim.elapsed() - begun
    }

    fn idle(&mut self, span: Duration) {
        let end = self.sim.elapsed() + span;
        while self.sim.elapsed() < end {
            self.sim.step().expect("the members run");
        }
    }

    fn carry_out(&mut self, orders: &[(usize, Order)]) -> Duration {
        for (at, order) in orders {
            self.hosts[at % 3].order.set(Some(*order));
        }
        self.until("the requests", |host| host.order.get().is_none())
    }

    fn ask<T>(&self, question: impl Fn(&Member) -> T) -> [T; 3] {
        let ask = |host: &Rc<Host>| question(host.member.borrow().as_ref().expect("it runs"));
        self.hosts.each_ref().map(ask)
    }

    fn leader(&self) -> usize {
        let leads = self.ask(Member::is_leader);
        leads.iter().position(|leads| *leads).expect("a leader")
    }

    /// Cuts the leader off without closing a connection; returns how long the followers' requests then take.
    fn silence_leader(&mut self, order: Order) -> Duration {
        let leader = self.leader();
        for other in [leader + 1, leader + 2] {
            self.sim
                .hold(format!("m{leader}"), format!("m{}", other % 3));
        }
        self.carry_out(&[(leader + 1, order), (leader + 2, order)])
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for (at, host) in self.hosts.iter().enumerate() {
            host.member.take();
            self.sim.crash(format!("m{at}"));
        }
    }
}

#[test]
fn simulation_an_idle_distant_cluster_keeps_its_leader() {
    for round_trip in [100, 200].map(Duration::from_millis) {
        let mut world = World::new(1, round_trip);
        let terms = world.ask(Member::term);
        world.idle(Duration::from_secs(30));
        assert_eq!(world.ask(Member::term), terms, "at {round_trip:?}");
        for order in [Order::Write, Order::Read] {
            let took = world.carry_out(&[(world.leader(), order)]);
            assert!(
                took < round_trip * 2,
                "{order:?} at {round_trip:?}: {took:?}"
            );
        }
    }
}

#[test]
fn simulation_distant_members_fail_over_within_six_round_trips() {
    for round_trip in [80, 150, 200].map(Duration::from_millis) {
        for seed in 0..4 {
            let mut world = World::new(seed, round_trip);
            world.idle(Duration::from_secs(3));
            world.carry_out(&[(world.leader(), Order::Fill)]);
            world.idle(Duration::from_secs(1));
            let took = world.silence_leader(Order::Write);
            let promised = ELECTION_TIMEOUT.mul_f64(1.3) + round_trip * 6;
            assert!(took <= promised, "seed {seed} at {round_trip:?}: {took:?}");
        }
    }
}

#[test]
fn simulation_a_silent_leader_stalls_followers_for_under_a_second() {
    for order in [Order::Write, Order::Read] {
        for seed in 0..4 {
            let mut world = World::new(seed, Duration::from_millis(2));
            world.idle(Duration::from_secs(1));
            let took = world.silence_leader(order);
            assert!(
                took < Duration::from_millis(750),
                "{order:?}, seed {seed}: {took:?}"
            );
        }
    }
}
