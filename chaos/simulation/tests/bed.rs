//! A test bed for scripted scenarios between regions. The test steps the simulation itself, so times are exact and
//! can be counted in round trips. Raft's invariants are checked as it runs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use raft_store::Store;
use raft_store::member::Member;
use raft_store::member::config::Config;
use raft_store::pb::etcdserverpb::{PutRequest, RangeRequest};
use seams::lock;
use seams::sim::SimDisk;
use tokio::time::{Instant, sleep};
use tracing::subscriber::DefaultGuard;
use turmoil::Sim;

use crate::cluster::{self, Begin, Command, Configure, Setup, Shared, host_name};
use crate::invariants::Invariants;
use crate::links::Links;
use crate::trace::{self, Collector, Detail};
use crate::wan::{Shaper, Traffic, Wan, region_name};
use crate::world;

/// The simulated time that a start or a call may take.
const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// Steps between two checks of the invariants, which cost more than a step.
const CHECK_INTERVAL: u128 = 20;
/// Concurrent puts of [`Bed::fill`].
const FILL_BATCH: usize = 5000;

/// The layout of a [`Bed`].
pub struct Builder {
    seed: u64,
    wan: Wan,
    regions: Vec<usize>,
    founders: Option<usize>,
    witness: Option<usize>,
    links: Option<Links>,
    configure: Box<Configure>,
}

impl Builder {
    /// The region of each host; the default is one host in each of three.
    pub fn regions(mut self, regions: &[usize]) -> Self {
        self.regions = regions.to_vec();
        self
    }

    /// The number of hosts that found the cluster; the others wait for [`Bed::join`].
    pub fn founders(mut self, count: usize) -> Self {
        self.founders = Some(count);
        self
    }

    pub fn witness(mut self, at: usize) -> Self {
        self.witness = Some(at);
        self
    }

    /// Enables [`Bed::links`].
    pub fn faulty_links(mut self) -> Self {
        self.links = Some(Links::default());
        self
    }

    /// Changes a member's settings, at each of its starts.
    pub fn configure(mut self, change: impl Fn(usize, &mut Config) + 'static) -> Self {
        self.configure = Box::new(change);
        self
    }

    /// Returns once all founders serve and have measured each other. `SIM_LOG=1` prints the store's log.
    pub fn start(self) -> Bed {
        world::reset(self.seed);
        let detail = std::env::var_os("SIM_LOG").map_or(Detail::Votes, |_| Detail::Shown);
        let collector = tracing::subscriber::set_default(Collector(detail));
        let founders = self.founders.unwrap_or(self.regions.len());
        let hosts = cluster::hosts(founders, self.regions.len());
        let (regions, witness, configure) = (self.regions.clone(), self.witness, self.configure);
        let setup = Rc::new(Setup {
            seed: self.seed,
            founders,
            hosts: regions.len(),
            sync_latency_ms: 1..3,
            traffic: Some(Arc::default()),
            links: self.links,
            disks: Vec::new(),
            system: None,
            configure: Box::new(move |at, config| {
                config.placement.region = Some(region_name(regions[at]));
                config.placement.witness = witness == Some(at);
                config.limits.log_segment_bytes = 256 << 10;
                configure(at, config);
            }),
        });
        let mut sim = world::builder(self.seed).build();
        cluster::register(&mut sim, &hosts, &setup);
        let mut bed = Bed {
            shaper: Shaper::new(&sim, &self.wan, &self.regions, self.seed),
            sim,
            hosts,
            setup,
            wan: self.wan,
            regions: self.regions,
            cuts: Vec::new(),
            invariants: Invariants::default(),
            logged: BTreeMap::new(),
            _collector: collector,
        };
        for at in 0..founders {
            bed.wait_until_serving(at);
        }
        bed.until("the members to connect", WAIT_LIMIT, |bed| {
            let views = (0..founders).flat_map(|at| bed.member(at).topology().members);
            let ready = views.filter(|peer| peer.connected && !peer.name.is_empty());
            ready.count() == founders * founders
        });
        bed
    }
}

/// Members in regions, with the shipped timings.
pub struct Bed {
    sim: Sim<'static>,
    hosts: Shared,
    setup: Rc<Setup>,
    wan: Wan,
    regions: Vec<usize>,
    shaper: Shaper,
    cuts: Vec<(usize, usize)>,
    invariants: Invariants,
    logged: BTreeMap<String, u64>,
    _collector: DefaultGuard,
}

/// Work that runs on a member's host.
pub struct Call<T>(Rc<RefCell<Option<(T, Duration)>>>);

impl<T> Call<T> {
    pub fn is_done(&self) -> bool {
        self.0.borrow().is_some()
    }
}

impl Bed {
    pub fn builder(seed: u64, wan: Wan) -> Builder {
        Builder {
            seed,
            wan,
            regions: vec![0, 1, 2],
            founders: None,
            witness: None,
            links: None,
            configure: Box::new(|_, _| {}),
        }
    }

    pub fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    /// A member that runs. Its asynchronous methods need [`Bed::call`].
    pub fn member(&self, at: usize) -> Member {
        let member = self.hosts.borrow().slots[at].member.clone();
        member.unwrap_or_else(|| panic!("m{at} does not run"))
    }

    pub fn disk(&self, at: usize) -> Arc<SimDisk> {
        let disk = self.hosts.borrow().slots[at].disk.clone();
        disk.unwrap_or_else(|| panic!("m{at} does not run"))
    }

    pub fn links(&self) -> &Links {
        self.setup.links.as_ref().expect("a bed with faulty links")
    }

    /// Sets how far a host's wall clock is ahead.
    pub fn set_clock_offset(&self, at: usize, seconds: i64) {
        self.hosts.borrow().slots[at]
            .clock
            .set_wall_offset_ms(seconds * 1000);
    }

    /// The host of the leader with the highest term.
    pub fn leader(&self) -> Option<usize> {
        self.hosts.borrow().leader()
    }

    pub fn region_of(&self, at: usize) -> usize {
        self.regions[at]
    }

    pub fn hosts_in(&self, region: usize) -> Vec<usize> {
        let hosts = 0..self.regions.len();
        hosts.filter(|at| self.regions[*at] == region).collect()
    }

    /// Between two hosts, without jitter.
    pub fn round_trip(&self, a: usize, b: usize) -> Duration {
        self.wan.round_trip(self.regions[a], self.regions[b])
    }

    /// A snapshot of the counters.
    pub fn traffic(&self) -> Traffic {
        lock(self.setup.traffic.as_ref().expect("a bed is metered")).clone()
    }

    pub fn bytes_between_regions(&self, traffic: &Traffic) -> u64 {
        let hosts = 0..self.regions.len();
        let pairs = hosts
            .clone()
            .flat_map(|a| hosts.clone().map(move |b| (a, b)));
        let distant = pairs.filter(|(a, b)| self.regions[*a] != self.regions[*b]);
        distant.map(|(a, b)| traffic.bytes(a, b)).sum()
    }

    /// How often the members have logged a message.
    pub fn logged(&mut self, message: &str) -> u64 {
        for (text, count) in trace::take_said() {
            *self.logged.entry(text).or_default() += count;
        }
        self.logged.get(message).copied().unwrap_or(0)
    }

    /// Advances by a millisecond.
    pub fn step(&mut self) {
        let since = self.now();
        self.shaper.step(&self.sim);
        self.sim.step().expect("the hosts run");
        if since.as_millis().is_multiple_of(CHECK_INTERVAL) {
            self.invariants.votes(&trace::take_votes());
            self.invariants.observe(&self.hosts.borrow(), since);
            self.invariants.problems.extend(trace::take_panics());
            let problems = &self.invariants.problems;
            assert!(problems.is_empty(), "at {since:?}: {problems:?}");
        }
    }

    pub fn idle(&mut self, span: Duration) {
        let end = self.now() + span;
        while self.now() < end {
            self.step();
        }
    }

    /// Steps until a state is reached, and returns how long that took. Panics after `limit`.
    #[track_caller]
    pub fn until(
        &mut self,
        what: &str,
        limit: Duration,
        mut is_reached: impl FnMut(&Bed) -> bool,
    ) -> Duration {
        let begun = self.now();
        while !is_reached(self) {
            assert!(self.now() - begun < limit, "waited {limit:?} for {what}");
            self.step();
        }
        self.now() - begun
    }

    /// Starts work on a member's host. It ends with the host.
    pub fn spawn<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        at: usize,
        work: impl FnOnce(Member) -> F + 'static,
    ) -> Call<T> {
        let result = Rc::new(RefCell::new(None));
        let call = Call(result.clone());
        let run = Command::Run(Box::new(move |member| {
            Box::pin(async move {
                let begun = Instant::now();
                let output = work(member).await;
                result.replace(Some((output, begun.elapsed())));
            })
        }));
        self.hosts.borrow().tell(at, run);
        call
    }

    /// The result of the work, and how long it took.
    #[track_caller]
    pub fn wait<T>(&mut self, call: Call<T>) -> (T, Duration) {
        self.until("a call", WAIT_LIMIT, |_| call.is_done());
        call.0.take().expect("it is done")
    }

    #[track_caller]
    pub fn call<T: 'static, F: Future<Output = T> + 'static>(
        &mut self,
        at: usize,
        work: impl FnOnce(Member) -> F + 'static,
    ) -> (T, Duration) {
        let call = self.spawn(at, work);
        self.wait(call)
    }

    /// The time until a put succeeds.
    #[track_caller]
    pub fn write(&mut self, at: usize) -> Duration {
        self.call(at, write).1
    }

    /// The time until a linearizable get succeeds.
    #[track_caller]
    pub fn read(&mut self, at: usize) -> Duration {
        let read = async |member: Member| {
            while get(&member, "key").await.is_err() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        self.call(at, read).1
    }

    /// Has the leader put so many keys, with values that do not compress.
    pub fn fill(&mut self, entries: usize, value_bytes: usize) {
        let leader = self.leader().expect("a leader");
        let mut dice = chaos::dice::Dice::new(self.setup.seed);
        for first in (0..entries).step_by(FILL_BATCH) {
            let mut value = || Vec::from_iter((0..value_bytes).map(|_| dice.bits() as u8));
            let batch = first..entries.min(first + FILL_BATCH);
            let batch: Vec<_> = batch.map(|n| (format!("fill/{n}"), value())).collect();
            self.call(leader, async |member| {
                let puts = batch.into_iter();
                let puts = puts.map(async |(key, value)| put(&member, &key, value).await);
                for result in join_all(puts).await {
                    result.expect("a put of the fill");
                }
            });
        }
    }

    /// Transfers leadership until this host has it and serves.
    pub fn move_leader(&mut self, to: usize) {
        let (target, begun) = (self.member(to).id(), self.now());
        while self.leader() != Some(to) {
            assert!(self.now() - begun < WAIT_LIMIT, "m{to} does not lead");
            if let Some(leader) = self.leader() {
                // It is tried again if it fails.
                let _ = self.call(leader, async move |member| member.move_leader(target).await);
            }
            self.idle(Duration::from_millis(50));
        }
        self.write(to);
    }

    /// Changes the distances.
    pub fn set_wan(&mut self, wan: Wan) {
        self.shaper = Shaper::new(&self.sim, &wan, &self.regions, self.setup.seed);
        self.wan = wan;
    }

    /// Cuts a link without closing its connections. Packets arrive after [`Bed::heal`], as if retransmitted.
    pub fn cut_between(&mut self, a: usize, b: usize) {
        self.sim.hold(host_name(a), host_name(b));
        self.cuts.push((a, b));
    }

    /// Cuts these hosts off from the others.
    pub fn cut(&mut self, hosts: &[usize]) {
        for other in (0..self.regions.len()).filter(|at| !hosts.contains(at)) {
            for at in hosts {
                self.cut_between(*at, other);
            }
        }
    }

    pub fn cut_region(&mut self, region: usize) {
        self.cut(&self.hosts_in(region));
    }

    /// Repairs all links.
    pub fn heal(&mut self) {
        for (a, b) in self.cuts.drain(..) {
            self.sim.release(host_name(a), host_name(b));
        }
    }

    /// Kills a member, which loses what it has not synced.
    pub fn crash(&mut self, at: usize) {
        self.hosts.borrow_mut().forget(at);
        self.invariants.ended(at);
        self.sim.crash(host_name(at));
    }

    /// A power cut: the region's members die, and their peers see no connection close.
    pub fn lose_region(&mut self, region: usize) {
        self.cut_region(region);
        for at in self.hosts_in(region) {
            self.crash(at);
        }
    }

    /// Starts a member again, and returns once it runs. It may not serve yet.
    pub fn restart(&mut self, at: usize) {
        self.reboot(at);
        self.wait_until_running(at);
    }

    fn reboot(&mut self, at: usize) {
        self.crash(at);
        self.sim.bounce(host_name(at));
    }

    /// Adds a host that is no founder, and returns once it runs. It may not serve yet.
    pub fn join(&mut self, at: usize, learner: bool) {
        self.start_join(at, learner);
        self.wait_until_running(at);
    }

    /// Starts a host that is no founder, and returns before it has asked to join.
    pub fn start_join(&mut self, at: usize, learner: bool) {
        self.hosts.borrow_mut().slots[at].begin = Begin::Join { learner };
        self.reboot(at);
    }

    /// Why the latest start of a host failed, if it did.
    pub fn refusal(&self, at: usize) -> Option<String> {
        let refused = self.hosts.borrow().slots[at].refused.clone();
        refused.map(|(_, reason)| reason)
    }

    /// Waits until a member has caught up after its start.
    pub fn wait_until_serving(&mut self, at: usize) {
        self.wait_until_running(at);
        let (serves, _) = self.call(at, async |member| member.wait_recovered().await);
        assert!(serves, "m{at} stopped");
    }

    fn wait_until_running(&mut self, at: usize) {
        self.step();
        self.until("a member to start", WAIT_LIMIT, |bed| {
            let slot = &bed.hosts.borrow().slots[at];
            assert_eq!(slot.refused, None, "m{at} did not start");
            slot.member.is_some()
        });
    }
}

impl Drop for Bed {
    /// A member's handles must be dropped inside its host.
    fn drop(&mut self) {
        for at in 0..self.regions.len() {
            self.crash(at);
        }
    }
}

/// Returns the revision of the put.
pub async fn put(member: &Member, key: &str, value: impl Into<Bytes>) -> raft_store::Result<i64> {
    let request = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: value.into(),
        ..PutRequest::default()
    };
    let response = member.put(request, Bytes::new()).await?;
    Ok(response.header.map_or(0, |header| header.revision))
}

/// A linearizable get.
pub async fn get(member: &Member, key: &str) -> raft_store::Result<Option<Bytes>> {
    let request = RangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..RangeRequest::default()
    };
    let response = member.range(request).await?;
    Ok(response.kvs.into_iter().next().map(|kv| kv.value))
}

/// Puts a key, until that succeeds.
pub async fn write(member: Member) {
    while put(&member, "key", "value").await.is_err() {
        sleep(Duration::from_millis(1)).await;
    }
}
